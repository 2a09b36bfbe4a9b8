//! The calls that must end before their partitions move. Otherwise one could overwrite what the next owner has written.

use std::ops::RangeInclusive;
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};

/// Selects the handler calls and unacknowledged stream records that a revoke or a stop waits for.
#[derive(Clone, Debug)]
pub(crate) struct Awaited {
    /// Sorted.
    slots: Vec<PartitionSlot>,
    started: RangeInclusive<Timestamp>,
}

impl Awaited {
    /// Selects the calls of partitions that have started no record since `now`. A call that was older than `max_age` when the
    /// wait `began` is left out: it is stuck, and would delay every rebalance for the full time.
    pub(crate) fn new(
        slots: impl Iterator<Item = PartitionSlot>,
        max_age: Duration,
        began: Timestamp,
        now: Timestamp,
    ) -> Self {
        let mut slots = Vec::from_iter(slots);
        slots.sort_unstable();
        Self {
            slots,
            started: began.before(max_age)..=now,
        }
    }

    pub(crate) fn slots(&self) -> &[PartitionSlot] {
        &self.slots
    }

    /// Returns the selection for those of the partitions that `keep` accepts.
    pub(crate) fn only(&self, keep: impl Fn(PartitionSlot) -> bool) -> Self {
        Self {
            slots: Vec::from_iter(self.slots.iter().copied().filter(|slot| keep(*slot))),
            started: self.started.clone(),
        }
    }

    pub(crate) fn has_slot(&self, slot: PartitionSlot) -> bool {
        self.slots.binary_search(&slot).is_ok()
    }

    pub(crate) fn has_start(&self, at: Timestamp) -> bool {
        self.started.contains(&at)
    }

    pub(crate) fn is_stuck(&self, since: Timestamp) -> bool {
        since < *self.started.start()
    }
}
