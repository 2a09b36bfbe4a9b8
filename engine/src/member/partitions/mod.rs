//! Which partitions the member owns, and where each one starts.
//!
//! ```text
//!   topics.rs --> rebalance.rs --> restores.rs --> continuity.rs --> assignments.rs --> preparations.rs
//!   subscribe     assign, revoke   start offsets   check the state   begin and end      the application's hook
//! ```
//!
//! This module also has the membership lease, user pauses, detection of recreated topics, and the requests of causal
//! delivery.

mod assignments;
mod continuity;
mod descriptors;
mod merges;
mod omissions;
mod pauses;
mod preparations;
mod restores;
mod retention;

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};
use keyway_offsets::Progress;
use keyway_rider::descriptor::FoldState;

pub(super) use self::assignments::start_position;
pub(crate) use self::pauses::PauseTarget;
use self::pauses::Pauses;
use self::preparations::Preparations;
pub(super) use self::restores::Restore;
use self::restores::Restores;
use self::retention::OutOfRangeMaps;
use super::context::Context;
use super::gate::EngineCore;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::{FoldSettings, Prepared, Preparing};
use crate::api::rider::RiderSettings;
use crate::base::replies::Replies;
use crate::cluster::jobs::barrier::Barrier;
use crate::cluster::metadata::encoder::Omission;
use crate::config::resolved::{OffsetResets, Settings};
use crate::config::sequencing::Sequencing;
use crate::kafka::{ClientError, TopicPartition};
use crate::status::health::NotReady;

/// The member's subscription, group membership and assignments.
pub(crate) struct Partitions {
    restores: Restores,

    out_of_range: OutOfRangeMaps,
    resets: OffsetResets,

    pauses: Pauses,
    preparations: Preparations,

    riders: RiderSettings,
    fold_settings: FoldSettings,
    /// What the commits of assigned partitions say of their folds.
    folds: BTreeMap<PartitionSlot, FoldState>,

    omissions_warned_at: BTreeMap<Omission, Timestamp>,
    sequencing: Sequencing,
    /// The barriers of merged topics, except those in flight.
    barriers: Vec<Barrier>,
    /// True if assignments get fencing tokens. False for a static member: its restart does not bump the group's generation,
    /// so the token would not increase.
    has_fences: bool,
}

impl Partitions {
    ///  `prepared` receives the results of the `prepare` hook.
    pub(crate) fn new(settings: &Settings, prepared: Replies<Prepared>) -> Self {
        Self {
            restores: Restores::default(),

            out_of_range: OutOfRangeMaps::default(),
            resets: settings.resets,

            pauses: Pauses::default(),
            preparations: Preparations::new(settings.hooks.clone(), prepared),

            riders: settings.riders.clone(),
            fold_settings: settings.hooks.folds.clone(),
            folds: BTreeMap::new(),
            omissions_warned_at: BTreeMap::new(),

            barriers: merges::barriers(settings.sequencing.as_ref()),
            sequencing: settings.sequencing.clone().unwrap_or_default(),
            has_fences: settings.client.client.get("group.instance.id").is_none(),
        }
    }
}

impl Partitions {
    /// Keeps the hole map of a partition whose fetch offset is out of range, until the partition restarts.
    pub(crate) fn keep_out_of_range_map(&mut self, slot: PartitionSlot, map: Progress) {
        self.out_of_range.insert(slot, map);
    }
}

// Pauses and the `prepare` hook.
impl Partitions {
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

    /// Handles the result of the `prepare` hook, unless the assignment has ended in the meantime.
    pub(crate) fn on_prepared(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        prepared: Prepared,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let (slot, epoch) = prepared.assignment;
        if cx.slots.epoch(slot) != Some(epoch) {
            return Ok(());
        }
        let partition = &cx.slots.partition(slot).clone();
        if prepared.result.is_err() && self.fold_settings.changelogs.contains_key(&partition.topic)
        {
            // Other partitions must not commit to a fold that is about to be rolled back.
            core.end_commits();
        }
        if let Some(fold) = prepared.result? {
            if let Some(offset) = fold.reset_to {
                continuity::report_fold_reset(cx, partition, offset.get());
            }
            self.describe_fold(core, slot, fold.state);
            core.release_commits(slot, now);
        }
        if let Some(since) = self.preparations.remove(slot) {
            tracing::info!(%partition, took = ?now.since(since), "the partition is prepared");
        }
        if !self.pauses.contains(partition) {
            core.resume_by_user(slot, now);
        }
        Ok(())
    }

    pub(crate) fn is_preparing(&self) -> bool {
        !self.preparations.is_empty()
    }

    /// Returns the progress of each partition that the application is preparing.
    pub(crate) fn preparing(&self, cx: &Context, now: Timestamp) -> Vec<Preparing> {
        self.preparations.progress(&cx.slots, now)
    }
}

// Readiness.
impl Partitions {
    /// Returns the longest time that an assigned partition has waited for its start offset.
    pub(crate) fn restoring_for(&self, now: Timestamp) -> Option<Duration> {
        self.restores.longest_wait(now)
    }

    pub(crate) fn restore_error(&self) -> Option<&ClientError> {
        self.restores.last_error()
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
