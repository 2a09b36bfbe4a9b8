//! The beginning and the end of a partition's assignment, as lists with one step for each component.
//!
//! | state of an assignment | kept in |
//! |---|---|
//! | the fencing token, and the lease that workers check before each record | [`Shared`](crate::api::context::Shared) |
//! | the epoch, which distinguishes its records and results from those of other assignments | the core, and `slots.rs` |
//! | the permission to commit, and the rider that the broker has stored | [`OwnedPartitions`](crate::cluster::owned::OwnedPartitions) |
//! | the pending `prepare` hook | `partitions/` |
//! | what its commits say of its fold | `stages/` |
//! | whether its commits list the group's topics | `causal/` |
//! | the pruned ranges of receipts in its commit, and the rider that handlers read | `Shared`, until the slot's next assignment |
//! | the unacknowledged rows of an ordered stream | `writes/` |
//! | the topic id | `topics/`, and `Shared` for its records |
//!
//! Only `begin_assignment` and `end_assignments` create and remove this state. The exception is the partition's lease: a
//! revoke ends it earlier, so that no more records start while the revoke waits for running handlers.

use std::sync::Arc;

use keyway_causal::sections_of;
use keyway_core::{PartitionSlot, Timestamp};
use keyway_rider::descriptor::StateDescriptor;

use super::Member;
use super::context::warn_on_error;
use super::partitions::{Continued, start_position};
use super::slots::SlottedPartition;
use super::stages::Fold;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::{Prepared, Preparers};
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::kafka::{Start, TopicPartition};

impl<C: Cluster> Member<C> {
    /// Begins the assignments of partitions whose start offsets are known. Returns the offsets to fetch from.
    ///
    /// If the state of one can't be continued, the member stops and none begins, so that its previous settings find their own commits.
    pub(super) fn begin_assignments(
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
                let sources = ready.iter().map(|(_, partition, _)| partition);
                let changelogs = sources.filter_map(|it| self.stages.changelog_to_read(it));
                let preparers = self.cluster.preparers(changelogs.collect());
                for (&(slot, _, found), state) in ready.iter().zip(states) {
                    let result = self.begin_assignment(slot, found, state, &preparers, now);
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
        preparers: &Arc<dyn Preparers>,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let (core, cluster, cx) = (&mut self.core, &self.cluster, &mut self.cx);
        let partition = &cx.slots.partition(slot).clone();
        let pruned = sections_of(&continued.restored.rider).pruned_ranges;
        cx.shared.pruned_ranges().inherit(slot, pruned.as_deref());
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
        let failed =
            preparations.start(core, preparers, (slot, epoch), assigned, (found, fold), now);
        failed.map_or(Ok(()), |failed| self.end_preparation(failed, now))
    }

    /// Commits these partitions even if they stay idle, unless their final commit may be planned already.
    pub(super) fn rewrite_riders(&mut self, partitions: &[TopicPartition]) {
        let assignments = partitions
            .iter()
            .filter_map(|it| self.cx.slots.assignment(it));
        for (slot, epoch) in assignments {
            if !self.shutdown.is_in_progress() && !self.cx.shared.is_assignment_over(slot, epoch) {
                self.core.rewrite_rider(slot);
            }
        }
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
            let unchecked = self.partitions.preparations().take_unchecked(slot);
            match (unchecked, prepared.seek_to) {
                (Some(found), Some(offset)) => {
                    let (core, cx, to) = (&mut self.core, &mut self.cx, (found, offset));
                    prepared.assignment.1 = self.partitions.seek(core, cx, (slot, epoch), to, now);
                    self.membership.begin_assignment(core, slot);
                    self.topics.report_known_ids(core, cx);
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
            .check_restored(&self.cx, slot, found.restored.progress.as_ref())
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
        let slots = partitions.iter().map(|(slot, _)| *slot);
        self.writes.end_stream_rows(core, cx, slots, cx.now());
        if let Some(causal) = &mut self.causal {
            causal.end_assignments(core, cx, partitions);
        }
        for partition in ended {
            cx.notify(|observer| observer.left(partition));
        }
        is_clean
    }
}
