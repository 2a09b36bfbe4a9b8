//! Which partitions the member owns, and where each one starts.
//!
//! ```text
//!   restores.rs --> retention.rs --> continuity.rs --> assignments.rs --> preparations.rs
//!   start offsets   deleted records  the rider state   begin and end      the application's hook
//! ```

mod assignments;
mod continuity;
mod omissions;
mod pauses;
mod preparations;
mod restores;
mod retention;

use keyway_core::{PartitionSlot, Timestamp};
use keyway_offsets::Progress;

pub(super) use self::assignments::start_position;
pub(super) use self::continuity::Continued;
pub(crate) use self::pauses::PauseTarget;
use self::pauses::Pauses;
use self::preparations::Preparations;
pub(super) use self::restores::Restore;
use self::restores::Restores;
use self::retention::OutOfRangeMaps;
use super::context::Context;
use super::gate::EngineCore;
use crate::api::hooks::{Prepared, Preparing};
use crate::api::rider::RiderSettings;
use crate::base::replies::Replies;
use crate::config::resolved::{OffsetResets, Settings};
use crate::kafka::TopicPartition;
use crate::status::health::NotReady;

/// The assigned partitions, from the request for their start offsets until their assignments end.
pub(crate) struct Partitions {
    restores: Restores,
    out_of_range: OutOfRangeMaps,
    resets: OffsetResets,
    pauses: Pauses,
    preparations: Preparations,
    riders: RiderSettings,
    omissions_warned_at: Option<Timestamp>,
    /// True if assignments get fencing tokens. False for a static member: its restart does not bump the group's generation,
    /// so the token would not increase.
    has_fences: bool,
}

impl Partitions {
    /// `prepared` receives the results of the `prepare` hook.
    pub(crate) fn new(settings: &Settings, prepared: Replies<Prepared>) -> Self {
        Self {
            restores: Restores::default(),
            out_of_range: OutOfRangeMaps::default(),
            resets: settings.resets,
            pauses: Pauses::default(),
            preparations: Preparations::new(settings.hooks.clone(), prepared),
            riders: settings.riders.clone(),
            omissions_warned_at: None,
            has_fences: settings.client.client.get("group.instance.id").is_none(),
        }
    }

    /// Keeps the hole map of a partition whose fetch offset is out of range, until the partition restarts.
    pub(crate) fn keep_out_of_range_map(&mut self, slot: PartitionSlot, map: Progress) {
        self.out_of_range.insert(slot, map);
    }

    /// Pauses or resumes partitions at the user's request. Partitions that are being prepared stay paused.
    pub(crate) fn set_paused(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        target: &PauseTarget,
        paused: bool,
        now: Timestamp,
    ) {
        self.pauses.set(target, paused);
        let verb = if paused { "paused" } else { "resumed" };
        match target {
            PauseTarget::All => cx.record_event(verb, format!("all partitions are {verb}")),
            PauseTarget::Some(partitions) => cx.record_partition_event(verb, partitions),
        }
        let assigned = cx.slots.assigned();
        for (slot, partition) in assigned.filter(|(slot, _)| !self.preparations.contains(*slot)) {
            if self.pauses.contains(partition) {
                core.pause_by_user(slot);
            } else {
                core.resume_by_user(slot, now);
            }
        }
    }

    pub(crate) fn is_paused_by_user(&self, partition: &TopicPartition) -> bool {
        self.pauses.contains(partition)
    }

    /// Starts a partition that the application has prepared, unless the user has paused it.
    pub(crate) fn on_prepared(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        slot: PartitionSlot,
        now: Timestamp,
    ) {
        let partition = cx.slots.partition(slot);
        if let Some(since) = self.preparations.remove(slot) {
            tracing::info!(%partition, took = ?now.since(since), "the partition is prepared");
        }
        if !self.pauses.contains(partition) {
            core.resume_by_user(slot, now);
        }
    }

    pub(crate) fn is_preparing(&self) -> bool {
        !self.preparations.is_empty()
    }

    /// Returns the progress of each partition that the application is preparing.
    pub(crate) fn preparing(&self, cx: &Context, now: Timestamp) -> Vec<Preparing> {
        self.preparations.progress(&cx.slots, now)
    }

    /// Returns the reason for not being ready while the application prepares partitions.
    pub(crate) fn not_ready_preparing(&self, cx: &Context, now: Timestamp) -> Option<NotReady> {
        let all = self.preparing(cx, now);
        let sum = |field: fn(&Preparing) -> u64| all.iter().map(field).fold(0, u64::saturating_add);
        Some(NotReady::Preparing {
            lasting: all.iter().map(|progress| progress.lasting).max()?,
            done: sum(|progress| progress.done),
            total: sum(|progress| progress.total),
            partitions: all.into_iter().map(|progress| progress.partition).collect(),
        })
    }
}
