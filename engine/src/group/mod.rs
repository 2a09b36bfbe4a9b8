//! A consumer group seen from outside: its commits, its state, and new commits for a stopped group.
//!
//! ```no_run
//! use std::time::Duration;
//! use keyway::group::{Group, Liveness, OpenTransactions};
//!
//! # fn main() -> Result<(), keyway::group::GroupError> {
//! let mut client = keyway::ClientConfig::new();
//! client.set("bootstrap.servers", "localhost:9092").set("group.id", "orders");
//! let group = Group::open(&client, Duration::from_secs(10), OpenTransactions::LookPast)?;
//! if group.state()?.liveness() == Liveness::Stopped {
//!     for (partition, commit) in group.commits()? {
//!         println!("{partition}: {:?}", commit.map(|commit| commit.offset));
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! [`Group::rewrite`] checks that the group has no members, first and again before each request. If a member joins in between,
//! the coordinator protects its commits: Apache Kafka 4.1.1 refuses a commit from outside as soon as the group has members,
//! under either protocol.

mod asking;
mod cluster;
mod reading;
mod rewrite;
mod rights;
mod sending;
mod transaction;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use self::asking::{GROUP, advice};
pub(crate) use self::sending::TokenSource;
use crate::ClientConfig;
use crate::build_error::FOR_EVER;
use crate::kafka::token_provider;
use crate::kafka::{
    self, ClientError, ConfigError, GroupClient, OauthToken, Outsider, TokenAsker, TopicPartition,
};

pub use crate::kafka::Rights;
pub use rewrite::{NotRewritten, Rewrite};
pub use sending::Sender;
pub use transaction::Transaction;

/// The number of partitions in one request. With 4,096 characters for each, an answer takes some megabytes.
const ASKED_AT_ONCE: usize = 1_000;

/// The longest wait of [`Group::read`] for an open transaction: 60 s for the default `transaction.timeout.ms`, 10 s
/// until a broker notices the timeout, and 5 s until the transaction's markers are written.
const TRANSACTIONS_WITHIN: Duration = Duration::from_secs(75);

/// A client for looking at a group from outside. Every call has a timeout, and dropping the client never blocks.
#[derive(Debug)]
pub struct Group {
    outsider: Arc<Outsider>,
    /// The timeout of one request.
    timeout: Duration,
    transactions: OpenTransactions,
    transactions_within: Duration,
    tokens: Option<TokenSource>,
}

/// The treatment of commits that an open transaction may replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenTransactions {
    /// Waits for the end of the transactions, within the timeout. For programs that continue from the commits.
    WaitFor,
    /// Returns the commits from before the transactions. For programs that only show them.
    LookPast,
}

/// A group's commit for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The committed offset.
    pub offset: i64,
    /// The leader epoch that was committed with it, if any was.
    pub leader_epoch: Option<i32>,
    /// The text beside the offset: any bytes, since any program may have written it.
    pub metadata: Vec<u8>,
}

impl Commit {
    /// Stands for no commit in [`Rewrite::seen`]. Its offset is -1, as in Kafka's protocol.
    pub const NONE: Self = Self {
        offset: -1,
        leader_epoch: None,
        metadata: Vec::new(),
    };
}

/// The end of a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// One past the last offset, records of open transactions included.
    pub offset: i64,
    /// The leader's epoch, if the broker tells it.
    pub leader_epoch: Option<i32>,
}

/// Each partition's answer to a question.
pub type PerPartition<T> = Vec<(TopicPartition, Result<T, ClientError>)>;

/// A group's state as its coordinator describes it, under either protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupState {
    /// `stable`, `empty`, `preparing_rebalance`, `completing_rebalance`, `dead`, or `unknown` for those that
    /// librdkafka has no name for.
    pub name: String,
    /// The number of members. One that crashed counts until its session ends.
    pub members: usize,
}

/// The presence of members in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Liveness {
    /// The group has members.
    Live,
    /// The group has no members.
    Stopped,
    /// The coordinator knows no consumer group of this name. If there are commits all the same, they belong to a group of
    /// another kind, which may have members.
    Absent,
    /// The group has no members, but its state is not the one of a stopped group.
    Unclear,
}

