//! Keeps the messages of a partition's former owner from being written after those of its next owner.
//!
//! librdkafka can't cancel one message. Its purge is asynchronous, covers the whole producer, and spares requests in flight, which
//! it queues again if they fail. So the writer stops producing and purges repeatedly, until each message has its delivery report.
//! Then it resends what it may still write, oldest first.
//!
//! ```text
//!                a cancelled job has messages in flight, or the membership lease has expired
//!   producing  -------------------------------------------------------------------------------->  purging
//!              <--------------------------------------------------------------------------------
//!                no message is in flight, and the lease is valid
//! ```
//!
//! The producer is kept. It bumps its epoch after a purge, so the broker rejects an abandoned request that arrives after a resend.
//! Only a recreated topic (`topic_ids`) needs a new producer. It begins a purge too, so that the two never write at once.

use std::time::{Duration, Instant};

use super::Writer;
use crate::base::runbook;
use crate::kafka::PurgeScope;

/// The time between two purges, and from the last one until producing resumes. It is well below librdkafka's retry backoff of
/// 100 ms, and lets its broker threads execute the purge.
pub(super) const PURGE_INTERVAL: Duration = Duration::from_millis(20);

/// How long a purge waits for the responses to requests in flight. All writes wait meanwhile, also those to healthy brokers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a purge looks for cancelled jobs among those that have arrived since.
const RESCAN_INTERVAL: Duration = Duration::from_millis(250);

/// A purge in progress.
#[derive(Debug)]
pub(super) struct Purge {
    started_at: Instant,
    scanned_at: Instant,
    next_at: Instant,
    scope: PurgeScope,
}

impl Writer {
    /// Begins, continues or ends a purge.
    pub(super) fn poll_purge(&mut self, now: Instant) {
        let cancellations = self.owned.write_cancellations();
        let is_changed =
            std::mem::replace(&mut self.seen_cancellations, cancellations) != cancellations;
        let has_jobs = !self.jobs.is_empty() || !self.new_jobs.is_empty();
        let is_held = has_jobs && !self.shared.is_member_at(self.shared.clock().now());
        let is_stale = self.producers.has_recreated_topic();
        if (is_changed && self.end_cancelled_jobs()) || is_held || is_stale {
            self.begin_purge(now);
        }
        let Some(mut purge) = self.purge.take_if(|purge| now >= purge.next_at) else {
            return;
        };
        if self.in_flight.is_empty() && !is_held {
            if is_stale {
                self.producers.discard_without_backoff();
            }
            self.lanes.forget_unwritten();
            return self.queues.make_all_ready();
        }
        if now - purge.scanned_at >= RESCAN_INTERVAL {
            purge.scanned_at = now;
            self.end_cancelled_jobs();
        }
        if !self.in_flight.is_empty() {
            if purge.scope == PurgeScope::Queued && now - purge.started_at >= RESPONSE_TIMEOUT {
                purge.scope = PurgeScope::All;
                tracing::warn!(
                    messages = self.in_flight.len(),
                    runbook = runbook::ABANDONED_WRITES,
                    "a broker has not responded to writes whose partitions may have moved: they could still be written after the next owner's"
                );
            }
            self.producers.purge(purge.scope);
        }
        purge.next_at = now + PURGE_INTERVAL;
        self.purge = Some(purge);
    }

    pub(super) fn begin_purge(&mut self, now: Instant) {
        self.purge.get_or_insert(Purge {
            started_at: now,
            scanned_at: now,
            next_at: now,
            scope: PurgeScope::Queued,
        });
    }

    /// Ends the waiting jobs whose writes are cancelled. Returns true if any cancelled job has messages in flight.
    fn end_cancelled_jobs(&mut self) -> bool {
        let mut cancelled = self
            .queues
            .take_if(|id| !self.owned.may_write(self.jobs[id.key].at()));
        for job in std::mem::take(&mut self.new_jobs) {
            if self.owned.may_write(job.at()) {
                self.new_jobs.push_back(job);
            } else {
                cancelled.push(self.begin(job));
            }
        }
        for id in cancelled {
            self.jobs[id.key].is_queued = false;
            self.jobs[id.key].mark_revoked();
            self.end(id);
        }
        let mut remaining = self.jobs.iter();
        remaining.any(|(_, job)| !self.owned.may_write(job.at()))
    }
}
