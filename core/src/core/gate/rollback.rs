//! Rollbacks under causal delivery.
//!
//! The gate speculates: it releases a record's effects once the record is staged. If the record is then rolled back, all others
//! pass the gate again, and those that it holds wait for their causes once more.
//!
//! | a record that is | passes the gate | and if it is held |
//! |---|---|---|
//! | staged | at once, in the staging order | is rolled back too |
//! | waiting | at once | waits |
//! | at a worker | with its result | runs again, without using an attempt |
//!
//! So nothing that is still staged depends on a rolled-back record, and transactions go on without it. For that, all that is
//! staged behind an uncommitted write keeps its payload.
//!
//! A rejected record is *doubted*: the gate takes it for incomplete until it is committed. Otherwise each retry would repeat the calls
//! of all its effects. The same holds for the later records of its lane, which each retry rolls back. The effects are not
//! doubted, or a chain of them would take one commit for each step.

use std::collections::{BTreeMap, BTreeSet};

use keyway_offsets::Offset;

use super::completions;
use crate::base::{
    Admission, Carried, Gate, LaneId, LaneIndex, Mutant, PartitionSlot, Staged, TaskRef, Timestamp,
    mutated,
};
use crate::core::Core;
use crate::parts::staged_records::reruns_with_lane;
use crate::state::lanes::Awaits;

/// The staged records that a rollback has taken so far.
struct Taken<P> {
    records: BTreeMap<PartitionSlot, Vec<Staged<P>>>,
    /// Those that the gate had taken for complete. Only they can have effects that it has released.
    causes: BTreeSet<(PartitionSlot, Offset)>,
    lanes: BTreeMap<LaneId, TakenLane>,
}

struct TakenLane {
    first: Offset,
    /// The lane's last record that is doubted because of its own rejection.
    rejected: Option<Offset>,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns true if a record that is staged now must keep its payload, because a cause of it may be rolled back.
    #[inline]
    pub(in crate::core) fn may_follow_rollback(&self) -> bool {
        self.gate.keeps_cut() && self.staging.has_writes()
    }

    /// Removes the staged records for which `is_taken` is true, with all that depend on them, and returns them by partition.
    /// Their waiting effects are held again.
    pub(in crate::core) fn take_with_effects(
        &mut self,
        is_taken: impl Fn(&Staged<P>) -> bool,
        now: Timestamp,
    ) -> BTreeMap<PartitionSlot, Vec<Staged<P>>> {
        let partitions = self.partitions.iter_mut();
        let mut all = Vec::from_iter(partitions.flat_map(|it| it.staged_records.take_all()));
        // Each record comes after its causes, so one pass finds the effects of effects too.
        all.sort_unstable_by_key(|staged| staged.order);
        let mut taken = Taken {
            records: BTreeMap::new(),
            causes: BTreeSet::new(),
            lanes: BTreeMap::new(),
        };
        for staged in all {
            let is_effect = self.is_effect_of(&taken.causes, &staged);
            let lane = taken.lanes.get(&staged.lane);
            let follows_lane = lane.is_some_and(|lane| lane.first < staged.at.offset)
                && reruns_with_lane(&staged, self.chains_lanes);
            if is_effect || follows_lane || is_taken(&staged) {
                self.take_staged(staged, is_effect, &mut taken);
            } else {
                self.partitions[staged.at.slot.index()]
                    .staged_records
                    .push(staged);
            }
        }
        for (slot, records) in &taken.records {
            self.reopen_offsets(*slot, records);
        }
        if !taken.causes.is_empty() {
            self.staging.rollbacks.record_rollback(now);
            self.readmit_all(now);
        }
        taken.records
    }

    /// Returns true if the gate would hold a staged record without these causes, which are still complete in the trackers.
    fn is_effect_of(
        &mut self,
        causes: &BTreeSet<(PartitionSlot, Offset)>,
        staged: &Staged<P>,
    ) -> bool {
        if causes.is_empty() || mutated(Mutant::StagedEffectsStay) {
            return false;
        }
        let TaskRef { slot, offset, .. } = staged.at;
        let payload = match &staged.carried {
            Carried::Outputs(payload) | Carried::Letter { payload, .. } => Some(payload),
            Carried::Nothing => self.partitions[slot.index()].staged_records.skipped(offset),
        };
        let was_complete = completions(&self.partitions, &self.staging);
        let is_complete =
            |slot, offset| was_complete(slot, offset) && !causes.contains(&(slot, offset));
        payload.is_some_and(|payload| self.gate.would_hold(slot, offset, payload, &is_complete))
    }

