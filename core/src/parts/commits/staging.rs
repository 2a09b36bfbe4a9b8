//! Staging state shared by all partitions: the order and totals of staged records, and the size limit of the next
//! transaction.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use foldhash::fast::FixedState;

use super::rollbacks::Rollbacks;
use crate::base::{LaneId, StageOrder};

/// Totals of the records that are staged or in the transaction in flight, and the size limit of the next transaction.
#[derive(Debug, Default)]
pub(crate) struct Staging {
    last_sequence: u64,
    records: usize,
    /// The buffer bytes of the staged records.
    bytes: usize,
    /// For each lane, the number of records with outputs or a dead letter. The lane table forgets a lane whose records are all staged.
    writes: HashMap<LaneId, u32, FixedState>,
    pub(crate) rollbacks: Rollbacks,
    /// The max bytes that one transaction may write; set during slow start, and after a slow transaction.
    max_bytes: Option<usize>,
    /// True from the beginning of slow start until a transaction takes too long.
    in_slow_start: bool,
    /// True if `max_bytes` made the transaction in flight leave records for the next one.
    hit_size_limit: bool,
    /// True if writes are permanently disabled. Records with something to write stay staged, as do all records staged
    /// after them.
    writes_disabled: bool,
}

impl Staging {
    /// Counts a newly staged record and returns its sequence number.
    pub(crate) fn add_staged(&mut self, bytes: u32) -> StageOrder {
        self.records += 1;
        self.bytes += bytes as usize;
        self.last_sequence += 1;
        StageOrder(self.last_sequence)
    }

    #[inline]
    pub(crate) fn add_write(&mut self, lane: LaneId) {
        *self.writes.entry(lane).or_default() += 1;
    }

    #[inline]
    pub(crate) fn remove_write(&mut self, lane: LaneId) {
        if let Entry::Occupied(mut writes) = self.writes.entry(lane) {
            *writes.get_mut() -= 1;
            if *writes.get() == 0 {
                writes.remove();
            }
        }
    }

    /// Returns true if any record has outputs or a dead letter that are not committed.
    #[inline]
    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    #[inline]
    pub(crate) fn has_writes_of(&self, lane: LaneId) -> bool {
        self.writes.contains_key(&lane)
    }

    /// Removes a record that is neither staged nor in a transaction any more.
    pub(crate) fn remove_staged(&mut self, bytes: u32) {
        self.records -= 1;
        self.bytes -= bytes as usize;
    }

    pub(crate) fn records(&self) -> usize {
        self.records
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Limits the next transaction to half of `written`, the bytes of one that was too slow.
    pub(crate) fn record_slow(&mut self, written: usize) {
        if written > 0 {
            self.max_bytes = Some(written / 2);
            self.in_slow_start = false;
        }
    }

    pub(crate) fn begin_slow_start(&mut self, bytes: usize) {
        (self.max_bytes, self.in_slow_start) = (Some(bytes), true);
    }

    /// Raises the size limit during slow start, however long the transaction took: its duration may be dominated by
    /// round trips.
    ///
    /// A broker allows a burst of ten seconds' quota, and ten seconds is also the default transaction timeout. Because
    /// the limit grows by 50 % each time, the first throttled transaction is half the size of that burst.
    pub(crate) fn record_stored(&mut self, unlimited: usize) {
        if self.in_slow_start {
            // With half of the capacity in each, handlers fill the next transaction while this one is written.
            self.raise_limit(
                |bytes| (bytes + bytes.div_ceil(2)).min(unlimited / 2),
                unlimited,
            );
        }
    }

    /// Doubles the size limit after a quick transaction, once slow start has ended.
    pub(crate) fn record_quick(&mut self, unlimited: usize) {
        if !self.in_slow_start {
            self.raise_limit(|bytes| bytes * 2, unlimited);
        }
    }

    /// Raises the size limit of the next transaction, and removes it once it reaches `unlimited` bytes.
    fn raise_limit(&mut self, grow: impl Fn(usize) -> usize, unlimited: usize) {
        // A transaction below the limit is no evidence that a larger one would be fast enough.
        if !self.hit_size_limit {
            return;
        }
        let more = self.max_bytes.map(|max| grow(max.max(1)));
        self.max_bytes = more.filter(|max| *max < unlimited);
    }

    /// Returns the max bytes that the next transaction may write; `None` without a limit.
    pub(crate) fn max_bytes(&self) -> Option<usize> {
        self.max_bytes
    }

    /// Records whether the size limit makes the next transaction leave records behind.
    pub(crate) fn set_hit_size_limit(&mut self, hit_size_limit: bool) {
        self.hit_size_limit = hit_size_limit;
    }

    pub(crate) fn hit_size_limit(&self) -> bool {
        self.hit_size_limit
    }

    pub(crate) fn disable_writes(&mut self) {
        self.writes_disabled = true;
    }

    /// Returns true if writes are permanently disabled.
    pub(crate) fn writes_disabled(&self) -> bool {
        self.writes_disabled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: usize = 500;

    #[test]
    fn slow_start_raises_a_limit_that_is_reached() {
        let mut staging = Staging::default();
        staging.begin_slow_start(100);
        let mut commit = |hit_size_limit| {
            staging.set_hit_size_limit(hit_size_limit);
            staging.record_quick(UNLIMITED);
            staging.record_stored(UNLIMITED);
            staging.max_bytes()
        };
        let limits = [false, true, true, true, true].map(&mut commit);
        assert_eq!(
            limits,
            [Some(100), Some(150), Some(225), Some(250), Some(250)]
        );
    }

    #[test]
    fn slow_transaction_ends_slow_start() {
        let mut staging = Staging::default();
        staging.begin_slow_start(100);
        staging.set_hit_size_limit(true);
        staging.record_slow(100);
        staging.record_stored(UNLIMITED);
        assert_eq!(staging.max_bytes(), Some(50));
    }
}
