//! Errors that stop a member or block its sends, because continuing would violate causal order.

use thiserror::Error;

use crate::{CausesError, Channel, Position, TopicId};

/// An error that stops a member, because continuing would violate causal order.
#[doc(alias = "fatal error")]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CausalStop {
    /// A record's header can't be decoded. So its causes are unknown, as are those of all records sent from now on.
    /// Usually an application has set the header itself, or a dead-letter tool has copied it. The member stops at this
    /// record on every start until the user accepts it by topic, partition and offset.
    #[error(
        "the causes of the record {topic}-{}@{offset} can't be read ({fault}). To run it without them, name that record in \
         `accept_undecodable`, and also set `accept_lost_frontier` if the group sends",
        channel.partition()
    )]
    Undecodable {
        /// The name of the topic.
        topic: String,
        /// The record's topic partition.
        channel: Channel,
        /// The record's offset.
        offset: i64,
        /// The decoding error.
        fault: CausesError,
    },
    /// A header is longer than `Causal::causes_budget`.
    #[error(
        "the causes of the record {topic}-{}@{offset} take {bytes} bytes, over the budget of {budget}: raise \
         `causes_budget`, or find out which producer lists so many partitions",
        channel.partition()
    )]
    HeaderTooLarge {
        /// The name of the topic.
        topic: String,
        /// The record's topic partition.
        channel: Channel,
        /// The record's offset.
        offset: i64,
        /// The size of the header in bytes.
        bytes: usize,
        /// The maximum header size in bytes.
        budget: usize,
    },
    /// The causes header of outgoing records would be longer than `Causal::causes_budget`.
    #[error(
        "a causes header with all {channels} partitions that this group has seen would take {bytes} bytes, over the \
         budget of {budget}: raise `causes_budget`, or split the group"
    )]
    FrontierTooLarge {
        /// The number of partitions that the header would list.
        channels: usize,
        /// The size of the header in bytes.
        bytes: usize,
        /// The maximum header size in bytes.
        budget: usize,
    },
    /// The offset metadata is too small for causal state, even without the offsets of other topics.
    #[error(
        "the commit of {topic}-{} needs {bytes} bytes for its causes, but only {budget} fit: raise the brokers' \
         `offset.metadata.max.bytes` and `metadata_limit`",
        channel.partition()
    )]
    ShardTooLarge {
        /// The name of the topic.
        topic: String,
        /// The partition whose commit needs the most space.
        channel: Channel,
        /// The size of that partition's causal state in bytes.
        bytes: usize,
        /// The available capacity in bytes.
        budget: usize,
    },
    /// A topic of the group was deleted and recreated with the same name. The group's commits belong to the old topic.
    #[error(
        "the topic {name} was deleted and created again: its id is {now}, but the group consumed {before}. The \
         group's commits for it are not valid for the new topic: start a new group"
    )]
    TopicReplaced {
        /// The topic's name.
        name: String,
        /// The id in the group's commits.
        before: TopicId,
        /// The current id.
        now: TopicId,
    },
    /// A partition was newly subscribed, but the group has already processed effects of its records up to offset
    /// `position`. Those records can no longer be delivered in causal order.
    #[error(
        "the group has newly subscribed to {topic}-{}, but has already processed effects of its records up to offset \
         {position}: skip these records with `skip_joined`, leave the topic out, or start a new group",
        channel.partition()
    )]
    ChannelJoined {
        /// The name of the topic.
        topic: String,
        /// The newly subscribed partition.
        channel: Channel,
        /// The highest offset whose effects the group has processed.
        position: Position,
    },
    /// The topics of a co-partitioned group have different partition counts, so a key has different numbers in them.
    #[error(
        "the co-partitioned scope needs topics with equal partition counts, but {} has {} and {} has {}: leave \
         `copartitioned` off, or give the topics the same count",
        topics[0].0, topics[0].1, topics[1].0, topics[1].1
    )]
    NotCopartitioned {
        /// Two of the topics, each with its partition count.
        topics: [(String, u32); 2],
    },
    /// A committed offset decreased. It was reset externally, so records that were complete no longer are.
    #[error(
        "the committed offset of {topic}-{} decreased from {from} to {to}: the group's offsets were reset while it \
         was running. Restart its members",
        channel.partition()
    )]
    CommittedWentDown {
        /// The name of the topic.
        topic: String,
        /// The partition whose committed offset decreased.
        channel: Channel,
        /// The previous offset.
        from: i64,
        /// The current offset; -1 for none.
        to: i64,
    },
}

/// The reason why sending is blocked.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StampError {
    /// The group's commits have not been read yet.
    #[error("the group's commits have not been read yet")]
    NotRead,
    /// Part of the group's stored causal state (its frontier) is lost, so outgoing headers would omit causes.
    #[error(
        "the commit of {topic}-{} does not say which causes the group has seen, as when it has just become causal or was \
         reset. If this service need not wait for causes itself, and each output depends only on its input, use \
         `stamp_outputs` instead of `causal`. Otherwise start once with `rebuild_lost_frontier`, which reads the topics \
         again, or with `accept_lost_frontier`. If the causes have outgrown the offset metadata, first raise \
         `metadata_limit`, or drop deleted topics with `forget_topic`",
        channel.partition()
    )]
    FrontierLost {
        /// The name of the topic.
        topic: String,
        /// A partition whose commit stores no causal state.
        channel: Channel,
    },
}
