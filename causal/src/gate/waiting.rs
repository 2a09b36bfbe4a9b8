//! The records that wait for their causes, each with what it still needs.
//!
//! They are sorted by partition, because a partition ends as a whole, and then by offset, because people ask for the
//! lowest one.

use std::collections::BTreeMap;

use keyway_core::PartitionSlot;
use keyway_offsets::Offset;

use super::channels::Need;

/// A waiting record: the slot of its partition, and its offset.
pub(super) type Record = (PartitionSlot, Offset);

/// All waiting records.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// By slot.
    partitions: Vec<BTreeMap<Offset, Vec<Need>>>,
    count: usize,
}

impl Waiting {
    /// Returns how many records wait.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns true if a record of the partition waits.
    pub(super) fn has_any_of(&self, slot: PartitionSlot) -> bool {
        self.partitions
            .get(slot.index())
            .is_some_and(|records| !records.is_empty())
    }

    /// Returns the lowest waiting record of each partition, by slot.
    pub(super) fn heads(&self) -> impl Iterator<Item = Record> + '_ {
        let slots = (0..).map(PartitionSlot);
        slots.zip(&self.partitions).filter_map(|(slot, records)| {
            let (offset, _) = records.first_key_value()?;
            Some((slot, *offset))
        })
    }

    /// Returns what a record still needs; nothing if it does not wait.
    pub(super) fn needs(&self, (slot, offset): Record) -> &[Need] {
        let records = self.partitions.get(slot.index());
        let needs = records.and_then(|records| records.get(&offset));
        needs.map_or(&[], Vec::as_slice)
    }

    pub(super) fn insert(&mut self, (slot, offset): Record, needs: Vec<Need>) {
        if self.partitions.len() <= slot.index() {
            self.partitions.resize_with(slot.index() + 1, BTreeMap::new);
        }
        let before = self.partitions[slot.index()].insert(offset, needs);
        self.count += usize::from(before.is_none());
    }

    /// Takes out a record. Returns what it still needed, or `None` if it did not wait.
    pub(super) fn remove(&mut self, (slot, offset): Record) -> Option<Vec<Need>> {
        let needs = self.partitions.get_mut(slot.index())?.remove(&offset)?;
        self.count -= 1;
        Some(needs)
    }

    /// Forgets the waiting records of a partition.
    pub(super) fn forget(&mut self, slot: PartitionSlot) {
        if let Some(records) = self.partitions.get_mut(slot.index()) {
            self.count -= std::mem::take(records).len();
        }
    }
}
