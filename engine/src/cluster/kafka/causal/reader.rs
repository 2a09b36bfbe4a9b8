//! Cluster queries for causal delivery. They have their own thread and client, so that an unreachable broker delays
//! neither polls nor restores.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Receiver;
use keyway_causal::{Causes, Channel, GroupPartition, Position, Reading, Shard, TopicId};
use keyway_offsets::{HoleMap, Offset, Partition};
use keyway_rider::Rider;

use super::changes::{GroupQueries, TopicChanges, topic_changes};
use super::rebuild::{completed_end, rebuild};
use crate::api::errors::group::GroupError;
use crate::api::hooks::{LogReader, Preparers};
use crate::base::replies::Replies;
use crate::config::causal::CausalSettings;
use crate::kafka::{
    AdminClient, ClientError, DeniedWhat, GroupClient, TokenRequester, TopicPartition,
};

/// The timeout of one request, after which it is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A query for causal delivery.
#[derive(Debug)]
pub(crate) enum CausalQuery {
    /// Fetches the ids and partition counts of the topics, and all of the group's committed offsets.
    Group(GroupQuery),
    /// Fetches the group's committed offsets for these channels (partitions, as causal delivery identifies them).
    Committed {
        channels: Vec<(Channel, TopicPartition)>,
        reading: Reading,
        /// For how long earlier polls of this wait have shown no progress.
        stalled_for: Duration,
    },
}

#[derive(Debug, Default)]
pub(crate) struct GroupQuery {
    /// The request for start offsets that waits for the response. `None` to compare only this member with the others.
    pub(crate) id: Option<u64>,
    pub(crate) topics: Vec<Arc<str>>,
    /// The ids that the member already has for those topics. A broker that has just started may omit some.
    pub(crate) known_ids: Vec<TopicId>,
    /// Those of them whose deletion the member has seen.
    pub(crate) deleted_ids: Vec<TopicId>,
    /// The fingerprint of the member's id.
    pub(crate) writer: u32,
    pub(crate) scope: Scope,
    /// Restored partitions, whose commits the snapshot must show as the member's own client does.
    pub(crate) restored: Vec<TopicPartition>,
}

/// Orders the commits of one partition. A record's causes are stored no later than the commit that shows it complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CommitOrder(Offset, Option<Position>);

impl CommitOrder {
    pub(crate) fn of(committed: Offset, rider: &Rider) -> Self {
        Self(
            committed,
            Shard::of(rider).and_then(|it| it.highest_complete),
        )
    }
}

/// Which of its causes a record waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) is_copartitioned: bool,
    pub(crate) follows_lineage: bool,
}

/// The response to a [`CausalQuery`].
#[derive(Debug)]
pub(crate) enum CausalResponse {
    Group {
        id: Option<u64>,
        group_snapshot: Result<GroupSnapshot, ClientError>,
    },
    /// The number of records re-read so far, to rebuild the causal frontier or for a joining topic.
    Scanned(u64),
    Committed {
        /// The committed offset of each partition; `None` if it has none. Partitions whose offset fetch failed are
        /// omitted.
        offsets: Vec<(Channel, Option<Offset>)>,
        /// The valid hole maps in those commits, if the member follows lineages.
        maps: Vec<(Channel, HoleMap)>,
        reading: Reading,
        failure: Option<ClientError>,
    },
}

/// A snapshot of the group's topics and committed offsets.
#[derive(Debug, Default)]
pub(crate) struct GroupSnapshot {
    /// Each topic's name, id and partition count. Missing topics are omitted.
    pub(crate) topics: Vec<(Arc<str>, TopicId, u32)>,
    pub(crate) partitions: Vec<GroupPartition>,
    /// The group's lost causal frontier, if it could be rebuilt.
    pub(crate) rebuilt: Option<Causes>,
    pub(crate) changes: TopicChanges,
    /// The query's restored partitions.
    pub(crate) confirmed: Vec<TopicPartition>,
}

impl GroupSnapshot {
    /// Returns the commits of the topics that the group consumes.
    pub(crate) fn subscribed_commits(&self) -> impl Iterator<Item = (Channel, &GroupPartition)> {
        self.partitions.iter().filter_map(|part| {
            Some((
                Channel::new(self.topic(&part.topic)?, part.partition)?,
                part,
            ))
        })
    }

    pub(crate) fn commit_orders(&self) -> HashMap<TopicPartition, CommitOrder> {
        let order =
            |part: &GroupPartition| (name_of(part), CommitOrder::of(part.committed, &part.rider));
        self.partitions.iter().map(order).collect()
    }

    /// Returns the name of a partition that the group consumes.
    pub(crate) fn name_of(&self, channel: Channel) -> Option<TopicPartition> {
        let (name, ..) = self.topics.iter().find(|it| it.1 == channel.topic())?;
        let number = i32::try_from(channel.partition()).ok()?;
        Some(TopicPartition::new(Arc::clone(name), number))
    }

