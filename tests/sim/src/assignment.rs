//! The reference model for one assignment of one partition: the state that the core should have. It uses the slowest
//! and most obvious representation, sets of offsets.

use std::collections::{BTreeMap, BTreeSet};

use keyway_core::{Epoch, Timestamp};
use keyway_offsets::{HoleMap, Offset, OffsetRange};

use crate::member::Entry;
use crate::record::Lane;
use crate::rider::RiderChecksum;
use crate::sequence::SequenceModel;

/// A finished record whose transaction is not committed yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StagedRecord {
    pub(crate) bytes: u32,
    /// True if the record changes the rider's state.
    pub(crate) updates: bool,
    /// The size of the record's outputs in bytes.
    pub(crate) output_bytes: u32,
}

/// The state of one assignment.
#[derive(Debug)]
pub(crate) struct Assignment {
    /// The id of the assignment, unique across all members of a run.
    pub(crate) id: u64,
    pub(crate) epoch: Epoch,
    pub(crate) restored: HoleMap,
    pub(crate) start: i64,
    /// One past the highest offset received or known to hold no record.
    pub(crate) next: i64,
    /// The highest offset that is complete, by this assignment or by the restored commit.
    pub(crate) highest: i64,
    /// The rider state that a commit writes next to the map.
    pub(crate) rider_state: RiderChecksum,
    /// Offsets that were received but not yet reported as finished.
    pub(crate) incomplete: BTreeSet<i64>,
    /// The size of each incomplete record in bytes.
    pub(crate) bytes: BTreeMap<i64, u32>,
    /// The lane of each received record.
    pub(crate) lanes: BTreeMap<i64, Lane>,
    /// For each lane, the offsets that were received but not finished by a handler of this assignment.
    pub(crate) unfinished: BTreeMap<Lane, BTreeSet<i64>>,
    /// Offsets that a handler of this assignment has finished.
    pub(crate) finished: BTreeSet<i64>,
    /// Offsets that were dispatched to a worker and not reported yet.
    pub(crate) in_flight: BTreeSet<i64>,
    /// Records that are not retried, since they go to the dead-letter topic.
    pub(crate) dead_lettered: BTreeSet<i64>,
    /// Records whose outputs are being sent.
    pub(crate) sending: BTreeSet<i64>,
    /// The last record of each lane whose outputs were written.
    pub(crate) last_sent: BTreeMap<Lane, i64>,
    /// Records whose dead letters are being written.
    pub(crate) dead_letters: BTreeSet<i64>,
    /// Finished records that become complete when their transaction is committed.
    pub(crate) staged: BTreeMap<i64, StagedRecord>,
    /// For each record that has to run again, the records that were in flight when the rerun was scheduled. Those
    /// records may start before the rerun.
    pub(crate) in_flight_at_rerun: BTreeMap<i64, BTreeSet<i64>>,
    /// Records whose dead letters are either staged for a transaction or waiting for a retry. The core does not expose
    /// which of the two applies.
    pub(crate) maybe_staged_dead_letters: BTreeSet<i64>,
    /// Records held by the gate.
    pub(crate) held_by_gate: BTreeSet<i64>,
    /// Each record's failed attempts, excluding those that don't count, and the earliest time of its next attempt.
    pub(crate) retries: BTreeMap<i64, (u32, Timestamp)>,
    /// Records whose hold may end, since an earlier record of their lane was rolled back.
    pub(crate) behind_rollback: BTreeSet<i64>,
    /// Records in the backoff of a failed batch, which ends early if the parts of the batch are merged.
    pub(crate) split: BTreeSet<i64>,
    /// The committed offset in the most recently prepared commit.
    pub(crate) planned_base: Option<Offset>,
    /// The latest acknowledged commit, or the commit restored at assignment. A keep-alive commit resends this entry.
    pub(crate) stored: Option<Entry>,
    /// True while the partition is being revoked. Then no record starts.
    pub(crate) revoking: bool,
    pub(crate) sequence: SequenceModel,
}

impl Assignment {
    pub(crate) fn new(
        id: u64,
        epoch: Epoch,
        restored: HoleMap,
        start: i64,
        rider_state: RiderChecksum,
    ) -> Self {
        Self {
            id,
            epoch,
            highest: restored.highest_complete(),
            rider_state,
            restored,
            start,
            next: start,
            incomplete: BTreeSet::new(),
            bytes: BTreeMap::new(),
            lanes: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            finished: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            dead_lettered: BTreeSet::new(),
            sending: BTreeSet::new(),
            last_sent: BTreeMap::new(),
            dead_letters: BTreeSet::new(),
            staged: BTreeMap::new(),
            in_flight_at_rerun: BTreeMap::new(),
            maybe_staged_dead_letters: BTreeSet::new(),
            held_by_gate: BTreeSet::new(),
            retries: BTreeMap::new(),
            behind_rollback: BTreeSet::new(),
            split: BTreeSet::new(),
            planned_base: None,
            stored: None,
            revoking: false,
            sequence: SequenceModel::default(),
        }
    }

    /// Returns true if `offset` is complete in the restored commit.
    pub(crate) fn restored_complete(&self, offset: i64) -> bool {
        offset < self.start || Offset::new(offset).is_none_or(|at| self.restored.is_complete(at))
    }

    /// Adds a received record. Returns true if it must be handled.
    pub(crate) fn receive(&mut self, offset: i64, lane: Lane, bytes: u32) -> bool {
        if offset < self.next {
            return false;
        }
        self.next = offset + 1;
        if self.restored_complete(offset) {
            return false;
        }
        self.incomplete.insert(offset);
        self.bytes.insert(offset, bytes);
        self.lanes.insert(offset, lane);
        self.unfinished.entry(lane).or_default().insert(offset);
        true
    }

