//! The records that wait for their causes, each with its unmet dependencies.
//!
//! Waiting records are indexed by partition, because a partition is revoked as a whole, and then by offset, because the
//! status shows the lowest waiting offset.

use std::collections::BTreeMap;

use keyway_core::PartitionSlot;
use keyway_offsets::Offset;

use super::dependency::{Dependency, are_exact};

/// Identifies a waiting record: its partition and its offset.
pub(super) type Record = (PartitionSlot, Offset);

/// All waiting records.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// The waiting records of each partition, indexed by `PartitionSlot`.
    partitions: Vec<PartitionWaiting>,
    count: usize,
    exact_count: usize,
}

#[derive(Debug, Default)]
struct PartitionWaiting {
    records: BTreeMap<Offset, Vec<Dependency>>,
    exact_count: usize,
}

impl Waiting {
    /// Returns how many records wait.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns how many records of the partition wait.
    pub(super) fn count_in(&self, slot: PartitionSlot) -> usize {
        let partition = self.partitions.get(slot.index());
        partition.map_or(0, |partition| partition.records.len())
    }

    /// Returns how many records wait for single records only.
    pub(super) fn exact_count(&self) -> usize {
        self.exact_count
    }

    /// Returns how many records of the partition wait for single records only.
    pub(super) fn exact_count_in(&self, slot: PartitionSlot) -> usize {
        let partition = self.partitions.get(slot.index());
        partition.map_or(0, |partition| partition.exact_count)
    }

    /// Returns the waiting record with the lowest offset in each partition, sorted by `PartitionSlot`.
    pub(super) fn heads(&self) -> impl Iterator<Item = Record> + '_ {
        let slots = (0..).map(PartitionSlot);
        slots.zip(&self.partitions).filter_map(|(slot, partition)| {
            let (offset, _) = partition.records.first_key_value()?;
            Some((slot, *offset))
        })
    }

    /// Returns a record's unmet dependencies; empty if it is not waiting.
    pub(super) fn dependencies(&self, (slot, offset): Record) -> &[Dependency] {
        let partition = self.partitions.get(slot.index());
        let dependencies = partition.and_then(|partition| partition.records.get(&offset));
        dependencies.map_or(&[], Vec::as_slice)
    }

    pub(super) fn insert(&mut self, (slot, offset): Record, dependencies: Vec<Dependency>) {
        if self.partitions.len() <= slot.index() {
            self.partitions
                .resize_with(slot.index() + 1, PartitionWaiting::default);
        }
        let partition = &mut self.partitions[slot.index()];
        let exact = usize::from(are_exact(&dependencies));
        let before = partition.records.insert(offset, dependencies);
        let exact_before = usize::from(before.as_deref().is_some_and(are_exact));
        partition.exact_count = partition.exact_count + exact - exact_before;
        self.exact_count = self.exact_count + exact - exact_before;
        self.count += usize::from(before.is_none());
    }

    /// Removes a record. Returns its unmet dependencies, or `None` if it was not waiting.
    pub(super) fn remove(&mut self, (slot, offset): Record) -> Option<Vec<Dependency>> {
        let partition = self.partitions.get_mut(slot.index())?;
        let dependencies = partition.records.remove(&offset)?;
        let exact = usize::from(are_exact(&dependencies));
        partition.exact_count -= exact;
        self.exact_count -= exact;
        self.count -= 1;
        Some(dependencies)
    }

    /// Removes the waiting records of a partition.
    pub(super) fn remove_partition(&mut self, slot: PartitionSlot) {
        if let Some(partition) = self.partitions.get_mut(slot.index()).map(std::mem::take) {
            self.count -= partition.records.len();
            self.exact_count -= partition.exact_count;
        }
    }
}