    /// Returns the id of a topic that the group consumes.
    pub(crate) fn topic(&self, name: &str) -> Option<TopicId> {
        let mut topics = self.topics.iter();
        topics.find_map(|(other, id, _)| (**other == *name).then_some(*id))
    }
}

pub(crate) fn name_of(part: &GroupPartition) -> TopicPartition {
    TopicPartition::new(part.topic.as_str(), part.partition as i32)
}

/// The thread that runs the queries of causal delivery.
pub(crate) struct CausalReader {
    /// The member's own client. Its commits lead it to the current coordinator, but it waits for open transactions.
    pub(crate) member: GroupClient,
    /// The client for the queries, for which a lower bound on the committed offsets is enough. `None` with a token provider.
    pub(crate) admin: Option<AdminClient>,
    pub(crate) settings: CausalSettings,
    /// Supplies tokens to the client that rebuilds a lost frontier.
    pub(crate) request_token: Option<TokenRequester>,
    pub(crate) max_window: u64,
    /// Opens the client that reads stamps for a joining topic.
    pub(crate) logs: Arc<dyn Preparers>,
    pub(crate) replies: Replies<CausalResponse>,
}

impl CausalReader {
    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(self, queries: &Receiver<CausalQuery>) {
        for query in queries {
            let response = match query {
                CausalQuery::Group(query) => CausalResponse::Group {
                    id: query.id,
                    group_snapshot: self.fetch_snapshot(&query),
                },
                CausalQuery::Committed {
                    channels,
                    reading,
                    stalled_for,
                } => self.committed(&channels, reading, stalled_for),
            };
            if !self.replies.send(response) {
                break;
            }
        }
    }

    fn group(&self) -> GroupClient {
        let admin = self.admin.as_ref();
        admin.map_or_else(|| self.member.clone(), AdminClient::group)
    }

