//! Cluster queries for causal delivery. They have their own thread and client, so that an unreachable broker delays
//! neither polls nor restores.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Receiver;
use keyway_causal::{Causes, Channel, GroupPartition, Reading, Shard, TopicId};
use keyway_offsets::{HoleMap, Offset, Partition};

use super::rebuild::{completed_end, rebuild};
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
    /// Fetches the ids and partition counts of these topics, and all of the group's committed offsets. Sent for each
    /// assignment.
    Group {
        /// The correlation id of the response.
        id: u64,
        topics: Vec<Arc<str>>,
    },
    /// Fetches the group's committed offsets for these channels (partitions, as causal delivery identifies them).
    Committed {
        channels: Vec<(Channel, TopicPartition)>,
        reading: Reading,
    },
}

/// The response to a [`CausalQuery`].
#[derive(Debug)]
pub(crate) enum CausalResponse {
    Group {
        id: u64,
        group_snapshot: Result<GroupSnapshot, ClientError>,
    },
    /// The number of records re-read so far to rebuild the causal frontier.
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
#[derive(Debug)]
pub(crate) struct GroupSnapshot {
    /// Each topic's name, id and partition count. Missing topics are omitted.
    pub(crate) topics: Vec<(Arc<str>, TopicId, u32)>,
    pub(crate) partitions: Vec<GroupPartition>,
    /// The group's lost causal frontier, if it could be rebuilt.
    pub(crate) rebuilt: Option<Causes>,
}

impl GroupSnapshot {
    /// Returns the id of a topic that the group consumes.
    pub(crate) fn topic(&self, name: &str) -> Option<TopicId> {
        let mut topics = self.topics.iter();
        topics.find_map(|(other, id, _)| (**other == *name).then_some(*id))
    }
}

/// The thread that runs the queries of causal delivery.
pub(crate) struct CausalReader {
    /// The client for the queries: the admin client, if there is one. The member's own client would wait for open
    /// transactions, although a lower bound on the committed offsets is enough here.
    pub(crate) group: GroupClient,
    /// Keeps the admin client alive.
    pub(crate) admin: Option<AdminClient>,
    pub(crate) settings: CausalSettings,
    /// Supplies tokens to the client that rebuilds a lost frontier.
    pub(crate) request_token: Option<TokenRequester>,
    pub(crate) max_window: u64,
    pub(crate) replies: Replies<CausalResponse>,
}

impl CausalReader {
    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(self, queries: &Receiver<CausalQuery>) {
        for query in queries {
            let response = match query {
                CausalQuery::Group { id, topics } => CausalResponse::Group {
                    id,
                    group_snapshot: self.fetch_snapshot(&topics),
                },
                CausalQuery::Committed { channels, reading } => self.committed(&channels, reading),
            };
            if !self.replies.send(response) {
                break;
            }
        }
        drop(self.admin);
    }

    fn fetch_snapshot(&self, topics: &[Arc<str>]) -> Result<GroupSnapshot, ClientError> {
        let all = self.group.partitions(REQUEST_TIMEOUT)?;
        let ids = self.group.topic_ids(topics, REQUEST_TIMEOUT)?;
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
        for (partition, committed) in self.group.committed(&all, REQUEST_TIMEOUT)? {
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
            rebuilt: None,
        };
        if self.settings.causal.rebuild_lost_frontier {
            let report_progress = |records| {
                let scanned = CausalResponse::Scanned(records);
                self.replies.send(scanned)
            };
            group_snapshot.rebuilt = rebuild(
                &self.settings,
                self.request_token.clone(),
                &self.group,
                &group_snapshot,
                |name, part| completed_end(part, &metadata[name], self.max_window),
                report_progress,
            )?;
        }
        Ok(group_snapshot)
    }

    fn committed(
        &self,
        channels: &[(Channel, TopicPartition)],
        reading: Reading,
    ) -> CausalResponse {
        let names: Vec<_> = channels.iter().map(|(_, name)| name.clone()).collect();
        let (committed, failure) = match self.group.committed(&names, REQUEST_TIMEOUT) {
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
