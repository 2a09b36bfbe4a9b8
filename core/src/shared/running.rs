//! A worker's current handler call, visible to other threads.
//!
//! Each worker publishes it in atomics, since a shared map would cost a hash, a lock and an allocation for each call.

use keyway_offsets::Offset;

use crate::base::{PartitionSlot, TaskRef, Timestamp};
use crate::shared::sync::{AtomicU64, Ordering};

/// A worker's current handler call: three atomics that the worker writes and other threads read.
#[derive(Debug)]
#[doc(alias = "current call")]
pub struct Running {
    /// The start of the call in nanoseconds of the worker's clock; 0 between calls.
    since: AtomicU64,
    slot: AtomicU64,
    offset: AtomicU64,
}

/// A handler call in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunningCall {
    /// The start of the call, on the worker's clock.
    pub since: Timestamp,
    /// The partition of the call's record; for a batch, of its first record.
    pub slot: PartitionSlot,
    /// The offset of the call's record.
    pub offset: Offset,
}

impl Default for Running {
    fn default() -> Self {
        Self {
            since: AtomicU64::new(0),
            slot: AtomicU64::new(0),
            offset: AtomicU64::new(0),
        }
    }
}

impl Running {
    /// Records the start of a call with this record.
    pub fn begin(&self, now: Timestamp, at: &TaskRef) {
        // Relaxed ordering suffices: readers look for long-running calls, whose values were written long before.
        self.slot.store(u64::from(at.slot.0), Ordering::Relaxed);
        self.offset.store(at.offset.get() as u64, Ordering::Relaxed);
        self.since.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// Records that the call has returned.
    pub fn end(&self) {
        self.since.store(0, Ordering::Relaxed);
    }

    /// Returns when the call began; `None` between calls.
    pub fn since(&self) -> Option<Timestamp> {
        match self.since.load(Ordering::Relaxed) {
            0 => None,
            nanos => Some(Timestamp::from_nanos(nanos)),
        }
    }

    /// Returns the current call; `None` between calls, or if the call changed during the read.
    pub fn call(&self) -> Option<RunningCall> {
        let since = self.since()?;
        let slot = PartitionSlot(u32::try_from(self.slot.load(Ordering::Relaxed)).ok()?);
        let offset = Offset::new(self.offset.load(Ordering::Relaxed) as i64)?;
        (self.since() == Some(since)).then_some(RunningCall {
            since,
            slot,
            offset,
        })
    }
}
