//! The requests that causal delivery makes to the cluster. The whole group's commits are read at each assignment. The commits
//! of other members' partitions are polled while records wait for them.
//!
//! ```text
//!   assigned --> Group request --> topics, shards of the whole group --> gate, then the restores continue
//!   a record waits for another member's partition --> Committed request --> gate --> the record is released
//! ```
//!
//! No record of an assignment starts until the group's commits are read. Each commit stores a part (shard) of the
//! causal frontier, and without all parts the causal header of an output could omit causes.

mod acceleration;
mod backlog;
mod blocked;
mod missing_stamps;
mod peers;
mod polls;
mod start;
mod status;
mod topic_lists;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{CausalGate, Channel, TopicId};
use keyway_core::{CommitFinished, PartitionSlot, Timestamp};
use keyway_offsets::Offset;
use keyway_rider::descriptor::{GatedTopics, fingerprint};

use self::blocked::BlockedRestores;
use self::missing_stamps::MissingStamps;
use self::peers::Peers;
use self::polls::CommitPolls;
use self::start::Joins;
use self::status::Stats;
use self::topic_lists::TopicLists;
use super::context::Context;
use super::gate::EngineCore;
use super::slots::{Slots, SlottedPartition};
use crate::api::subscription::Subscription;
use crate::base::log_limit::log;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::causal::delivered::DeliveredPast;
use crate::cluster::jobs::causal::{
    CausalQuery, CausalResponse, CommitOrder, GroupQuery, GroupSnapshot,
};
use crate::cluster::jobs::restore::RestoreResponse;
use crate::cluster::jobs::topics::TopicIdsFetched;
use crate::config::resolved::{Settings, StartAt};
use crate::kafka::{ClientError, DeniedWhat, TopicPartition};
use crate::status::snapshot::Trouble;

/// The delay before a failed request for the group's commits is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A topic counts as deleted after two "unknown topic" responses, ten seconds apart. A single one may come from a stale
/// broker.
const UNKNOWN_TOPIC_THRESHOLD: u32 = 2;

/// The bytes that a shard leaves for the failure ledger: its crash marks, and the attempts of some records.
const LEDGER_BYTES: usize = 256;

/// The state of causal delivery's requests to the cluster.
pub(crate) struct Causal {
    subscription: Arc<Subscription>,
    /// When to request the group's commits again, after an unusable response or a change of topics.
    retry_group_at: Option<Timestamp>,
    blocked_restores: BlockedRestores,
    /// What this member's state descriptors say, once it has read the group's commits.
    gated: Option<GatedTopics>,
    /// The error of the latest request, if it failed.
    last_error: Option<ClientError>,
    polls: CommitPolls,
    peers: Peers,
    joins: Joins,
    deletions: Deletions,
    topic_lists: TopicLists,
    stats: Stats,
    missing_stamps: MissingStamps,
    /// [`LEDGER_BYTES`] with `remember_failures`, else 0.
    ledger_bytes: usize,
}

#[derive(Default)]
struct Deletions {
    /// The number of consecutive "unknown topic" responses, by topic.
    unknown_counts: HashMap<String, u32>,
    /// The subscribed topics whose deletion is confirmed.
    confirmed: Vec<TopicId>,
}

/// The effect of a response on the rest of the member.
pub(crate) enum CausalUpdate {
    /// The group's commits are known, so the start offsets in `unblocked` can now be used.
    GroupRead { unblocked: Vec<RestoreResponse> },
    /// A subscribed topic does not exist. The gate is unchanged.
    TopicMissing,
    /// The caller only has to check whether the causal gate has failed.
    Other,
}

impl Causal {
    /// Returns `None` without causal delivery.
    pub(super) fn of(settings: &Settings) -> Option<Self> {
        let causal = &settings.causal.as_ref()?.causal;

        Some(Self {
            subscription: Arc::clone(&settings.subscription),
            retry_group_at: None,
            blocked_restores: BlockedRestores::default(),
            gated: None,
            last_error: None,
            polls: CommitPolls::new(settings),
            peers: Peers::default(),
            joins: Joins {
                delivered: DeliveredPast::default(),
                starts_at_earliest: settings.start == StartAt::Earliest,
                may_skip: causal.skip_joined,
            },
            deletions: Deletions::default(),
            topic_lists: TopicLists::default(),
            stats: Stats::default(),
            missing_stamps: MissingStamps::new(causal.stamped_topics.is_none()),
            ledger_bytes: usize::from(settings.remembers_failures) * LEDGER_BYTES,
        })
    }

