//! Gets a client away from a broker that is cut off from the other brokers.
//!
//! Such a broker goes on serving old metadata, commits and log end offsets. A client that only reads gets no error, and librdkafka
//! (2.16.0) sends its next Metadata request to the broker that it used last. But it drops any broker that a Metadata response
//! omits, and the others omit a fenced broker. So one request to another broker is enough.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka_sys::{rd_kafka_admin_op_t, rd_kafka_metadata};

use super::{Client, Failure, Options, Queue, event_result, send_describe_topics};
use crate::kafka::native::group::read_topic_metadata;

/// The min interval between a client's cross-checks. The controller takes about as long to fence a broker.
pub(crate) const CROSS_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The max wait for each response. A broker that this client can't reach must not hold up its work.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How many cross-checks a client has begun, and when the last one began.
#[derive(Debug, Default)]
pub(super) struct CrossChecks(Mutex<Option<(usize, Instant)>>);

impl CrossChecks {
    /// Returns the number of earlier cross-checks, if another is due.
    fn begin(&self, now: Instant) -> Option<usize> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = match *last {
            Some((_, at)) if now < at + CROSS_CHECK_INTERVAL => return None,
            Some((count, _)) => count,
            None => 0,
        };
        *last = Some((earlier + 1, now));
        Some(earlier)
    }
}

impl Client {
    /// Requests a topic's metadata from a broker other than the one in use, unless that was done recently. librdkafka tracks
    /// `topic` from then on, and acts on the response even if the caller does not wait for it.
    pub(crate) fn cross_check_metadata(&self, topic: &str, waits: bool) -> Result<(), Failure> {
        let Some(round) = self.any_broker.cross_checks.begin(Instant::now()) else {
            return Ok(());
        };
        let timeout = RESPONSE_TIMEOUT + self.any_broker.fetch_wait;
        let (mut origin, mut brokers) = self.origin_and_brokers(topic, timeout)?;
        // A bootstrap connection has no id. librdkafka closes it once it knows the brokers.
        if origin < 0 && brokers.len() > 1 {
            (origin, brokers) = self.origin_and_brokers(topic, timeout)?;
        }
        let unresponsive = &self.any_broker.unresponsive;
        let is_down = |broker| unresponsive.contains(broker, Instant::now());
        let Some(other) = other_broker(brokers, origin, round, is_down) else {
            return Ok(());
        };
        let operation = rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
        let options = Options::new(self, operation, CROSS_CHECK_INTERVAL)?;
        options.set_broker(other)?;
        let queue = Queue::new(self);
        // SAFETY: a live client, its options and its queue. A result sent to a destroyed queue is dropped.
        unsafe { send_describe_topics(self.handle(), &[topic], &options, &queue) }?;
        if waits {
            let has_responded = event_result(queue.next(timeout)).is_ok();
            unresponsive.record(other, has_responded, Instant::now());
        }
        Ok(())
    }

    /// Returns the id of the broker that responds to a Metadata request, and the ids that it lists.
    fn origin_and_brokers(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<(i32, Vec<i32>), Failure> {
        // SAFETY: a live client, and fields of the metadata while that lives.
        unsafe {
            let read = |metadata: *const rd_kafka_metadata| {
                ((*metadata).orig_broker_id, super::broker_ids(metadata))
            };
            read_topic_metadata(self.handle(), topic, timeout, read)
        }
    }
}

/// Chooses among the other brokers in turn, since several may be cut off. Those that are down come last.
fn other_broker(
    mut brokers: Vec<i32>,
    origin: i32,
    round: usize,
    is_down: impl Fn(i32) -> bool,
) -> Option<i32> {
    if brokers.len() < 2 {
        return None;
    }
    brokers.retain(|id| *id != origin);
    brokers.sort_by_cached_key(|id| (is_down(*id), *id));
    brokers.get(round.checked_rem(brokers.len())?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_brokers_are_asked_in_turn() {
        let chosen = (0..3).map(|round| other_broker(vec![3, 1, 2], 2, round, |_| false));
        assert_eq!(Vec::from_iter(chosen), [Some(1), Some(3), Some(1)]);
        assert_eq!(other_broker(vec![1], -1, 0, |_| false), None);
    }

    #[test]
    fn unresponsive_broker_is_asked_last() {
        let chosen = [0, 1].map(|round| other_broker(vec![3, 1, 2], 2, round, |id| id == 1));
        assert_eq!(chosen, [Some(3), Some(1)]);
        assert_eq!(other_broker(vec![1, 2], 2, 0, |_| true), Some(1));
    }

    #[test]
    fn cross_checks_are_rate_limited() {
        let (checks, start) = (CrossChecks::default(), Instant::now());
        let begun = [0, 9, 10, 19, 25].map(|at| checks.begin(start + Duration::from_secs(at)));
        assert_eq!(begun, [Some(0), None, Some(1), None, Some(2)]);
    }
}
