//! Tracks a transaction's in-flight messages, and shrinks batches after a broker rejects one.
//!
//! A broker returns one result per batch. If it rejects a batch without naming the bad messages, any of them may be
//! valid. All are resent, and the topic's limit on in-flight bytes is halved. This bisection repeats until everything
//! is accepted, or a message is rejected on its own.
//!
//! Accepted messages raise the limit again. The limit grows immediately once the bad message is found, since later
//! messages may be valid. It grows slowly if the batch was too large, since a topic's size limit rarely changes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::HashMap;

use crate::base::runbook;
use crate::kafka::{ClientError, NotWritten};

/// librdkafka's `batch.size`, which no batch exceeds.
const BATCH_BYTES: usize = 1_000_000;

/// How long to keep a reduced batch size before trying a larger size again. A topic's `max.message.bytes` rarely
/// changes, and each probe costs a resent batch or a whole transaction.
const RETRY_LARGER_AFTER: Duration = Duration::from_secs(600);

/// The max duration of a search for a bad message. If none is found by then, the error was transient.
const BISECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The in-flight messages, and the limits on them.
#[derive(Debug, Default)]
pub(super) struct Batches {
    topics: HashMap<Arc<str>, TopicInFlight>,
}

#[derive(Debug, Default)]
struct TopicInFlight {
    messages: usize,
    bytes: usize,
    /// Set after a broker has rejected a batch.
    limit: Option<ByteLimit>,
}

#[derive(Debug)]
struct ByteLimit {
    /// The max in-flight bytes. A larger message is sent alone.
    max_bytes: usize,
    /// The ceiling for `max_bytes` after a batch was too large, and when that happened.
    too_large: Option<(usize, Instant)>,
    /// The ceiling for `max_bytes` during the search for a bad message, and when that began. In a larger batch the bad
    /// message would always have valid neighbours and never be isolated.
    bisecting: Option<(usize, Instant)>,
    /// The bytes accepted since `max_bytes` was set.
    accepted: usize,
    /// True until all messages that were in flight at the rejection are reported. Their reports add no information.
    draining: bool,
}

impl Batches {
    /// Returns true if a message of this size must wait for the delivery reports of others to the same topic.
    pub(super) fn is_at_limit(&self, topic: &str, bytes: usize) -> bool {
        let bytes = at_least_one(bytes);
        self.topics.get(topic).is_some_and(|in_flight| {
            in_flight.limit.as_ref().is_some_and(|limit| {
                let total = in_flight.bytes.saturating_add(bytes);
                in_flight.messages > 0 && (limit.draining || total > limit.max_bytes)
            })
        })
    }

    /// Returns true while searching for the bad message of a rejected batch.
    pub(super) fn is_bisecting(&self) -> bool {
        let mut searches = self
            .topics
            .values()
            .filter_map(|in_flight| in_flight.limit.as_ref()?.bisecting);
        searches.any(|(_, since)| since.elapsed() < BISECT_TIMEOUT)
    }

    /// Records that a message is in flight.
    pub(super) fn add(&mut self, topic: &str, bytes: usize) {
        let bytes = at_least_one(bytes);
        if let Some(in_flight) = self.topics.get_mut(topic) {
            in_flight.messages += 1;
            in_flight.bytes += bytes;
            return;
        }
        let in_flight = TopicInFlight {
            messages: 1,
            bytes,
            limit: None,
        };
        self.topics.insert(topic.into(), in_flight);
    }

    /// Adjusts the limit after a delivery failure.
    pub(super) fn record_delivery_failure(&mut self, topic: &str, failure: &NotWritten) {
        if failure.is_batch_error() {
            self.rejected(topic, &failure.error);
        } else if failure.is_message_error() {
            self.end_bisection(topic);
        }
    }

    /// Records that the bad message was found.
    fn end_bisection(&mut self, topic: &str) {
        let in_flight = self.topics.get_mut(topic);
        if let Some(limit) = in_flight.and_then(|in_flight| in_flight.limit.as_mut()) {
            limit.bisecting = None;
        }
    }

    /// Records that no message is in flight any more: each was reported or never will be.
    pub(super) fn clear_in_flight(&mut self, are_accepted: bool) {
        self.topics.retain(|_, in_flight| {
            let bytes = std::mem::take(&mut in_flight.bytes);
            in_flight.messages = 0;
            if are_accepted {
                in_flight.record_accepted(bytes);
            }
            in_flight
                .limit
                .as_mut()
                .map(|limit| limit.draining = false)
                .is_some()
        });
    }

    /// Halves the topic's in-flight limit after a batch was rejected without the bad message being named.
    fn rejected(&mut self, topic: &str, error: &ClientError) {
        let Some(in_flight) = self.topics.get_mut(topic) else {
            return;
        };
        let (now, is_too_large) = (Instant::now(), error.is_too_large());
        let bytes = in_flight.bytes;
        let limit = in_flight.limit.get_or_insert(ByteLimit {
            max_bytes: BATCH_BYTES,
            too_large: None,
            bisecting: None,
            accepted: 0,
            draining: false,
        });
        if limit.draining {
            return;
        }
        limit.max_bytes = limit.max_bytes.min(bytes) / 2;
        limit.accepted = 0;
        limit.draining = true;
        let rejected = Some((limit.max_bytes, now));
        if is_too_large {
            limit.too_large = rejected;
        } else {
            limit.bisecting = rejected;
        }
        let bytes = limit.max_bytes;
        if is_too_large {
            tracing::warn!(
                topic,
                bytes,
                %error,
                runbook = runbook::OUTPUTS_REFUSED,
                "the broker rejected a batch as too large: sending smaller ones"
            );
        } else {
            // Only a debug line: the bad message is reported with its record once it is isolated.
            tracing::debug!(topic, bytes, %error, "the broker rejected a batch: sending smaller ones to isolate the bad message");
        }
    }
}

