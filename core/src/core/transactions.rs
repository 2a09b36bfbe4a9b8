//! Transactions: stages finished records, applies a transaction's result, and rolls records back to their lanes.

use std::collections::BTreeSet;

use keyway_rider::Update;

use super::Core;
use super::reruns::Ending;
use crate::base::{
    Action, Carried, CommitAnswer, DeadLetter, Gate, Mutant, PartitionAnswer, PartitionSlot,
    Sending, Speed, Staged, TaskRef, Timestamp, TransactionEnd, Verdict, mutated,
};
use crate::parts::staged_records::Skipped;
use crate::state::partition::Phase;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns true if outputs and offsets are committed together.
    pub(super) fn is_transactional(&self) -> bool {
        self.commit_config.transactional
    }

    /// Stages a success. It keeps its payload if its own writes, or earlier ones of its lane or its causes, can be rejected.
    #[inline]
    pub(super) fn stage_success(&mut self, success: Sending<P>) {
        let Sending {
            at,
            payload,
            update,
            bytes,
            ..
        } = success;
        let follows_write = || {
            self.staging.has_writes_of(self.lanes.get(at.lane).id)
                && !mutated(Mutant::SuccessPassesWrite)
        };
        let carried = if bytes > 0 || self.may_follow_rollback() || follows_write() {
            Carried::Outputs(payload)
        } else {
            Carried::Nothing
        };
        self.outputs.add(bytes);
        self.stage(at, carried, update, bytes);
    }

    /// Emits the action for a record that the core skips, before that is staged. While a cause of it can be rolled back, it keeps
    /// its payload instead, and the action waits for its commit.
    pub(super) fn emit_skipped(&mut self, at: TaskRef, payload: P) {
        if self.may_follow_rollback() {
            let (records, owes_action) =
                (&mut self.partitions[at.slot.index()].staged_records, true);
            records.keep_skipped(
                at.offset,
                Skipped {
                    payload,
                    owes_action,
                },
            );
        } else {
            self.actions.push_back(Action::Skipped(at, payload));
        }
    }

    /// Applies a handler's skip that has kept its payload.
    pub(super) fn apply_staged_skip(&mut self, at: TaskRef, payload: P, now: Timestamp) {
        if self.has_lost_cause(&at, &payload) {
            return self.rerun(at, payload, now);
        }
        if self.may_follow_rollback() && !self.must_rerun(&at, Ending::Skip) {
            let (records, owes_action) =
                (&mut self.partitions[at.slot.index()].staged_records, false);
            records.keep_skipped(
                at.offset,
                Skipped {
                    payload,
                    owes_action,
                },
            );
        }
        self.apply_handler_result(at, Verdict::Skipped, None, None, now);
    }

    /// Stages a dead letter, to be written with a transaction.
    pub(super) fn stage_dead_letter(&mut self, letter: DeadLetter<P>, now: Timestamp) {
        let DeadLetter { at, payload, tries } = letter;
        self.stage(at, Carried::Letter { payload, tries }, None, 0);
        self.after_staging(&[at], now);
    }

    /// Stages a finished record: its lane is free at once, and the record is complete with its transaction.
    /// [`Self::after_staging`] must follow.
    #[inline]
    pub(super) fn stage(
        &mut self,
        at: TaskRef,
        carried: Carried<P>,
        update: Option<Update>,
        bytes: u32,
    ) {
        let lane = self.lanes.get(at.lane);
        if lane.failed_at().is_some_and(|failed| failed < at.offset)
            && !mutated(Mutant::StagedNotInFloor)
        {
            self.partitions[at.slot.index()]
                .deferred
                .raise_floor(lane.id, at.offset);
        }
        let lane = lane.id;
        self.staging_handler()
            .stage(at, lane, carried, update, bytes);
    }

    /// Updates a partition for these records of it, which were just staged.
    pub(super) fn after_staging(&mut self, records: &[TaskRef], now: Timestamp) {
        let Some(at) = records.first() else { return };
        self.mark_complete(records, now);
        let bounds = self.buffer_config;
        // A causal merge would stand still for the rest of the interval, once for each of its inputs.
        let partition = &self.partitions[at.slot.index()];
        let delays_fetch = partition.is_paused_as_full()
            && self.routes[partition.route.index()].has_causal_merge()
            && !partition.is_clogged();
        if delays_fetch || self.staging_handler().should_commit_early(at.slot, &bounds) {
            self.commits.schedule_commit_at(now);
        }
    }

    /// Event: writes are permanently disabled for this member. Finished records without outputs are still committed, up
    /// to the first record with outputs. [`Core::is_settled`] is true for a partition when only uncommittable records
    /// remain.
    pub fn disable_writes(&mut self) {
        self.staging.disable_writes();
    }

    /// Event: the transaction in flight has ended. The records that are no longer needed are left in `end`. Freeing
    /// them takes milliseconds, so the caller should start the next transaction first.
    pub fn transaction_ended(&mut self, end: &mut TransactionEnd<P>, now: Timestamp) {
        self.update_output_loan(end);
        let TransactionEnd {
            finished,
            staged,
            speed,
        } = end;
        match speed {
            Speed::TooSlow => self.staging.record_slow(written_bytes(staged)),
            Speed::Usual => {}
            Speed::Quick => self.staging.record_quick(self.outputs.max_bytes()),
        }
        if self.commit_in_flight() != Some(finished.plan) {
            return;
        }
        let has_rejections = staged.iter().flatten().any(|staged| staged.refused);
        for (response, staged) in finished.partitions.iter().zip(staged) {
            self.finish_staged(response, staged, now);
        }
        if has_rejections {
            self.roll_back_where(|staged| staged.refused, now);
        }
        let mut answers = finished.partitions.iter().map(|part| part.answer);
        if self.staging.hit_size_limit() && answers.any(|response| response == CommitAnswer::Stored)
        {
            // Commit the records that the size limit left out at once: they have already waited a commit interval.
            self.commits.schedule_commit_at(now);
            self.staging.record_stored(self.outputs.max_bytes());
        }
        self.commit_finished(finished, now);
        self.suspend_denied(now);
    }

    /// Partitions whose commits are denied keep their staged outputs, and would leave no capacity for the others. So once they
    /// have half of it, those records are rolled back, and wait for a commit. A consistent cut can't go on without them anyway.
    fn suspend_denied(&mut self, now: Timestamp) {
        let assigned = PartitionSlot::range(self.partitions.len()).zip(&self.partitions);
        let assigned = assigned.filter(|(_, partition)| partition.phase == Phase::Assigned);
        let (denied, others): (Vec<_>, Vec<_>) =
            assigned.partition(|(_, partition)| partition.committed.is_denied());
        let staged = denied.iter().flat_map(|(_, it)| it.staged_records.iter());
        let bytes: usize = staged.map(|staged| staged.bytes as usize).sum();
        if bytes <= self.buffer_config.output_bytes / 2
            || others.is_empty()
            || self.gate.keeps_cut()
        {
            return;
        }
        for slot in Vec::from_iter(denied.into_iter().map(|(slot, _)| slot)) {
            let partition = &mut self.partitions[slot.index()];
            partition.committed.suspend();
            let back = partition
                .staged_records
                .take_where(|staged| staged.bytes > 0);
            self.lane_queue().remove_partition(slot);
            self.roll_back(slot, back, now);
        }
    }

    fn finish_staged(
        &mut self,
        response: &PartitionAnswer,
        staged: &mut Vec<Staged<P>>,
        now: Timestamp,
    ) {
        let partition = &mut self.partitions[response.slot.index()];
        if !partition.is_current(response.epoch) {
            // The partition's next assignment has restored its own state, which decides whether these records are
            // complete.
            for staged in &*staged {
                self.staging_handler().remove_staged(staged);
                self.stats.counters.late_results += 1;
                self.buffers.release_stale(staged.at.bytes);
            }
            return;
        }
        let is_stored = response.answer == CommitAnswer::Stored || mutated(Mutant::AbortIsStored);
        partition.rider.end_transaction(is_stored);
        if is_stored {
            for staged in &*staged {
                self.staging_handler().remove_staged(staged);
                self.partitions[response.slot.index()]
                    .deferred
                    .commit(staged.lane, staged.at.offset);
                match staged.carried {
                    Carried::Outputs(_) if staged.has_writes() => self.stats.count_sent(&staged.at),
                    Carried::Outputs(_) => {}
                    Carried::Nothing => {
                        let records = &mut self.partitions[response.slot.index()].staged_records;
                        let skipped = records.take_skipped(staged.at.offset);
                        if let Some(skipped) = skipped.filter(|skipped| skipped.owes_action) {
                            self.actions
                                .push_back(Action::Skipped(staged.at, skipped.payload));
                        }
                    }
                    Carried::Letter { .. } => self.stats.count_dead_letter(&staged.at),
                }
            }
            let completed: Vec<_> = staged.iter().map(|staged| staged.at).collect();
            self.release_completed(&completed, now);
            self.end_doubts(response.slot, &completed);
            return;
        }
        // Aborted records go before those staged since, so that each lane keeps its order.
        partition.staged_records.prepend(std::mem::take(staged));
    }

    /// Rolls back staged records that don't fit into the hole map, once they use up the output capacity. The freed
    /// capacity lets the lowest incomplete record start, and its completion shortens the map.
    pub(super) fn roll_back_uncommittable(&mut self, now: Timestamp) {
        if self.outputs.are_within_limit() {
            return;
        }
        let mut slots = BTreeSet::new();
        for (slot, partition) in (0..).map(PartitionSlot).zip(&mut self.partitions) {
            if !partition.committed.covers_all_staged()
                && partition
                    .staged_records
                    .iter()
                    .any(|staged| staged.bytes > 0)
            {
                partition.overflow.record_rollback();
                slots.insert(slot);
            }
        }
        self.roll_back_where(
            |staged| staged.bytes > 0 && slots.contains(&staged.at.slot),
            now,
        );
    }

    /// Rolls back the staged records for which `is_taken` is true. With causal delivery, their effects go with them.
    fn roll_back_where(&mut self, is_taken: impl Fn(&Staged<P>) -> bool, now: Timestamp) {
        let taken = if self.gate.keeps_cut() {
            self.take_with_effects(is_taken, now)
        } else {
            let partitions = self.partitions.iter_mut();
            let taken = partitions.map(|partition| partition.staged_records.take_where(&is_taken));
            (0..).map(PartitionSlot).zip(taken).collect()
        };
        for (slot, back) in taken {
            if !back.is_empty() {
                self.roll_back(slot, back, now);
            }
        }
    }

    /// Rolls staged records back to their lanes. Rejected outputs count as a failed attempt; rejected dead letters are
    /// retried later. Later successes of the same lane [rerun](super::reruns) too.
    fn roll_back(&mut self, slot: PartitionSlot, mut back: Vec<Staged<P>>, now: Timestamp) {
        let partition = &mut self.partitions[slot.index()];
        partition
            .staged_records
            .add_dependents(&mut back, self.chains_lanes);
        let discarded = self.deferral_handler().prepare_rollback(slot, &mut back);
        for staged in &discarded.staged {
            self.staging_handler().remove_staged(staged);
        }
        self.reopen_offsets(slot, &back);
        self.measure_map(slot, now);
        let mut lanes = BTreeSet::new();
        for staged in back {
            if lanes.insert(staged.lane) {
                self.prepare_lane(&staged);
            }
            self.roll_back_one(staged, now);
        }
        let route = self.partitions[slot.index()].route;
        for lane in lanes {
            let index = self.lanes.get_or_insert(lane, slot);
            self.advance_lane(route, index, now);
        }
        self.refund_starts(discarded.starts, now);
        self.commits.mark_changed();
    }

    /// Makes these records of a partition incomplete again in its tracker.
    pub(super) fn reopen_offsets(&mut self, slot: PartitionSlot, back: &[Staged<P>]) {
        let partition = &mut self.partitions[slot.index()];
        let tracked = back
            .iter()
            .filter(|staged| !partition.deferred.owns(staged.lane, staged.at.offset));
        partition
            .tracker
            .reopen(tracked.map(|staged| staged.at.offset));
        self.report_base_to_gate(slot);
    }

    /// Ends the hold of a later record, which would keep this one from running again. A backoff stays, since an early call
    /// would use an attempt.
    fn prepare_lane(&mut self, first: &Staged<P>) {
        let index = self.lanes.get_or_insert(first.lane, first.at.slot);
        let lane = self.lanes.get(index);
        let has_earlier = lane.front().is_some_and(|front| front < first.at.offset)
            || lane.has_returned_before(first.at.offset);
        if self.chains_lanes {
            self.failure_handler().reset_waiting(index);
        } else if lane.is_on_hold() && !has_earlier && !mutated(Mutant::RollbackBehindHold) {
            self.failure_handler().reset_before_rewind(index);
        }
    }

    /// Drops a returning record of a deferred key if a rollback has discarded it. Returns false if its result counts.
    #[inline]
    pub(super) fn drop_if_discarded(
        &mut self,
        at: &TaskRef,
        was_refunded: bool,
        now: Timestamp,
    ) -> bool {
        let is_discarded = !self.partitions[at.slot.index()].deferred.is_empty()
            && self.deferral_handler().drop_if_discarded(at);
        if is_discarded && !was_refunded {
            self.refund_starts(1, now);
        }
        is_discarded
    }

    fn roll_back_one(&mut self, staged: Staged<P>, now: Timestamp) {
        self.staging_handler().remove_staged(&staged);
        let slot = staged.at.slot;
        let index = self.lanes.get_or_insert(staged.lane, slot);
        self.lane_queue().unqueue(index);
        // Close the lane until its in-flight records have returned; their outputs are discarded.
        self.lanes.get_mut(index).mark_failed(staged.at.offset);
        let at = TaskRef {
            lane: index,
            ..staged.at
        };
        match staged.carried {
            Carried::Nothing => {
                match self.partitions[slot.index()]
                    .staged_records
                    .take_skipped(at.offset)
                {
                    Some(skipped) => self.rerun(at, skipped.payload, now),
                    // Not reached: a record without a payload is never rolled back.
                    None => self.complete_or_stage(at, staged.update, now),
                }
            }
            Carried::Outputs(payload) if staged.refused => {
                self.stats.counters.sends_failed += 1;
                let verdict = Verdict::failed(payload, None);
                self.apply_handler_result(at, verdict, None, None, now);
            }
            Carried::Outputs(payload) => {
                self.discard_success(Sending::new(at, payload, staged.update, staged.bytes), now);
            }
            Carried::Letter { payload, .. }
                if !staged.refused || self.must_rerun(&at, Ending::Failure) =>
            {
                self.rerun(at, payload, now);
            }
            Carried::Letter { payload, tries } => {
                self.stats.counters.dead_letters_failed += 1;
                self.retry_dead_letter(at, payload, tries, now);
            }
        }
    }
}

pub(super) fn written_bytes<P>(staged: &[Vec<Staged<P>>]) -> usize {
    staged.iter().flatten().map(Staged::written_bytes).sum()
}