    pub(super) fn troubles(&self, now: Timestamp) -> impl Iterator<Item = Trouble> + use<> {
        let missing_stamps = self.missing_stamps.trouble(now);
        self.peers.trouble(now).into_iter().chain(missing_stamps)
    }

    /// Tells the gate how much of a commit's metadata its shard has to leave for the other sections.
    pub(super) fn reserve_beside_shard(&self, core: &mut EngineCore, cx: &Context) {
        if let Some(gate) = core.gate_mut().as_causal_mut() {
            gate.reserve_beside_shard(cx.owned.largest_rider() + self.ledger_bytes);
        }
    }

    /// `stored` is what the partition's commit says of the group's topics.
    pub(super) fn begin_assignment(
        &mut self,
        core: &mut EngineCore,
        slot: PartitionSlot,
        log_end: Offset,
        stored: Option<&GatedTopics>,
        now: Timestamp,
    ) {
        self.polls.backlogs.on_assigned(slot, log_end, now);
        if self.gated.is_some() && self.gated.as_ref() != stored {
            core.rewrite_rider(slot);
        }
    }

    pub(super) fn on_commit_sent(&mut self, now: Timestamp) {
        self.polls.acceleration.on_commit_sent(now);
    }

    /// Counts a commit's bytes towards the rate limit of early commits.
    pub(super) fn on_commit_response(
        &mut self,
        cx: &Context,
        finished: &CommitFinished,
        now: Timestamp,
    ) {
        let parts = finished.partitions.iter();
        let bytes = parts.map(|part| cx.owned.metadata_bytes(part.slot));
        self.polls.acceleration.on_commit_response(bytes, now);
    }

    /// Moves the topic lists, and schedules a comparison with the members that get these partitions.
    pub(super) fn end_assignments(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        ended: &[SlottedPartition],
    ) {
        for (slot, _) in ended {
            self.topic_lists.remove_holder(*slot);
        }
        if self.gated.is_some() {
            self.peers.schedule_check(cx.now());
        }
        self.place_topic_lists(core, cx);
    }

    pub(super) fn last_error(&self) -> Option<&ClientError> {
        self.last_error.as_ref()
    }

    /// Requests the group's commits, which the restore `job` needs before it can finish.
    pub(super) fn read_group_for(
        &mut self,
        job: u64,
        core: &EngineCore,
        cluster: &mut impl Cluster,
    ) {
        (self.blocked_restores.last_requested_id, self.retry_group_at) = (job, None);
        self.request_group(Some(job), core, cluster);
    }

    fn request_group(&self, id: Option<u64>, core: &EngineCore, cluster: &mut impl Cluster) {
        let Some(gate) = core.gate().as_causal() else {
            return;
        };
        let topics = self.subscription.names();
        let writer = cluster
            .member()
            .map(|member| fingerprint(member.id.as_bytes()));
        cluster.causal_query(CausalQuery::Group(GroupQuery {
            id,
            topics: topics.to_vec(),
            known_ids: topics
                .iter()
                .filter_map(|topic| gate.topic_id(topic))
                .collect(),
            deleted_ids: self.deletions.confirmed.clone(),
            writer: writer
                .or(self.gated.as_ref().map(|it| it.writer))
                .unwrap_or_default(),
            scope: gate.config().scope,
            restored: id.map_or_else(Vec::new, |_| self.blocked_restores.partitions()),
        }));
    }

    /// Returns the resolved start offsets if the group's commits have been read. Otherwise stores them until then.
    pub(super) fn block_until_group_read(
        &mut self,
        slots: &Slots,
        response: RestoreResponse,
        now: Timestamp,
    ) -> Option<RestoreResponse> {
        let commits = response.restored.iter().filter_map(|(slot, found)| {
            let restored = &found.as_ref().ok()?.restored;
            let order = CommitOrder::of(restored.committed?, &restored.rider);
            Some((slots.partition(*slot).clone(), order))
        });
        let commits = commits.collect();
        if self.blocked_restores.is_served(&response) {
            if self.blocked_restores.covers(&commits) {
                return Some(response);
            }
            self.retry_group_at.get_or_insert(now);
        }
        self.blocked_restores.push(response, commits);
        None
    }

