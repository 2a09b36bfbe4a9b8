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
mod audit;
mod causal;
mod cluster_id;
mod contested;
mod continuity;
mod descriptors;
mod eager_pause;
mod keep_alive;
mod lease;
mod merges;
mod omissions;
mod pauses;
mod preparations;
mod rebalance;
mod recreated;
mod rejoins;
mod restores;
mod retention;
mod stale;
mod topic_ids;
mod topic_lists;
mod topics;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{CommitFinished, PartitionSlot, Timestamp};
use keyway_offsets::Progress;
use keyway_rider::descriptor::FoldState;

pub(super) use self::assignments::start_position;
use self::audit::Audit;
use self::causal::CausalRequests;
pub(super) use self::causal::CausalUpdate;
use self::eager_pause::EagerPause;
use self::lease::Lease;
pub(super) use self::lease::LeaseTimes;
pub(crate) use self::pauses::PauseTarget;
use self::pauses::Pauses;
use self::preparations::Preparations;
use self::rebalance::Rebalances;
use self::recreated::FirstFetches;
use self::rejoins::Rejoins;
use self::restores::{InitialMetadata, Restores};
use self::retention::OutOfRangeMaps;
use self::topic_ids::TopicIds;
use self::topic_lists::TopicLists;
pub(crate) use self::topics::RefreshSchedule;
use self::topics::Topics;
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
use crate::cluster::jobs::topics::{FoundTopics, TopicIdsFetched, TopicQuery, TopicsListed};
use crate::cluster::metadata::encoder::Omission;
use crate::config::resolved::{OffsetResets, Settings};
use crate::config::sequencing::Sequencing;
use crate::kafka::{ClientError, TopicId, TopicPartition, max_poll_interval};
use crate::status::health::NotReady;
use crate::status::snapshot::Trouble;

/// The member's subscription, group membership and assignments.
pub(crate) struct Partitions {
    initial_metadata: InitialMetadata,
    cluster_id: Option<String>,
    topics: Topics,
    topic_ids: TopicIds,
    first_fetches: FirstFetches,
    rebalances: Rebalances,
    eager_pause: EagerPause,
    restores: Restores,
    rejoins: Rejoins,
    /// Assigned partitions outside the subscription, which only a rejoin gives up.
    stale: HashSet<TopicPartition>,
    audit: Audit,
    out_of_range: OutOfRangeMaps,
    resets: OffsetResets,
    causal: CausalRequests,
    pauses: Pauses,
    preparations: Preparations,
    lease: Lease,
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
    /// Creates the component and starts the membership lease. `prepared` receives the results of the `prepare` hook.
    pub(crate) fn new<C: Cluster>(
        settings: &Settings,
        schedule: Option<RefreshSchedule>,
        prepared: Replies<Prepared>,
    ) -> Self {
        let subscription = Arc::clone(&settings.subscription);
        Self {
            initial_metadata: InitialMetadata::default(),
            cluster_id: None,
            topics: Topics::new(subscription, schedule, settings.has_consumer_protocol()),
            topic_ids: TopicIds::default(),
            first_fetches: FirstFetches::default(),
            rebalances: Rebalances::new(settings.revoke_wait),
            eager_pause: EagerPause::default(),
            restores: Restores::default(),
            rejoins: Rejoins::default(),
            stale: HashSet::new(),
            audit: Audit::new(
                settings.has_consumer_protocol(),
                settings.revoke_wait,
                max_poll_interval(&settings.client.client),
            ),
            out_of_range: OutOfRangeMaps::default(),
            resets: settings.resets,
            causal: CausalRequests::new(settings),
            pauses: Pauses::default(),
            preparations: Preparations::new(settings.hooks.clone(), prepared),
            lease: Lease::new::<C>(settings),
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
        self.rebalances
            .deadlines()
            .chain(self.rejoins.deadline())
            .chain(self.causal.deadlines(core, now))
    }
}

// The subscription.
impl Partitions {
    pub(crate) fn subscription(&self) -> &Subscription {
        self.topics.subscription()
    }

    /// Requests the existing topics and committed offsets. Only the first call has an effect.
    pub(crate) fn request_initial_metadata(&mut self, cluster: &mut impl Cluster) {
        self.initial_metadata
            .request(cluster, self.topics.subscription());
    }

    pub(crate) fn on_initial_metadata(&mut self, error: Option<&ClientError>, now: Timestamp) {
        self.initial_metadata.on_response(error, now);
    }

    /// Joins the group as soon as there is a topic to consume.
    pub(crate) fn join_group(
        &mut self,
        cluster: &mut impl Cluster,
        is_stopping: bool,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        self.topics.allow_join(now);
        if self.topics.needs_refreshes() {
            // List the topics again: an earlier listing may have missed topics that are in the initial metadata.
            self.topics.request_list(cluster, now);
            return Ok(());
        }
        self.subscribe(cluster, &FoundTopics::default(), is_stopping, now)
    }

