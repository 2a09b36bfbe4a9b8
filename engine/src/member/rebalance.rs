//! Sequences the steps of a rebalance across the components. The state and the rules are in `membership/` and `partitions/`.
//!
//! ```text
//!   Assign  --> fetch start offsets ----------------------------------------> begin_assignment --> Cluster::assign
//!   Revoke  --> stop dispatching --> wait for handlers --> final commit ----> end_assignments  --> Cluster::unassign
//!   Lost    ----------------------------------------------------------------> end_assignments  --> Cluster::unassign
//!   restart --> end_assignments --> pause, fetch start offsets -------------> begin_assignment --> Cluster::seek, resume
//! ```
//!
//! No event waits for an earlier one: librdkafka has moved on, and so has the group. The new event settles the old one.
//!
//! | still in progress | eager | cooperative |
//! |---|---|---|
//! | a revoke | its partitions are lost | its partitions are lost |
//! | an assignment that waits for start offsets | cancelled | acknowledged, and paused until they arrive |
//! | running partitions, at an assignment or a rejoin | lost | kept |

use std::slice;

use keyway_causal::sections_of;
use keyway_core::{PartitionSlot, Timestamp};
use keyway_rider::descriptor::StateDescriptor;

use super::Member;
use super::context::warn_on_error;
use super::partitions::{Continued, Restore, start_position};
use super::slots::{SlottedPartition, without_slots};
use super::stages::Fold;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::Prepared;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::commits::KeepAliveJob;
use crate::cluster::jobs::restore::{ResolvedStart, RestoreResponse};
use crate::kafka::{Start, TopicPartition};

impl<C: Cluster> Member<C> {
    /// Returns true while partitions are being assigned or revoked.
    pub(crate) fn is_rebalancing(&self) -> bool {
        self.membership.is_revoking() || self.partitions.is_restoring()
    }

    pub(super) fn on_assign(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        // The rejoin that led to this assignment may have been reported before an older event.
        self.on_rejoined(now);
        self.begin_rebalance_event(now);
        // An empty assignment does not prove membership: librdkafka sends one after each revoke, without contacting the
        // coordinator.
        if !partitions.is_empty() {
            self.core.renew_lease(now, now);
        }
        if self.shutdown.is_in_progress() {
            tracing::debug!(
                ?partitions,
                "ignoring partitions that were assigned during shutdown"
            );
            return warn_on_error(self.cluster.assign(&[]));
        }
        let subscription = self.topics.subscriber().subscription();
        let subscribed = self.membership.reject_stale(subscription, partitions, now);
        self.assign(&subscribed, now);
    }

    pub(super) fn on_revoke(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        self.begin_rebalance_event(now);
        self.partitions
            .cancel_deferred(&self.cx.slots.with_slots(partitions));
        let is_eager = self.cluster.is_eager();
        self.membership
            .begin_revoke(&mut self.core, &mut self.cx, partitions, is_eager, now);
        self.reclaim_all_queued(now);
        self.poll_rebalance(now);
    }

    pub(super) fn on_lost(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        // One response covers both, since the first would let librdkafka rejoin.
        let mut lost = without_slots(&self.membership.abort_revoke().unwrap_or_default());
        lost.retain(|partition| !partitions.contains(partition));
        lost.extend_from_slice(partitions);
        self.begin_rebalance_event(now);
        self.drop_lost(&lost, now);
    }

    /// Drops the partitions that a rejoin has released to the group. After a completed revoke there are none.
    pub(super) fn on_rejoined(&mut self, now: Timestamp) {
        self.abort_revoke(now);
        if !self.cluster.is_eager() {
            return;
        }
        let mut released = self.partitions.cancel_restores();
        released.extend(without_slots(&self.cx.slots.assigned_partitions()));
        if !released.is_empty() {
            self.drop_lost(&released, now);
        }
    }

    /// Records a rebalance event, and settles the previous one if that still awaits its response.
    fn begin_rebalance_event(&mut self, now: Timestamp) {
        self.membership.on_coordinator_response();
        self.records.on_rebalance();
        self.abort_revoke(now);
        if self.cluster.is_eager() {
            self.partitions.cancel_restores();
            self.membership.release_all_stale();
        } else if let Some(restore) = self.partitions.take_any_pending_assign() {
            // Its partitions stay paused until their start offsets are known.
            self.finish_assign(restore, Vec::new(), now);
        }
    }

