//! Keeps the messages of a partition's former owner from being written after those of its next owner.
//!
//! librdkafka can't cancel one message. Its purge is asynchronous, covers the whole producer, and spares requests in flight, which
//! it queues again if they fail. So the writer stops producing and purges repeatedly, until each message has its delivery report.
//! Then it resends what it may still write.
//!
//! ```text
//!                a cancelled job has messages in flight, or the membership lease has expired
//!   producing  -------------------------------------------------------------------------------->  purging
//!              <--------------------------------------------------------------------------------
//!                no message is in flight, and the lease is valid
//! ```
//!
//! The producer is kept. It bumps its epoch after a purge, so the broker rejects an abandoned request that arrives after a resend.
//! Only a deleted or recreated topic (`topic_ids`) needs a new producer. It begins a purge too, so that the two never write at once.

use std::time::{Duration, Instant};

use keyway_core::{Epoch, TaskRef};

use super::Writer;
use crate::base::runbook;
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::{ClientError, NotWritten, PurgeScope};

/// The time between two purges, and from the last one until producing resumes. It is well below librdkafka's retry backoff of
/// 100 ms, and lets its broker threads execute the purge.
pub(super) const PURGE_INTERVAL: Duration = Duration::from_millis(20);

/// How long a purge waits for the responses to requests in flight. All writes wait meanwhile, also those to healthy brokers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The assignments whose writes were not cancelled at the last check, by slot. It saves a lock for each job.
#[derive(Default)]
pub(super) struct Writable {
    epochs: Vec<Option<Epoch>>,
    seen_cancellations: u64,
}

impl Writable {
    #[inline]
    pub(super) fn contains(&mut self, at: &TaskRef, owned: &OwnedPartitions) -> bool {
        let slot = at.slot.0 as usize;
        if self.epochs.get(slot) == Some(&Some(at.epoch)) {
            return true;
        }
        let may_write = owned.may_write(at);
        if may_write {
            self.epochs.resize(self.epochs.len().max(slot + 1), None);
            self.epochs[slot] = Some(at.epoch);
        }
        may_write
    }

    /// Returns true if writes were cancelled since the last call.
    fn refresh(&mut self, owned: &OwnedPartitions) -> bool {
        let cancellations = owned.write_cancellations();
        let is_changed =
            std::mem::replace(&mut self.seen_cancellations, cancellations) != cancellations;
        if is_changed {
            self.epochs.clear();
        }
        is_changed
    }
}

/// A purge in progress.
#[derive(Debug)]
pub(super) struct Purge {
    started_at: Instant,
    next_at: Instant,
    scope: PurgeScope,
}

impl Writer {
    /// Begins, continues or ends a purge.
    pub(super) fn poll_purge(&mut self, now: Instant) {
        let is_changed = self.writable.refresh(&self.owned);
        let is_held = !self.jobs.is_empty() && !self.shared.is_member_at(self.shared.clock().now());
        let is_stale = self.is_producer_stale || self.producers.has_recreated_topic();
        if (is_changed && self.end_cancelled_jobs()) || is_held || is_stale {
            self.begin_purge(now);
        }
        let Some(mut purge) = self.purge.take_if(|purge| now >= purge.next_at) else {
            return;
        };
        // librdkafka may never report the messages of a deleted partition.
        let is_drained = !self.has_in_flight() || (is_stale && purge.scope == PurgeScope::All);
        if is_drained && !is_held {
            if is_stale {
                self.producers.discard_without_backoff();
                self.on_producer_discarded(&ClientError::timed_out(), now);
            }
            return;
        }
        if self.has_in_flight() {
            if purge.scope == PurgeScope::Queued && now - purge.started_at >= RESPONSE_TIMEOUT {
                purge.scope = PurgeScope::All;
                let batches = self
                    .active_queues()
                    .filter_map(|queue| queue.batch.as_ref());
                tracing::warn!(
                    messages = batches.map(|batch| batch.entries.len()).sum::<usize>(),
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
            next_at: now,
            scope: PurgeScope::Queued,
        });
    }

    /// Ends the waiting jobs whose writes are cancelled. Returns true if any cancelled job has messages in flight.
    fn end_cancelled_jobs(&mut self) -> bool {
        self.has_doomed = true;
        self.settle(Instant::now());
        let mut remaining = self.jobs.iter();
        remaining.any(|job| !self.writable.contains(job.at(), &self.owned))
    }

    /// Takes back the batches of a producer that sends no more reports. Its successor knows no partitions yet.
    pub(super) fn on_producer_discarded(&mut self, reason: &ClientError, now: Instant) {
        for key in self.topics.active.clone() {
            let queue = &mut self.topics.queues[key];
            if let Some(batch) = &mut queue.batch {
                let topic = &self.topics.topics[queue.topic].name;
                batch.failures = vec![(0, NotWritten::producer_error(reason.clone(), topic))];
                self.end_batch(key, now);
            }
        }
        self.is_producer_stale = false;
        let entries = self.topics.forget_layouts();
        self.reroute(entries, now);
    }
}
