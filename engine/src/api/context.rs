//! The context of a record in a handler: its id, its fencing token and its cancellation state.
//!
//! The member thread, the workers and every record in a handler reference one [`Shared`]. Only the member thread writes
//! it; the others read atomics, so a check costs a handler a few nanoseconds.

mod fence;
mod record_id;

use std::sync::Arc;

use keyway_core::{Epoch, Leases, PartitionSlot, TaskRef, Timestamp};
use tokio::sync::Notify;

pub use self::fence::Fence;
use self::fence::Fences;
pub use self::record_id::RecordId;
use crate::api::hooks::SeekEpochs;
use crate::api::output::{AcknowledgedTopics, OutputTopics};
use crate::api::pruned_ranges::PrunedRanges;
use crate::api::rider::stored::StoredRiders;
use crate::api::seen_cancellations::SeenCancellations;
use crate::api::stamping::Stamping;
use crate::api::topic_ids::TopicIdHistory;
use crate::api::trace::Tracer;
use crate::base::clock::Clock;
use crate::base::log_limit::LogLimiter;

/// The state that a member's threads share.
#[derive(Debug)]
// Keeps the fields off the cache line of the reference count, which every async call changes.
#[repr(align(128))]
pub(crate) struct Shared {
    leases: Arc<Leases>,
    fences: Fences,
    group: Box<str>,
    /// Boxed, since each lookup writes to its lock.
    topic_ids: Box<TopicIdHistory>,
    seek_epochs: Box<SeekEpochs>,
    pruned_ranges: Arc<PrunedRanges>,
    stored_riders: Box<StoredRiders>,
    clock: Clock,
    /// True if error texts are truncated to the length that dead letters store, instead of the shorter length that the
    /// status shows.
    keeps_long_errors: bool,
    logs_keys: bool,
    stamping: Option<Arc<Stamping>>,
    tracer: Option<Arc<Tracer>>,
    /// True if outputs wait for a transaction.
    stages_outputs: bool,
    /// True if done records are staged until their transaction even when they have no outputs.
    stages_done_records: bool,
    acknowledged_topics: AcknowledgedTopics,
    output_topics: OutputTopics,
    log_limiter: LogLimiter,
    cancellations: Box<Notify>,
    seen_cancellations: Box<SeenCancellations>,
}

