//! The beginning and the end of a partition's assignment, in one place for all the state that belongs to it.
//!
//! | state of an assignment | kept in |
//! |---|---|
//! | the fencing token, and the lease that workers check before each record | [`Shared`](crate::api::context::Shared) |
//! | the epoch, which distinguishes its records and results from those of other assignments | the core, and `slots.rs` |
//! | the permission to commit, and the rider that the broker has stored | [`OwnedPartitions`](crate::cluster::owned::OwnedPartitions) |
//! | the pending `prepare` hook | `preparations.rs` |
//! | what its commits say of its fold | `descriptors.rs` |
//! | whether its commits list the group's topics | `topic_lists.rs` |
//! | the topic id | `topic_ids.rs`, and `Shared` for its records |
//!
//! Only [`Partitions::begin_assignment`] and [`Partitions::end_assignments`] create and remove this state. The
//! exception is the lease: a revoke ends it earlier, so that no more records start while the revoke waits for running
//! handlers.

use keyway_causal::sections_of;
use keyway_core::internal::Assignment;
use keyway_core::{CommitFinished, Epoch, PartitionSlot, Restored, Timestamp};
use keyway_offsets::Offset;
use keyway_rider::Rider;

use super::Partitions;
use super::continuity::Continued;
use crate::api::context::Fence;
use crate::api::errors::stop::StopReason;
use crate::cluster::Cluster;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::kafka::{Start, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::slots::SlottedPartition;

/// Whether assignments that have just ended were fully committed.
pub(crate) struct EndedAssignments {
    /// True if nothing was left to commit, including the rider, and no commit was in flight.
    pub(crate) is_clean: bool,
    /// True if every completed record was committed. The final report shows this.
    pub(crate) all_committed: bool,
}

impl Partitions {
    /// Begins the assignment of a partition whose start offset is known. From now on its records are processed and committed.
    ///
    /// # Errors
    /// If the `prepare` hook panics.
    pub(crate) fn begin_assignment(
        &mut self,
        core: &mut EngineCore,
        cluster: &impl Cluster,
        cx: &mut Context,
        (slot, found): (PartitionSlot, &ResolvedStart),
        continued: Continued,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let Continued {
            restored,
            assigned,
            state,
            stored,
            fold,
        } = continued;
        // The fencing token must be set before the core grants the partition's lease. See `Shared::admit` for the
        // reason.
        cx.shared.set_fence(slot, self.fencing_token(cluster));
        // With external offsets, key offsets are either discarded or rejected after the preparation.
        let progress = found
            .with_key_offsets
            .as_ref()
            .filter(|_| !self.has_external_offsets());
        // An idle partition would keep another program's metadata, and report a lost state at each start.
        let has_foreign_metadata =
            state.is_some() && assigned.rider == Rider::Unreadable && assigned.map_discarded;
        let start = Assignment {
            restored: &restored,
            progress,
            state,
            had_rider: Some(assigned.rider != Rider::None),
            merge: self.sequencing.place_of(cx.slots.partition(slot)),
        };
        let epoch = core.assigned_with(slot, start, now);
        self.register_epoch(core, cx, (slot, epoch), found, now);

        let partition = cx.slots.partition(slot);

        if has_foreign_metadata {
            core.rewrite_rider(slot);
        }
        let fold = self.begin_descriptor(core, slot, &stored, fold);
        if self.pauses.contains(partition) {
            core.pause_by_user(slot);
        }
        let committed = restored.committed.map(|offset| offset.get());
        cx.notify(|observer| observer.restored(partition, committed));
        cx.notify(|observer| observer.assigned(partition));
        tracing::debug!(%partition, committed, from = %core.base(slot), "starting the partition");
        match self
            .preparations
            .start(core, cluster, (slot, epoch), &assigned, (found, fold), now)
        {
            Some(failed) => self.on_prepared(core, cx, failed, now),
            None => Ok(()),
        }
    }

    fn register_epoch(
        &self,
        core: &mut EngineCore,
        cx: &mut Context,
        (slot, epoch): (PartitionSlot, Epoch),
        found: &ResolvedStart,
        now: Timestamp,
    ) {
        // The buffers may be full before the first fetch. Back-pressure would then take a backlog for live traffic.
        if let Some(log_end) = found.log_end {
            core.log_end_fetched(slot, log_end, now);
        }
        cx.slots.set_epoch(slot, Some(epoch));
        cx.slots.set_start(slot, core.base(slot).get());
        cx.owned.add(
            slot,
            epoch,
            found.restored.rider.clone(),
            found.stored.clone(),
        );

        let partition = cx.slots.partition(slot);
        cx.shared
            .topic_ids()
            .insert(&partition.topic, epoch, found.topic_id);
    }

    pub(crate) fn has_external_offsets(&self) -> bool {
        self.preparations.has_external_offsets()
    }

    /// With external offsets, takes the start that the group's commit gives a partition that is being prepared.
    pub(crate) fn take_unchecked_start(&mut self, slot: PartitionSlot) -> Option<ResolvedStart> {
        self.preparations.take_unchecked(slot)
    }

    /// Moves an assignment whose records have not started to `offset`, as if the group had no commit. It stays paused. Returns
    /// its new epoch, which sets apart whatever is in flight for the old position.
    pub(crate) fn seek(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        (slot, prepared): (PartitionSlot, Epoch),
        (mut found, offset): (ResolvedStart, Offset),
        now: Timestamp,
    ) -> Epoch {
        tracing::info!(partition = %cx.slots.partition(slot), %offset, "starting the partition at the store's offset");
        found.restored = Restored {
            committed: None,
            start: offset,
            map: None,
            leader_epoch: None,
            ..found.restored
        };
        found.stored = None;
        found.topic_id = cx
            .shared
            .topic_ids()
            .get(&cx.slots.partition(slot).topic, prepared);
        self.out_of_range.remove(slot);
        cx.owned.remove(slot);
        let start = Assignment {
            had_rider: Some(sections_of(&found.restored.rider).application != Rider::None),
            ..(&found.restored).into()
        };
        let epoch = core.assigned_with(slot, start, now);
        cx.shared.seek_epochs().insert(slot, prepared, epoch);
        self.register_epoch(core, cx, (slot, epoch), &found, now);

        core.pause_by_user(slot);
        epoch
    }

    /// Applies a commit's response to the riders that the supplier has returned for it. Call it before the core has the
    /// response, and with it plans the next commit.
    pub(crate) fn end_supplied_riders(
        &self,
        core: &mut EngineCore,
        cx: &Context,
        finished: &CommitFinished,
        is_transaction: bool,
        now: Timestamp,
    ) {
        if !self.riders.has_supplier() {
            return;
        }
        for part in &finished.partitions {
            core.supplier_finished(part, cx.owned.end_supplied(part, is_transaction), now);
        }
    }

    /// Returns the fencing token for an assignment that begins now: the group's generation.
    fn fencing_token(&self, cluster: &impl Cluster) -> Option<Fence> {
        let member = cluster.member().filter(|_| self.has_fences)?;
        Fence::new(u64::try_from(member.generation).ok()?)
    }

    /// Ends the assignments of these partitions. Results and records that arrive for them later are ignored.
    pub(crate) fn end_assignments(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        partitions: &[SlottedPartition],
        on_ended: impl FnOnce(&mut EngineCore, &Context),
    ) -> EndedAssignments {
        let is_clean = partitions.iter().all(|(slot, _)| core.is_clean(*slot));
        let mut all_committed = true;
        let mut ended = Vec::new();
        for (slot, partition) in partitions {
            ended.extend(cx.slots.epoch(*slot).map(|_| partition));
            self.folds.remove(slot);

            self.preparations.remove(*slot);

            // Check this before `core.revoked`, which drops the partition's commit state.
            all_committed &= core.is_committed(*slot);
            self.restores.remove_deferred(*slot);
            self.out_of_range.remove(*slot);
            cx.owned.remove(*slot);
            cx.slots.set_epoch(*slot, None);
            core.revoked(*slot);
        }
        cx.shared.notify_cancelled();
        on_ended(core, cx);
        for partition in ended {
            cx.notify(|observer| observer.left(partition));
        }
        EndedAssignments {
            is_clean,
            all_committed,
        }
    }
}

/// Returns the position from which the cluster has to fetch a partition whose assignment has just begun.
pub(crate) fn start_position(
    core: &EngineCore,
    slot: PartitionSlot,
    partition: &TopicPartition,
    found: &ResolvedStart,
) -> Start {
    let start = Start {
        tp: partition.clone(),
        offset: core.position(slot).get(),
        epoch_bound: None,
    };
    match found.epoch_bound {
        Some((leader_epoch, end)) => start.with_epoch_bound(leader_epoch, end),
        None => start,
    }
}
