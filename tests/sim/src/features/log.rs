//! One partition's log, which may be compacted, deleted from its start, and truncated by an unclean election.

use keyway_core::{Arrival, LaneId, PartitionSlot, Prefetch};
use keyway_offsets::{KeySelector, Offset};

use crate::steps::fetch::offset_of;

/// A record. After a truncation, another one may take its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) id: u64,
    pub(super) slot: PartitionSlot,
    pub(super) offset: i64,
    pub(super) key: Option<u8>,
    /// The bytes that are hashed. Different keys may have the same, which simulates a hash collision.
    pub(super) class: Option<[u8; 1]>,
    pub(super) tenant: Option<[u8; 1]>,
    pub(super) leader_epoch: i32,
    pub(super) has_outputs: bool,
    /// True if the gate holds the record.
    pub(super) has_causes: bool,
    /// In milliseconds.
    pub(super) timestamp: i64,
    /// Set while the record returns from a call that was rejected, or postponed it.
    /// When the record first ran, in milliseconds.
    pub(super) first_run_at: Option<i64>,
}

impl Prefetch for Record {}

impl Record {
    pub(super) fn at(&self) -> Offset {
        offset_of(self.offset)
    }

    pub(super) fn ordering_key(&self) -> Option<&[u8]> {
        self.class.as_ref().map(|class| &class[..])
    }

    pub(super) fn is_in(&self, classes: &[u8]) -> bool {
        self.class.is_some_and(|[class]| classes.contains(&class))
    }

    /// A key's outputs go to two partitions, as with two output topics.
    pub(super) fn output_partition(&self) -> u8 {
        self.id.is_multiple_of(3).into()
    }

    pub(super) fn tenant(&self) -> Option<&[u8]> {
        self.tenant.as_ref().map(|tenant| &tenant[..])
    }

    pub(super) fn hash(&self, selector: &KeySelector) -> Option<u64> {
        selector.hash_of_record(self.at(), self.ordering_key(), |_| self.tenant())
    }

    pub(super) fn arrival(self, lane: LaneId) -> Arrival<Self> {
        Arrival {
            offset: self.at(),
            lane,
            bytes: 1 + (self.id % 4) as u32,
            leader_epoch: Some(self.leader_epoch),
            payload: self,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) records: Vec<Record>,
    pub(super) start: i64,
    pub(super) end: i64,
    /// The first offset of each leader epoch after epoch 0.
    epoch_starts: Vec<i64>,
}

impl Log {
    pub(super) fn leader_epoch(&self) -> i32 {
        self.epoch_starts.len() as i32
    }

    /// Returns the offset from which the log has no record of this leader epoch or an older one.
    pub(super) fn epoch_end(&self, epoch: Option<i32>) -> i64 {
        let later = epoch.map_or(&[][..], |epoch| &self.epoch_starts[epoch as usize..]);
        later.iter().copied().min().unwrap_or(i64::MAX)
    }

    pub(super) fn from(&self, offset: i64) -> &[Record] {
        &self.records[self
            .records
            .partition_point(|record| record.offset < offset)..]
    }

    /// Elects a leader that has only the records below `end`.
    pub(super) fn elect(&mut self, end: i64) {
        self.records.retain(|record| record.offset < end);
        self.end = self
            .records
            .last()
            .map_or(self.start, |last| last.offset + 1);
        self.epoch_starts.push(self.end);
    }

    /// Deletes the records below `offset`, but never the last one.
    pub(super) fn delete_below(&mut self, offset: i64) {
        self.start = self.start.max(offset.min(self.end - 1));
        self.records.retain(|record| record.offset >= self.start);
    }
}