impl GroupState {
    fn of(described: &kafka::Description) -> Self {
        let mut name = String::new();
        for letter in described.state.chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_lowercase());
        }
        Self {
            name,
            members: described.members,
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

/// The error of a question, or of a rewrite that changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// A property is missing or can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// librdkafka refuses to create a client from these properties.
    #[error("the Kafka client can't be made: {0}")]
    Client(ClientError),
    /// No broker answered in time. Usual causes: a wrong address, brokers that are down, an open transaction.
    #[error(
        "no answer about {about} within {within:?}: {detail}. See that the brokers are right and can be reached, or allow more time"
    )]
    NoAnswer {
        /// The subject of the question.
        about: &'static str,
        /// The timeout.
        within: Duration,
        /// The reason, as far as known.
        detail: String,
    },
    /// A broker refused to answer, usually because a right is missing.
    #[error("{about} can't be had: {error}{}", advice(.error))]
    Refused {
        /// The subject of the question.
        about: &'static str,
        /// The broker's error.
        error: ClientError,
    },
    /// The group has members. Their next commit would replace the new one.
    #[error(
        "group {group} is live, with {members} member(s): stop all of them first. One that crashed counts until its session is over"
    )]
    Live {
        /// The group.
        group: String,
        /// The number of members.
        members: usize,
    },
    /// The coordinator does not tell whether the group has members.
    #[error(
        "whether group {group} has members can't be told, its state is `{state}`: only a group of consumers that is `empty` is rewritten. Stop all members; if that was done, see whether this is the group's name and whether it belongs to consumers"
    )]
    Unclear {
        /// The group.
        group: String,
        /// [`GroupState::name`].
        state: String,
    },
    /// The commit has changed since it was read, so some program still commits for the group.
    #[error(
        "the commit of {partition} has changed since it was read, nothing was written: stop whoever commits for the group, and begin anew"
    )]
    Moved {
        /// The partition.
        partition: TopicPartition,
    },
    /// Open transactions hide records. Their producers have stalled, or have ended and had a long `transaction.timeout.ms`.
    #[error(
        "a transaction has been open for {within:?} and hides what follows: {}. It ends with its producer's transaction.timeout.ms; allow more time, or see `kafka-transactions.sh find-hanging`",
        places(from)
    )]
    Hidden {
        /// The first hidden offset of each partition.
        from: Vec<(TopicPartition, i64)>,
        /// The time for which the transactions were waited for.
        within: Duration,
    },
    /// The commit can't be read, so it can't be compared with the one that was read before.
    #[error("the commit of {partition} can't be read, nothing was written: {error}")]
    Unreadable {
        /// The partition.
        partition: TopicPartition,
        /// The reason.
        error: ClientError,
    },
    /// A record was not written.
    #[error(
        "a record can't be written to {topic}: {error}. See that the topic exists and takes records of this size, and that this user may write to it. A transaction must also end within `transaction.timeout.ms`"
    )]
    NotWritten {
        /// The record's topic.
        topic: String,
        /// The reason.
        error: ClientError,
    },
    /// The commit of a transaction was not confirmed. The next transaction with its id settles the outcome.
    #[error(
        "the transaction's commit was not confirmed: {0}. Either all of it takes effect or nothing: begin anew, with a longer `transaction.timeout.ms` if that was exceeded"
    )]
    InDoubt(ClientError),
}

fn places(from: &[(TopicPartition, i64)]) -> String {
    let places = from
        .iter()
        .map(|(partition, offset)| format!("{partition} from offset {offset} on"));
    places.collect::<Vec<_>>().join(", ")
}

impl GroupError {
    /// Returns a short name of the cause, as in the JSON of the `keyway` command.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Config(_) | Self::Client(_) => "bad_config",
            Self::NoAnswer { .. } => "no_answer",
            Self::Refused { .. } => "refused",
            Self::Live { .. } => "group_live",
            Self::Unclear { .. } => "group_state_unclear",
            Self::Moved { .. } => "commit_moved",
            Self::Hidden { .. } => "open_transaction",
            Self::Unreadable { .. } => "commit_unreadable",
            Self::NotWritten { .. } => "not_written",
            Self::InDoubt(_) => "in_doubt",
        }
    }
}

