//! Queries for topic metadata, log end offsets and the group's assignment, and their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyway_core::Timestamp;

use crate::api::subscription::Match;
use crate::kafka::{ClientError, InternalTopic, TopicIdentity, TopicPartition};

/// A topic metadata query.
#[derive(Debug)]
pub(crate) enum TopicQuery {
    /// Finds the subscription's topics, and refreshes the consumer's metadata of those and the `subscribed` ones.
    Topics {
        subscribed: Vec<Arc<str>>,
        requested_at: Timestamp,
    },
    /// Counts the partitions of the subscribed topics. Unless records wait for the count, it has a short timeout.
    PartitionCount { is_awaited: bool },
    /// Fetches the log end offsets of `partitions`, and the last stable offsets of those that are also in `with_stable`.
    LogEnds {
        partitions: Vec<TopicPartition>,
        with_stable: BTreeSet<TopicPartition>,
    },
    /// Finds the partitions of the `subscribed` topics that no member of the group owns. The response repeats `round`.
    Audit {
        subscribed: Vec<Arc<str>>,
        round: u64,
        /// True if the member has long waited for its coordinator, which may be cut off from the other brokers.
        is_stalled: bool,
    },
    /// Fetches the retention settings of a topic.
    Retention(Arc<str>),
    /// Fetches the ids and partition counts of these topics. A topic that was deleted and recreated has a new id.
    Ids {
        topics: Vec<Arc<str>>,
        requested_at: Timestamp,
    },
    /// Checks that a topic exists, or will be created when it is needed. Creates none.
    Required {
        topic: RequiredTopic,
        /// True if the previous check found it missing.
        was_missing: bool,
    },
}

/// A topic that the member needs and does not read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequiredTopic {
    Internal(InternalTopic),
    DeadLetters(Arc<str>),
}

impl RequiredTopic {
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Internal(topic) => topic.name(),
            Self::DeadLetters(topic) => topic,
        }
    }
}

/// The response to [`TopicQuery::Required`].
#[derive(Debug)]
pub(crate) enum TopicFinding {
    /// Nothing suggests that it will be missing when it is needed.
    Fine,
    /// It does not exist, and the brokers won't create it.
    Missing(ClientError),
    /// That may be so, but the brokers don't show this client enough.
    Suspected(ClientError),
    NoResponse,
}

/// The response to [`TopicQuery::Topics`].
#[derive(Debug)]
pub(crate) struct TopicsListed {
    pub(crate) requested_at: Timestamp,
    /// `None` if no broker responded.
    pub(crate) found: Option<FoundTopics>,
}

/// The topics that a broker lists.
#[derive(Debug, Default)]
pub(crate) struct FoundTopics {
    /// All topics if the subscription has a pattern. Otherwise its own, and those that resemble a missing one.
    pub(crate) topics: Vec<String>,
    /// The partition count of each of the subscription's topics that exists.
    pub(crate) partition_counts: BTreeMap<String, usize>,
    /// The topics that each pattern of the subscription matches.
    pub(crate) matched: Vec<Match>,
}

/// One partition of the response to [`TopicQuery::LogEnds`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndOffsets {
    pub(crate) high_watermark: i64,
    /// `None` unless it was requested. It is read after the high watermark, so only a transaction makes it the lower one.
    pub(crate) last_stable: Option<i64>,
}

/// The response to [`TopicQuery::Audit`].
#[derive(Debug)]
pub(crate) enum AuditResult {
    Stable(GroupOwners),
    /// The group is rebalancing, or the request may succeed later.
    Unsettled(String),
    /// The brokers can't describe the group to this client.
    Failed(String),
}

/// What an audit has found in a stable group.
#[derive(Debug)]
pub(crate) struct GroupOwners {
    pub(crate) unowned: BTreeSet<TopicPartition>,
    /// The existing partitions of the subscribed topics that the coordinator lists for this member.
    pub(crate) own: BTreeSet<TopicPartition>,
    /// The number of members whose id is lower than this member's.
    pub(crate) rank: u32,
    /// The number of members, at least one.
    pub(crate) members: u32,
    /// True if the topics have partitions, and the group has assigned none to this member.
    pub(crate) is_spare: bool,
    /// The group's generation, which each rebalance increases under the classic protocol. Under the consumer protocol,
    /// this member's epoch before the group was described.
    pub(crate) generation: i32,
}

/// The response to [`TopicQuery::Ids`].
#[derive(Debug)]
pub(crate) struct TopicIdsFetched {
    pub(crate) requested_at: Timestamp,
    /// `None` if no broker responded.
    pub(crate) ids: Option<Vec<TopicIdentity>>,
    /// The partition count of each of those topics that exists.
    pub(crate) partition_counts: BTreeMap<String, usize>,
}
