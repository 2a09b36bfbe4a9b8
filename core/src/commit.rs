//! From tracker to commit: one plan at a time, made from one snapshot.
//!
//! A plan carries, for each partition, the base and the map of one moment. Whatever completes later belongs to
//! the next plan, so a success that races a commit is never missed. The answer is judged partition by
//! partition, because the broker may store a part of a request.

mod plan;
mod schedule;
mod state;

use keyway_offsets::HoleMap;

pub(crate) use self::schedule::Commits;
pub(crate) use self::state::CommitState;
use crate::command::{Command, CommitAnswer, CommitFinished, PartitionAnswer, StopCause};
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{Epoch, PartitionSlot, PlanId, Timestamp};
use crate::mutant::{Mutant, mutated};
use crate::partition::{Partition, Phase};

/// The completions that were not committed at one moment. [`Core::is_stored`] tells when they are.
#[derive(Clone, Debug)]
pub struct CommitMark(Vec<(PartitionSlot, Epoch, u64)>);

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the plan that waits for its answer.
    pub fn commit_in_flight(&self) -> Option<PlanId> {
        self.commits.in_flight()
    }

    /// Returns the partitions whose commit is due, each with the time of its first plan since one was stored. A record
    /// that no plan would cover makes none due, however long it runs.
    pub fn due_commits(&self) -> impl Iterator<Item = (PartitionSlot, Timestamp)> + '_ {
        self.commits.due()
    }

    /// Returns the hole map of all that is finished in the partition, committed or not.
    pub fn map(&self, slot: PartitionSlot) -> HoleMap {
        self.partitions[slot.index()].tracker.snapshot()
    }

    /// Marks all completions that are not committed yet; [`Core::is_stored`] tells later whether they are.
    pub fn mark(&self) -> CommitMark {
        let dirty = self
            .partitions
            .iter()
            .enumerate()
            .filter(|(_, partition)| partition.is_dirty());
        CommitMark(
            dirty
                .map(|(index, part)| {
                    (
                        PartitionSlot(index as u32),
                        part.epoch,
                        part.tracker.version(),
                    )
                })
                .collect(),
        )
    }

    /// Returns true if everything in `mark` is committed, or its partition has left this member.
    pub fn is_stored(&self, mark: &CommitMark) -> bool {
        mark.0.iter().all(|(slot, epoch, version)| {
            let partition = &self.partitions[slot.index()];
            !partition.counts(*epoch) || partition.committed.has(*version)
        })
    }

    /// Returns true if the broker has all completions of the partition.
    pub fn is_committed(&self, slot: PartitionSlot) -> bool {
        !self.partitions[slot.index()].is_dirty()
    }

    /// Returns true if the broker has all completions of all partitions.
    pub fn is_all_committed(&self) -> bool {
        self.partitions
            .iter()
            .all(|partition| !partition.is_dirty())
    }

    /// Makes one partition commit again although the broker has everything: the answer tells whether it would take
    /// more. Does nothing if some partition has something to commit anyway.
    pub fn commit_again(&mut self, now: Timestamp) {
        if self.partitions.iter().any(Partition::is_dirty) {
            return;
        }
        let mut assigned = self.partitions.iter_mut();
        if let Some(partition) = assigned.find(|partition| partition.phase == Phase::Assigned) {
            partition.committed.forget_stored();
            self.commits.make_due(now);
        }
    }

    /// Returns true if the partition may be given back: nothing is left to commit, and no request with it is under way.
    pub fn is_clean(&self, slot: PartitionSlot) -> bool {
        let is_whole = !self.gate.owes_rider(slot) && !self.has_come_back(slot);
        self.partitions[slot.index()].is_clean() && is_whole
    }

    /// Returns true if no commit of the partition is worth waiting for before it is given back. That is so when
    /// - nothing is left to commit,
    /// - the broker has denied a commit since the end began ([`Core::revoking`], [`Core::begin_stop`],
    ///   [`Core::begin_drain`]), as for a topic that was deleted, or
    /// - the hole map has no room for any of the partition's staged records.
    pub fn is_settled(&self, slot: PartitionSlot) -> bool {
        self.is_clean(slot) || self.partitions[slot.index()].is_hopeless()
    }

    /// Returns true if no partition has a commit that is worth waiting for at the end.
    pub fn is_all_settled(&self) -> bool {
        self.slots().all(|slot| self.is_settled(slot))
    }

    /// Returns true if all partitions may be given back.
    pub fn is_all_clean(&self) -> bool {
        self.slots().all(|slot| self.is_clean(slot))
    }

    fn slots(&self) -> impl Iterator<Item = PartitionSlot> + use<P, G> {
        (0..self.partitions.len() as u32).map(PartitionSlot)
    }

    /// Returns true if the partition has to be committed for its rider, even if nothing else has changed.
    fn owes_rider(&self, slot: PartitionSlot) -> bool {
        self.partitions[slot.index()].owes_rider() || self.gate.owes_rider(slot)
    }

    /// Returns true if the partition has something to commit.
    fn has_to_commit(&self, slot: PartitionSlot) -> bool {
        self.partitions[slot.index()].is_dirty() || self.owes_rider(slot)
    }

    /// Event: the plan under way was answered.
    pub fn commit_finished(&mut self, finished: &CommitFinished, now: Timestamp) {
        if !self.commits.end(finished.plan) {
            return;
        }
        let mut stored = false;
        for answer in &finished.partitions {
            stored |= answer.answer == CommitAnswer::Stored;
            self.take_answer(answer, now);
        }
        if stored {
            self.counters.commits += 1;
            if self.gate.keeps_cut() && !mutated(Mutant::TornCutStays) {
                self.mend_cut(finished, now);
            }
        }
        self.fill_all(now);
        self.plan_if_due(now);
    }

    /// Repairs a commit of which the broker stored only a part, which may be an effect without its cause. The rest is
    /// sent again at once. If that would be refused again, the member stops.
    fn mend_cut(&mut self, finished: &CommitFinished, now: Timestamp) {
        for answer in &finished.partitions {
            let partition = &mut self.partitions[answer.slot.index()];
            if !partition.counts(answer.epoch) {
                continue;
            }
            match answer.answer {
                CommitAnswer::Stored | CommitAnswer::Unchanged => {}
                CommitAnswer::Repeat | CommitAnswer::TooLarge | CommitAnswer::Unknown => {
                    partition.committed.wait_until(now);
                    self.commits.make_due(now);
                }
                CommitAnswer::Superseded | CommitAnswer::MemberLost | CommitAnswer::Denied => {
                    let slot = answer.slot;
                    self.commands
                        .push_back(Command::Stop(StopCause::CutTorn { slot }));
                }
            }
        }
    }

    fn take_answer(&mut self, answer: &PartitionAnswer, now: Timestamp) {
        let partition = &mut self.partitions[answer.slot.index()];
        if partition.phase == Phase::Vacant || partition.epoch != answer.epoch {
            return;
        }
        let latest = partition.tracker.version();
        let state = &mut partition.committed;
        state.take_answer(answer.answer, latest, &self.config.commit, now);
        partition.rider.note_answer(answer.answer);
        self.note_rider(answer);
        let is_stored = answer.answer == CommitAnswer::Stored;
        self.counters.maps_stripped += u64::from(is_stored && answer.stripped);
        let is_too_large = answer.answer == CommitAnswer::TooLarge;
        let cap_learned = is_too_large && self.commits.learn_cap(answer);
        self.counters.caps_learned += u64::from(cap_learned);
        self.plan_again(answer, now);
        match cap_learned {
            true => self.slots().for_each(|slot| self.judge_map(slot, now)),
            false => self.judge_map(answer.slot, now),
        }
    }

    /// Tells the gate what the broker has beside the offset, and ends the wait for it.
    fn note_rider(&mut self, answer: &PartitionAnswer) {
        let is_stored = answer.answer == CommitAnswer::Stored;
        let has_rider = is_stored || answer.answer == CommitAnswer::Unchanged;
        self.gate.rider_answered(answer.slot, has_rider);
        if is_stored {
            let partition = &mut self.partitions[answer.slot.index()];
            let base = partition.committed.planned_base();
            partition.committed_offset = Some(base);
            self.gate.committed(answer.slot, base);
        }
        if has_rider {
            self.commits.clear_due(answer.slot);
        }
    }

    /// Sees to the next plan, where the partition has something to commit still.
    fn plan_again(&mut self, answer: &PartitionAnswer, now: Timestamp) {
        if !self.has_to_commit(answer.slot) {
            return;
        }
        let state = &self.partitions[answer.slot.index()].committed;
        match state.commits_again_at(answer.answer) {
            Some(at) => self.commits.make_due(at.max(now)),
            None => self.commits.note_change(),
        }
    }
}