    pub(super) fn on_response(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        response: CausalResponse,
        now: Timestamp,
    ) -> CausalUpdate {
        let slots = &cx.slots;
        match response {
            CausalResponse::Group {
                id: None,
                group_snapshot: Err(_),
            } => self.peers.schedule_check(now),
            CausalResponse::Group {
                id: None,
                group_snapshot: Ok(group),
            } => {
                self.compare_peers(slots, &group, now);
                // A new epoch says that the shards of removed topics were copied, so they must be read first.
                if self.gated.as_ref() != Some(&group.changes.gated) {
                    self.retry_group_at = Some(now);
                }
            }
            CausalResponse::Group {
                id: Some(id),
                group_snapshot: Ok(metadata),
            } => {
                if let Some(gate) = core.gate_mut().as_causal_mut() {
                    if let Some(error) =
                        missing_topic_error(gate, self.subscription.names(), &metadata)
                    {
                        log!(
                            self.last_error.as_ref() != Some(&error),
                            warn,
                            %error,
                            runbook = runbook::CAUSAL_DELIVERY,
                            "a subscribed topic does not exist: no partition starts until it is created"
                        );
                        self.retry_group(error, now);
                        return CausalUpdate::TopicMissing;
                    }
                    apply_group_metadata(gate, slots, &metadata);
                    self.stop_if_join_is_rejected(gate, &metadata);
                }
                let unblocked = self.blocked_restores.on_group_read(id, &metadata);
                self.compare_peers(slots, &metadata, now);
                self.peers.schedule_check(now);
                if self.gated.replace(metadata.changes.gated) != self.gated {
                    slots
                        .assigned()
                        .for_each(|(slot, _)| core.rewrite_rider(slot));
                }
                self.joins.delivered = metadata.changes.delivered;
                self.last_error = None;
                self.stats.scanned_records = None;
                self.topic_lists.on_group_read();
                self.place_topic_lists(core, cx);
                return CausalUpdate::GroupRead { unblocked };
            }
            CausalResponse::Group {
                group_snapshot: Err(error),
                ..
            } => {
                tracing::warn!(
                    %error,
                    runbook = runbook::RESTORING,
                    "could not read the group's committed offsets: retrying"
                );
                self.retry_group(error, now);
            }
            CausalResponse::Scanned(records) => self.stats.scanned_records = Some(records),
            CausalResponse::Committed {
                offsets,
                maps,
                reading,
                failure,
            } => {
                self.polls.on_response(core, offsets, maps, reading, now);
                self.last_error = failure;
                core.poll_gate(now);
            }
        }
        CausalUpdate::Other
    }

    fn compare_peers(&mut self, slots: &Slots, group: &GroupSnapshot, now: Timestamp) {
        let own = slots
            .assigned()
            .filter_map(|(_, it)| Channel::from_kafka(group.topic(&it.topic)?, it.partition));
        let own = BTreeSet::from_iter(own);
        self.peers
            .compare(group, |channel| own.contains(&channel), now);
    }

    fn retry_group(&mut self, error: ClientError, now: Timestamp) {
        self.last_error = Some(error);
        self.retry_group_at = Some(now.after(RETRY_DELAY));
    }

    /// Returns the times at which a request is due.
    pub(super) fn deadlines(
        &self,
        core: &EngineCore,
        now: Timestamp,
    ) -> impl Iterator<Item = Timestamp> + use<> {
        let needs_poll = core.gate().as_causal().is_some_and(|gate| {
            gate.suspects().next().is_some() || !gate.foreign_waited_for().is_empty()
        });
        let next_poll_at = needs_poll.then_some(self.polls.next_poll_at);
        self.retry_group_at
            .into_iter()
            .chain(next_poll_at)
            .chain(self.peers.check_at)
            .chain(self.polls.acceleration.commit_deadline(core, now))
    }

    /// Returns when the loop has to wake for a poll that may be needed, or an early commit. Cheaper than [`Self::deadlines`].
    pub(super) fn wake_at(&self, core: &EngineCore, now: Timestamp) -> Timestamp {
        let has_waiting = core.gate().as_causal().is_some_and(CausalGate::has_waiting);
        let poll_at = (has_waiting && !self.polls.is_polling).then_some(self.polls.next_poll_at);
        let commit_at = self.polls.acceleration.commit_deadline(core, now);
        let deadlines = poll_at.into_iter().chain(commit_at);
        deadlines.min().unwrap_or(Timestamp::NEVER)
    }