    pub(crate) fn position_reached(&mut self, position: i64) {
        self.next = self.next.max(position);
    }

    /// Marks a record as finished by a handler, or as not to be retried.
    pub(crate) fn finish(&mut self, offset: i64) {
        self.finished.insert(offset);
        for lane in self.unfinished.values_mut() {
            lane.remove(&offset);
        }
    }

    /// Completes a record once the core has its result.
    pub(crate) fn complete(&mut self, offset: i64) {
        self.incomplete.remove(&offset);
        self.bytes.remove(&offset);
        self.highest = self.highest.max(offset);
    }

    /// Returns the lane of a received record.
    pub(crate) fn lane_of(&self, offset: i64) -> Lane {
        self.lanes[&offset]
    }

    /// Stages a finished record, which becomes complete with its transaction.
    pub(crate) fn stage(&mut self, offset: i64, updates: bool, output_bytes: u32) {
        let bytes = self.bytes.get(&offset).copied().unwrap_or_default();
        self.finish(offset);
        self.complete(offset);
        let done = StagedRecord {
            bytes,
            updates,
            output_bytes,
        };
        self.staged.insert(offset, done);
    }

    /// Unstages a record, so that it is incomplete again.
    pub(crate) fn reopen(&mut self, offset: i64) {
        let Some(done) = self.staged.remove(&offset) else {
            return;
        };
        self.highest = self.highest_without(&BTreeSet::from([offset]));
        self.incomplete.insert(offset);
        self.bytes.insert(offset, done.bytes);
        self.mark_for_rerun(offset);
        let lane = self.lane_of(offset);
        let later = self.lanes.range(offset + 1..);
        let later = later
            .filter(|(_, other)| **other == lane)
            .map(|(at, _)| *at);
        let has_run = |at: &i64| {
            self.retries.contains_key(at)
                || self.in_flight.contains(at)
                || self.staged.contains_key(at)
        };
        self.behind_rollback
            .extend(Vec::from_iter(later.filter(has_run)));
    }

    /// Marks a finished record to run again.
    pub(crate) fn mark_for_rerun(&mut self, offset: i64) {
        self.finished.remove(&offset);
        let lane = self.lane_of(offset);
        self.unfinished.entry(lane).or_default().insert(offset);
        self.in_flight_at_rerun
            .insert(offset, self.in_flight.clone());
    }

    /// Returns true if `offset` was in flight when `earlier` was marked to run again.
    pub(crate) fn was_in_flight_at_rerun(&self, offset: i64, earlier: i64) -> bool {
        let in_flight_at_rerun = self.in_flight_at_rerun.get(&earlier);
        in_flight_at_rerun.is_some_and(|in_flight_at_rerun| in_flight_at_rerun.contains(&offset))
    }

    /// Returns what the highest complete offset would be if the offsets in `open` were incomplete.
    fn highest_without(&self, open: &BTreeSet<i64>) -> i64 {
        let is_hole = |at: i64| {
            let holes = self.restored.holes().iter();
            let mut holes = holes.filter(|hole| hole.first.get() <= at && at <= hole.last.get());
            at >= self.next && holes.next().is_some()
        };
        let is_open = |at: i64| self.incomplete.contains(&at) || open.contains(&at) || is_hole(at);
        let mut highest = self.map().highest();
        while highest >= self.start && is_open(highest) {
            highest -= 1;
        }
        highest
    }

    /// Returns how many records count towards the buffer limits.
    pub(crate) fn buffered(&self) -> usize {
        let done = self.staged.len();
        if self.revoking {
            self.in_flight.len() + self.sending.len() + self.dead_letters.len() + done
        } else {
            self.incomplete.len() + done
        }
    }

    /// Returns the map that a commit must carry right now.
    pub(crate) fn map(&self) -> HoleMap {
        self.map_of(&BTreeSet::new(), self.highest)
    }

    /// Returns the rider's state after a transaction with the records `covered`.
    pub(crate) fn rider_state_with(&self, covered: &BTreeSet<i64>) -> RiderChecksum {
        let mut rider_state = self.rider_state.clone();
        let has_update = |at: &&i64| self.staged.get(at).is_some_and(|done| done.updates);
        covered
            .iter()
            .filter(has_update)
            .for_each(|at| rider_state.add(*at));
        rider_state
    }

    /// Returns the map of a transaction that completes only the staged records in `covered`.
    pub(crate) fn map_covering(&self, covered: &BTreeSet<i64>) -> HoleMap {
        let staged = self.staged.keys().copied();
        let open: BTreeSet<i64> = staged.filter(|at| !covered.contains(at)).collect();
        if open.is_empty() {
            self.map()
        } else {
            self.map_of(&open, self.highest_without(&open))
        }
    }

    fn map_of(&self, open: &BTreeSet<i64>, highest: i64) -> HoleMap {
        let mut holes: Vec<i64> = self.incomplete.union(open).copied().collect();
        for range in self.restored.holes() {
            holes.extend(range.first.get().max(self.next)..=range.last.get());
        }
        let end = self.next.max(self.restored.highest() + 1);
        let base = holes.first().copied().unwrap_or(end);
        let highest = highest.max(base - 1);
        let offset = |value: i64| Offset::new(value).expect("log offsets are not negative");
        let holes = holes
            .into_iter()
            .filter(|hole| *hole <= highest)
            .map(|hole| OffsetRange::single(offset(hole)));
        HoleMap::new(offset(base), highest, holes).expect("holes are sorted and begin at the base")
    }
}
