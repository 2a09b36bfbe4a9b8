//! The topics that the member consumes, and whether they are still the same ones.
//!
//! ```text
//!   initial_metadata.rs --> subscriber.rs --> topic_ids.rs ------------------> recreated.rs
//!   before the join         subscribe         detect a recreated topic         stop if it can't be fetched
//! ```
//!
//! The partitions of a recreated topic are restarted by `member/restarts.rs`.

mod cluster_id;
mod initial_metadata;
mod recreated;
mod required;
mod settings;
mod subscriber;
mod topic_ids;

use std::sync::Arc;

use keyway_core::Timestamp;
use keyway_offsets::Offset;

use self::initial_metadata::InitialMetadata;
use self::recreated::FirstFetches;
use self::required::RequiredTopics;
pub(super) use self::settings::TopicSettings;
pub(crate) use self::subscriber::RefreshSchedule;
use self::subscriber::Subscriber;
use self::topic_ids::TopicIds;
use super::context::Context;
use super::gate::EngineCore;
use crate::api::errors::stop::StopReason;
use crate::cluster::Cluster;
use crate::cluster::jobs::restore::{ResolvedStart, RestoreJob};
use crate::cluster::jobs::topics::{FoundTopics, TopicIdsFetched, TopicQuery, TopicsListed};
use crate::config::resolved::Settings;
use crate::kafka::{ClientError, TopicPartition};

/// The member's subscription, the ids of its topics and its cluster, and the topics' settings.
pub(crate) struct Topics {
    initial_metadata: InitialMetadata,
    cluster_id: Option<String>,
    subscriber: Subscriber,
    ids: TopicIds,
    settings: TopicSettings,
    first_fetches: FirstFetches,
    required: RequiredTopics,
}

impl Topics {
    pub(crate) fn new(settings: &Settings, schedule: Option<RefreshSchedule>) -> Self {
        let subscription = Arc::clone(&settings.subscription);
        Self {
            initial_metadata: InitialMetadata::default(),
            cluster_id: None,
            subscriber: Subscriber::new(subscription, schedule, settings.has_consumer_protocol()),
            ids: TopicIds::default(),
            settings: TopicSettings::default(),
            first_fetches: FirstFetches::default(),
            required: RequiredTopics::new(settings),
        }
    }

    pub(crate) fn initial_metadata(&self) -> &InitialMetadata {
        &self.initial_metadata
    }

    pub(crate) fn subscriber(&self) -> &Subscriber {
        &self.subscriber
    }

    pub(crate) fn ids(&self) -> &TopicIds {
        &self.ids
    }

    pub(crate) fn settings(&self) -> &TopicSettings {
        &self.settings
    }

    pub(crate) fn settings_mut(&mut self) -> &mut TopicSettings {
        &mut self.settings
    }

    pub(crate) fn required(&self) -> &RequiredTopics {
        &self.required
    }

    pub(crate) fn required_mut(&mut self) -> &mut RequiredTopics {
        &mut self.required
    }

    /// Requests the existing topics and committed offsets. Only the first call has an effect.
    pub(crate) fn request_initial_metadata(&mut self, cluster: &mut impl Cluster) {
        if !std::mem::replace(&mut self.initial_metadata.is_requested, true) {
            let subscription = Arc::clone(self.subscriber.subscription());
            cluster.restore(RestoreJob::PreJoin(subscription));
        }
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
        self.subscriber.allow_join(now);
        if self.subscriber.needs_refreshes() {
            // List the topics again: an earlier listing may have missed topics that are in the initial metadata.
            self.subscriber.request_list(cluster, now);
            return Ok(());
        }
        if is_stopping {
            return Ok(());
        }
        self.subscriber
            .subscribe(cluster, &FoundTopics::default(), now)
            .map_err(StopReason::Client)
    }

    /// Requests the cluster's topic list, unless a request is in flight.
    pub(crate) fn refresh(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if !self.subscriber.is_refreshing() {
            self.subscriber.request_list(cluster, now);
        }
    }

    pub(crate) fn refresh_if_due(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if self.subscriber.is_refresh_due(now) {
            self.refresh(cluster, now);
        }
    }

    /// Resubscribes even if nothing has changed, which starts a rebalance with fresh metadata.
    pub(crate) fn resubscribe(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        self.subscriber.force_resubscription();
        self.refresh(cluster, now);
    }

    /// Updates the subscription from the cluster's topic list, and schedules the next refresh.
    pub(crate) fn on_list(
        &mut self,
        cluster: &mut impl Cluster,
        response: TopicsListed,
        is_stopping: bool,
        now: Timestamp,
    ) -> Result<(), StopReason> {
        let result = match &response.found {
            Some(found) if !is_stopping && self.subscriber.could_join_at(response.requested_at) => {
                self.subscriber.subscribe(cluster, found, now)
            }
            _ => Ok(()),
        };
        self.subscriber
            .finish_refresh(response.found.map(|found| found.matched), now);
        result.map_err(StopReason::Client)
    }

    /// Records the partition counts of a topic list. Returns true if they have changed.
    pub(crate) fn observe_listed_counts(&mut self, found: &FoundTopics) -> bool {
        self.subscriber
            .observe_counts(found.partition_counts.clone())
    }

    /// Requests the topic ids and partition counts periodically. A topic that was deleted and recreated has a new id.
    pub(crate) fn refresh_ids_if_due(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if let Some(topics) = self.ids.due_request(self.subscriber.names(), now) {
            cluster.topic_query(TopicQuery::Ids {
                topics,
                requested_at: now,
            });
        }
    }

    /// Makes the next request for the topic ids due now.
    pub(crate) fn expedite_ids(&mut self, now: Timestamp) {
        self.ids.expedite(now);
    }

    /// Returns whether a partition count has changed, and the partitions to restart because their topic was recreated.
    pub(crate) fn on_ids(
        &mut self,
        response: &TopicIdsFetched,
        now: Timestamp,
    ) -> (bool, Vec<TopicPartition>) {
        let has_new_count = self.subscriber.on_topic_ids(response, now);
        (has_new_count, self.ids.on_response(response, now))
    }

    pub(crate) fn begin_assignment(
        &mut self,
        partition: &TopicPartition,
        found: &ResolvedStart,
        now: Timestamp,
    ) {
        self.ids.on_restored(
            partition,
            found.topic_id,
            found.restored.committed,
            found.skips_backlog,
            now,
        );
    }

    /// `base` is the partition's lowest incomplete offset.
    pub(crate) fn end_assignment(&mut self, partition: &TopicPartition, base: Offset) {
        self.ids.on_unassigned(partition, base);
    }

    pub(crate) fn on_assign(&mut self, now: Timestamp) {
        self.subscriber.on_assigned(now);
    }

    /// Reports to the core which partitions have a known topic id. The core sends keep-alive commits for those
    /// partitions more often. The records of a partition that has started without an id get it now.
    pub(crate) fn report_known_ids(&self, core: &mut EngineCore, cx: &Context) {
        for (slot, partition) in cx.slots.assigned() {
            if self.ids.has_topic_id(partition) {
                core.topic_identified(slot);
            }
            if let (Some(epoch), id @ Some(_)) =
                (cx.slots.epoch(slot), self.ids.restored_id(partition))
            {
                cx.shared.topic_ids().insert(&partition.topic, epoch, id);
            }
        }
    }
}
