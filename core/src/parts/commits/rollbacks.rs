//! What a member with causal delivery remembers of its rollbacks.

use std::collections::{BTreeMap, BTreeSet};

use keyway_offsets::Offset;

use crate::base::{PartitionSlot, Timestamp};

#[derive(Debug, Default)]
pub(crate) struct Rollbacks {
    /// The records that the gate takes for incomplete even while they are staged. Each has the offset of the rejected record
    /// whose commit ends that: its own, or an earlier one of its lane.
    doubted: BTreeMap<(PartitionSlot, Offset), Offset>,
    /// When a record was last rolled back that the gate had taken for complete.
    last_at: Option<Timestamp>,
}

impl Rollbacks {
    /// Doubts a record until the one at `rejected` is committed. Its own rejection outlasts that of an earlier record.
    pub(crate) fn doubt(&mut self, record: (PartitionSlot, Offset), rejected: Offset) {
        let until = self.doubted.entry(record).or_insert(rejected);
        *until = rejected.max(*until);
    }

    #[inline]
    pub(crate) fn is_doubted(&self, record: (PartitionSlot, Offset)) -> bool {
        self.doubted.contains_key(&record)
    }

    /// Returns the partition's lowest doubted offset.
    #[inline]
    pub(crate) fn first_doubted(&self, slot: PartitionSlot) -> Option<Offset> {
        let first = self.doubted.range((slot, Offset::ZERO)..).next();
        first.and_then(|((of, offset), _)| (*of == slot).then_some(*offset))
    }

    /// Records the commit of these records of a partition. Returns the offsets that are no longer doubted.
    pub(crate) fn record_commit(
        &mut self,
        slot: PartitionSlot,
        committed: impl Iterator<Item = Offset>,
    ) -> Vec<Offset> {
        let committed = BTreeSet::from_iter(committed.filter(|at| self.is_doubted((slot, *at))));
        let of_slot = (slot, Offset::ZERO)..=(slot, Offset::MAX);
        let ended = self.doubted.extract_if(of_slot, |(_, offset), rejected| {
            committed.contains(offset) || committed.contains(rejected)
        });
        ended.map(|((_, offset), _)| offset).collect()
    }

    /// Forgets the records of a partition whose assignment has ended.
    pub(crate) fn forget(&mut self, slot: PartitionSlot) {
        self.doubted.retain(|(other, _), _| *other != slot);
    }

    pub(crate) fn record_rollback(&mut self, now: Timestamp) {
        self.last_at = Some(now);
    }

    /// Returns true if a record that was dispatched at this time may have a cause that was rolled back since.
    #[inline]
    pub(crate) fn any_since(&self, dispatched_at: Timestamp) -> bool {
        self.last_at >= Some(dispatched_at)
    }
}
