//! Finds late messages. Their topic may have been deleted or recreated. They never time out, so those that would have are reported.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Writer;
use super::queue::Queue;
use super::topic_ids::RECHECK_AFTER;

/// The time between two searches for overdue messages, as in librdkafka.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn is_late(queue: &Queue, now: Instant) -> bool {
    queue
        .oldest(now)
        .is_some_and(|(_, age)| age >= RECHECK_AFTER)
}

impl Writer {
    pub(super) fn scan_for_overdue(&mut self, now: Instant) {
        if now - self.scanned_at < SCAN_INTERVAL {
            return;
        }
        self.scanned_at = now;
        self.topics.shrink(now);
        for key in Vec::from_iter(self.topics.topics.iter().map(|(key, _)| key)) {
            let topic = &self.topics.topics[key];
            let unplaced = &self.topics.queues[topic.unplaced];
            let is_stuck = unplaced.batch.is_some() && is_late(unplaced, now);
            let is_used = topic.partitions() > 0 || !unplaced.is_empty();
            // The topic's other messages wait for one that librdkafka has placed, perhaps in a partition without a leader.
            if is_used && self.update_layout(key, now) > 0 && is_stuck {
                self.begin_purge(now);
            }
        }
        for key in self.topics.active.clone() {
            let queue = &self.topics.queues[key];
            let topic = Arc::clone(&self.topics.topics[queue.topic].name);
            if is_late(queue, now) {
                self.producers.recheck_topic_id(&topic);
                self.producers.refresh_layout(&topic);
            }
            let is_overdue = |(_, age)| age >= self.batching.overdue_after + self.batching.linger;
            if queue.oldest(now).is_some_and(is_overdue)
                && let Ok(producer) = self.producers.current()
            {
                let failure = producer.timeout_error(&topic);
                self.report_delay(key, failure, now);
            }
        }
    }
}
