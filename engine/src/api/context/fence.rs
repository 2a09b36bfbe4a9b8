//! Fencing tokens, and the table in which workers look up that of a partition.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use keyway_core::{MAX_SLOTS, PartitionSlot};

/// A fencing token: a number that grows with each assignment of a partition, across the members of the group.
///
/// A store that remembers the highest fence it has seen for a partition, and rejects writes with a lower one, is safe
/// from a zombie handler that keeps running after its partition has moved to another member.
///
/// The number can restart when a stopped group changes its `group.protocol`, or when the group is deleted, expires or moves
/// to another cluster. Clear the stored fences then, or every write is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "fencing_token")]
pub struct Fence(u64);

impl Fence {
    /// Wraps a fencing token; `None` for 0, which stands for "no fence".
    pub(crate) const fn new(number: u64) -> Option<Self> {
        if number == 0 {
            None
        } else {
            Some(Self(number))
        }
    }

    /// Returns the fencing token as a number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

const SLOTS_PER_CHUNK: usize = 1024;

/// The fencing token of each assigned partition, indexed by [`PartitionSlot`] like the leases: reads are lock-free, and
/// an entry is never reallocated.
#[derive(Debug)]
pub(super) struct Fences {
    chunks: Box<[OnceLock<Box<[AtomicU64]>>]>,
}

impl Fences {
    pub(super) fn new() -> Self {
        Self {
            chunks: (0..MAX_SLOTS / SLOTS_PER_CHUNK)
                .map(|_| OnceLock::new())
                .collect(),
        }
    }

    pub(super) fn set(&self, slot: PartitionSlot, fence: Option<Fence>) {
        let Some(chunk) = self.chunks.get(slot.index() / SLOTS_PER_CHUNK) else {
            return;
        };
        let number = fence.map_or(0, Fence::get);
        if number == 0 && chunk.get().is_none() {
            return;
        }
        let words = chunk.get_or_init(|| (0..SLOTS_PER_CHUNK).map(|_| AtomicU64::new(0)).collect());
        // Release ordering: pairs with the load in `Shared::admit`.
        words[slot.index() % SLOTS_PER_CHUNK].store(number, Ordering::Release);
    }

    pub(super) fn load(&self, slot: PartitionSlot) -> u64 {
        let words = self
            .chunks
            .get(slot.index() / SLOTS_PER_CHUNK)
            .and_then(OnceLock::get);
        // Acquire ordering: `Shared::admit` explains why the lease check depends on it.
        words.map_or(0, |words| {
            words[slot.index() % SLOTS_PER_CHUNK].load(Ordering::Acquire)
        })
    }
}
