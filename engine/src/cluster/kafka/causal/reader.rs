//! Cluster queries for causal delivery. They have their own thread and client, so that an unreachable broker delays
//! neither polls nor restores.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Receiver;
use keyway_causal::{Channel, GroupPartition, Reading, TopicId};
use keyway_offsets::Offset;

use super::rebuild::{completed_end, rebuild};
use crate::api::errors::group::GroupError;
use crate::api::hooks::LogReader;
use crate::base::replies::Replies;
use crate::cluster::causal::changes::{GroupQueries, topic_changes};
use crate::cluster::jobs::causal::{
    CausalQuery, CausalResponse, CommitOrder, GroupQuery, GroupSnapshot, foreign_map, name_of,
};
use crate::cluster::kafka::prepare::LogClients;
use crate::config::causal::CausalSettings;
use crate::kafka::{
    AdminClient, ClientError, DeniedWhat, GroupClient, TokenRequester, TopicPartition,
};

/// The timeout of one request, after which it is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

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
    pub(in crate::cluster::kafka) logs: LogClients,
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
                    with_maps,
                } => self.committed(&channels, reading, stalled_for, with_maps),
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
        with_maps: bool,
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
                if let Some(offset) = offset.filter(|_| with_maps) {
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
        Ok(Box::new(self.logs.open()?))
    }

    fn report_progress(&self, records: u64) -> bool {
        self.replies.send(CausalResponse::Scanned(records))
    }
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
