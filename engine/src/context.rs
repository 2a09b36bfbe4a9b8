//! The identity, the fence and the cancellation of a record in a handler.
//!
//! One [`Shared`] block is shared by the member's thread, the workers and every record in a handler. The
//! member's thread writes it; the others only read atomics, so that asking costs a handler a few nanoseconds.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use keyway_core::{Epoch, PartitionSlot};
use keyway_core::{Leases, MAX_SLOTS};

use crate::clock::Clock;
use crate::floods::Floods;
use crate::output::Outlets;
use crate::trace::Tracer;

/// The identity of a record, the same for every attempt on every member: a key for idempotent writes.
///
/// Displayed as `topic/partition/offset`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId {
    /// Name of its topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.topic, self.partition, self.offset)
    }
}

/// A number that grows with each assignment of a partition, across the members of the group.
///
/// A store that remembers the highest fence it has seen for a partition, and refuses writes with a lower one,
/// is safe from a handler that runs on after its partition went to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fence(u64);

impl Fence {
    /// Returns the fence `number`; `None` for 0, which stands for "no fence".
    pub(crate) const fn new(number: u64) -> Option<Self> {
        if number == 0 {
            None
        } else {
            Some(Self(number))
        }
    }

    /// Returns the number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

const CHUNK: usize = 1024;

/// The fence of each slot, laid out like the leases: a reader needs no lock, and a word never moves.
#[derive(Debug)]
struct Fences {
    chunks: Box<[OnceLock<Box<[AtomicU64]>>]>,
}

impl Fences {
    fn new() -> Self {
        Self {
            chunks: (0..MAX_SLOTS / CHUNK).map(|_| OnceLock::new()).collect(),
        }
    }

    fn set(&self, slot: PartitionSlot, fence: Option<Fence>) {
        let Some(chunk) = self.chunks.get(slot.index() / CHUNK) else {
            return;
        };
        let number = fence.map_or(0, Fence::get);
        if number == 0 && chunk.get().is_none() {
            return;
        }
        let words = chunk.get_or_init(|| (0..CHUNK).map(|_| AtomicU64::new(0)).collect());
        // Release: see `Shared::admit`.
        words[slot.index() % CHUNK].store(number, Ordering::Release);
    }

    fn of(&self, slot: PartitionSlot) -> u64 {
        let words = self
            .chunks
            .get(slot.index() / CHUNK)
            .and_then(OnceLock::get);
        // Acquire: see `Shared::admit`.
        words.map_or(0, |words| {
            words[slot.index() % CHUNK].load(Ordering::Acquire)
        })
    }
}

/// The state that a member's threads share.
#[derive(Debug)]
pub(crate) struct Shared {
    leases: Arc<Leases>,
    fences: Fences,
    clock: Clock,
    /// True if errors are kept at the length that a dead letter has.
    keeps_failures: bool,
    logs_keys: bool,
    tracer: Option<Arc<Tracer>>,
    /// True if outputs wait for a transaction.
    stages_outputs: bool,
    /// True if done records wait for their transaction even without outputs.
    keeps_done: bool,
    outlets: Outlets,
    floods: Floods,
}

impl Shared {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        Self::with_clock(leases, Clock::new())
    }

    pub(crate) fn with_clock(leases: Arc<Leases>, clock: Clock) -> Self {
        Self {
            leases,
            fences: Fences::new(),
            clock,
            keeps_failures: false,
            logs_keys: false,
            tracer: None,
            stages_outputs: false,
            keeps_done: false,
            outlets: Outlets::default(),
            floods: Floods::default(),
        }
    }

    #[cfg(test)]
    pub(crate) fn leases(&self) -> &Arc<Leases> {
        &self.leases
    }

    /// Sets whether errors are kept at the length that a dead letter has.
    pub(crate) fn keeping_failures(self, keeps_failures: bool) -> Self {
        Self {
            keeps_failures,
            ..self
        }
    }

    /// Sets whether log lines name keys.
    pub(crate) fn logging_keys(self, logs_keys: bool) -> Self {
        Self { logs_keys, ..self }
    }

    pub(crate) fn logs_keys(&self) -> bool {
        self.logs_keys
    }

    pub(crate) fn with_tracer(self, tracer: Option<Arc<Tracer>>) -> Self {
        Self { tracer, ..self }
    }

    /// Returns the maker of spans, if tracing is on.
    pub(crate) fn tracer(&self) -> Option<&Arc<Tracer>> {
        self.tracer.as_ref()
    }

    /// Sets whether outputs wait for a transaction. Then the next record of a key does not wait for them.
    pub(crate) fn staging_outputs(self, stages_outputs: bool) -> Self {
        Self {
            stages_outputs,
            ..self
        }
    }

    /// Sets whether done records wait for their transaction even without outputs, so that they can run again.
    pub(crate) fn keeping_done(self, keeps_done: bool) -> Self {
        Self { keeps_done, ..self }
    }

    pub(crate) fn keeps_done(&self) -> bool {
        self.keeps_done
    }

    /// Sets the topics that outputs may go to. Without this they may go to any.
    pub(crate) fn with_outlets(self, outlets: Outlets) -> Self {
        Self { outlets, ..self }
    }

    pub(crate) fn outlets(&self) -> &Outlets {
        &self.outlets
    }

    /// Returns the limiter of log lines that every record could write.
    pub(crate) fn floods(&self) -> &Floods {
        &self.floods
    }

    pub(crate) fn stages_outputs(&self) -> bool {
        self.stages_outputs
    }

    pub(crate) fn keeps_failures(&self) -> bool {
        self.keeps_failures
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Sets the fence of a new assignment: after the lease of the one before has ended, and before the first
    /// record of the new one is dispatched.
    pub(crate) fn set_fence(&self, slot: PartitionSlot, fence: Option<Fence>) {
        self.fences.set(slot, fence);
    }

    /// Returns the fence (0 for none) if a record of this assignment may start.
    pub(crate) fn admit(&self, slot: PartitionSlot, epoch: Epoch) -> Option<u64> {
        // The fence is read first. A fence of a later assignment is stored after the lease of this one ended,
        // so whoever acquires it also sees the lease ended and admits nothing: a record never carries the
        // fence of another assignment.
        let fence = self.fences.of(slot);
        (self.leases.holds(slot, epoch) && !self.leases.is_stopping()).then_some(fence)
    }

    /// Returns true once no record starts any more.
    pub(crate) fn is_stopping(&self) -> bool {
        self.leases.is_stopping()
    }

    /// Returns true if a running attempt of this assignment should end: the partition has left, or the member stops.
    pub(crate) fn cancelled(&self, slot: PartitionSlot, epoch: Epoch) -> bool {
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
    fn a_record_starts_only_under_its_own_assignment() {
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
    fn a_stopping_member_starts_nothing_and_cancels_what_runs() {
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

    #[test]
    fn an_identity_reads_as_a_path() {
        let id = RecordId {
            topic: "orders".into(),
            partition: 3,
            offset: 42,
        };
        assert_eq!(id.to_string(), "orders/3/42");
    }
}