    /// Adds a record to `taken`, and lowers the offset below which the gate takes its partition for complete.
    fn take_staged(&mut self, staged: Staged<P>, is_effect: bool, taken: &mut Taken<P>) {
        let TaskRef { slot, offset, .. } = staged.at;
        if !self.staging.rollbacks.is_doubted((slot, offset)) {
            taken.causes.insert((slot, offset));
            let mut of_slot = taken.causes.range((slot, Offset::ZERO)..);
            let lowest = of_slot.next().map_or(offset, |(_, lowest)| *lowest);
            self.gate
                .settled(slot, self.base_for_gate(slot).min(lowest));
        }
        let lane = taken.lanes.entry(staged.lane).or_insert(TakenLane {
            first: offset,
            rejected: None,
        });
        lane.first = lane.first.min(offset);
        if !is_effect && !mutated(Mutant::RetrySpeculated) {
            lane.rejected = staged.refused.then_some(offset).or(lane.rejected);
            if let Some(rejected) = lane.rejected {
                self.staging.rollbacks.doubt((slot, offset), rejected);
            }
        }
        taken.records.entry(slot).or_default().push(staged);
    }

    /// Passes all waiting records through the gate again. One that it holds already may have lost another cause.
    fn readmit_all(&mut self, now: Timestamp) {
        if mutated(Mutant::WaitingEffectsStart) {
            return;
        }
        for slot in PartitionSlot::range(self.partitions.len()) {
            let is_complete = completions(&self.partitions, &self.staging);
            let has_effects = self.partitions[slot.index()].backlog.iter().any(|task| {
                self.gate
                    .would_hold(slot, task.at.offset, &task.payload, &is_complete)
            });
            drop(is_complete);
            if has_effects {
                // The gate releases a record by its lane.
                self.lane_queue().assign_backlog(slot);
            }
        }
        for index in Vec::from_iter(self.lanes.with_records().map(|(index, _)| index)) {
            if self.readmit_lane(index) && self.lanes.get(index).in_flight == 0 {
                self.lane_queue().unqueue(index);
                self.queue_lane(index, now);
            }
        }
    }

    /// Passes a lane through the gate again if it has just got back records that missed a rollback. The lane is not queued yet.
    #[inline]
    pub(in crate::core) fn readmit_returned(&mut self, index: LaneIndex) {
        if self.has_missed_rollback(index) {
            self.readmit_lane(index);
        }
    }

    /// Passes a lane's waiting records through the gate again. Returns true if that has blocked the first.
    fn readmit_lane(&mut self, index: LaneIndex) -> bool {
        let mut has_blocked_first = false;
        for position in 0..self.lanes.get(index).waiting.len() {
            let waiting = &self.lanes.get(index).waiting[position];
            let TaskRef { slot, offset, .. } = waiting.task.at;
            let admission = self.gate.readmit(
                slot,
                offset,
                &waiting.task.payload,
                &completions(&self.partitions, &self.staging),
            );
            if admission == Admission::Held && waiting.awaits != Awaits::Causes {
                self.hold_waiting(index, position);
                has_blocked_first |= position == 0;
            }
        }
        has_blocked_first
    }

    /// Makes a lane's waiting record await its causes. One that waited for its dead letter is then called again.
    fn hold_waiting(&mut self, index: LaneIndex, position: usize) {
        let lane = self.lanes.get_mut(index);
        let waiting = &mut lane.waiting[position];
        let TaskRef {
            slot,
            offset,
            attempt,
            ..
        } = waiting.task.at;
        let was_dead_letter = waiting.is_dead_letter();
        // A record that has expired has had no attempt.
        (waiting.awaits, waiting.task.at.attempt) = (Awaits::Causes, attempt.max(1));
        if was_dead_letter {
            lane.update_failure(offset, |failure| failure.is_dead_letter = false);
            self.partitions[slot.index()].dead_letters_waiting -= 1;
        }
        self.await_causes((slot, offset), index, |core| {
            core.stats
                .timestamp_of(&core.lanes.get(index).waiting[position].task.payload)
        });
    }

    /// Returns true if the result of a call must not be staged, because a cause of its record was rolled back meanwhile.
    #[inline]
    pub(in crate::core) fn has_lost_cause(&mut self, at: &TaskRef, payload: &P) -> bool {
        self.has_missed_rollback(at.lane)
            && !mutated(Mutant::RunningEffectsStaged)
            && self.gate.would_hold(
                at.slot,
                at.offset,
                payload,
                &completions(&self.partitions, &self.staging),
            )
    }

    /// Returns true if the lane's records in flight were dispatched before the last rollback.
    #[inline]
    fn has_missed_rollback(&self, index: LaneIndex) -> bool {
        self.gate.keeps_cut()
            && self
                .staging
                .rollbacks
                .any_since(self.lanes.get(index).dispatched_at)
    }

    /// Reports the records to the gate that are no longer doubted, now that these of a partition are committed.
    pub(in crate::core) fn end_doubts(&mut self, slot: PartitionSlot, committed: &[TaskRef]) {
        if self.staging.rollbacks.first_doubted(slot).is_none() {
            return;
        }
        let committed = committed.iter().map(|at| at.offset);
        for offset in self.staging.rollbacks.record_commit(slot, committed) {
            if self.partitions[slot.index()].tracker.is_complete(offset) {
                self.gate.completed(slot, offset);
            }
        }
        self.report_base_to_gate(slot);
    }
}