    /// Requests the cluster's topic list, unless a request is in flight.
    pub(crate) fn refresh_topics(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if !self.topics.is_refreshing() {
            self.topics.request_list(cluster, now);
        }
    }

    pub(crate) fn refresh_topics_if_due(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if self.topics.is_refresh_due(now) {
            self.refresh_topics(cluster, now);
        }
    }

    /// Logs changes in the topics that the patterns match. `latch` records the error for a pattern without a match, and
    /// returns true if that error is new.
    pub(crate) fn log_pattern_matches(
        &self,
        found: &FoundTopics,
        latch: impl FnMut(&ClientError) -> bool,
    ) {
        self.topics.log_matches(found, latch);
    }

    /// Updates the subscription from the cluster's topic list, and schedules the next refresh.
    pub(crate) fn on_topic_list(
        &mut self,
        cluster: &mut impl Cluster,
        response: TopicsListed,
        is_stopping: bool,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        if response
            .found
            .as_ref()
            .is_some_and(|found| self.topics.observe_counts(found.partition_counts.clone()))
        {
            self.audit.on_count_changed(now);
        }
        let result = match &response.found {
            Some(found) if self.topics.could_join_at(response.requested_at) => {
                self.subscribe(cluster, found, is_stopping, now)
            }
            _ => Ok(()),
        };
        self.topics
            .finish_refresh(response.found.map(|found| found.matched), now);
        result
    }

    fn subscribe(
        &mut self,
        cluster: &mut impl Cluster,
        found: &FoundTopics,
        is_stopping: bool,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        if is_stopping {
            return Ok(());
        }
        self.topics
            .subscribe(cluster, found, now)
            .map_err(StopReason::Client)
    }

    /// Returns true if the error only means that a topic is no longer visible, and the user did not subscribe to it by name.
    pub(crate) fn is_pattern_topic_gone(&self, error: &ClientError, is_assigned: bool) -> bool {
        self.topics.is_pattern_topic_gone(error, is_assigned)
    }
}

// Recreated topics and deleted records.
impl Partitions {
    /// Requests the topic ids and partition counts periodically. A topic that was deleted and recreated has a new id.
    pub(crate) fn refresh_topic_ids_if_due(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if let Some(topics) = self.topic_ids.due_request(self.topics.names(), now) {
            cluster.topic_query(TopicQuery::Ids {
                topics,
                requested_at: now,
            });
        }
    }

    /// Returns the partitions whose topic was recreated. They have to be restarted.
    pub(crate) fn on_topic_ids(
        &mut self,
        core: &mut EngineCore,
        response: &TopicIdsFetched,
        now: Timestamp,
    ) -> Vec<TopicPartition> {
        if self.topics.on_topic_ids(response, now) {
            self.audit.on_count_changed(now);
        }
        self.causal.detect_deleted_topics(core, response, now);
        self.topic_ids.on_response(response, now)
    }

    pub(crate) fn restored_topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.topic_ids.restored_id(partition)
    }

    pub(crate) fn knows_topic_id(&self, partition: &TopicPartition) -> bool {
        self.topic_ids.has_topic_id(partition)
    }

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
        is_stopping: bool,
        now: Timestamp,
    ) {
        if core.gate().as_causal().is_none() {
            return;
        }
        self.causal
            .poll(core, cluster, &cx.slots, self.topics.names(), now);
        let is_leaving = is_stopping || self.is_rebalancing();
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
        let topics = self.topics.names();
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
    /// Returns the longest time that an assigned partition has waited for its start offset. Before the member joins, returns
    /// for how long the initial metadata request has been failing.
    pub(crate) fn restoring_for(&self, now: Timestamp) -> Option<Duration> {
        self.restores
            .longest_wait(now)
            .max(self.initial_metadata.failing_for(now))
    }

    /// Returns the reason for not being ready while start offsets are unknown.
    pub(crate) fn not_ready_restoring(&self, now: Timestamp) -> Option<NotReady> {
        let lasting = self.restoring_for(now)?;
        let error = self
            .restores
            .last_error()
            .or(self.initial_metadata.last_error());
        Some(NotReady::Restoring {
            partitions: self.restoring(),
            lasting,
            error: error.or(self.causal.last_error()).cloned(),
        })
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

    /// Returns the reason for not being ready while the membership lease is expired.
    pub(crate) fn not_ready_lease_expired(
        &self,
        core: &EngineCore,
        cx: &Context,
        now: Timestamp,
    ) -> Option<NotReady> {
        Some(NotReady::LeaseExpired {
            lasting: now.since(core.lease_expired_at()?),
            error: cx.owned.any_commit_error(),
        })
    }
}
