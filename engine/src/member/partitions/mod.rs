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
mod causal;
mod continuity;
mod descriptors;
mod merges;
mod omissions;
mod pauses;
mod preparations;
mod restores;
mod retention;
mod topic_lists;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{CommitFinished, PartitionSlot, Timestamp};
use keyway_offsets::Progress;
use keyway_rider::descriptor::FoldState;

pub(super) use self::assignments::start_position;
use self::causal::CausalRequests;
pub(super) use self::causal::CausalUpdate;
pub(crate) use self::pauses::PauseTarget;
use self::pauses::Pauses;
use self::preparations::Preparations;
pub(super) use self::restores::Restore;
use self::restores::Restores;
use self::retention::OutOfRangeMaps;
use self::topic_lists::TopicLists;
use super::context::Context;
use super::gate::EngineCore;
use super::slots::without_slots;
use crate::api::causal_status::CausalStatus;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::{FoldSettings, Prepared, Preparing};
use crate::api::rider::RiderSettings;
use crate::api::subscription::Subscription;
use crate::base::replies::Replies;
use crate::cluster::Cluster;
use crate::cluster::jobs::barrier::Barrier;
use crate::cluster::jobs::causal::CausalResponse;
use crate::cluster::jobs::topics::TopicIdsFetched;
use crate::cluster::metadata::encoder::Omission;
use crate::config::resolved::{OffsetResets, Settings};
use crate::config::sequencing::Sequencing;
use crate::kafka::{ClientError, TopicPartition};
use crate::status::health::NotReady;
use crate::status::snapshot::Trouble;

/// The member's subscription, group membership and assignments.
pub(crate) struct Partitions {
    subscription: Arc<Subscription>,

    restores: Restores,

    out_of_range: OutOfRangeMaps,
    resets: OffsetResets,
    causal: CausalRequests,
    pauses: Pauses,
    preparations: Preparations,

    riders: RiderSettings,
    fold_settings: FoldSettings,
    /// What the commits of assigned partitions say of their folds.
    folds: BTreeMap<PartitionSlot, FoldState>,
    topic_lists: TopicLists,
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
            subscription: Arc::clone(&settings.subscription),

            restores: Restores::default(),

            out_of_range: OutOfRangeMaps::default(),
            resets: settings.resets,
            causal: CausalRequests::new(settings),
            pauses: Pauses::default(),
            preparations: Preparations::new(settings.hooks.clone(), prepared),

            riders: settings.riders.clone(),
            fold_settings: settings.hooks.folds.clone(),
            folds: BTreeMap::new(),
            omissions_warned_at: BTreeMap::new(),
            topic_lists: TopicLists::default(),
            barriers: merges::barriers(settings.sequencing.as_ref()),
            sequencing: settings.sequencing.clone().unwrap_or_default(),
            has_fences: settings.client.client.get("group.instance.id").is_none(),
        }
    }

    /// Returns the times at which a revoke stops waiting, or a rejoin or a request of causal delivery is due.
    pub(crate) fn deadlines(
        &self,
        core: &EngineCore,
        now: Timestamp,
    ) -> impl Iterator<Item = Timestamp> {
        self.causal.deadlines(core, now)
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

// Causal delivery.
impl Partitions {
    /// Sends the requests of causal delivery that are due, and plans an early commit.
    pub(crate) fn poll_causal(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        cx: &Context,
        is_leaving: bool,
        now: Timestamp,
    ) {
        if core.gate().as_causal().is_none() {
            return;
        }
        self.causal
            .poll(core, cluster, &cx.slots, self.subscription.names(), now);

        self.causal.commit_early(core, is_leaving, now);
    }

    /// Counts a commit's bytes towards the rate limit of early commits.
    pub(crate) fn on_commit_response(
        &mut self,
        cx: &Context,
        finished: &CommitFinished,
        now: Timestamp,
    ) {
        let parts = finished.partitions.iter();
        let bytes = parts.map(|part| cx.owned.metadata_bytes(part.slot));
        self.causal.on_commit_response(bytes, now);
    }

    /// Returns when other members' commits may have to be polled, or an early commit is due.
    pub(crate) fn causal_wake_at(&self, core: &EngineCore, cx: &Context) -> Timestamp {
        match core.gate().as_causal() {
            Some(_) => self.causal.wake_at(core, cx.now()),
            None => Timestamp::NEVER,
        }
    }

    pub(crate) fn causal_trouble(&self, now: Timestamp) -> Option<Trouble> {
        self.causal.trouble(now)
    }

    pub(crate) fn on_causal_response(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        response: CausalResponse,
        now: Timestamp,
    ) -> CausalUpdate {
        let topics = self.subscription.names();
        let update = self
            .causal
            .on_response(core, &cx.slots, topics, response, now);
        if let CausalUpdate::GroupRead { .. } = update {
            self.topic_lists.on_group_read();
            self.place_topic_lists(core, cx);
        }
        update
    }

    /// Returns the partitions to restart because another partition's assignment ended without its final commit, and
    /// logs and counts the restart. Returns `None` without causal delivery, or if no partition is assigned.
    pub(crate) fn begin_causal_restart(
        &mut self,
        core: &EngineCore,
        cx: &Context,
    ) -> Option<Vec<TopicPartition>> {
        core.gate().as_causal()?;
        let remaining = without_slots(&cx.slots.assigned_partitions());
        if remaining.is_empty() {
            return None;
        }
        self.causal.record_restart(&remaining);
        Some(remaining)
    }

    pub(crate) fn causal_status(
        &mut self,
        core: &EngineCore,
        cx: &Context,
        now: Timestamp,
    ) -> Option<CausalStatus> {
        Some(self.causal.status(core.gate().as_causal()?, &cx.slots, now))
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

    pub(crate) fn on_commit_sent(&mut self, now: Timestamp) {
        self.causal.on_commit_sent(now);
    }

    pub(crate) fn causal_error(&self) -> Option<&ClientError> {
        self.causal.last_error()
    }

    pub(crate) fn detect_deleted_topics(
        &mut self,
        core: &mut EngineCore,
        response: &TopicIdsFetched,
        now: Timestamp,
    ) {
        self.causal.detect_deleted_topics(core, response, now);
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
