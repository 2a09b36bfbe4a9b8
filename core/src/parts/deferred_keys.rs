//! The deferred keys of one partition, and the key offsets that a commit carries for them.

pub(crate) mod key;
pub(crate) mod schedule;

use std::collections::BTreeMap;

use hashbrown::HashTable;
use keyway_offsets::{HoleMap, KeyOffset, KeySelector, Limits, Offset, Progress};
use keyway_rider::MapFormat;

use self::key::DeferredKey;
use self::schedule::{AgeMarks, ReadState};
use crate::base::{LaneId, Mutant, mutated};
use crate::parts::commits::schedule::Commits;
use crate::parts::flow_control::buffers::Capacity;

/// The max bytes of one key offset in a commit: the hash, 6 for its gap, and 4 for its remaining records.
const ENTRY_BYTES: usize = 18;

/// The max estimate of remaining records that a commit stores, so that it takes at most 4 bytes.
const MAX_STORED_REMAINING: u64 = (1 << 28) - 1;

/// The max bytes before the first key offset, without the selector's argument.
const HEADER_BYTES: usize = 18;

/// The max bytes that a selector with tenants adds: its tag, and the number of lanes.
const TENANT_SELECTOR_BYTES: usize = 4;

/// When a partition's keys are deferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DeferralRule {
    /// Only restored key offsets are honoured.
    #[default]
    Never,
    /// Like `IfBlocked`, once the caller has permitted it.
    AwaitsPermit,
    /// If they block the partition, and fail or are overloaded.
    IfBlocked,
    /// Whenever other keys gain.
    IfUseful,
}

/// The deferred keys of one assignment.
#[derive(Debug, Default)]
pub(crate) struct DeferredKeys {
    /// By lane id, which is already a hash.
    table: HashTable<DeferredKey>,
    pub(crate) selector: KeySelector,
    /// True if an arriving record's lane id is not that of its key, as without ordering.
    pub(crate) needs_hashing: bool,
    pub(crate) rule: DeferralRule,
    /// The offsets that the restored map covers.
    pub(crate) restored: std::ops::Range<i64>,
    /// Equal to `restored` if the commit had key offsets, and otherwise empty.
    pub(crate) followed: std::ops::Range<i64>,
    /// True while records of the restored map may still arrive that raise a floor.
    pub(crate) watches_restored_map: bool,
    /// For lanes with a finished record behind an unfinished one, one past the highest. A key offset can't describe
    /// that, so such a key is deferred only from its floor on.
    pub(crate) floors: BTreeMap<LaneId, Offset>,
    /// The part of the buffers that each key may use.
    pub(crate) share: Capacity,
    /// The unfinished records of all keys at the last review.
    pub(crate) load: Capacity,
    pub(crate) marks: AgeMarks,
    pub(crate) reads: ReadState,
    /// Counts the changes of key offsets.
    pub(crate) version: u64,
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

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns true if arriving records must pass `DeferralHandler::intercept`.
    #[inline]
    pub(crate) fn intercepts_arrivals(&self) -> bool {
        !self.is_empty() || self.watches_restored_map
    }

    #[inline]
    pub(crate) fn get(&self, lane: LaneId) -> Option<&DeferredKey> {
        self.table.find(lane.0, |key| key.lane == lane)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, lane: LaneId) -> Option<&mut DeferredKey> {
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

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DeferredKey> + Clone {
        self.table.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut DeferredKey> {
        self.table.iter_mut()
    }

    pub(crate) fn lanes(&self) -> Vec<LaneId> {
        self.iter().map(|key| key.lane).collect()
    }

    pub(crate) fn insert(&mut self, key: DeferredKey) {
        self.table.insert_unique(key.lane.0, key, |key| key.lane.0);
    }

    pub(crate) fn remove(&mut self, lane: LaneId) {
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

    pub(crate) fn reserved_bytes_for(&self, keys: usize) -> usize {
        match keys {
            0 => 0,
            _ => {
                let mut selector = self.selector.argument().map_or(0, str::len);
                if self.selector.has_tenants() {
                    selector += TENANT_SELECTOR_BYTES;
                }
                HEADER_BYTES + selector + keys * ENTRY_BYTES
            }
        }
    }

    /// Records that a lane's record at `offset` is finished although an earlier one is not.
    pub(crate) fn raise_floor(&mut self, lane: LaneId, offset: Offset) {
        if self.rule != DeferralRule::Never {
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
            if mutated(Mutant::StagedCountsAsCommitted) {
                break;
            }
            if let Some(entry) = entries.get_mut(&lane) {
                entry.offset = entry.offset.min(offset);
            }
        }
        Progress::new(map, self.selector.clone(), entries.into_values().collect())
    }
}
