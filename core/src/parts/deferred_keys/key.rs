//! One deferred key: which of its records are in memory, and which are left in the log.

use std::collections::{BTreeMap, VecDeque};

use keyway_offsets::{KeyOffset, Offset, OffsetRange};
use keyway_rider::Update;

use crate::base::{LaneId, Mutant, Timestamp, mutated};
use crate::parts::flow_control::buffers::Capacity;

/// How many more records a key may have in memory for each that succeeds. A key that fails again soon has then caused few
/// reads, and a healthy one has its full share after three.
const WINDOW_GROWTH: usize = 16;

#[derive(Debug)]
pub(crate) struct DeferredKey {
    pub(crate) lane: LaneId,
    pub(crate) hash: u64,
    /// From this offset on, the key's records are gaps for the tracker.
    start: Offset,
    /// The finished records that wait for their transaction.
    staged: VecDeque<Offset>,
    /// The records in the lane, waiting or in flight, each with its size in the buffers.
    unfinished: VecDeque<(Offset, u32)>,
    unfinished_bytes: usize,
    /// The state updates of finished records that the key offset has not passed. Without transactions, a record may finish
    /// while an earlier one of its batch waits for its write, and would run again after a crash.
    pub(crate) pending_updates: BTreeMap<Offset, Update>,
    /// The range in which the key's records are not in memory.
    unread: Option<OffsetRange>,
    /// An estimate of the key's records in `unread`.
    unread_records: u64,
    /// The key's records that were counted and never loaded. Unlike the estimate, it includes those that were deleted.
    unloaded: u64,
    /// True if records may have been deleted since the key last had none unread.
    has_deletions: bool,
    /// The max number of unfinished records, apart from the key's share of the buffers. 1 for a stuck key.
    window: usize,
    /// The window while the key is stuck.
    stuck_window: usize,
    /// The number of discarded records that are still in flight. They must return before they are read again.
    pub(crate) discarded_in_flight: usize,
    /// The key requests no read before this time. [`Timestamp::NEVER`] from its recovery until the next review.
    pub(crate) reads_after: Timestamp,
    /// The timestamp of the key's first record, when that was last in memory.
    pub(crate) timestamp: Option<i64>,
    /// The first review after the key was deferred or last finished a record; `None` until that review.
    pub(crate) progressed_at: Option<Timestamp>,
}

impl DeferredKey {
    /// Returns a key without records in memory.
    pub(crate) fn new(lane: LaneId, hash: u64, start: Offset) -> Self {
        Self {
            lane,
            hash,
            start,
            staged: VecDeque::new(),
            unfinished: VecDeque::new(),
            unfinished_bytes: 0,
            pending_updates: BTreeMap::new(),
            unread: None,
            unread_records: 0,
            unloaded: 0,
            has_deletions: false,
            window: usize::MAX,
            stuck_window: 1,
            discarded_in_flight: 0,
            reads_after: Timestamp::ZERO,
            timestamp: None,
            progressed_at: None,
        }
    }

    /// Returns the key of a commit whose map begins at `base`. It counts as stuck until one of its records succeeds.
    pub(crate) fn restored(lane: LaneId, stored: &KeyOffset, base: Offset) -> Self {
        let below_base = 1 + i64::from(mutated(Mutant::RestoredRangeShort));
        let last = Offset::new(base.get() - below_base);
        let unread = last.and_then(|last| OffsetRange::new(stored.offset, last));
        Self {
            unread,
            unread_records: unread.map_or(0, |_| stored.remaining),
            unloaded: stored.remaining,
            window: 1,
            ..Self::new(lane, stored.hash, stored.offset)
        }
    }

    /// Keeps records in memory behind one that fails, so that they can supersede it.
    pub(crate) fn read_ahead_while_stuck(&mut self) {
        (self.window, self.stuck_window) = (usize::MAX, usize::MAX);
    }

    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// Returns true if the key offset, and not the tracker, covers the key's record at `offset`.
    #[inline]
    pub(crate) fn owns(&self, offset: Offset) -> bool {
        offset >= self.start
    }

    pub(crate) fn unread(&self) -> Option<OffsetRange> {
        self.unread
    }