    /// Ends the revoke in progress without its final commit, since the partitions may already have a new owner.
    fn abort_revoke(&mut self, now: Timestamp) {
        let Some(revoked) = self.membership.abort_revoke() else {
            return;
        };
        if !self.drop_lost(&without_slots(&revoked), now) {
            self.restart_remaining(now);
        }
    }

    /// Stops the partitions for which a keep-alive has found another client's commit.
    pub(super) fn yield_to_foreign_commits(&mut self, job: &KeepAliveJob, now: Timestamp) {
        let contested = self
            .membership
            .report_foreign_commits(&mut self.cx, job, now);
        if contested.is_empty() {
            return;
        }
        let is_clean = self.end_without_commit(&contested, now);
        self.partitions
            .pause_contested(&mut self.cluster, contested, now);
        if !is_clean {
            self.restart_remaining(now);
        }
    }

    /// Drops all partitions and stops the member if its client has reached another cluster. Call it between receiving
    /// records, start offsets or topic ids and using them: librdkafka has the new cluster id by then.
    pub(super) fn stop_if_cluster_changed(&mut self) {
        let Err(error) = self.topics.check_cluster_id(&self.cluster) else {
            return;
        };
        let now = self.cx.now();
        self.abort_revoke(now);
        self.partitions.cancel_restores();
        let assigned = self.cx.slots.assigned_partitions();
        self.end_without_commit(&assigned, now);
        self.stop_with(error.into(), now);
    }

    /// Finishes the revoke in progress once it has nothing more to wait for, and rejoins the group when that is due.
    pub(super) fn poll_rebalance(&mut self, now: Timestamp) {
        if let Some(revoked) = self.membership.poll_revoke(&mut self.core, &self.cx, now) {
            self.finish_revoke(&revoked, now);
        }
        if !self.shutdown.is_in_progress() {
            let has_contested = self.partitions.has_contested();
            self.membership
                .rejoin_if_due(&mut self.cluster, has_contested, now);
        }
    }

    fn assign(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        self.membership.on_assign(&mut self.cx, partitions, now);
        self.topics.on_assign(now);
        // Flush pending actions and counters first: they may refer to the slot (index) of an old partition, which is
        // about to be freed.
        self.execute_actions(now);
        self.collect_counters(now);
        let restoring = self.partitions.restoring();
        match self
            .cx
            .slots
            .allocate(&mut self.core, partitions, &restoring)
        {
            Ok(slotted) => {
                self.health.on_assignment(partitions);
                if slotted.is_empty() {
                    warn_on_error(self.cluster.assign(&[]));
                    self.membership.complete_assignment(now);
                } else {
                    let job = self
                        .partitions
                        .begin_assign(&mut self.cluster, slotted, now);
                    self.read_group_for(job);
                }
            }
            Err(reason) => {
                self.stop_with(reason, now);
                warn_on_error(self.cluster.assign(&[]));
            }
        }
    }

    fn finish_revoke(&mut self, partitions: &[SlottedPartition], now: Timestamp) {
        let is_clean = self.end_assignments(partitions);
        warn_on_error(self.cluster.unassign(&without_slots(partitions)));
        if self.cluster.is_eager() {
            // An eager protocol revokes everything and then assigns again. Otherwise the remaining partitions are final.
            self.membership.await_assignment();
        } else if !is_clean {
            self.restart_remaining(now);
        }
    }

    /// Ends the assignments of lost partitions, and unassigns them. Returns true if nothing was left to commit.
    fn drop_lost(&mut self, partitions: &[TopicPartition], now: Timestamp) -> bool {
        let lost = self.membership.on_lost(&mut self.cx, partitions);
        let is_clean = self.end_without_commit(&lost, now);
        warn_on_error(self.cluster.unassign(partitions));
        is_clean
    }

    fn end_without_commit(&mut self, partitions: &[SlottedPartition], now: Timestamp) -> bool {
        // End the assignments before notifying the observer, so that none of their records starts while a slow observer
        // runs.
        let is_clean = self.end_assignments(partitions);
        for (_, partition) in partitions {
            self.cx.notify(|observer| observer.lost(partition));
        }
        self.reclaim_all_queued(now);
        is_clean
    }

