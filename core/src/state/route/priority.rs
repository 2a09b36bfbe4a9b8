//! The state behind [priority scheduling](crate::steps::picker::priority): hot lanes and live partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use keyway_offsets::Offset;

use crate::base::{LaneId, LaneIndex, PartitionSlot, Timestamp};

/// The max number of hot lanes in flight. Each start searches a ready queue, and so many lanes are no longer a few hot keys.
const MAX_RUNNING_HOT_LANES: usize = 128;

/// The max number of hot lanes that wait for one of those places. Shorter ones take their usual turns.
const MAX_WAITING_HOT_LANES: usize = 2 * MAX_RUNNING_HOT_LANES;

/// What may pass a route's ready queue. All of it is in that queue too, so an entry may be stale, or be dropped.
#[derive(Debug, Default)]
pub(crate) struct Priorities {
    /// The live partitions that have priority turns left, served round-robin.
    pub(crate) live: VecDeque<PartitionSlot>,
    /// When `live` was last empty.
    pub(crate) live_since: Timestamp,
    pub(crate) hot: HotLanes,
    /// The number of lanes that return before the others are scanned for hot lanes again.
    pub(crate) returns_until_scan: usize,
}

impl Priorities {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.live.is_empty() && self.hot.waiting.is_empty()
    }

    pub(crate) fn add_live(&mut self, slot: PartitionSlot, now: Timestamp) {
        if self.live.is_empty() {
            self.live_since = now;
        }
        if !self.live.contains(&slot) {
            self.live.push_back(slot);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.live.clear();
        self.hot.waiting.clear();
    }

    pub(crate) fn clear_partition(&mut self, slot: PartitionSlot) {
        self.live.retain(|live| *live != slot);
        self.hot.waiting.retain(|lane| lane.slot != slot);
    }
}

/// A hot lane between two calls; the greatest goes first. It has no index while all its records are in the backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HotLane {
    pub(crate) records: usize,
    /// Breaks ties, since ids differ from run to run.
    pub(crate) offset: Reverse<Offset>,
    pub(crate) slot: PartitionSlot,
    pub(crate) id: LaneId,
}

#[derive(Debug, Default)]
pub(crate) struct HotLanes {
    waiting: BTreeSet<HotLane>,
    /// The lanes in flight that have passed the queue, with their records.
    running: BTreeMap<LaneIndex, usize>,
}

impl HotLanes {
    /// Returns the records of the longest lane.
    pub(crate) fn max_records(&self) -> Option<usize> {
        let waiting = self.waiting.last().map(|lane| lane.records);
        waiting.max(self.running.values().copied().max())
    }

    pub(crate) fn push(&mut self, lane: HotLane) {
        self.waiting.insert(lane);
        if self.waiting.len() > MAX_WAITING_HOT_LANES {
            self.waiting.pop_first();
        }
    }

    /// Takes the longest lane, unless `max_running` are in flight.
    pub(crate) fn pop(&mut self, max_running: usize) -> Option<HotLane> {
        (self.running.len() < max_running.min(MAX_RUNNING_HOT_LANES))
            .then(|| self.waiting.pop_last())?
    }

    pub(crate) fn record_start(&mut self, index: LaneIndex, records: usize) {
        self.running.insert(index, records);
    }

    #[inline]
    pub(crate) fn record_return(&mut self, index: LaneIndex) {
        if !self.running.is_empty() {
            self.running.remove(&index);
        }
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = LaneIndex> {
        self.running.keys().copied()
    }
}