    pub(crate) fn unread_records(&self) -> u64 {
        self.unread_records
    }

    pub(crate) fn unfinished(&self) -> impl DoubleEndedIterator<Item = Offset> + ExactSizeIterator {
        self.unfinished.iter().map(|(offset, _)| *offset)
    }

    pub(crate) fn is_unfinished(&self, offset: Offset) -> bool {
        self.position_of(offset).is_some()
    }

    fn position_of(&self, offset: Offset) -> Option<usize> {
        match self.unfinished.front() {
            Some((first, _)) if *first == offset => Some(0),
            _ => self
                .unfinished
                .binary_search_by_key(&offset, |(offset, _)| *offset)
                .ok(),
        }
    }

    /// Returns the lowest offset in memory.
    pub(crate) fn first_in_memory(&self) -> Option<Offset> {
        self.staged.front().copied().or(self.unfinished().next())
    }

    /// Returns the key's first offset that is neither complete nor staged. `position` is the group consumer's.
    pub(super) fn offset(&self, position: Offset) -> Offset {
        let unread = self.unread.map(|unread| unread.first);
        match self.unfinished().next() {
            _ if mutated(Mutant::KeyOffsetStands) => self.start,
            Some(first) if mutated(Mutant::KeyOffsetIsReadPosition) => unread.unwrap_or(first),
            Some(first) => first,
            None if mutated(Mutant::EmptyLaneIsCaughtUp) => self.start.max(position),
            None => unread.unwrap_or(self.start.max(position)),
        }
    }

    /// Returns the unfinished records and their bytes.
    pub(crate) fn load(&self) -> Capacity {
        Capacity {
            records: self.unfinished.len(),
            bytes: self.unfinished_bytes,
        }
    }

    /// Returns how much the key may have in memory, given its share of the buffers.
    pub(crate) fn limit(&self, share: Capacity) -> Capacity {
        Capacity {
            records: share.records.min(self.window).max(1),
            bytes: share.bytes.max(1),
        }
    }

    /// Returns how much more the key may have in memory.
    #[inline]
    pub(crate) fn capacity(&self, share: Capacity) -> Capacity {
        match self.discarded_in_flight {
            0 if mutated(Mutant::WindowIgnored) => Capacity::MAX,
            0 => self.limit(share).minus(self.load()),
            _ => Capacity::default(),
        }
    }

    /// Returns true if at least one `part` of the key's limit is free: 2 for half.
    pub(crate) fn has_free(&self, part: usize, share: Capacity) -> bool {
        let (free, limit) = (self.capacity(share), self.limit(share));
        free.records >= limit.records.div_ceil(part) && free.bytes >= limit.bytes.div_ceil(part)
    }

    /// Returns true if the key keeps only one record in memory.
    pub(crate) fn is_stuck(&self) -> bool {
        self.window == 1
    }

    pub(crate) fn mark_stuck(&mut self) {
        (self.window, self.reads_after) = (self.stuck_window, Timestamp::ZERO);
    }

    /// Takes over the lane's records just below `start`, the highest first.
    pub(crate) fn extend_down(&mut self, records: impl Iterator<Item = (Offset, u32)>) {
        for (offset, bytes) in records {
            self.start = offset;
            self.unfinished.push_front((offset, bytes));
            self.unfinished_bytes += bytes as usize;
        }
    }

    /// Adds the key's next record to those in memory.
    #[inline]
    pub(crate) fn push(&mut self, offset: Offset, bytes: u32) {
        self.unfinished.push_back((offset, bytes));
        self.unfinished_bytes += bytes as usize;
    }

    /// Leaves a record of the group consumer in the log. `is_new` is false if the restored estimate includes it.
    #[inline]
    pub(crate) fn leave_unread(&mut self, offset: Offset, is_new: bool) {
        if is_new || self.unread.is_none() {
            self.unread_records += 1;
        }
        if is_new {
            self.unloaded += 1;
        }
        match &mut self.unread {
            Some(_) if mutated(Mutant::LastUnreadNotExtended) => {}
            Some(unread) => unread.last = offset,
            None => self.unread = Some(OffsetRange::single(offset)),
        }
    }

