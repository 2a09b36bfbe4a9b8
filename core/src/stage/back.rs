//! The answer to a transaction, and the way of staged records back to their lanes.

use std::collections::{BTreeMap, BTreeSet};

use keyway_offsets::Offset;

use super::{Carried, Staged};
use crate::command::{CommitAnswer, CommitFinished, PartitionAnswer};
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{LaneId, PartitionSlot, Timestamp};
use crate::mutant::{Mutant, mutated};
use crate::output::Sending;
use crate::work::{TaskRef, Verdict};

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: the transaction under way was answered, and brings back what it carried. Either all of it is stored or
    /// nothing is. No partition's answer is [`CommitAnswer::Unknown`]: whoever carries out the transaction finds out
    /// before it answers.
    pub fn transaction_finished(
        &mut self,
        finished: &CommitFinished,
        staged: Vec<Vec<Staged<P>>>,
        now: Timestamp,
    ) {
        if self.commit_in_flight() != Some(finished.plan) {
            return;
        }
        for (answer, staged) in finished.partitions.iter().zip(staged) {
            self.take_back_staged(answer, staged, now);
        }
        let mut answers = finished.partitions.iter().map(|part| part.answer);
        if self.staging.leaves_rest() && answers.any(|answer| answer == CommitAnswer::Stored) {
            // The rest has waited for its interval already.
            self.commits.make_due(now);
        }
        self.commit_finished(finished, now);
    }

    fn take_back_staged(
        &mut self,
        answer: &PartitionAnswer,
        staged: Vec<Staged<P>>,
        now: Timestamp,
    ) {
        let partition = &mut self.partitions[answer.slot.index()];
        if !partition.counts(answer.epoch) {
            // The partition's next assignment has restored its own state, which says whether these are complete.
            for staged in &staged {
                self.take_off(staged);
                self.counters.late_results += 1;
                self.buffers.forget_late(staged.at.bytes);
            }
            return;
        }
        let is_stored = answer.answer == CommitAnswer::Stored || mutated(Mutant::AbortIsStored);
        partition.rider.end_transaction(is_stored);
        if is_stored {
            for staged in &staged {
                self.take_off(staged);
                match staged.carried {
                    Carried::Nothing => {}
                    Carried::Outputs(_) => self.count_sent(&staged.at),
                    Carried::Letter { .. } => self.count_dead(&staged.at),
                }
                self.count_complete(&[staged.at], now);
            }
            return;
        }
        // These go in front of what was staged since, so that records of one lane keep their order.
        let (refused, aborted): (Vec<_>, Vec<_>) =
            staged.into_iter().partition(|staged| staged.refused);
        partition.stage.put_in_front(aborted);
        if !refused.is_empty() {
            self.send_back(answer.slot, refused, now);
        }
    }

    /// Runs records again that the map has no room for once they take up all the room for outputs. That lets the lowest
    /// incomplete record start, whose completion shortens the map.
    pub(crate) fn make_room_on_stage(&mut self, now: Timestamp) {
        if self.outputs.are_within_bound() {
            return;
        }
        for index in 0..self.partitions.len() {
            let slot = PartitionSlot(index as u32);
            if self.partitions[index].committed.covers_all() {
                continue;
            }
            let stage = &mut self.partitions[index].stage;
            let back = stage.take_those(|staged| matches!(staged.carried, Carried::Outputs(_)));
            self.send_back(slot, back, now);
        }
    }

    /// Sends records back to their lanes. Refused outputs count as a failed attempt; refused dead letters are tried
    /// again later. Later records of the same lane run again too, so that their outputs come after these.
    fn send_back(&mut self, slot: PartitionSlot, mut back: Vec<Staged<P>>, now: Timestamp) {
        let mut first_of: BTreeMap<LaneId, Offset> = BTreeMap::new();
        for staged in &back {
            let first = first_of.entry(staged.lane).or_insert(staged.at.offset);
            *first = (*first).min(staged.at.offset);
        }
        let partition = &mut self.partitions[slot.index()];
        back.extend(partition.stage.take_those(|staged| {
            let first = first_of.get(&staged.lane);
            let runs_again = match staged.carried {
                Carried::Nothing => false,
                Carried::Outputs(_) => true,
                Carried::Letter { .. } => self.chains_lanes,
            };
            runs_again
                && first.is_some_and(|first| staged.at.offset > *first)
                && !mutated(Mutant::LaterOutputsStay)
        }));
        back.sort_by_key(|staged| staged.at.offset);
        partition
            .tracker
            .reopen(back.iter().map(|staged| staged.at.offset));
        self.settle_gate(slot);
        self.judge_map(slot, now);
        let mut lanes = BTreeSet::new();
        for staged in back {
            if lanes.insert(staged.lane) && self.chains_lanes {
                let index = self.lanes.find_or_make(staged.lane, slot);
                self.void_waiting(index);
            }
            self.send_one_back(staged, now);
        }
        let route = self.partitions[slot.index()].route;
        for lane in lanes {
            let index = self.lanes.find_or_make(lane, slot);
            self.settle_lane(route, index, now);
        }
        self.commits.note_change();
    }

    fn send_one_back(&mut self, staged: Staged<P>, now: Timestamp) {
        self.take_off(&staged);
        if self.gate.keeps_cut() {
            let record = (staged.at.slot, staged.at.offset);
            self.staging.note_return(record, staged.order);
        }
        let slot = staged.at.slot;
        let index = self.lanes.find_or_make(staged.lane, slot);
        self.put_aside(index);
        // Nothing of the lane follows until all its records at workers have come back, and their outputs are not
        // accepted.
        self.lanes.get_mut(index).note_failed(staged.at.offset);
        let at = TaskRef {
            lane: index,
            ..staged.at
        };
        match staged.carried {
            // Without outputs there is nothing to refuse, so it never comes here.
            Carried::Nothing => self.stage(at, Carried::Nothing, staged.update, 0, now),
            Carried::Outputs(payload) if staged.refused => {
                self.counters.sends_failed += 1;
                let after = None;
                let verdict = Verdict::Failed { payload, after };
                self.take_verdict(at, verdict, 0, false, now);
            }
            Carried::Outputs(payload) => self.await_outputs(Sending {
                at,
                payload,
                update: staged.update,
                bytes: staged.bytes,
                held_back: true,
            }),
            Carried::Letter { payload, .. } if self.is_void(&at) => {
                self.run_again(at, payload, now);
            }
            Carried::Letter { payload, tries } => {
                self.counters.dead_letters_failed += 1;
                self.put_letter_back(at, payload, tries, now);
            }
        }
    }
}
