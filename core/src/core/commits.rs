//! Commits: when one is planned, its response, keep-alives, riders, and queries about what is committed.

use std::any::Any;

use keyway_offsets::{HoleMap, Offset, Progress};
use keyway_rider::MapFormat;

use super::Core;
use crate::base::{
    Action, CommitAnswer, CommitFinished, CommitReason, Gate, KeepAlive, Mutant, PartitionAnswer,
    PartitionSlot, PlanId, Timestamp, mutated,
};
use crate::state::partition::{Partition, Phase};
use crate::steps::commits::CommitMark;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the hole map format of the next plan. It falls back to Java's when the
    /// broker rejects compact metadata that is within the cap.
    pub fn map_format(&self) -> MapFormat {
        self.commits.format()
    }

    pub(super) fn plan_if_due(&mut self, now: Timestamp) {
        // Keep-alives go first. Otherwise a busy partition's back-to-back commits would starve the keep-alives of an
        // idle partition.
        if now >= self.keep_alive_deadline() {
            let renewal_due_at = self.lease.renewal_due_at();
            self.keep_alive_handler()
                .plan_due_keep_alive(renewal_due_at, now);
        }
        if now >= self.commits.deadline() {
            let next = match self.plan_commit(CommitReason::Periodic, None, now) {
                Some(_) => None,
                // All dirty partitions are backing off, so sleep until the first backoff ends.
                None => self
                    .commit_handler()
                    .next_retry_at(now)
                    .filter(|at| *at != Timestamp::NEVER),
            };
            let interval = self.commit_config.interval;
            self.commits.wait_until(next.unwrap_or(now.after(interval)));
            for slot in self.slots() {
                let committed = &mut self.partitions[slot.index()].committed;
                if committed.resume_if_uncommittable() {
                    self.lane_queue().queue_partition(slot);
                    self.dispatch_all(now);
                }
            }
        }
    }

    /// Plans a commit now, of all partitions or of `slots`. Returns the plan's id, or `None` if there is nothing to
    /// commit or another plan is in flight.
    pub fn commit_now(
        &mut self,
        reason: CommitReason,
        slots: Option<&[PartitionSlot]>,
        now: Timestamp,
    ) -> Option<PlanId> {
        if reason == CommitReason::Revoke {
            self.close_revoked_ledgers(slots);
        }
        if self.commits.in_flight().is_some() {
            return None;
        }
        self.plan_commit(reason, slots, now)
    }

    fn plan_commit(
        &mut self,
        reason: CommitReason,
        slots: Option<&[PartitionSlot]>,
        now: Timestamp,
    ) -> Option<PlanId> {
        let refreshes_riders = slots.is_none() && self.rider_refresh.take_due_refresh(now);
        let draft = self
            .commit_handler()
            .draft(reason, slots, refreshes_riders, now);
        if refreshes_riders {
            // A failed supplier that this plan leaves out needs another refresh. For the others, the response decides.
            for (slot, partition) in (0..).map(PartitionSlot).zip(&self.partitions) {
                let is_left_out = |_: &_| !draft.as_ref().is_some_and(|draft| draft.includes(slot));
                if partition.phase == Phase::Assigned {
                    let backoff = partition.rider.supplier_backoff();
                    self.rider_refresh
                        .retry_after(backoff.filter(is_left_out), now);
                }
            }
        }
        let draft = draft?;
        if draft.is_blocked_by_map {
            self.roll_back_uncommittable(now);
        }
        self.commit_handler().send_plan(draft, now)
    }

    /// Forces a redundant commit of one partition, to test whether the broker accepts commits. Does nothing if a
    /// partition has something to commit anyway.
    pub fn force_commit(&mut self, now: Timestamp) {
        if self.partitions.iter().any(Partition::is_dirty) {
            return;
        }
        let mut assigned = self.partitions.iter_mut();
        if let Some(partition) = assigned.find(|partition| partition.phase == Phase::Assigned) {
            partition.committed.forget_stored();
            self.commits.schedule_commit_at(now);
        }
    }

    /// Makes the final commit call the rider supplier once more for each partition, so that it stores the latest
    /// riders. Idempotent.
    pub fn begin_last_commit(&mut self) {
        self.close_ledgers();
        for partition in &mut self.partitions {
            partition.require_final_rider(self.rider_source);
        }
    }

    /// Commits the partition even if it stays idle, because a section of its stored rider is out of date.
    pub fn rewrite_rider(&mut self, slot: PartitionSlot) {
        self.partitions[slot.index()].rider.require_rewrite();
        self.commits.mark_changed();
    }

    /// Withholds the commits of a partition that has not started, until [`Core::release_commits`]. A consistent cut waits too.
    pub fn withhold_commits(&mut self, slot: PartitionSlot) {
        self.partitions[slot.index()]
            .committed
            .wait_until(Timestamp::NEVER);
    }

    /// Undoes [`Core::withhold_commits`].
    pub fn release_commits(&mut self, slot: PartitionSlot, now: Timestamp) {
        let committed = &mut self.partitions[slot.index()].committed;
        if committed.is_withheld() {
            committed.wait_until(now);
            self.commits.schedule_commit_at(now);
        }
    }

    /// Plans no more commits, not even the final one, because they could store wrong results.
    pub fn end_commits(&mut self) {
        self.commits.has_ended = true;
    }

    /// Event: the response to the commit in flight has arrived.
    pub fn commit_finished(&mut self, finished: &CommitFinished, now: Timestamp) {
        if !self.commits.end(finished.plan) {
            return;
        }
        let mut stored = false;
        for response in &finished.partitions {
            stored |= response.answer == CommitAnswer::Stored;
            if self.commit_handler().apply_response(response, now) {
                self.measure_maps_after(response, now);
                // Its records may have waited for the ledger.
                self.lane_queue().queue_partition(response.slot);
            }
        }
        if stored {
            self.stats.counters.commits += 1;
            if self.gate.keeps_cut() && !mutated(Mutant::TornCutStays) {
                self.commit_handler().repair_partial_commit(finished, now);
            }
        }
        // A partition's first commit releases records of a co-partitioned group.
        self.poll_gate(now);
        self.dispatch_all(now);
        self.plan_if_due(now);
    }

    /// Measures the partition's hole map after its commit, or all maps if the metadata limit may have changed.
    fn measure_maps_after(&mut self, response: &PartitionAnswer, now: Timestamp) {
        match response.answer {
            CommitAnswer::TooLarge => self.slots().for_each(|slot| self.measure_map(slot, now)),
            _ => self.measure_map(response.slot, now),
        }
    }

    /// Returns true if a keep-alive or a rider refresh may be planned.
    fn may_plan_idle_commit(&self) -> bool {
        self.commit_in_flight().is_none() && self.buffers.have_assignments()
    }

    /// Returns when the riders of idle partitions are next refreshed.
    pub(super) fn refresh_deadline(&self) -> Timestamp {
        if !self.may_plan_idle_commit() {
            return Timestamp::NEVER;
        }
        self.rider_refresh.deadline()
    }

    /// Event: the rider supplier has succeeded or failed for one partition of the plan in flight. After a failure it is
    /// called again with backoff, even if the partition stays idle. Call this before the plan's response is applied.
    pub fn supplier_finished(&mut self, part: &PartitionAnswer, has_failed: bool, now: Timestamp) {
        let partition = &mut self.partitions[part.slot.index()];
        if partition.is_current(part.epoch) {
            partition
                .rider
                .record_supplier_result(has_failed, part.answer);
            self.rider_refresh
                .retry_after(partition.rider.supplier_backoff(), now);
        }
    }

    /// Event: the partition's rider state adds `bytes` to the rider. From now on the hole map leaves space for it, and no commit
    /// is planned in which it would not fit. Call this with the restored rider, and before the response to each plan that has
    /// encoded the state.
    pub fn state_measured(&mut self, slot: PartitionSlot, bytes: usize, now: Timestamp) {
        let partition = &mut self.partitions[slot.index()];
        partition.rider.record_state_size(bytes);
        // A restored map may have no space beside the first estimate. Without a completion, no commit would correct that.
        let is_estimate = partition
            .rider
            .state_size()
            .is_some_and(|it| !it.is_settled());
        if is_estimate && (partition.map.holes > 0 || !partition.deferred.is_empty()) {
            self.rewrite_rider(slot);
        }
        self.measure_map(slot, now);
    }

    /// Event: a commit has stored the partition's rider state with this context applied, so the live state gets it too. Call
    /// this before the response to that plan.
    pub fn state_stored(&mut self, slot: PartitionSlot, context: &dyn Any) {
        if let Err(fault) = self.partitions[slot.index()].rider.on_commit(context) {
            let offset = self.base(slot);
            self.actions
                .push_back(Action::StateLost(slot, offset, fault));
        }
    }

    pub(super) fn refresh_if_due(&mut self, now: Timestamp) {
        if now >= self.refresh_deadline() {
            self.commit_now(CommitReason::Refresh, None, now);
        }
    }

    /// Event: the id of the partition's topic is known, and is confirmed with each keep-alive. Without a topic id, the
    /// partition gets at most one keep-alive per hour.
    pub fn topic_identified(&mut self, slot: PartitionSlot) {
        if self.partitions[slot.index()]
            .keep_alive_state
            .identify_topic()
        {
            self.keep_alives.reschedule();
        }
    }

    /// Returns true while the plan in flight is a keep-alive of a partition that is still assigned.
    pub fn is_keeping_alive(&self) -> bool {
        let mut partitions = self.partitions.iter();
        partitions.any(|partition| partition.keep_alive_state.is_in_flight())
    }

    /// Returns when [`Core::tick`] is next needed for a keep-alive.
    pub(super) fn keep_alive_deadline(&self) -> Timestamp {
        if !self.may_plan_idle_commit() {
            return Timestamp::NEVER;
        }
        self.keep_alives.deadline(self.lease.renewal_due_at())
    }

    /// Plans the final keep-alive at shutdown, so that offset retention counts from now. Call it when nothing is left
    /// to commit; only the first call without a plan in flight has an effect.
    pub fn last_keep_alive(&mut self, now: Timestamp) {
        self.keep_alive_handler().plan_final_keep_alive(now);
    }

    /// Event: the keep-alive in flight has ended, with one result for each of its partitions.
    pub fn keep_alive_finished(
        &mut self,
        keep_alive: &KeepAlive,
        results: &[CommitAnswer],
        now: Timestamp,
    ) {
        if self.keep_alive_handler().finish(keep_alive, results, now) {
            self.plan_if_due(now);
        }
    }

    /// Returns the commit plan in flight.
    pub fn commit_in_flight(&self) -> Option<PlanId> {
        self.commits.in_flight()
    }

    /// Returns the partitions with a pending commit, each with the time of the first commit attempt since its last
    /// successful one. A running record alone makes no commit pending, however long it runs.
    #[doc(alias = "pending commits")]
    pub fn due_commits(&self) -> impl Iterator<Item = (PartitionSlot, Timestamp)> + '_ {
        self.commits.pending_commits()
    }

    /// Returns true if completions are committed at once, without an interval.
    pub fn commits_at_once(&self) -> bool {
        self.commit_config.interval.is_zero()
    }

    /// Returns the offset that a commit of the partition would carry.
    pub fn base(&self, slot: PartitionSlot) -> Offset {
        let partition = &self.partitions[slot.index()];
        if partition.deferred.is_empty() {
            partition.tracker.base()
        } else {
            partition.progress().committed()
        }
    }

    /// Returns the next offset that the group consumer has to fetch.
    pub fn position(&self, slot: PartitionSlot) -> Offset {
        self.partitions[slot.index()].tracker.next()
    }

    /// Returns the hole map of all finished records of the partition, committed or not, up to the first record of a
    /// deferred key.
    pub fn map(&self, slot: PartitionSlot) -> HoleMap {
        self.progress(slot).clipped()
    }

    /// Returns the whole of [`Core::map`], with the offsets of deferred keys.
    pub fn progress(&self, slot: PartitionSlot) -> Progress {
        self.partitions[slot.index()].progress()
    }

    /// Marks all uncommitted completions; [`Core::is_stored`] later reports whether they are committed.
    pub fn mark(&self) -> CommitMark {
        let dirty = self
            .partitions
            .iter()
            .enumerate()
            .filter(|(_, partition)| partition.is_dirty());
        CommitMark(
            dirty
                .map(|(index, part)| (PartitionSlot(index as u32), part.epoch, part.version()))
                .collect(),
        )
    }

    /// Returns true if everything in `mark` is committed, or its partition has left this member.
    pub fn is_stored(&self, mark: &CommitMark) -> bool {
        mark.0.iter().all(|(slot, epoch, version)| {
            let partition = &self.partitions[slot.index()];
            !partition.is_current(*epoch) || partition.committed.has_stored(*version)
        })
    }

    /// Returns true if all completions of the partition are committed.
    pub fn is_committed(&self, slot: PartitionSlot) -> bool {
        let partition = &self.partitions[slot.index()];
        !partition.is_dirty() || partition.committed.is_withheld()
    }

    /// Returns true if all completions of all partitions are committed.
    pub fn is_all_committed(&self) -> bool {
        self.partitions
            .iter()
            .all(|partition| !partition.is_dirty())
    }

    /// Returns true if the partition may be released: nothing is left to commit, and no commit of it is in flight.
    pub fn is_clean(&self, slot: PartitionSlot) -> bool {
        self.partitions[slot.index()].is_clean() && !self.gate.owes_rider(slot)
    }

    /// Returns true if all partitions may be released.
    pub fn is_all_clean(&self) -> bool {
        self.slots().all(|slot| self.is_clean(slot))
    }

    /// Returns true if the partition can be released without waiting for a commit, because
    /// - nothing is left to commit,
    /// - the broker has denied a commit since the revoke or shutdown began ([`Core::revoking`], [`Core::begin_stop`],
    ///   [`Core::begin_drain`]), as it does for a deleted topic, or
    /// - none of the partition's records that wait for a transaction fits into the hole map.
    ///
    /// A keep-alive commit in flight also delays the release, since it might overwrite a commit of the next owner.
    pub fn is_settled(&self, slot: PartitionSlot) -> bool {
        self.needs_no_final_commit(slot)
            && !self.partitions[slot.index()]
                .keep_alive_state
                .is_in_flight()
    }

    /// Returns true if shutdown need not wait for a commit of any partition. A keep-alive may be in flight.
    pub fn is_all_settled(&self) -> bool {
        self.slots().all(|slot| self.needs_no_final_commit(slot))
    }

    fn needs_no_final_commit(&self, slot: PartitionSlot) -> bool {
        self.commits.has_ended
            || self.is_clean(slot)
            || self.partitions[slot.index()].is_commit_futile()
    }

    fn slots(&self) -> impl Iterator<Item = PartitionSlot> + use<P, G> {
        PartitionSlot::range(self.partitions.len())
    }
}