/// Counts a message without key, value and headers as one byte, so that it still counts against the limit.
fn at_least_one(bytes: usize) -> usize {
    bytes.max(1)
}

impl TopicInFlight {
    fn record_accepted(&mut self, bytes: usize) {
        let Some(limit) = &mut self.limit else { return };
        limit.accepted = limit.accepted.saturating_add(bytes);
        if limit.draining || limit.accepted < limit.max_bytes {
            return;
        }
        if let Some((max_bytes, since)) = &mut limit.too_large
            && since.elapsed() >= RETRY_LARGER_AFTER
        {
            (*max_bytes, *since) = (max_bytes.saturating_mul(2), Instant::now());
        }
        limit.bisecting = limit
            .bisecting
            .filter(|(_, since)| since.elapsed() < BISECT_TIMEOUT);
        let ceilings = [limit.too_large, limit.bisecting].into_iter().flatten();
        let ceiling = ceilings.map(|(max_bytes, _)| max_bytes).min();
        let doubled = limit.max_bytes.max(bytes).saturating_mul(2);
        limit.max_bytes = doubled
            .min(ceiling.unwrap_or(usize::MAX))
            .max(limit.max_bytes);
        limit.accepted = 0;
        if limit.max_bytes >= BATCH_BYTES {
            self.limit = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic() -> Arc<str> {
        "a".into()
    }

    /// Sends messages of 1,000 bytes up to the limit, and returns their number.
    fn fill_to_limit(batches: &mut Batches) -> usize {
        let mut batch = 0;
        while batch < 1_000 && !batches.is_at_limit("a", 1_000) {
            batches.add(&topic(), 1_000);
            batch += 1;
        }
        batch
    }

    fn too_large() -> ClientError {
        ClientError::message_too_large()
    }

    #[test]
    fn rejections_halve_batches_down_to_one() {
        let mut batches = Batches::default();
        let mut batch = Vec::new();
        while batch.last() != Some(&1) {
            let sent = fill_to_limit(&mut batches);
            batch.push(sent);
            // Each message has its own delivery report, but the batch was rejected once.
            for _ in 0..sent {
                batches.rejected("a", &too_large());
            }
            batches.clear_in_flight(false);
        }
        assert_eq!(batch, [1_000, 500, 250, 125, 62, 31, 15, 7, 3, 1]);
        assert!(
            !batches.is_at_limit("b", 1_000),
            "other topics have no limit"
        );
    }

    #[test]
    fn rejection_drains_in_flight_messages() {
        let mut batches = Batches::default();
        fill_to_limit(&mut batches);
        batches.rejected("a", &too_large());
        assert!(batches.is_at_limit("a", 1));
        batches.clear_in_flight(true);
        assert_eq!(fill_to_limit(&mut batches), 500);
    }

    #[test]
    fn limit_regrows_unless_batch_was_too_large() {
        for (error, expected_sizes) in [
            (too_large(), [500, 500, 500]),
            (ClientError::timed_out(), [500, 1_000, 1_000]),
        ] {
            let mut batches = Batches::default();
            fill_to_limit(&mut batches);
            batches.rejected("a", &error);
            batches.clear_in_flight(false);
            batches.end_bisection("a");
            let mut batch = Vec::new();
            for _ in expected_sizes {
                let sent = fill_to_limit(&mut batches);
                batches.clear_in_flight(true);
                batch.push(sent);
            }
            assert_eq!(batch, expected_sizes, "{error}");
        }
    }

    /// Repeatedly sends ten messages in batches as large as the limit allows. The broker rejects each batch that
    /// contains the fifth message. Returns true once that message is isolated.
    fn isolates_fifth_message(bytes: usize) -> bool {
        const FIFTH: i32 = 4;
        let mut batches = Batches::default();
        for _ in 0..20 {
            let mut messages = (0..10).peekable();
            while messages.peek().is_some() {
                let mut batch = Vec::new();
                while let Some(message) = messages.next_if(|_| !batches.is_at_limit("a", bytes)) {
                    batches.add(&topic(), bytes);
                    batch.push(message);
                }
                let is_rejected = batch.contains(&FIFTH);
                if is_rejected && batch.len() == 1 {
                    return true;
                }
                for _ in batch {
                    if is_rejected {
                        batches.rejected("a", &ClientError::timed_out());
                    }
                }
                batches.clear_in_flight(!is_rejected);
            }
        }
        false
    }

    /// Regression test: if accepted messages raised the limit during bisection, the rejected message would never be
    /// alone in a batch.
    #[test]
    fn unnamed_bad_message_is_isolated() {
        assert!(isolates_fifth_message(1_000));
        assert!(
            isolates_fifth_message(0),
            "messages without key and value are isolated too"
        );
    }

    #[test]
    fn healthy_topics_leave_no_state() {
        let mut batches = Batches::default();
        fill_to_limit(&mut batches);
        batches.clear_in_flight(true);
        assert!(batches.topics.is_empty());
    }
}
