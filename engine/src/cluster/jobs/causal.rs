//! The queries of causal delivery, and their responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{Causes, Channel, GroupPartition, Position, Reading, Scope, Shard, TopicId};
use keyway_offsets::{HoleMap, Offset, Partition};
use keyway_rider::Rider;

use crate::cluster::causal::changes::TopicChanges;
use crate::kafka::{ClientError, TopicPartition};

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
        /// True if the commits' hole maps are needed too.
        with_maps: bool,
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
        /// The valid hole maps in those commits, if they were requested.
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
    let read = keyway_rider::Metadata::decode(Some(&partition), offset, metadata, max_window);
    Shard::of(&read.rider).filter(|shard| shard.topic == channel.topic())?;
    Some(read.map.ok()?.map)
}
