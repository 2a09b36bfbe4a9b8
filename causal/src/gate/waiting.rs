//! The records that wait for their causes, each with its unmet dependencies.
//!
//! Waiting records are indexed by partition, because a partition is revoked as a whole, and then by offset, because the
//! status shows the lowest waiting offset.

use std::collections::BTreeMap;

use keyway_core::PartitionSlot;
use keyway_offsets::Offset;

use super::channels::Dependency;

/// Identifies a waiting record: its partition and its offset.
pub(super) type Record = (PartitionSlot, Offset);

/// All waiting records.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// The waiting records of each partition, indexed by `PartitionSlot`.
    partitions: Vec<BTreeMap<Offset, Vec<Dependency>>>,
    count: usize,
}

impl Waiting {
    /// Returns how many records wait.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns how many records of the partition wait.
    pub(super) fn count_in(&self, slot: PartitionSlot) -> usize {
        self.partitions.get(slot.index()).map_or(0, BTreeMap::len)
    }

    /// Returns the waiting record with the lowest offset in each partition, sorted by `PartitionSlot`.
    pub(super) fn heads(&self) -> impl Iterator<Item = Record> + '_ {
        let slots = (0..).map(PartitionSlot);
        slots.zip(&self.partitions).filter_map(|(slot, records)| {
            let (offset, _) = records.first_key_value()?;
            Some((slot, *offset))
        })
    }

    /// Returns a record's unmet dependencies; empty if it is not waiting.
    pub(super) fn dependencies(&self, (slot, offset): Record) -> &[Dependency] {
        let records = self.partitions.get(slot.index());
        let dependencies = records.and_then(|records| records.get(&offset));
        dependencies.map_or(&[], Vec::as_slice)
    }

    pub(super) fn insert(&mut self, (slot, offset): Record, dependencies: Vec<Dependency>) {
        if self.partitions.len() <= slot.index() {
            self.partitions.resize_with(slot.index() + 1, BTreeMap::new);
        }
        let before = self.partitions[slot.index()].insert(offset, dependencies);
        self.count += usize::from(before.is_none());
    }

    /// Removes a record. Returns its unmet dependencies, or `None` if it was not waiting.
    pub(super) fn remove(&mut self, (slot, offset): Record) -> Option<Vec<Dependency>> {
        let dependencies = self.partitions.get_mut(slot.index())?.remove(&offset)?;
        self.count -= 1;
        Some(dependencies)
    }

    /// Removes the waiting records of a partition.
    pub(super) fn remove_partition(&mut self, slot: PartitionSlot) {
        if let Some(records) = self.partitions.get_mut(slot.index()) {
            self.count -= std::mem::take(records).len();
        }
    }
}