    /// Requests the start offsets of paused partitions. Call it whenever a commit has ended.
    pub(super) fn request_deferred_restores(&mut self) {
        while let Some(job) = self
            .partitions
            .request_deferred_restore(&self.core, &mut self.cluster)
        {
            self.read_group_for(job);
        }
    }

    fn read_group_for(&mut self, job: u64) {
        if let Some(causal) = &mut self.causal {
            causal.read_group_for(job, &self.core, &mut self.cluster);
        }
    }

    /// Handles start offsets from the restorer. A response may cover only some of the requested partitions.
    pub(super) fn on_start_offsets(&mut self, response: RestoreResponse, now: Timestamp) {
        self.partitions.record_restore_error(&response);
        let admitted = match &mut self.causal {
            _ if response.restored.is_empty() => None,
            Some(causal) => causal.block_until_group_read(&self.cx.slots, response, now),
            None => Some(response),
        };
        let Some(response) = admitted else {
            return;
        };
        let mut resolved = Vec::with_capacity(response.restored.len());
        for (slot, result) in response.restored {
            match result {
                Ok(found) => resolved.push((slot, found)),
                Err(reason) => self.stop_with(reason, now),
            }
        }
        let Some(mut restore) = self.partitions.take_pending_assign(response.id) else {
            return self.start_deferred(response.id, &resolved, now);
        };
        let starts = self.begin_assignments(&restore.take_resolved(&resolved), now);
        self.finish_assign(restore, starts, now);
    }

    fn finish_assign(&mut self, restore: Restore, starts: Vec<Start>, now: Timestamp) {
        let is_stopping = self.shutdown.is_in_progress();
        self.partitions
            .finish_assign(&mut self.cluster, restore, starts, is_stopping);
        self.membership.complete_assignment(now);
    }

    /// Starts partitions that were assigned, and paused until their start offsets were known.
    fn start_deferred(
        &mut self,
        job: u64,
        resolved: &[(PartitionSlot, ResolvedStart)],
        now: Timestamp,
    ) {
        let ready = resolved.iter().filter_map(|(slot, found)| {
            Some((*slot, self.partitions.take_deferred(job, *slot)?, found))
        });
        let ready = Vec::from_iter(ready);
        for start in self.begin_assignments(&ready, now) {
            warn_on_error(self.cluster.seek(slice::from_ref(&start)));
            if !self.shutdown.is_in_progress() {
                warn_on_error(self.cluster.resume(&[start.tp]));
            }
        }
    }

    /// Begins the assignments of partitions whose start offsets are known. Returns the offsets to fetch from.
    ///
    /// If the state of one can't be continued, the member stops and none begins, so that its previous settings find their own commits.
    fn begin_assignments(
        &mut self,
        ready: &[(PartitionSlot, TopicPartition, &ResolvedStart)],
        now: Timestamp,
    ) -> Vec<Start> {
        let checked = self.check_commits(ready);
        let states = ready
            .iter()
            .map(|&(slot, _, found)| self.continue_state(slot, found));
        match checked.and_then(|()| states.collect::<Result<Vec<_>, _>>()) {
            Ok(states) => {
                for (&(slot, _, found), state) in ready.iter().zip(states) {
                    let result = self.begin_assignment(slot, found, state, now);
                    self.stop_on_error(result, now);
                }
                if let Some(causal) = &mut self.causal {
                    causal.place_topic_lists(&mut self.core, &self.cx);
                }
            }
            Err(reason) => self.stop_with(reason, now),
        }
        let starts = ready
            .iter()
            .map(|(slot, partition, found)| start_position(&self.core, *slot, partition, found));
        starts.collect()
    }

    /// Returns the state that belongs to a partition's commit, or an error if a part of it is missing.
    fn continue_state(
        &mut self,
        slot: PartitionSlot,
        found: &ResolvedStart,
    ) -> Result<(Continued, StateDescriptor, Fold), StopReason> {
        let partition = self.cx.slots.partition(slot);
        let restored = match &self.causal {
            Some(causal) => causal.adjust_start(&self.core, partition, found)?,
            None => found.restored.clone(),
        };
        let sections = sections_of(&restored.rider);
        let stored = sections.descriptor.as_deref().map(StateDescriptor::decode);
        if stored == Some(None) {
            tracing::warn!(topic = &*partition.topic, %partition, runbook = runbook::METADATA_DISCARDED, "ignoring a damaged state descriptor");
        }
        let stored = stored.flatten().unwrap_or_default();
        let fold = self.stages.check_fold(partition, &restored, stored.fold)?;
        let (cx, rider) = (&mut self.cx, sections.application);
        let continued = self
            .partitions
            .continue_state(cx, slot, found, restored, rider)?;
        Ok((continued, stored, fold))
    }

