//! The admin client for a consumer group. [`crate::group`] re-exports its public items. Most free functions are for the command.

mod cluster;
mod epochs;
mod preflight;
mod request;
mod rewrite;
mod scan;
mod sender;
mod transaction;
#[cfg_attr(not(feature = "serde"), allow(unreachable_pub))]
pub(crate) mod wait;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use self::request::GROUP;
pub(crate) use self::sender::TokenSource;
use crate::api::errors::build::MAX_DURATION;
use crate::api::errors::group::GroupError;
use crate::kafka::{
    self, AdminClient, ClientError, MemberAssignment, OauthToken, TopicPartition, token_provider,
};
use rdkafka::ClientConfig;

pub use cluster::{all_groups, available_log_ranges, describe_group};
pub use preflight::{
    auto_create_topic, group_rights, topic_rights, topics_matching, transaction_log_error,
};
pub use rewrite::{NotRewritten, Rewrite};
pub use scan::fetch_topic_id;
pub use sender::Sender;
pub use transaction::Transaction;

/// The max number of partitions per request. At 4,096 characters of metadata each, a response is a few megabytes.
const MAX_PARTITIONS_PER_REQUEST: usize = 1_000;

/// How long [`Group::read`] waits for an open transaction: 60 s for the default `transaction.timeout.ms`, 10 s until a
/// broker notices the timeout, and 5 s for the transaction markers to be written.
const TRANSACTION_WAIT: Duration = Duration::from_secs(75);

/// An admin client that inspects a consumer group without joining it. Every call has a timeout, and dropping the client
/// never blocks.
#[derive(Debug)]
#[doc(alias("AdminClient", "consumer group"))]
pub struct Group {
    admin: Arc<AdminClient>,
    /// The timeout of one request.
    timeout: Duration,
    transactions: OpenTransactions,
    transaction_wait: Duration,
    tokens: Option<TokenSource>,
}

/// How to treat committed offsets that an open transaction may replace (Kafka's "require stable").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "require stable")]
pub enum OpenTransactions {
    /// Waits for the transactions to end, within the timeout. For programs that resume from the committed offsets.
    WaitFor,
    /// Returns the offsets committed before the transactions. For programs that only display them.
    LookPast,
}

/// A group's committed offset and offset metadata for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias("OffsetAndMetadata", "committed offset"))]
pub struct Commit {
    /// The committed offset.
    pub offset: i64,
    /// The leader epoch committed with the offset, if any.
    pub leader_epoch: Option<i32>,
    /// The offset metadata: arbitrary bytes, since any program may have written it.
    pub metadata: Vec<u8>,
}

impl Commit {
    /// Means "no committed offset" in [`Rewrite::seen`]. Its offset is -1, as in the Kafka protocol.
    pub const NONE: Self = Self {
        offset: -1,
        leader_epoch: None,
        metadata: Vec::new(),
    };

    fn of(committed: kafka::Committed) -> Option<Self> {
        committed.offset.map(|offset| Self {
            offset,
            leader_epoch: committed.leader_epoch,
            metadata: committed.metadata,
        })
    }
}

/// A partition's log end offset (high watermark).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias("high watermark", "log end offset"))]
pub struct LogEnd {
    /// One past the last offset, records of open transactions included.
    pub offset: i64,
    /// The leader epoch, if the broker reports it.
    pub leader_epoch: Option<i32>,
}

/// The result of a query for each partition.
pub type PerPartition<T> = Vec<(TopicPartition, Result<T, ClientError>)>;

/// A group's state as its coordinator describes it, under either protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "ConsumerGroupDescription")]
pub struct GroupState {
    /// `stable`, `empty`, `preparing_rebalance`, `completing_rebalance`, `dead`, or `unknown` for those that
    /// librdkafka has no name for.
    pub name: String,
    /// The number of members. A crashed member counts until its session times out.
    pub members: usize,
    /// Each member with its partitions.
    pub assignments: Vec<MemberAssignment>,
}

/// Whether a group has active members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Liveness {
    /// The group has members.
    Live,
    /// The group has no members.
    Stopped,
    /// The coordinator knows no consumer group with this name. Any committed offsets belong to a group of another type,
    /// which may have members.
    Absent,
    /// The group has no members, but its state is not `empty`.
    Unclear,
}

impl GroupState {
    fn of(described: &kafka::Description) -> Self {
        let mut name = String::new();
        for character in described.state.chars() {
            if character.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(character.to_ascii_lowercase());
        }
        Self {
            name,
            members: described.members,
            assignments: described.assignments.clone(),
        }
    }

    /// Returns whether the group has members.
    pub fn liveness(&self) -> Liveness {
        match (self.members, self.name.as_str()) {
            (1.., _) => Liveness::Live,
            (0, "empty") => Liveness::Stopped,
            (0, "dead") => Liveness::Absent,
            (0, _) => Liveness::Unclear,
        }
    }
}

impl Group {
    /// Creates a client for the group named by `group.id`, without contacting a broker. `timeout` applies to each
    /// request.
    ///
    /// # Errors
    /// When the properties are invalid.
    pub fn open(
        client: &ClientConfig,
        timeout: Duration,
        transactions: OpenTransactions,
    ) -> Result<Self, GroupError> {
        Self::open_as(client, timeout, transactions, None)
    }

