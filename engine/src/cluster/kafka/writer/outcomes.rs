//! Applies a batch's result to its jobs, and returns the jobs that have ended to the member.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_core::{DeadLetter, Exhausted, RetryPolicy, TaskRef};

use super::Writer;
use super::job::{ActiveDeadLetter, Content, JobFailure};
use super::queue::{Entry, Queue};
use super::topics::TopicState;
use crate::base::runbook;
use crate::cluster::jobs::writes::{HELD_BACK, PREFETCH_DISTANCE, Unsent, WriterReply};
use crate::cluster::notify::{fail_attempt, notify_observer, send_error_text};
use crate::kafka::{ClientError, NotWritten};

/// The backoff for resending a batch after a transient failure.
///
/// While a broker is unreachable, librdkafka itself retries, so this backoff is for errors that return immediately. The initial
/// delay is short, for brief errors. The max delay also bounds how long a message waits after an outage ends.
const RESEND_BACKOFF: RetryPolicy = RetryPolicy {
    initial: Duration::from_millis(100),
    factor: 2.0,
    max: Duration::from_secs(5),
    jitter: 0.2,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// The interval between two reports that messages to a topic are delayed. The status drops such a report after 5 minutes.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

impl Writer {
    /// Handles a batch of which each message has its result.
    pub(super) fn end_batch(&mut self, key: usize, now: Instant) {
        let queue = &mut self.topics.queues[key];
        let (topic, is_placed) = (queue.topic, queue.partition.is_some());
        let failures = queue
            .batch
            .as_ref()
            .map_or(&[][..], |batch| &batch.failures);
        let (has_failed, is_purged) = (
            !failures.is_empty(),
            failures.iter().any(|(_, it)| it.is_purged()),
        );
        let ended = queue.end_batch(now);
        self.topics.record_use(topic, now);
        // Jobs may have failed or been cancelled while these messages were in flight.
        self.has_doomed |= has_failed;
        if is_purged {
            // A broker thread may execute a purge after producing has resumed.
            self.begin_purge(now);
        }
        if let Some(bytes) = ended.max_bytes {
            tracing::warn!(
                topic = &*self.topics.topics[topic].name,
                bytes,
                runbook = runbook::OUTPUTS_REFUSED,
                "the broker rejected a batch as too large: sending smaller ones"
            );
        }
        self.written(key, &ended.written);
        for (entry, failure) in ended.rejected {
            if is_placed && failure.is_unknown_partition() {
                // The topic was recreated with fewer partitions, which is no fault of the message.
                self.is_producer_stale = true;
            } else if !is_placed && failure.is_topic_error() {
                self.reject_unplaced(key, &failure);
            } else {
                self.reject(entry.job as usize, failure);
            }
        }
        if let Some(failure) = ended.delay {
            self.back_off(key, now);
            self.report_delay(key, failure, now);
        }
        if !is_placed || self.topics.queues[key].awaits_move {
            self.update_layout(topic, now);
        }
    }

    fn written(&mut self, key: usize, entries: &[Entry]) {
        let queues = &self.topics.queues;
        let topic = &mut self.topics.topics[queues[key].topic];
        let has_recovered = match topic.state {
            TopicState::Accepting => false,
            TopicState::Delayed(late) => {
                late == key || queues.get(late).is_none_or(Queue::is_empty)
            }
            TopicState::Unproven | TopicState::Rejecting => true,
        };
        if has_recovered && !entries.is_empty() {
            topic.state = TopicState::Accepting;
            self.recovered.push(topic.name.to_string());
        }
        self.window
            .acknowledged(entries.iter().map(|entry| entry.bytes as usize).sum());
        for (position, entry) in entries.iter().enumerate() {
            if let Some(ahead) = entries.get(position + 4 * PREFETCH_DISTANCE) {
                self.jobs.prefetch(ahead.job);
            }
            self.end_message(*entry);
        }
    }

    /// Rejects all messages that wait for a topic which has just rejected one of them.
    fn reject_unplaced(&mut self, key: usize, failure: &NotWritten) {
        let mut entries = self.topics.queues[key].take_if(|_| true);
        entries.sort_by_key(|(entry, _)| self.jobs[entry.job as usize].number);
        for (entry, _) in entries {
            self.reject(entry.job as usize, failure.clone());
            self.end_message(entry);
        }
    }

    /// Fails a job, and with it the later jobs of its lane.
    pub(super) fn reject(&mut self, key: usize, failure: NotWritten) {
        self.has_doomed = true;
        let state = if failure.is_topic_error() {
            TopicState::Rejecting
        } else {
            TopicState::Unproven
        };
        self.record_failure(&failure.topic, state);
        let job = &mut self.jobs[key];
        let is_outputs = job.outputs().is_some();
        if job.failure.is_some()
            || (is_outputs && self.lanes.is_behind_rejected(job.at(), job.number))
        {
            return;
        }
        let followers = is_outputs.then(|| {
            self.lanes
                .stop(job.at(), job.number, !failure.is_topic_error())
        });
        job.failure = Some(JobFailure::Rejected(Box::new(failure)));
        self.released.extend(followers.into_iter().flatten());
    }

    /// Makes the topic's next acknowledgement count as its recovery.
    fn record_failure(&mut self, name: &str, state: TopicState) {
        self.recovered.retain(|topic| topic != name);
        if let Some(key) = self.topics.find(name) {
            self.topics.topics[key].state = state;
        }
    }

    fn back_off(&mut self, key: usize, now: Instant) {
        let queue = &mut self.topics.queues[key];
        queue.resends = queue.resends.saturating_add(1);
        queue.not_before = queue.oldest(now).map(|(entry, _)| {
            let at = self.jobs[entry.job as usize].at();
            now + RESEND_BACKOFF.delay(&TaskRef {
                attempt: queue.resends,
                ..*at
            })
        });
    }

    /// Reports that a queue's messages are delayed, and are still being retried. One report is enough for a whole topic.
    pub(super) fn report_delay(&mut self, key: usize, failure: NotWritten, now: Instant) {
        let queue = &self.topics.queues[key];
        let topic = &mut self.topics.topics[queue.topic];
        let is_due = topic.state == TopicState::Accepting
            || topic
                .reported_at
                .is_none_or(|at| now - at >= REPORT_INTERVAL);
        let Some((entry, _)) = queue.oldest(now).filter(|_| is_due) else {
            return;
        };
        topic.reported_at = Some(now);
        let job = &self.jobs[entry.job as usize];
        let (at, is_dead_letter) = (*job.at(), job.outputs().is_none());
        self.record_failure(&failure.topic, TopicState::Delayed(key));
        let sending = Unsent::Again { at, is_dead_letter };
        self.replies.send(WriterReply::Failed { sending, failure });
    }

    /// Drops the messages that are not in flight and must not be written: those of jobs that have failed, are behind a rejected one
    /// in their lane, or whose partition has moved.
    pub(super) fn drop_doomed(&mut self) {
        let mut dropped = Vec::new();
        for &key in &self.topics.active {
            dropped.extend(self.topics.queues[key].take_if(|entry| {
                let job = &mut self.jobs[entry.job as usize];
                let is_held_back =
                    job.outputs().is_some() && self.lanes.is_behind_rejected(job.at(), job.number);
                if job.failure.is_none()
                    && (is_held_back || !self.writable.contains(job.at(), &self.owned))
                {
                    job.failure = Some(JobFailure::NotSent);
                }
                job.failure.is_some()
            }));
        }
        dropped
            .into_iter()
            .for_each(|(entry, _)| self.end_message(entry));
    }

    #[inline]
    pub(super) fn end_message(&mut self, entry: Entry) {
        let job = &mut self.jobs[entry.job as usize];
        job.unfinished -= 1;
        if job.unfinished == 0 {
            self.finish(entry.job as usize);
        }
    }

    /// Returns a job that has no message left.
    #[inline]
    pub(super) fn finish(&mut self, key: usize) {
        let Some(job) = self.jobs.remove(key) else {
            return;
        };
        let sending = match job.content {
            Content::Outputs(job) => job.sending,
            Content::DeadLetter(letter) => return self.finish_dead_letter(*letter, job.failure),
        };
        if let Some(followers) = self.lanes.end_retry(sending.at.lane) {
            self.released.extend(followers);
        }
        match job.failure {
            None => {
                sending.payload.end_sends(None, &self.shared);
                self.acknowledged.push(sending);
            }
            Some(JobFailure::NotSent) => {
                sending.payload.end_sends(Some(HELD_BACK), &self.shared);
                self.not_sent.push(sending);
            }
            Some(JobFailure::Rejected(failure)) => {
                let (error, observer) = (send_error_text(&failure), self.observer.as_deref());
                let sending =
                    Unsent::Outputs(fail_attempt(sending, &error, &self.shared, observer));
                self.replies.send(WriterReply::Failed {
                    sending,
                    failure: *failure,
                });
            }
        }
    }

    fn finish_dead_letter(&self, letter: ActiveDeadLetter, failure: Option<JobFailure>) {
        let ActiveDeadLetter {
            at,
            record,
            tries,
            to,
            ..
        } = letter;
        let (payload, _) = record.into_parts();
        self.replies.send(match failure {
            None => {
                notify_observer(
                    self.observer.as_deref(),
                    &at,
                    payload,
                    &self.shared,
                    |observer, record| observer.dead(record),
                );
                WriterReply::DeadLetterWritten(at)
            }
            Some(JobFailure::Rejected(failure)) => WriterReply::DeadLetterFailed {
                letter: DeadLetter { at, payload, tries },
                topic: Arc::from(to.topic()),
                error: failure.error,
            },
            Some(JobFailure::NotSent) => WriterReply::Failed {
                sending: Unsent::RevokedDeadLetter(DeadLetter { at, payload, tries }),
                failure: NotWritten::producer_error(ClientError::Closed, ""),
            },
        });
    }

    /// Sends the replies that are collected for each loop iteration.
    pub(super) fn flush_replies(&mut self) {
        if !self.backlogged.is_empty() {
            self.replies.send(WriterReply::Backlogged(std::mem::take(
                &mut self.backlogged,
            )));
        }
        if !self.not_sent.is_empty() {
            self.replies
                .send(WriterReply::NotSent(std::mem::take(&mut self.not_sent)));
        }
        if !self.acknowledged.is_empty() || !self.recovered.is_empty() {
            let next = Vec::with_capacity(self.acknowledged.len());
            self.replies.send(WriterReply::Acknowledged {
                sent: std::mem::replace(&mut self.acknowledged, next),
                recovered: std::mem::take(&mut self.recovered),
            });
        }
    }
}
