//! Gives a partition to the core and the commit threads, moves it, and takes it back. `member/assignments.rs` has the order of
//! all components' steps.

use keyway_core::{
    CommitAnswer, CommitFinished, Epoch, MergePlace, PartitionSlot, Restored, RiderSource,
    Timestamp,
};
use keyway_offsets::Offset;
use keyway_rider::Rider;

use super::Partitions;
use super::continuity::Continued;
use super::preparations::Preparations;
use crate::api::context::Fence;
use crate::cluster::Cluster;
use crate::cluster::jobs::restore::ResolvedStart;
use crate::kafka::{Start, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;

impl Partitions {
    /// Gives a partition whose start offset is known to the core. From now on its records are processed and committed.
    pub(crate) fn begin_assignment(
        &mut self,
        core: &mut EngineCore,
        cluster: &impl Cluster,
        cx: &mut Context,
        (slot, found): (PartitionSlot, &ResolvedStart),
        (continued, merge): (&mut Continued, Option<MergePlace>),
        now: Timestamp,
    ) -> Epoch {
        let (assigned, state) = (&continued.assigned, continued.state.take());
        // The fencing token must be set before the core grants the partition's lease. See `Shared::admit` for the
        // reason.
        cx.shared.set_fence(slot, self.fencing_token(cluster));
        // With external offsets, key offsets are either discarded or rejected after the preparation.
        if self.has_external_offsets()
            && let Some(progress) = &mut continued.restored.progress
        {
            *progress = progress.clipped().into();
        }
        // An idle partition would keep another program's metadata, and report a lost state at each start.
        let has_foreign_metadata =
            state.is_some() && assigned.rider == Rider::Unreadable && assigned.map_discarded;
        let state_bytes = state
            .as_ref()
            .map(|_| assigned.rider.bytes().map_or(0, <[u8]>::len));
        let epoch = core.assigned(slot, &continued.restored, state, merge, now);
        self.register_epoch(core, cx, (slot, epoch), found, now);
        if let Some(bytes) = state_bytes {
            core.state_measured(slot, bytes, now);
        }
        if has_foreign_metadata {
            core.rewrite_rider(slot);
        }
        if self.pauses.contains(&assigned.partition) {
            core.pause_by_user(slot);
        }
        epoch
    }

    pub(crate) fn preparations(&mut self) -> &mut Preparations {
        &mut self.preparations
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
        if self.riders.has_source() {
            cx.shared
                .stored_riders()
                .insert(slot, epoch, &found.restored.rider);
        }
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
            progress: None,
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
        let epoch = core.assigned(slot, &found.restored, None, None, now);
        cx.shared.seek_epochs().insert(slot, prepared, epoch);
        self.register_epoch(core, cx, (slot, epoch), &found, now);
        core.pause_by_user(slot);
        epoch
    }

    /// Tells the core how the supplier or the rider states have fared in a commit, and shows handlers the stored riders. Call it before the core has the response,
    /// and with it plans the next commit.
    pub(crate) fn end_riders(
        &self,
        core: &mut EngineCore,
        cx: &Context,
        finished: &CommitFinished,
        is_transaction: bool,
        now: Timestamp,
    ) {
        for part in &finished.partitions {
            let (assignment, is_stored) =
                ((part.slot, part.epoch), part.answer == CommitAnswer::Stored);
            match self.riders.source() {
                RiderSource::None => return,
                RiderSource::Supplier { .. } => {
                    core.supplier_finished(part, cx.owned.end_supplied(part, is_transaction), now);
                }
                RiderSource::State => {
                    if let Some(bytes) = cx.owned.take_state_bytes(assignment) {
                        core.state_measured(part.slot, bytes, now);
                    }
                    if let Some(context) = cx.owned.take_state_context(assignment)
                        && is_stored
                    {
                        core.state_stored(part.slot, &context);
                    }
                }
            }
            if is_stored && let Some(rider) = cx.owned.rider(part.slot, part.epoch) {
                cx.shared
                    .stored_riders()
                    .insert(part.slot, part.epoch, &rider);
            }
        }
    }

    /// Returns the fencing token for an assignment that begins now: the group's generation.
    fn fencing_token(&self, cluster: &impl Cluster) -> Option<Fence> {
        let member = cluster.member().filter(|_| self.has_fences)?;
        Fence::new(u64::try_from(member.generation).ok()?)
    }

    /// Takes a partition from the core. Results and records that arrive for it later are ignored.
    pub(crate) fn end_assignment(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        slot: PartitionSlot,
    ) {
        self.preparations.remove(slot);
        self.restores.remove_deferred(slot);
        self.out_of_range.remove(slot);
        cx.owned.remove(slot);
        cx.slots.set_epoch(slot, None);
        core.revoked(slot);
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
