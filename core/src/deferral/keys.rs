//! The deferred keys of one partition, and the key offsets that a commit carries for them.

use std::collections::BTreeMap;

use hashbrown::HashTable;
use keyway_offsets::{HoleMap, KeyOffset, KeySelector, Limits, Offset, Progress};
use keyway_rider::MapFormat;

use super::key::DeferredKey;
use super::policy::AgeMarks;
use super::reads::ReadState;
use crate::back_pressure::buffers::Capacity;
use crate::commits::Commits;
use crate::failures::history::Failure;
use crate::ids::LaneId;
use crate::mutant::{Mutant, mutated};
use crate::partition::Partition;
use crate::scheduling::lanes::Lane;
use crate::work::TaskRef;

/// The max bytes of one key offset in a commit: the hash, 6 for its gap, and 4 for its remaining records.
const ENTRY_BYTES: usize = 18;

/// The max estimate of remaining records that a commit stores, so that it takes at most 4 bytes.
const MAX_STORED_REMAINING: u64 = (1 << 28) - 1;

/// The max bytes before the first key offset, without the selector's argument.
const HEADER_BYTES: usize = 18;

/// The deferred keys of one assignment.
#[derive(Debug, Default)]
pub(crate) struct DeferredKeys {
    /// By lane id, which is already a hash.
    table: HashTable<DeferredKey>,
    pub(super) selector: KeySelector,
    /// True if an arriving record's lane id is not that of its key, as without ordering.
    pub(super) needs_hashing: bool,
    /// True if the partition's route defers keys.
    pub(super) may_defer: bool,
    /// The offsets that the restored map covers.
    pub(super) restored: std::ops::Range<i64>,
    /// Equal to `restored` if the commit had key offsets, and otherwise empty.
    pub(super) followed: std::ops::Range<i64>,
    /// True while records of the restored map may still arrive that raise a floor.
    pub(super) watches_restored_map: bool,
    /// For lanes with a finished record behind an unfinished one, one past the highest. A key offset can't describe
    /// that, so such a key is deferred only from its floor on.
    pub(super) floors: BTreeMap<LaneId, Offset>,
    /// The part of the buffers that each key may use.
    pub(super) share: Capacity,
    /// The unfinished records of all keys at the last review.
    pub(super) load: Capacity,
    pub(super) marks: AgeMarks,
    pub(super) reads: ReadState,
    /// Counts the changes of key offsets.
    pub(super) version: u64,
}

/// The deferred keys of a partition, for status reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeferredStatus {
    /// The number of deferred keys.
    pub keys: usize,
    /// The max number of deferred keys.
    pub max_keys: usize,
    /// The number of their unfinished records in memory.
    pub buffered: usize,
    /// An estimate of their records that are left in the log.
    pub unread: u64,
    /// The timestamp of their oldest record in milliseconds since 1970, if it is known.
    pub oldest_timestamp: Option<i64>,
    /// The hole map of all other keys.
    pub map: HoleMap,
}

/// Returns how many keys of a partition may be deferred: their offsets may take half of the map's threshold, and their
/// first records a quarter of the partition's buffer.
pub(crate) fn max_keys(commits: &Commits, buffer_records: usize) -> usize {
    if commits.format() != MapFormat::Compact {
        return 0;
    }
    let Limits {
        threshold_chars, ..
    } = MapFormat::Compact.limits(commits.limits());
    let bytes = MapFormat::Compact.alphabet().bytes_within(threshold_chars);
    (bytes / (2 * ENTRY_BYTES)).min(buffer_records / 4)
}

impl DeferredKeys {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns true if arriving records must pass [`DeferralHandler::intercept`](super::DeferralHandler::intercept).
    #[inline]
    pub(crate) fn intercepts_arrivals(&self) -> bool {
        !self.is_empty() || self.watches_restored_map
    }

    #[inline]
    pub(super) fn get(&self, lane: LaneId) -> Option<&DeferredKey> {
        self.table.find(lane.0, |key| key.lane == lane)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, lane: LaneId) -> Option<&mut DeferredKey> {
        self.table.find_mut(lane.0, |key| key.lane == lane)
    }

    #[inline]
    pub(crate) fn contains(&self, lane: LaneId) -> bool {
        !self.is_empty() && self.get(lane).is_some()
    }

