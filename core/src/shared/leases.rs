//! Leases let a worker check, before each record, that its partition is still assigned to this member.
//!
//! One atomic per slot holds the epoch of the current assignment, or [`Epoch::NONE`]. Only the member's thread writes
//! them. They are allocated in chunks on first use and never move, so readers need no lock.
//!
//! One more atomic holds the deadline of the membership lease, which covers all partitions: see [`crate::state::membership`].

use std::sync::OnceLock;

use crate::base::{Epoch, Mutant, PartitionSlot, Timestamp, mutated};
use crate::shared::sync::{AtomicBool, AtomicU64, Ordering};

const SLOTS_PER_CHUNK: usize = 1024;
const MAX_CHUNKS: usize = 256;

/// The max number of partitions that one member can have at a time.
pub const MAX_SLOTS: usize = SLOTS_PER_CHUNK * MAX_CHUNKS;

/// The sentinel deadline of a membership lease that is marked as expired.
const EXPIRED: u64 = 0;

/// The leases of a member, shared by the poll thread and its workers.
#[derive(Debug)]
pub struct Leases {
    chunks: Box<[OnceLock<Box<[AtomicU64]>>]>,
    stopping: AtomicBool,
    /// The deadline of the membership lease, in nanoseconds.
    member_until: AtomicU64,
}

impl Default for Leases {
    fn default() -> Self {
        Self {
            chunks: (0..MAX_CHUNKS).map(|_| OnceLock::new()).collect(),
            stopping: AtomicBool::new(false),
            member_until: AtomicU64::new(Timestamp::NEVER.as_nanos()),
        }
    }
}

impl Leases {
    fn epoch_atomic(&self, slot: PartitionSlot) -> Option<&AtomicU64> {
        self.chunks
            .get(slot.index() / SLOTS_PER_CHUNK)?
            .get()?
            .get(slot.index() % SLOTS_PER_CHUNK)
    }

    /// Grants the lease of `slot` to the assignment `epoch`.
    ///
    /// # Panics
    /// If the slot is not below [`MAX_SLOTS`]. The core never allocates such a slot.
    pub fn grant(&self, slot: PartitionSlot, epoch: Epoch) {
        let chunk = self.chunks[slot.index() / SLOTS_PER_CHUNK].get_or_init(|| {
            (0..SLOTS_PER_CHUNK)
                .map(|_| AtomicU64::new(Epoch::NONE.0))
                .collect()
        });
        // `Release` ordering: a worker that sees the epoch also sees everything that was prepared for that assignment.
        chunk[slot.index() % SLOTS_PER_CHUNK].store(epoch.0, Ordering::Release);
    }

    /// Ends the lease of `slot`: workers start no more of its records.
    pub fn end(&self, slot: PartitionSlot) {
        if let Some(atomic) = self.epoch_atomic(slot) {
            atomic.store(Epoch::NONE.0, Ordering::Release);
        }
    }

    /// Returns true if `epoch` is the current assignment of `slot`.
    pub fn holds(&self, slot: PartitionSlot, epoch: Epoch) -> bool {
        self.epoch_atomic(slot)
            .is_some_and(|atomic| atomic.load(Ordering::Acquire) == epoch.0)
    }

    /// Tells all workers and handlers that the member is stopping.
    pub fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Returns true if the member is stopping, so that nothing more may start.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Returns true if the membership lease lets a record start at `now`. If not, the lease is marked as expired until
    /// the core renews it, and the caller must start no later record of the same lane until the core reopens the lane.
    #[inline]
    pub fn is_member_at(&self, now: Timestamp) -> bool {
        let is_over = |until: u64| now.as_nanos() >= until && !mutated(Mutant::LeaseIgnored);
        let mark = |until| is_over(until).then_some(EXPIRED);
        let marked = self
            .member_until
            .try_update(Ordering::AcqRel, Ordering::Acquire, mark);
        marked.is_err()
    }

    /// Returns true if the membership lease is marked as expired, and has not been renewed since.
    pub fn is_membership_expired(&self) -> bool {
        self.member_until.load(Ordering::Acquire) == EXPIRED
    }

    /// Returns true while no record may be dispatched: the member is stopping, or its membership lease has expired.
    pub(crate) fn is_halted(&self) -> bool {
        self.is_stopping() || self.is_membership_expired()
    }

    /// Moves the deadline of the membership lease. Returns false, and changes nothing, if the lease is marked as
    /// expired.
    pub(crate) fn extend_membership(&self, until: Timestamp) -> bool {
        let extend = |old| (old != EXPIRED).then_some(until.as_nanos());
        self.member_until
            .try_update(Ordering::AcqRel, Ordering::Acquire, extend)
            .is_ok()
    }

    pub(crate) fn expire_membership(&self) {
        self.member_until.store(EXPIRED, Ordering::Release);
    }

    pub(crate) fn resume_membership(&self, until: Timestamp) {
        self.member_until.store(until.as_nanos(), Ordering::Release);
    }
}
