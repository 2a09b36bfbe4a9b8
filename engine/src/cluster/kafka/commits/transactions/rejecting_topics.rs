//! Checks whether output topics that have rejected a message still do, without the cost of an aborted transaction.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Transactor;
use crate::kafka::{ClientError, Producer};

/// The timeout of each request of a check. Transactions wait meanwhile.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl Transactor {
    /// Checks the rejecting topics that outputs wait for.
    pub(super) fn check_rejecting_topics(&mut self) {
        let shared = Arc::clone(&self.shared);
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
