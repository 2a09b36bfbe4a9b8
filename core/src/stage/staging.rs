//! The stages of all partitions together: the order and the sums of their records, and what limits the next
//! transaction.

use std::collections::BTreeMap;

use keyway_offsets::Offset;

use crate::ids::PartitionSlot;

/// A place in the order in which records are first staged, over all partitions. Whatever a record causes through this
/// member is staged after it. So everything before any one place includes the causes of all that it contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StageOrder(u64);

impl StageOrder {
    /// Later than every record that is ever staged.
    pub(crate) const END: Self = Self(u64::MAX);
}

/// The records on the stages and in the transaction under way, and what limits the next transaction.
#[derive(Debug, Default)]
pub(crate) struct Staging {
    last: u64,
    records: usize,
    /// Their bytes in the buffers.
    bytes: usize,
    /// Staged records that run again because the broker refused what they write. Records staged after them may be their
    /// effects.
    came_back: BTreeMap<(PartitionSlot, Offset), StageOrder>,
    /// The most bytes that one transaction may write; set after one that took too long.
    most_bytes: Option<usize>,
    /// True if the transaction under way leaves records for the next, because of `most_bytes`.
    leaves_rest: bool,
    /// True if nothing may be written any more. Records with something to write stay, and so does all that was staged
    /// after them.
    is_mute: bool,
}

impl Staging {
    /// Counts a record that is staged. Returns its place in the order: the one that it had if it came back from the
    /// stage, else the next.
    pub(super) fn put_on(&mut self, record: (PartitionSlot, Offset), bytes: u32) -> StageOrder {
        self.records += 1;
        self.bytes += bytes as usize;
        self.came_back.remove(&record).unwrap_or_else(|| {
            self.last += 1;
            StageOrder(self.last)
        })
    }

    /// Removes a record that is neither staged nor in a transaction any more.
    pub(super) fn take_off(&mut self, bytes: u32) {
        self.records -= 1;
        self.bytes -= bytes as usize;
    }

    pub(crate) fn records(&self) -> usize {
        self.records
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Keeps the place of a record that runs again, until it is staged again.
    pub(super) fn note_return(&mut self, record: (PartitionSlot, Offset), order: StageOrder) {
        self.came_back.insert(record, order);
    }

    /// Returns the earliest place in the staging order among the records that run again and are not yet staged again.
    pub(super) fn first_return(&self) -> Option<StageOrder> {
        self.came_back.values().min().copied()
    }

    /// Returns true if any record came back and is not staged again.
    pub(crate) fn has_returns(&self) -> bool {
        !self.came_back.is_empty()
    }

    /// Returns true if records of the partition came back and are not staged again.
    pub(super) fn has_return_of(&self, slot: PartitionSlot) -> bool {
        let of_slot = (slot, Offset::ZERO)..=(slot, Offset::MAX);
        self.came_back.range(of_slot).next().is_some()
    }

    /// Forgets the records of a partition that came back: its assignment has ended.
    pub(super) fn forget_returns_of(&mut self, slot: PartitionSlot) {
        self.came_back.retain(|(its, _), _| *its != slot);
    }

    /// Halves what the next transaction may write: one with these bytes took too long.
    pub(super) fn note_slow(&mut self, written: usize) {
        if written > 0 {
            self.most_bytes = Some(written / 2);
        }
    }

    /// Doubles what the next transaction may write, if that is limited. From `unlimited` bytes on there is no limit.
    pub(super) fn note_quick(&mut self, unlimited: usize) {
        let more = self.most_bytes.map(|most| most.max(1) * 2);
        self.most_bytes = more.filter(|most| *most < unlimited);
    }

    /// Returns the most bytes that the next transaction may write; `None` without a limit.
    pub(super) fn most_bytes(&self) -> Option<usize> {
        self.most_bytes
    }

    /// Notes whether the next transaction leaves records behind because of its bytes.
    pub(super) fn note_rest(&mut self, leaves_rest: bool) {
        self.leaves_rest = leaves_rest;
    }

    pub(super) fn leaves_rest(&self) -> bool {
        self.leaves_rest
    }

    pub(super) fn mute(&mut self) {
        self.is_mute = true;
    }

    /// Returns true if nothing may be written any more.
    pub(crate) fn is_mute(&self) -> bool {
        self.is_mute
    }
}