impl Shared {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        Self::with_clock(leases, Clock::new())
    }

    pub(crate) fn with_clock(leases: Arc<Leases>, clock: Clock) -> Self {
        Self {
            leases,
            fences: Fences::new(),
            group: Box::default(),
            topic_ids: Box::default(),
            seek_epochs: Box::default(),
            pruned_ranges: Arc::default(),
            stored_riders: Box::default(),
            clock,
            keeps_long_errors: false,
            logs_keys: false,
            stamping: None,
            tracer: None,
            stages_outputs: false,
            stages_done_records: false,
            acknowledged_topics: AcknowledgedTopics::default(),
            output_topics: OutputTopics::default(),
            log_limiter: LogLimiter::default(),
            cancellations: Box::default(),
            seen_cancellations: Box::default(),
        }
    }

    #[cfg(test)]
    pub(crate) fn leases(&self) -> &Arc<Leases> {
        &self.leases
    }

    /// Sets whether error texts are kept at the longer length that dead letters store.
    pub(crate) fn keeping_long_errors(self, keeps_long_errors: bool) -> Self {
        Self {
            keeps_long_errors,
            ..self
        }
    }

    pub(crate) fn in_group(self, group: &str) -> Self {
        Self {
            group: group.into(),
            ..self
        }
    }

    pub(crate) fn group(&self) -> &str {
        &self.group
    }

    /// Sets whether log lines include record keys.
    pub(crate) fn logging_keys(self, logs_keys: bool) -> Self {
        Self { logs_keys, ..self }
    }

    pub(crate) fn with_stamping(self, stamping: Option<Stamping>) -> Self {
        let stamping = stamping.map(Arc::new);
        Self { stamping, ..self }
    }

    pub(crate) fn stamping(&self) -> Option<&Arc<Stamping>> {
        self.stamping.as_ref()
    }

    pub(crate) fn logs_keys(&self) -> bool {
        self.logs_keys
    }

    pub(crate) fn with_tracer(self, tracer: Option<Arc<Tracer>>) -> Self {
        Self { tracer, ..self }
    }

    /// Returns the tracer, if tracing is enabled.
    pub(crate) fn tracer(&self) -> Option<&Arc<Tracer>> {
        self.tracer.as_ref()
    }

    /// Sets whether outputs are staged for a transaction.
    pub(crate) fn staging_outputs(self, stages_outputs: bool) -> Self {
        Self {
            stages_outputs,
            ..self
        }
    }

    /// Sets whether done records without outputs are also staged until their transaction, so that they can be replayed.
    pub(crate) fn staging_done_records(self, stages_done_records: bool) -> Self {
        Self {
            stages_done_records,
            ..self
        }
    }

    pub(crate) fn stages_done_records(&self) -> bool {
        self.stages_done_records
    }

    pub(crate) fn acknowledged_topics(&self) -> &AcknowledgedTopics {
        &self.acknowledged_topics
    }

    /// Sets the checks on output topics. By default outputs may go to any topic.
    pub(crate) fn with_output_topics(self, output_topics: OutputTopics) -> Self {
        Self {
            output_topics,
            ..self
        }
    }

    pub(crate) fn output_topics(&self) -> &OutputTopics {
        &self.output_topics
    }

    /// Returns the rate limiter for per-record log lines.
    pub(crate) fn log_limiter(&self) -> &LogLimiter {
        &self.log_limiter
    }

    pub(crate) fn stages_outputs(&self) -> bool {
        self.stages_outputs
    }

    pub(crate) fn keeps_long_errors(&self) -> bool {
        self.keeps_long_errors
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(crate) fn seek_epochs(&self) -> &SeekEpochs {
        &self.seek_epochs
    }

    pub(crate) fn pruned_ranges(&self) -> &Arc<PrunedRanges> {
        &self.pruned_ranges
    }

    pub(crate) fn stored_riders(&self) -> &StoredRiders {
        &self.stored_riders
    }

    pub(crate) fn topic_ids(&self) -> &TopicIdHistory {
        &self.topic_ids
    }

    /// Sets the fence of a new assignment. Call this after the previous assignment's lease has ended and before the
    /// first record of the new one is dispatched.
    pub(crate) fn set_fence(&self, slot: PartitionSlot, fence: Option<Fence>) {
        self.fences.set(slot, fence);
    }

    /// Returns the assignment's fencing token (0 for none) if its records may start; `None` otherwise.
    pub(crate) fn admit(&self, slot: PartitionSlot, epoch: Epoch) -> Option<u64> {
        // Read the fence before the lease. The next assignment's fence is stored after this assignment's lease has
        // ended, so a thread that loads the new fence also sees the ended lease and admits nothing. A record therefore
        // never carries another assignment's fence.
        let fence = self.fences.load(slot);
        (self.leases.holds(slot, epoch) && !self.leases.is_stopping()).then_some(fence)
    }

    /// Returns true if the membership lease lets a record start at `now`. After a `false`, no later record of the same lane
    /// may start either, though the lease may be renewed at any moment.
    #[inline]
    pub(crate) fn is_member_at(&self, now: Timestamp) -> bool {
        self.leases.is_member_at(now)
    }

    pub(crate) fn is_membership_expired(&self) -> bool {
        self.leases.is_membership_expired()
    }

    /// Returns true once the member is stopping, so that no further record starts.
    pub(crate) fn is_stopping(&self) -> bool {
        self.leases.is_stopping()
    }

    /// Returns true if running attempts of this assignment should end: it was revoked, the member is stopping, or the
    /// membership lease has expired.
    pub(crate) fn cancelled(&self, slot: PartitionSlot, epoch: Epoch) -> bool {
        self.is_assignment_over(slot, epoch) || self.is_membership_expired()
    }

    /// Records that a handler was told that this record is cancelled. An expired lease is not final, and the core knows of it.
    #[cold]
    pub(crate) fn record_seen_cancellation(&self, slot: PartitionSlot, epoch: Epoch, offset: i64) {
        if self.is_assignment_over(slot, epoch) {
            self.seen_cancellations.insert(slot, epoch, offset);
        }
    }

    pub(crate) fn has_seen_cancellation(&self, at: &TaskRef) -> bool {
        self.seen_cancellations.contains(at)
    }

    /// Call it after [`Shared::cancelled`] may have become true for any assignment.
    pub(crate) fn notify_cancelled(&self) {
        self.cancellations.notify_waiters();
    }

    pub(crate) async fn until_cancelled(
        self: Arc<Self>,
        slot: PartitionSlot,
        epoch: Epoch,
        offset: i64,
    ) {
        loop {
            let notified = self.cancellations.notified();
            if self.cancelled(slot, epoch) {
                return self.record_seen_cancellation(slot, epoch, offset);
            }
            notified.await;
        }
    }

    /// Returns true if no record of this assignment will ever start again: the partition was revoked or lost, or the
    /// member is stopping.
    pub(crate) fn is_assignment_over(&self, slot: PartitionSlot, epoch: Epoch) -> bool {
        self.leases.is_stopping() || !self.leases.holds(slot, epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: PartitionSlot = PartitionSlot(5);

    fn shared() -> Shared {
        Shared::new(Arc::new(Leases::default()))
    }

    #[test]
    fn admits_only_the_current_assignment() {
        let shared = shared();
        assert_eq!(shared.admit(SLOT, Epoch(1)), None);
        shared.leases().grant(SLOT, Epoch(1));
        assert_eq!(shared.admit(SLOT, Epoch(1)), Some(0));
        assert!(!shared.cancelled(SLOT, Epoch(1)));
        shared.leases().end(SLOT);
        assert_eq!(shared.admit(SLOT, Epoch(1)), None);
        assert!(shared.cancelled(SLOT, Epoch(1)));
    }

    #[test]
    fn stopping_rejects_and_cancels_records() {
        let shared = shared();
        shared.leases().grant(SLOT, Epoch(1));
        shared.leases().set_stopping();
        assert_eq!(shared.admit(SLOT, Epoch(1)), None);
        assert!(shared.cancelled(SLOT, Epoch(1)));
    }

    #[test]
    fn each_assignment_has_its_own_fence() {
        let shared = shared();
        shared.set_fence(SLOT, Fence::new(7));
        shared.leases().grant(SLOT, Epoch(1));
        assert_eq!(shared.admit(SLOT, Epoch(1)), Some(7));
        shared.leases().end(SLOT);
        shared.set_fence(SLOT, None);
        shared.leases().grant(SLOT, Epoch(2));
        assert_eq!(shared.admit(SLOT, Epoch(1)), None);
        assert_eq!(shared.admit(SLOT, Epoch(2)), Some(0));
    }
}
