//! Checks whether output topics that have rejected a message still do, without the cost of an aborted transaction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{CHECK_INTERVAL, Transactor};
use crate::kafka::{ClientError, Producer};

/// The timeout of each request of a check. Transactions wait meanwhile.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Waiting outputs take capacity from those for healthy topics, so checks are frequent. One that nothing waits for sends no request.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Transactor {
    /// Checks the rejecting topics that outputs wait for. Returns the time until the next check.
    pub(super) fn check_rejecting_topics(&mut self) -> Duration {
        let (shared, started) = (Arc::clone(&self.shared), Instant::now());
        let output_topics = shared.output_topics();
        output_topics.check(|topics| {
            // Without a response, the outputs join a transaction, which finds out.
            let producer = self.producers.current().ok();
            let errors = producer.and_then(|producer| rejections(producer, &topics));
            let mut errors = errors.into_iter().flatten();
            for topic in &topics {
                match errors.next().flatten() {
                    Some(error) => output_topics.mark_rejecting(topic, &error),
                    None => output_topics.mark_accepting(topic),
                }
            }
        });
        if output_topics.any_rejects() {
            // Transactions get most of the time.
            (3 * started.elapsed()).clamp(MIN_CHECK_INTERVAL, CHECK_INTERVAL)
        } else {
            CHECK_INTERVAL
        }
    }
}

/// Returns for each topic the error with which it would reject a message. Returns `None` if a request times out.
fn rejections(producer: &Producer, topics: &BTreeSet<String>) -> Option<Vec<Option<ClientError>>> {
    let names = Vec::from_iter(topics.iter().map(String::as_str));
    let permissions = producer.write_permissions(&names, CHECK_TIMEOUT).ok()?;
    let denied = permissions.iter().filter(|(_, may_write)| !may_write);
    let denied = BTreeSet::from_iter(denied.map(|(topic, _)| topic));
    let rejection = |topic: &String| {
        if denied.contains(topic) {
            return Some(Some(ClientError::topic_unauthorized(topic)));
        }
        // librdkafka remembers the error too, until a refresh. That may also auto-create the topic, as a message would.
        let partitions = producer.refresh_topic(topic, CHECK_TIMEOUT)?;
        Some((partitions == 0).then(|| ClientError::missing_topic(topic)))
    };
    topics.iter().map(rejection).collect()
}