    /// Records that the key has no unread record below `offset` any more. `records` of them are accounted for.
    pub(crate) fn advance_unread(&mut self, offset: Offset, records: u64) {
        self.unread = self
            .unread
            .and_then(|unread| OffsetRange::new(offset, unread.last));
        let remaining = self.unread_records.saturating_sub(records).max(1);
        self.unread_records = self.unread.map_or(0, |_| remaining);
    }

    /// Records that counted records were loaded.
    pub(crate) fn count_loaded(&mut self, records: u64) {
        self.unloaded = self.unloaded.saturating_sub(records);
    }

    /// Records that some of the key's records were deleted. Returns how many to report now: one, the first time.
    pub(crate) fn mark_deletion(&mut self) -> u64 {
        if std::mem::replace(&mut self.has_deletions, true) {
            return 0;
        }
        self.count_loaded(1);
        1
    }

    /// Returns the deleted records that were not reported yet. Their number is known once the key has loaded all others.
    pub(crate) fn settle_deletions(&mut self) -> u64 {
        if self.unread.is_some() {
            return 0;
        }
        let missing = std::mem::take(&mut self.unloaded);
        if std::mem::take(&mut self.has_deletions) {
            missing
        } else {
            0
        }
    }

    /// Removes a finished record, or keeps it as staged until [`Self::commit`].
    #[inline]
    pub(crate) fn finish(&mut self, offset: Offset, is_staged: bool, has_succeeded: bool) {
        // A pool's results are applied out of order, but only within one report.
        let finished = self
            .position_of(offset)
            .and_then(|at| self.unfinished.remove(at));
        let Some((_, bytes)) = finished else {
            debug_assert!(false, "a finished record was in memory");
            return;
        };
        self.unfinished_bytes -= bytes as usize;
        self.progressed_at = None;
        if is_staged {
            self.staged.push_back(offset);
        }
        if has_succeeded {
            if self.is_stuck() {
                self.reads_after = Timestamp::NEVER;
            }
            self.window = self.window.saturating_add(WINDOW_GROWTH);
        }
    }

    /// Removes and returns the first pending update, if the key offset has passed its record.
    pub(crate) fn pop_covered_update(&mut self) -> Option<(Offset, Update)> {
        let end = self.unfinished().next().unwrap_or(Offset::MAX);
        let first = self.pending_updates.first_entry()?;
        (*first.key() < end).then(|| first.remove_entry())
    }

    /// Removes a staged record whose transaction was committed.
    pub(super) fn commit(&mut self, offset: Offset) {
        if self.staged.front() == Some(&offset) {
            self.staged.pop_front();
        }
    }

    /// Makes the last staged record unfinished again.
    pub(crate) fn reopen(&mut self, offset: Offset, bytes: u32) {
        self.staged.retain(|staged| *staged != offset);
        let at = self
            .unfinished
            .partition_point(|(other, _)| *other < offset);
        self.unfinished.insert(at, (offset, bytes));
        self.unfinished_bytes += bytes as usize;
    }

    /// Makes the records in memory above `offset` unread. Returns how many of them were unfinished.
    pub(crate) fn truncate_after(&mut self, offset: Offset) -> usize {
        let kept = self.staged.partition_point(|staged| *staged <= offset);
        let mut dropped: Vec<Offset> = self.staged.drain(kept..).collect();
        dropped.extend(self.pending_updates.split_off(&offset.next()).into_keys());
        let finished = dropped.len();
        let kept = self
            .unfinished
            .partition_point(|(other, _)| *other <= offset);
        for (offset, bytes) in self.unfinished.drain(kept..) {
            dropped.push(offset);
            self.unfinished_bytes -= bytes as usize;
        }
        self.unfinished.shrink_to(2 * kept);
        if let (Some(&first), Some(&last)) = (dropped.iter().min(), dropped.iter().max()) {
            self.unread_records += dropped.len() as u64;
            self.unloaded += dropped.len() as u64;
            self.unread = Some(match self.unread {
                Some(unread) if mutated(Mutant::EvictionKeepsFirstUnread) => unread,
                Some(unread) => OffsetRange { first, ..unread },
                None => OffsetRange { first, last },
            });
        }
        dropped.len() - finished
    }
}