    /// Begins a partition's assignment in each component, and then calls the user's hooks. Fails if `prepare` panics.
    fn begin_assignment(
        &mut self,
        slot: PartitionSlot,
        found: &ResolvedStart,
        (mut continued, stored, fold): (Continued, StateDescriptor, Fold),
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let (core, cluster, cx) = (&mut self.core, &self.cluster, &mut self.cx);
        let partition = &cx.slots.partition(slot).clone();
        let start = (&mut continued, self.stages.merge_place(partition));
        let epoch = self
            .partitions
            .begin_assignment(core, cluster, cx, (slot, found), start, now);
        self.membership.begin_assignment(core, slot);
        self.topics.begin_assignment(partition, found, now);
        if let Some(causal) = &mut self.causal {
            let log_end = found.log_end.unwrap_or(continued.restored.start);
            causal.begin_assignment(core, slot, log_end, stored.gated.as_ref(), now);
        }
        let fold = self.stages.begin_assignment(core, slot, stored.fold, fold);

        let committed = continued.restored.committed.map(|offset| offset.get());
        cx.notify(|observer| observer.restored(partition, committed));
        cx.notify(|observer| observer.assigned(partition));
        tracing::debug!(%partition, committed, from = %core.base(slot), "starting the partition");
        let (preparations, assigned) = (self.partitions.preparations(), &continued.assigned);
        let failed = preparations.start(core, cluster, (slot, epoch), assigned, (found, fold), now);
        failed.map_or(Ok(()), |failed| self.end_preparation(failed, now))
    }

    /// Starts a partition that the application has prepared, at its store's offset if it has chosen one.
    pub(super) fn on_prepared(
        &mut self,
        mut prepared: Prepared,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let (slot, epoch) = prepared.assignment;
        if self.partitions.has_external_offsets() && prepared.result.is_ok() {
            // A partition that is on its way out keeps its commit.
            if self.shutdown.is_in_progress() || self.cx.shared.is_assignment_over(slot, epoch) {
                return Ok(());
            }
            match (
                self.partitions.preparations().take_unchecked(slot),
                prepared.seek_to,
            ) {
                (Some(found), Some(offset)) => {
                    prepared.assignment.1 = self.partitions.seek(
                        &mut self.core,
                        &mut self.cx,
                        (slot, epoch),
                        (found, offset),
                        now,
                    );
                    self.membership.begin_assignment(&mut self.core, slot);
                    self.topics.report_known_ids(&mut self.core, &self.cx);
                    // Before the next poll: a record or an EOF from the old position would turn unread offsets into gaps.
                    let tp = self.cx.slots.partition(slot).clone();
                    warn_on_error(self.cluster.seek(&[Start {
                        tp,
                        offset: offset.get(),
                        epoch_bound: None,
                    }]));
                }
                (Some(found), None) => {
                    self.check_commit(slot, &found)?;
                    self.core.release_commits(slot, now);
                }
                (None, _) => {}
            }
        }
        self.end_preparation(prepared, now)
    }

    /// Handles the result of the `prepare` hook, unless the assignment has ended in the meantime.
    fn end_preparation(&mut self, prepared: Prepared, now: Timestamp) -> Result<(), StopReason> {
        let (core, cx, (slot, epoch)) = (&mut self.core, &mut self.cx, prepared.assignment);
        if cx.slots.epoch(slot) == Some(epoch) {
            self.stages.on_prepared(core, cx, prepared, now)?;
            self.partitions.on_prepared(core, cx, slot, now);
        }
        Ok(())
    }