    /// Returns true if a key offset, and not the tracker, covers this record.
    pub(crate) fn owns(&self, lane: LaneId, offset: Offset) -> bool {
        self.get(lane).is_some_and(|key| key.owns(offset))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &DeferredKey> + Clone {
        self.table.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut DeferredKey> {
        self.table.iter_mut()
    }

    pub(super) fn lanes(&self) -> Vec<LaneId> {
        self.iter().map(|key| key.lane).collect()
    }

    pub(super) fn insert(&mut self, key: DeferredKey) {
        self.table.insert_unique(key.lane.0, key, |key| key.lane.0);
    }

    pub(super) fn remove(&mut self, lane: LaneId) {
        if let Ok(entry) = self.table.find_entry(lane.0, |key| key.lane == lane) {
            entry.remove();
            self.version += 1;
        }
    }

    /// Returns a number that grows whenever a key offset changes. Inside the restored map, that of a key without records
    /// follows the group consumer's `position`.
    #[inline]
    pub(crate) fn version_at(&self, position: Offset) -> u64 {
        let followed = self.followed.clone();
        self.version
            + position
                .get()
                .clamp(followed.start, followed.end)
                .abs_diff(followed.start)
    }

    /// Returns what the keys had in memory at the last review.
    pub(crate) fn load(&self) -> Capacity {
        self.load
    }

    /// Returns an estimate of a lane's records that are left in the log.
    pub(crate) fn unread_records(&self, lane: LaneId) -> u64 {
        self.get(lane).map_or(0, DeferredKey::unread_records)
    }

    /// Returns true if a key can only continue after a catch-up read.
    pub(crate) fn awaits_read(&self) -> bool {
        self.iter()
            .any(|key| key.unread().is_some() && key.load().records == 0)
    }

    /// Returns the max bytes that the key offsets take in a commit.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.reserved_bytes_for(self.len())
    }

    pub(super) fn reserved_bytes_for(&self, keys: usize) -> usize {
        match keys {
            0 => 0,
            _ => HEADER_BYTES + self.selector.argument().map_or(0, str::len) + keys * ENTRY_BYTES,
        }
    }

    /// Records that a lane's record at `offset` is finished although an earlier one is not.
    pub(crate) fn raise_floor(&mut self, lane: LaneId, offset: Offset) {
        if self.may_defer {
            let floor = self.floors.entry(lane).or_insert(Offset::ZERO);
            *floor = offset.next().max(*floor);
        }
    }

    /// Returns the timestamp of each key's first record, where that is known.
    pub(crate) fn timestamps(&self) -> impl Iterator<Item = i64> {
        self.iter().filter_map(|key| key.timestamp)
    }

    /// Records that the transaction of a staged record was committed.
    #[inline]
    pub(crate) fn commit(&mut self, lane: LaneId, offset: Offset) {
        if let Some(key) = self.get_mut(lane) {
            key.commit(offset);
        }
    }

    /// Combines `map` with the key offsets. `position` is the group consumer's, and `uncovered` are the staged records that
    /// must stay incomplete.
    pub(crate) fn progress(
        &self,
        map: HoleMap,
        position: Offset,
        uncovered: impl Iterator<Item = (LaneId, Offset)>,
    ) -> Progress {
        if self.is_empty() {
            return map.into();
        }
        let entry = |key: &DeferredKey, offset| KeyOffset {
            hash: key.hash,
            offset,
            remaining: (key.load().records as u64 + key.unread_records()).min(MAX_STORED_REMAINING),
        };
        let mut entries: BTreeMap<_, _> = self
            .iter()
            .map(|key| (key.lane, entry(key, key.offset(position))))
            .collect();
        for (lane, offset) in uncovered.filter(|(lane, offset)| self.owns(*lane, *offset)) {
            if let Some(entry) = entries
                .get_mut(&lane)
                .filter(|_| !mutated(Mutant::StagedCountsAsCommitted))
            {
                entry.offset = entry.offset.min(offset);
            }
        }
        Progress::new(map, self.selector.clone(), entries.into_values().collect())
    }
}

impl<P> Partition<P> {
    /// Returns the hole map and the key offsets of all finished records, committed or not.
    pub(crate) fn progress(&self) -> Progress {
        let (map, position) = (self.tracker.snapshot(), self.tracker.next());
        self.deferred.progress(map, position, std::iter::empty())
    }

    /// Returns true if a lane's record is complete or staged.
    pub(crate) fn is_finished(&self, lane: LaneId, offset: Offset) -> bool {
        match self.deferred.get(lane).filter(|key| key.owns(offset)) {
            Some(key) => !key.is_unfinished(offset),
            None => self.tracker.is_complete(offset),
        }
    }

    /// Returns the failure of the lane's first record that has one and is not complete.
    pub(crate) fn first_failure<'l>(&self, lane: &'l Lane<P>) -> Option<&'l Failure> {
        let mut failures = lane.failures.iter();
        failures.find(|failure| !self.is_finished(lane.id, failure.offset))
    }

    /// Marks a record as complete or staged, in its deferred key or else in the tracker.
    #[inline]
    pub(crate) fn finish(&mut self, lane: &Lane<P>, at: &TaskRef, is_staged: bool) {
        let Some(key) = self
            .deferred
            .get_mut(lane.id)
            .filter(|key| key.owns(at.offset))
        else {
            self.tracker.complete(at.offset);
            return;
        };
        // A record that is skipped or dead-lettered after a failure does not show that its key has recovered.
        let mut failures = lane.failures.iter();
        let has_failed =
            failures.any(|failure| (failure.offset, failure.attempt) == (at.offset, at.attempt));
        key.finish(at.offset, is_staged, !has_failed);
        self.deferred.version += 1;
        self.deferred.reads.may_be_due = true;
        if !mutated(Mutant::CompletionDoesNotExtendMap) {
            self.tracker.extend_to(at.offset);
        }
    }

    /// Returns true once the group consumer has passed every offset that the restored commit covers.
    pub(super) fn has_passed_restored_map(&self) -> bool {
        self.tracker.next().get() >= self.deferred.restored.end
    }

    /// Returns the status of the deferred keys, if there are any.
    pub(crate) fn deferred_status(&self, max_keys: usize) -> Option<DeferredStatus> {
        let keys = &self.deferred;
        (!keys.is_empty()).then(|| DeferredStatus {
            keys: keys.len(),
            max_keys,
            buffered: keys.iter().map(|key| key.load().records).sum(),
            unread: keys.iter().map(DeferredKey::unread_records).sum(),
            oldest_timestamp: keys.timestamps().min(),
            map: self.tracker.snapshot(),
        })
    }
}