    /// Creates a client for brokers that authenticate with OAUTHBEARER. `provider` works as in
    /// [`Builder::oauth_token`](crate::Builder::oauth_token), and is called only while a request is in flight.
    ///
    /// # Errors
    /// When the properties are invalid.
    pub fn open_with_tokens<F, E>(
        client: &ClientConfig,
        timeout: Duration,
        transactions: OpenTransactions,
        provider: impl Fn() -> F + Send + Sync + 'static,
    ) -> Result<Self, GroupError>
    where
        F: Future<Output = Result<OauthToken, E>> + Send + 'static,
        E: fmt::Display,
    {
        let provider = token_provider(provider);
        let runtime = tokio::runtime::Handle::try_current().ok();
        let tokens = TokenSource { provider, runtime };
        Self::open_as(client, timeout, transactions, Some(tokens))
    }

    pub(crate) fn open_as(
        client: &ClientConfig,
        timeout: Duration,
        transactions: OpenTransactions,
        tokens: Option<TokenSource>,
    ) -> Result<Self, GroupError> {
        let request_token = tokens.clone().map(TokenSource::into_requester);
        let stable = transactions == OpenTransactions::WaitFor;
        let admin = AdminClient::with_tokens(client, stable, request_token)?;
        Ok(Self {
            admin: Arc::new(admin.map_err(GroupError::Client)?),
            timeout: timeout.min(MAX_DURATION),
            transactions,
            transaction_wait: TRANSACTION_WAIT,
            tokens,
        })
    }

    /// Sets how long [`Group::read`] waits for an open transaction that hides records, once everything else is read.
    ///
    /// Default: 75 s. A transaction with the default timeout of 60 s has ended by then, even if its producer crashed.
    #[must_use]
    pub fn wait_for_transactions(mut self, at_most: Duration) -> Self {
        self.transaction_wait = at_most.min(MAX_DURATION);
        self
    }

    /// Returns a handle to the same client, with another timeout.
    pub(crate) fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            admin: Arc::clone(&self.admin),
            tokens: self.tokens.clone(),
            timeout,
            ..*self
        }
    }

    /// Returns the group's name.
    pub fn id(&self) -> &str {
        self.admin.group_id()
    }

    /// Fetches the group's state from the coordinator (`DescribeGroups`).
    ///
    /// # Errors
    /// When the request times out, or the client is not authorized for the group.
    #[doc(alias = "describe_consumer_groups")]
    pub fn state(&self) -> Result<GroupState, GroupError> {
        let described = self.query(GROUP, "the group's state", AdminClient::describe)?;
        Ok(GroupState::of(&described))
    }

    /// Returns the topics visible to this client in which the group has committed offsets, sorted. A topic that has just
    /// been deleted may be among them.
    ///
    /// With [`OpenTransactions::LookPast`] the cost follows the group's partitions, and otherwise the cluster's.
    ///
    /// # Errors
    /// When the request times out.
    pub fn topics(&self) -> Result<Vec<String>, GroupError> {
        // The coordinator's list lacks the topics whose first commit is in an open transaction.
        if self.transactions == OpenTransactions::LookPast
            && let Some(topics) =
                self.query(GROUP, "the group's commits", AdminClient::committed_topics)?
        {
            return Ok(Vec::from_iter(topics));
        }
        let mut topics: Vec<_> = self
            .commits()?
            .iter()
            .map(|(partition, _)| partition.topic.to_string())
            .collect();
        topics.dedup();
        Ok(topics)
    }

    /// Returns the group's committed offsets in all topics visible to this client, sorted by topic and partition.
    /// Partitions without a committed offset are omitted.
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias = "list_consumer_group_offsets")]
    pub fn commits(&self) -> Result<PerPartition<Commit>, GroupError> {
        let results = self.commits_of(&self.all_partitions()?)?;
        let found = |(partition, response): (_, Result<Option<Commit>, _>)| {
            response
                .transpose()
                .map(|commit: Result<Commit, ClientError>| (partition, commit))
        };
        Ok(results.into_iter().filter_map(found).collect())
    }

    /// Returns the group's committed offset for each of these partitions, in the same order; `None` where there is
    /// none.
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias = "committed")]
    pub fn commits_of(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition<Option<Commit>>, GroupError> {
        let mut all = Vec::with_capacity(partitions.len());
        for chunk in partitions.chunks(MAX_PARTITIONS_PER_REQUEST) {
            let about = match self.transactions {
                OpenTransactions::WaitFor => {
                    "the group's commits and the end of transactions that change them"
                }
                OpenTransactions::LookPast => "the group's commits",
            };
            let chunk = chunk.to_vec();
            let results = self.query(GROUP, about, move |admin, remaining| {
                admin.committed(&chunk, remaining)
            })?;
            let commits = results.into_iter();
            all.extend(commits.map(|(partition, commit)| (partition, commit.map(Commit::of))));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(name: &str, members: usize) -> GroupState {
        GroupState::of(&kafka::Description {
            assignments: Vec::new(),
            state: name.to_owned(),
            members,
            classic_assignor: None,
            rights: kafka::Rights::default(),
        })
    }

    #[test]
    fn liveness_follows_state_and_members() {
        for (name, members, liveness) in [
            ("Empty", 0, Liveness::Stopped),
            ("Empty", 1, Liveness::Live),
            ("Stable", 2, Liveness::Live),
            ("Unknown", 1, Liveness::Live),
            ("Stable", 0, Liveness::Unclear),
            ("PreparingRebalance", 0, Liveness::Unclear),
            ("Unknown", 0, Liveness::Unclear),
            ("Dead", 0, Liveness::Absent),
        ] {
            assert_eq!(state(name, members).liveness(), liveness, "{name}");
        }
        assert_eq!(state("PreparingRebalance", 0).name, "preparing_rebalance");
    }
}