impl Group {
    /// Creates a client for the group that `group.id` names, without asking a broker. `timeout` applies to each request.
    ///
    /// # Errors
    /// When the properties can't be used.
    pub fn open(
        client: &ClientConfig,
        timeout: Duration,
        transactions: OpenTransactions,
    ) -> Result<Self, GroupError> {
        Self::open_as(client, timeout, transactions, None)
    }

    /// Creates a client for brokers that authenticate with OAUTHBEARER. `provider` works as that of
    /// [`Builder::oauth_token`](crate::Builder::oauth_token), and is asked for tokens only during a question.
    ///
    /// # Errors
    /// When the properties can't be used.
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
        let asker = |tokens: TokenSource| -> TokenAsker {
            Arc::new(move |taker: GroupClient| tokens.ask(taker))
        };
        let ask_for_token = tokens.clone().map(asker);
        let stable = transactions == OpenTransactions::WaitFor;
        let outsider = Outsider::with_tokens(client, stable, ask_for_token)?;
        Ok(Self {
            outsider: Arc::new(outsider.map_err(GroupError::Client)?),
            timeout: timeout.min(FOR_EVER),
            transactions,
            transactions_within: TRANSACTIONS_WITHIN,
            tokens,
        })
    }

    /// Sets how long [`Group::read`] waits for a transaction that hides records, after it has read everything else.
    ///
    /// Default: 75 s. A transaction with the default timeout of 60 s has ended by then, even if its producer crashed.
    #[must_use]
    pub fn wait_for_transactions(mut self, at_most: Duration) -> Self {
        self.transactions_within = at_most.min(FOR_EVER);
        self
    }

    /// Returns the group's name.
    pub fn id(&self) -> &str {
        self.outsider.group_id()
    }

    /// Asks the coordinator for the group's state.
    ///
    /// # Errors
    /// When there is no answer, or no right to the group.
    pub fn state(&self) -> Result<GroupState, GroupError> {
        let described = self.ask(GROUP, "the group's state", Outsider::describe)?;
        Ok(GroupState::of(&described))
    }

    /// Returns the group's commits in all topics that this client may see, by topic and partition. Partitions without a commit
    /// are left out.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn commits(&self) -> Result<PerPartition<Commit>, GroupError> {
        let answers = self.commits_of(&self.all_partitions()?)?;
        let found = |(partition, answer): (_, Result<Option<Commit>, _>)| {
            answer
                .transpose()
                .map(|commit: Result<Commit, ClientError>| (partition, commit))
        };
        Ok(answers.into_iter().filter_map(found).collect())
    }

    /// Returns the group's commit for each of these partitions, in their order; `None` where it has none.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn commits_of(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<PerPartition<Option<Commit>>, GroupError> {
        let mut all = Vec::with_capacity(partitions.len());
        for some in partitions.chunks(ASKED_AT_ONCE) {
            let about = match self.transactions {
                OpenTransactions::WaitFor => {
                    "the group's commits and the end of transactions that change them"
                }
                OpenTransactions::LookPast => "the group's commits",
            };
            let some = some.to_vec();
            let answers = self.ask(GROUP, about, move |outsider, left| {
                outsider.committed(&some, left)
            })?;
            all.extend(answers.into_iter().map(|(partition, answer)| {
                let commit = answer.map(|committed| {
                    committed.offset.map(|offset| Commit {
                        offset,
                        leader_epoch: committed.leader_epoch,
                        metadata: committed.metadata,
                    })
                });
                (partition, commit)
            }));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(name: &str, members: usize) -> GroupState {
        GroupState::of(&kafka::Description {
            state: name.to_owned(),
            members,
        })
    }

    #[test]
    fn only_an_empty_group_without_members_is_stopped() {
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