    /// Returns the first partition's error and logs the others, so that one round of repairs is enough. With external offsets the
    /// check waits for the preparation.
    fn check_commits(
        &mut self,
        ready: &[(PartitionSlot, TopicPartition, &ResolvedStart)],
    ) -> Result<(), StopReason> {
        if self.partitions.has_external_offsets() {
            return Ok(());
        }
        let mut errors = ready
            .iter()
            .filter_map(|&(slot, _, found)| self.check_commit(slot, found).err());
        let first = errors.next();
        for reason in errors {
            tracing::error!(%reason, runbook = runbook::ENDED, "a partition can't start");
        }
        first.map_or(Ok(()), Err)
    }

    /// Checks that a partition may resume from the group's commit.
    fn check_commit(
        &mut self,
        slot: PartitionSlot,
        found: &ResolvedStart,
    ) -> Result<(), StopReason> {
        if let Some(reason) = &found.forbidden_reset {
            return Err(reason.clone());
        }
        if let Some(causal) = &self.causal {
            causal.check_deleted(&self.core, self.cx.slots.partition(slot), &found.restored)?;
        }
        self.partitions.report_deleted(&mut self.cx, slot, found)?;
        self.records
            .deferred()
            .check_restored(&self.cx, slot, found.with_key_offsets.as_ref())
    }

    /// Ends the assignments of these partitions in each component. Returns true if nothing was left to commit, including the
    /// rider, and no commit was in flight.
    pub(super) fn end_assignments(&mut self, partitions: &[SlottedPartition]) -> bool {
        let (core, cx) = (&mut self.core, &mut self.cx);
        let is_clean = partitions.iter().all(|(slot, _)| core.is_clean(*slot));
        let mut ended = Vec::new();
        for &(slot, ref partition) in partitions {
            ended.extend(cx.slots.epoch(slot).map(|_| partition));
            self.shutdown.end_assignment(core.is_committed(slot));
            self.health.on_partition_unassigned(partition);
            self.topics.end_assignment(partition, core.base(slot));
            self.stages.end_assignment(slot);
            // Last, since it drops the core's state of the partition.
            self.partitions.end_assignment(core, cx, slot);
        }
        cx.shared.notify_cancelled();
        if let Some(causal) = &mut self.causal {
            causal.end_assignments(core, cx, partitions);
        }
        for partition in ended {
            cx.notify(|observer| observer.left(partition));
        }
        is_clean
    }

    /// Ends assignments and begins them again from the committed offsets, without a rebalance. Records that are complete
    /// but not committed are processed again.
    ///
    /// The cause may be an offset out of range, a truncated log, a recreated topic (`is_recreated`), or causal delivery.
    pub(super) fn restart_partitions(
        &mut self,
        partitions: &[TopicPartition],
        is_recreated: bool,
        now: Timestamp,
    ) {
        if self.shutdown.is_in_progress() {
            return;
        }
        let restart = self.partitions.plan_restart(
            &mut self.cluster,
            &self.cx,
            partitions,
            is_recreated,
            now,
        );
        let Some(restart) = restart else {
            return;
        };
        let is_clean = self.end_assignments(restart.partitions());
        self.partitions
            .begin_restart(&self.core, &mut self.cluster, restart);
        self.request_deferred_restores();
        if !is_clean {
            self.restart_remaining(now);
        }
    }

    /// Restarts a partition whose fetch offset is out of range. Its hole map is kept, to report which records were
    /// deleted.
    pub(super) fn restart_out_of_range(&mut self, partition: TopicPartition, now: Timestamp) {
        let assignment = self.cx.slots.assignment(&partition);
        // With transactions, the in-memory hole map does not apply: a finished record counts as lost unless it was
        // committed.
        let assignment = assignment.filter(|_| !self.cx.shared.stages_outputs());
        let map = assignment.map(|(slot, _)| (slot, self.core.progress(slot)));
        self.restart_partitions(&[partition], false, now);
        if let Some((slot, map)) = map {
            self.partitions.keep_out_of_range_map(slot, map);
        }
    }

    /// With causal delivery, restarts all remaining partitions after a partition was revoked or restarted with
    /// completed but uncommitted records. Outputs caused by those records may already have been sent, or be in the
    /// remaining partitions.
    fn restart_remaining(&mut self, now: Timestamp) {
        let (Some(causal), false) = (&mut self.causal, self.shutdown.is_in_progress()) else {
            return;
        };
        let remaining = without_slots(&self.cx.slots.assigned_partitions());
        if !remaining.is_empty() {
            causal.record_restart(&remaining);
            self.restart_partitions(&remaining, false, now);
        }
    }
}
