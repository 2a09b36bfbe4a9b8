//! Errors of admin requests about a group.

use std::time::Duration;

use crate::base::debug_text::debug_as_display;
use crate::kafka::{ClientError, ConfigError, DeniedWhat, TopicPartition};

/// A failed admin request, or a failed offset rewrite that changed nothing.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// A property is missing or can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// librdkafka failed to create a client from these properties.
    #[error("failed to create the Kafka client: {0}")]
    Client(ClientError),
    /// The request timed out. Usual causes: a wrong address, brokers that are down, an open transaction.
    #[error(
        "no response about {about} within {within:?}: {detail}. Check that the broker addresses are correct and \
         reachable, or raise the timeout"
    )]
    #[doc(alias = "Timeout")]
    NoAnswer {
        /// What was requested.
        about: &'static str,
        /// The timeout.
        within: Duration,
        /// The reason, as far as known.
        detail: String,
    },
    /// A broker rejected the request, usually because an ACL is missing.
    #[error("failed to get {about}: {error}{}", auth_advice(.error))]
    #[doc(alias = "Rejected")]
    Refused {
        /// What was requested.
        about: &'static str,
        /// The broker's error.
        error: ClientError,
    },
    /// The group has active members, whose next commit would overwrite the rewritten offsets.
    #[error(
        "group {group} is live, with {members} member(s): stop all of them first. A crashed member counts until its \
         session times out"
    )]
    Live {
        /// The group.
        group: String,
        /// The number of members.
        members: usize,
    },
    /// The coordinator's response does not show whether the group has members.
    #[error(
        "can't determine whether group {group} has members, its state is `{state}`: only an `empty` consumer group \
         can be rewritten. Stop all members; if they are stopped, check the group's name and that it is a consumer \
         group"
    )]
    Unclear {
        /// The group.
        group: String,
        /// [`GroupState::name`](crate::group::GroupState::name).
        state: String,
    },
    /// The commit has changed since it was read, so some program still commits for the group.
    #[error(
        "the commit of {partition} has changed since it was read, nothing was written: stop the client that commits \
         for the group, and try again"
    )]
    Moved {
        /// The partition.
        partition: TopicPartition,
    },
    /// Open transactions block a `read_committed` read. Their producers have stalled, or have exited with a long
    /// `transaction.timeout.ms`.
    #[error(
        "a transaction has been open for {within:?} and hides later records: {}. It ends after its producer's \
         transaction.timeout.ms; allow more time, or see `kafka-transactions.sh find-hanging`",
        format_offsets(from)
    )]
    Hidden {
        /// The first hidden offset of each partition.
        from: Vec<(TopicPartition, i64)>,
        /// How long the read waited for the transactions.
        within: Duration,
    },
    /// The current commit can't be read, so a concurrent change can't be ruled out.
    #[error("the commit of {partition} can't be read, nothing was written: {error}")]
    Unreadable {
        /// The partition.
        partition: TopicPartition,
        /// The reason.
        error: ClientError,
    },
    /// A record could not be produced.
    #[error(
        "a record can't be written to {topic}: {error}. Check that the topic exists and accepts records of this \
         size, and that this user may write to it. A transaction must also end within `transaction.timeout.ms`"
    )]
    NotWritten {
        /// The record's topic.
        topic: String,
        /// The reason.
        error: ClientError,
    },
    /// The commit of a transaction was not confirmed. The next transaction with the same `transactional.id` resolves
    /// the outcome.
    #[error(
        "the transaction's commit was not confirmed: {0}. It takes effect entirely or not at all: try again, with a \
         longer `transaction.timeout.ms` if that was exceeded"
    )]
    InDoubt(ClientError),
    /// A [wait](crate::group::Group::wait_for_record) has timed out.
    #[error("after {within:?} the group is still behind in {}: {}", partition_list(.partitions), wait_advice(.last_error.as_deref()))]
    #[non_exhaustive]
    Behind {
        /// The partitions whose records are not known to be done.
        partitions: Vec<TopicPartition>,
        /// The timeout.
        within: Duration,
        /// Why the last check has failed, if it has.
        last_error: Option<Box<GroupError>>,
    },
    /// The cluster does not list a partition.
    #[error("{0} does not exist, or this client may not describe its topic")]
    NoSuchPartition(TopicPartition),
    /// A record was named by a negative offset.
    #[error("{0} is no record's offset: a producer reports offsets only if `acks` is not 0")]
    NegativeOffset(i64),
}

debug_as_display!(GroupError);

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
            Self::Behind { .. } => "behind",
            Self::NoSuchPartition(_) => "no_such_partition",
            Self::NegativeOffset(_) => "negative_offset",
        }
    }
}

/// Names the first partitions, and counts the others.
#[cfg_attr(not(feature = "serde"), allow(unreachable_pub))]
pub fn partition_list(partitions: &[TopicPartition]) -> String {
    const MAX_NAMED: usize = 20;
    let named =
        Vec::from_iter(partitions.iter().take(MAX_NAMED).map(ToString::to_string)).join(", ");
    match partitions.len().saturating_sub(MAX_NAMED) {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

fn wait_advice(last_error: Option<&GroupError>) -> String {
    match last_error {
        Some(error) => error.to_string(),
        None => "`keyway group inspect` shows its members and its incomplete records".to_owned(),
    }
}

fn format_offsets(from: &[(TopicPartition, i64)]) -> String {
    let offsets = from
        .iter()
        .map(|(partition, offset)| format!("{partition} from offset {offset} on"));
    offsets.collect::<Vec<_>>().join(", ")
}

/// Returns advice to append to an authentication or authorization error.
fn auth_advice(error: &ClientError) -> &'static str {
    let ClientError::Denied { what, .. } = error else {
        return "";
    };
    match what {
        DeniedWhat::Authentication if !error.is_tls() => {
            ". Check the user name and password, the certificate or the token"
        }
        DeniedWhat::Group => ". The brokers' ACLs must allow this user READ on the group",
        DeniedWhat::Topic(_) => ". The brokers' ACLs must allow this user READ on the topic",
        _ => "",
    }
}