    /// Sends the requests that are due, and commits early if a backlog waits for that. A rebalance or a shutdown makes
    /// its own commits, and turns `may_accelerate` off.
    pub(super) fn poll(
        &mut self,
        core: &mut EngineCore,
        cluster: &mut impl Cluster,
        slots: &Slots,
        may_accelerate: bool,
        now: Timestamp,
    ) {
        self.send_due_requests(core, cluster, slots, now);
        if !may_accelerate {
            self.polls.acceleration.end();
        }
        self.polls.acceleration.commit_if_due(core, now);
    }

    fn send_due_requests(
        &mut self,
        core: &EngineCore,
        cluster: &mut impl Cluster,
        slots: &Slots,
        now: Timestamp,
    ) {
        let Some(gate) = core.gate().as_causal() else {
            return;
        };
        if self.retry_group_at.is_some_and(|at| now >= at) {
            self.read_group_for(self.blocked_restores.last_requested_id, core, cluster);
        }
        if self.gated.is_some() && slots.assigned().next().is_some() {
            let generation = || cluster.member().map(|member| member.generation);
            self.peers.poll_generation(generation, now);
        }
        if self.peers.take_due_check(now) {
            self.request_group(None, core, cluster);
        }
        self.polls.poll(core, gate, cluster, slots, now);
    }

    /// Logs and counts a restart of the assigned partitions after another partition missed its final commit.
    pub(super) fn record_restart(&mut self, partitions: &[TopicPartition]) {
        tracing::warn!(
            ?partitions,
            runbook = runbook::CAUSAL_DELIVERY,
            "another partition was revoked or restarted without its final commit: restarting these partitions from their committed offsets"
        );
        self.stats.restart_count += 1;
    }

    /// Treats a topic as deleted after two consecutive "unknown topic" responses, and releases the records that wait for it.
    /// An authorization error or a failed request is no evidence of deletion.
    pub(super) fn detect_deleted_topics(
        &mut self,
        core: &mut EngineCore,
        response: &TopicIdsFetched,
        now: Timestamp,
    ) {
        let Some(gate) = core.gate_mut().as_causal_mut() else {
            return;
        };
        for (topic, id) in response.ids.iter().flatten() {
            let is_unknown = matches!(
                id,
                Err(ClientError::Denied {
                    what: DeniedWhat::MissingTopic(_),
                    ..
                })
            );
            if !is_unknown {
                self.deletions.unknown_counts.remove(topic);
                continue;
            }
            let count = self
                .deletions
                .unknown_counts
                .entry(topic.clone())
                .or_default();
            *count += 1;
            if let (UNKNOWN_TOPIC_THRESHOLD, Some(id)) = (*count, gate.topic_id(topic)) {
                tracing::warn!(
                    topic,
                    %id,
                    runbook = runbook::CAUSAL_DELIVERY,
                    "the topic was deleted: releasing the records that wait for it"
                );
                gate.topic_deleted(id);
                self.deletions.confirmed.push(id);
                self.retry_group_at = Some(now);
            }
        }
        core.poll_gate(now);
    }
}

/// Returns an error for a subscribed topic that this member has never seen. Without its id, a cause in that topic would be
/// indistinguishable from a cause in a topic that the group does not consume.
fn missing_topic_error(
    gate: &CausalGate,
    subscribed: &[Arc<str>],
    metadata: &GroupSnapshot,
) -> Option<ClientError> {
    let is_known = |topic: &Arc<str>| {
        gate.topic_id(topic).is_some() || metadata.topics.iter().any(|(name, ..)| name == topic)
    };
    let missing = subscribed.iter().find(|topic| !is_known(topic))?;
    Some(ClientError::missing_topic(missing))
}

fn apply_group_metadata(gate: &mut CausalGate, slots: &Slots, metadata: &GroupSnapshot) {
    for (name, id, partitions) in &metadata.topics {
        gate.add_topic(name, *id, *partitions);
    }
    gate.read_commits(&metadata.partitions);
    if let Some(witness) = metadata.changes.lost_shards {
        gate.shards_deleted(witness);
    }
    if let Some(causes) = &metadata.rebuilt {
        gate.rebuilt(causes);
    }
    // Use every topic id that the gate knows: a broker that has just started may omit topics from its response.
    for (slot, channel) in slots.channels(|topic| gate.topic_id(topic)) {
        gate.bind(slot, channel);
    }
}