    /// Returns the commits of these partitions as the member's own client reads them.
    fn current_orders(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<(TopicPartition, CommitOrder)>, ClientError> {
        let commits = self.member.committed(partitions, REQUEST_TIMEOUT)?;
        let orders = commits.into_iter().filter_map(|(name, commit)| {
            let commit = commit.ok()?;
            let offset = Offset::new(commit.offset?)?;
            let read = keyway_rider::read(offset, &commit.metadata, self.max_window);
            Some((name, CommitOrder::of(offset, &read.rider)))
        });
        Ok(orders.collect())
    }

    /// Fails if the snapshot is older than commits that were read before it.
    fn check_age(
        &self,
        snapshot: &GroupSnapshot,
        earlier: &[(TopicPartition, CommitOrder)],
    ) -> Result<(), ClientError> {
        let orders = snapshot.commit_orders();
        let mut earlier = earlier.iter();
        match earlier.find(|(name, order)| orders.get(name) < Some(order)) {
            Some((name, _)) => {
                self.group().cross_check_metadata(&name.topic);
                Err(ClientError::stale_coordinator())
            }
            None => Ok(()),
        }
    }

    fn fetch_snapshot(&self, query: &GroupQuery) -> Result<GroupSnapshot, ClientError> {
        let restored = self.current_orders(&query.restored)?;
        let topics = &query.topics;
        let all = self.group().partitions(REQUEST_TIMEOUT)?;
        let ids = self.group().topic_ids(topics, REQUEST_TIMEOUT)?;
        let mut known = Vec::with_capacity(topics.len());
        for (name, id) in ids {
            let topic = topics.iter().find(|topic| ***topic == *name);
            let (Some(topic), Some(id)) = (topic, require_topic_id(id)?) else {
                continue;
            };
            let count = all.iter().filter(|tp| tp.topic == *topic).count();
            known.push((
                Arc::clone(topic),
                id,
                u32::try_from(count).unwrap_or(u32::MAX),
            ));
        }
        let (mut partitions, mut metadata) = (Vec::new(), HashMap::new());
        for (partition, committed) in self.group().committed(&all, REQUEST_TIMEOUT)? {
            let committed = match committed {
                Ok(committed) => committed,
                Err(error) if topics.contains(&partition.topic) => return Err(error),
                // The group has no committed offsets for a topic that it is not authorized for.
                Err(_) => continue,
            };
            let offset = committed.offset.and_then(Offset::new);
            if let (Some(offset), Ok(number)) = (offset, u32::try_from(partition.partition)) {
                let read = keyway_rider::read(offset, &committed.metadata, self.max_window);
                partitions.push(GroupPartition {
                    topic: partition.topic.to_string(),
                    partition: number,
                    committed: offset,
                    rider: read.rider,
                });
                metadata.insert(partition, committed.metadata);
            }
        }
        let mut group_snapshot = GroupSnapshot {
            topics: known,
            partitions,
            confirmed: query.restored.clone(),
            ..GroupSnapshot::default()
        };
        self.check_age(&group_snapshot, &restored)?;
        let map_of = |part: &GroupPartition| {
            let name = name_of(part);
            let channel = Channel::new(part.shard()?.topic, part.partition)?;
            foreign_map(
                channel,
                &name,
                (part.committed, metadata.get(&name)?),
                self.max_window,
            )
        };
        group_snapshot.changes = topic_changes(query, &group_snapshot, map_of, self)?;
        if self.settings.causal.rebuild_lost_frontier && query.id.is_some() {
            group_snapshot.rebuilt = rebuild(
                &self.settings,
                self.request_token.clone(),
                &self.group(),
                &group_snapshot,
                |name, part| completed_end(part, &metadata[name], self.max_window),
                |records| self.report_progress(records),
            )?;
        }
        Ok(group_snapshot)
    }

    fn committed(
        &self,
        channels: &[(Channel, TopicPartition)],
        reading: Reading,
        stalled_for: Duration,
    ) -> CausalResponse {
        let names: Vec<_> = channels.iter().map(|(_, name)| name.clone()).collect();
        let client = match reading {
            Reading::First => self.group(),
            Reading::Again => self.member.clone(),
        };
        match (names.first(), reading) {
            (Some(name), Reading::First) => client.cross_check_if_stalled(&name.topic, stalled_for),
            // A lower offset that is confirmed stops the member, so it must not come from a former coordinator.
            (Some(name), Reading::Again) => client.cross_check_metadata(&name.topic),
            (None, _) => {}
        }
        let (committed, failure) = match client.committed(&names, REQUEST_TIMEOUT) {
            Ok(committed) => (committed, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let (mut offsets, mut maps) = (Vec::with_capacity(channels.len()), Vec::new());
        for (partition, committed) in committed {
            let channel = channels.iter().find(|(_, name)| *name == partition);
            if let (Some((channel, _)), Ok(committed)) = (channel, committed) {
                let offset = committed.offset.and_then(Offset::new);
                offsets.push((*channel, offset));
                if let Some(offset) = offset.filter(|_| self.settings.causal.follows_lineage) {
                    let commit = (offset, &committed.metadata[..]);
                    let map = foreign_map(*channel, &partition, commit, self.max_window);
                    maps.extend(map.map(|map| (*channel, map)));
                }
            }
        }
        CausalResponse::Committed {
            offsets,
            maps,
            reading,
            failure,
        }
    }
}

impl GroupQueries for CausalReader {
    /// Returns no members if the brokers can't describe groups.
    fn member_ids(&self) -> Result<Vec<String>, ClientError> {
        if self.group().is_mock_cluster() {
            return Ok(Vec::new());
        }
        let client = self
            .settings
            .open_record_reader(self.request_token.clone())?;
        client.poll_events();
        match client.describe(REQUEST_TIMEOUT) {
            Ok(group) => Ok(group
                .assignments
                .into_iter()
                .map(|it| it.member_id)
                .collect()),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(Vec::new()),
        }
    }

    fn topic_ids(&self) -> Result<Vec<TopicId>, ClientError> {
        let names = Vec::from_iter(
            self.group()
                .topics(REQUEST_TIMEOUT)?
                .into_iter()
                .map(Arc::from),
        );
        let ids = self.group().topic_ids(&names, REQUEST_TIMEOUT)?;
        Ok(ids.into_iter().filter_map(|(_, id)| id.ok()?).collect())
    }

    fn open_logs(&self) -> Result<Box<dyn LogReader>, GroupError> {
        self.logs.open()
    }

    fn report_progress(&self, records: u64) -> bool {
        self.replies.send(CausalResponse::Scanned(records))
    }
}

/// Returns the hole map in another member's commit, unless a restore would discard it. The commit must also have a shard
/// of this topic, which shows that a causal member of the group has written it.
pub(crate) fn foreign_map(
    channel: Channel,
    name: &TopicPartition,
    (offset, metadata): (Offset, &[u8]),
    max_window: u64,
) -> Option<HoleMap> {
    let partition = Partition {
        topic: &name.topic,
        topic_id: Some(channel.topic().bytes()),
        number: name.partition,
    };
    let read = keyway_rider::read_for(&partition, offset, metadata, max_window);
    Shard::of(&read.rider).filter(|shard| shard.topic == channel.topic())?;
    Some(read.map.ok()?.map)
}

/// Returns the id of a topic; `None` if it does not exist at the moment.
///
/// A topic without an id is an error: causes identify topics by id, and "missing topic" would be the wrong diagnosis.
fn require_topic_id(
    id: Result<Option<TopicId>, ClientError>,
) -> Result<Option<TopicId>, ClientError> {
    match id {
        Ok(Some(id)) => Ok(Some(id)),
        Ok(None) => Err(ClientError::unsupported(
            "the cluster has no topic ids, which causal delivery needs: use Kafka 2.8 or later, with inter.broker.protocol.version 2.8 or later",
        )),
        Err(ClientError::Denied {
            what: DeniedWhat::MissingTopic(_),
            ..
        }) => Ok(None),
        Err(error) => Err(error),
    }
}
