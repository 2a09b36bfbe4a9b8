//! Finds late messages. Their topic may have been recreated. If librdkafka retries them without a timeout, those that
//! would have timed out are reported.

use std::time::{Duration, Instant};

use super::Writer;
use super::topic_ids::RECHECK_AFTER;

/// The time between two searches for overdue messages, as in librdkafka.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

impl Writer {
    pub(super) fn scan_for_overdue(&mut self, now: Instant) {
        if now - self.scanned_for_overdue_at < SCAN_INTERVAL {
            return;
        }
        self.scanned_for_overdue_at = now;
        let messages = self.in_flight.iter().map(|(_, message)| message);
        for late in messages.filter(|message| now - message.sent_at >= RECHECK_AFTER) {
            if let Some((topic, _)) = self.jobs[late.job.key].message(late.index) {
                self.producers.recheck_topic_id(topic);
            }
        }
        if let Some(max_age) = self.overdue_after {
            self.report_overdue(max_age, now);
        }
    }

    fn report_overdue(&mut self, max_age: Duration, now: Instant) {
        let messages = self.in_flight.iter().map(|(_, message)| *message);
        let overdue = Vec::from_iter(messages.filter(|message| now - message.sent_at >= max_age));
        for message in overdue {
            let job = &mut self.jobs[message.job.key];
            let topic = job.message(message.index).map(|(topic, _)| topic);
            let Some(topic) = topic.filter(|topic| self.topics.is_report_due(topic)) else {
                continue;
            };
            if let Ok(producer) = self.producers.current() {
                let failure = producer.timeout_error(topic);
                if !job.failing_topics.contains(&failure.topic) {
                    job.failing_topics.push(failure.topic.clone());
                }
                self.report_delay(message.job, failure);
            }
        }
    }
}
