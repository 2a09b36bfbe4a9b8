//! Kafka client errors, classified by what an operator or the engine can do about them.

mod attribution;
mod commit_code;

use std::fmt;

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

pub(super) use self::attribution::{BatchContext, FailureCause, is_neighbour_error};
pub(crate) use self::commit_code::CommitCode;
use super::advice;
use super::native::Failure;

/// A Kafka protocol error code, or one of librdkafka's own, which are negative.
///
/// librdkafka's `rd_kafka_resp_err_t` lists both. Kafka's are explained at
/// <https://kafka.apache.org/protocol#protocol_error_codes>.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ErrorCode {
    /// The numeric code.
    pub number: i32,
    /// librdkafka's name, such as `TOPIC_AUTHORIZATION_FAILED`; a leading `_` marks its own errors.
    pub name: String,
}

impl ErrorCode {
    pub(super) fn of(number: i32) -> Self {
        Self {
            number,
            name: super::native::name_of(number),
        }
    }

    /// Returns true if the broker does not know a topic or a partition.
    pub(super) fn is_missing_topic(&self) -> bool {
        self.number == Rd::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as i32
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.number)
    }
}

/// The resource that the client is not authorized for, or that does not exist.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[doc(alias("ACL", "authorization error"))]
pub enum DeniedWhat {
    /// The broker rejected the user, password, certificate or token.
    Authentication,
    /// Not authorized to read the topic, or to write to it if outputs or dead letters go there. The name is empty if
    /// the broker does not report it.
    Topic(String),
    /// The topic or a partition of it does not exist. A name that begins with `^` is a pattern that no topic matches.
    MissingTopic(String),
    /// Not authorized for the consumer group.
    Group,
    /// Not authorized for a cluster operation.
    Cluster,
    /// Not authorized for the transactional id.
    TransactionalId,
}

impl fmt::Display for DeniedWhat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authentication => f.write_str("authentication"),
            Self::Topic(topic) if topic.is_empty() => f.write_str("one of the topics"),
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::MissingTopic(topic) if topic.starts_with('^') => {
                write!(f, "a topic matching {topic}, but no topic matches")
            }
            Self::MissingTopic(topic) => write!(f, "topic {topic}, which does not exist"),
            Self::Group => f.write_str("the consumer group"),
            Self::Cluster => f.write_str("the cluster"),
            Self::TransactionalId => f.write_str("the transactional id"),
        }
    }
}

/// An error of the Kafka client.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "KafkaError")]
pub enum ClientError {
    /// A retriable error. The client keeps retrying. Usual causes: an unreachable broker, a moving coordinator, a
    /// request timeout.
    #[error("{text} [{code}]")]
    Transient {
        /// The error code.
        code: ErrorCode,
        /// librdkafka's description.
        text: String,
    },
    /// An authentication, authorization or missing-topic error, which lasts until ACLs, credentials or topics change.
    /// The client keeps retrying.
    #[error("no access to {what}: {text} [{code}]")]
    Denied {
        /// The resource that the client can't access.
        what: DeniedWhat,
        /// The error code.
        code: ErrorCode,
        /// librdkafka's description.
        text: String,
    },
    /// An unrecoverable error. Usual causes: another member took over this one's `group.instance.id`, or an invalid
    /// configuration or request.
    #[error("{text} [{code}]")]
    Fatal {
        /// The error code.
        code: ErrorCode,
        /// librdkafka's description.
        text: String,
    },
    /// The client is closed or closing.
    #[error("the Kafka client is closed")]
    Closed,
}

impl ClientError {
    /// Returns true if the broker rejected a message or a batch as too large.
    pub(crate) fn is_too_large(&self) -> bool {
        self.is_one_of(&[
            Rd::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
            Rd::RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
        ])
    }

    /// Returns true if the error has one of these codes.
    pub(super) fn is_one_of(&self, codes: &[Rd]) -> bool {
        self.code()
            .is_some_and(|code| is_one_of(code.number, codes))
    }

    /// Returns the error for an output with a header that is reserved for the engine. A retry would not help.
    pub(crate) fn reserved_header(name: &str) -> Self {
        Self::Fatal {
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR__INVALID_ARG as i32),
            text: format!("the header `{name}` is reserved for causal delivery: leave it out"),
        }
    }

    /// Returns the error for a cluster that lacks a required feature. `text` names it and says what to do.
    pub(crate) fn unsupported(text: &str) -> Self {
        Self::Fatal {
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE as i32),
            text: text.to_owned(),
        }
    }

    /// Returns the error for a topic that does not exist.
    pub(crate) fn missing_topic(topic: &str) -> Self {
        Self::nothing_matches(topic, "the topic is unknown to all brokers")
    }

    /// Suggests an existing topic with a similar name, if this error is about a missing topic.
    pub(crate) fn with_suggested_topic(mut self, near: &str) -> Self {
        if let Self::Denied {
            what: DeniedWhat::MissingTopic(_),
            text,
            ..
        } = &mut self
        {
            *text = format!("{text}; is `{near}` meant?");
        }
        self
    }

    /// Returns true if the TLS handshake failed, which is before any credentials are sent.
    pub(crate) fn is_tls(&self) -> bool {
        self.is_one_of(&[Rd::RD_KAFKA_RESP_ERR__SSL])
    }

    /// Returns the error for a pattern that no topic matches.
    pub(crate) fn nothing_matches(pattern: &str, advice: &str) -> Self {
        Self::Denied {
            what: DeniedWhat::MissingTopic(pattern.to_owned()),
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART as i32),
            text: advice.to_owned(),
        }
    }

    /// Returns the error for a topic that this client is not authorized to write to.
    pub(crate) fn topic_unauthorized(topic: &str) -> Self {
        let code = Rd::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED as i32;
        Self::about(Failure::of_code(code), Some(topic))
    }

    /// Returns the error for a transactional id that needs an ACL with this prefix.
    pub(crate) fn transactional_id_unauthorized(id: &str, prefix: &str) -> Self {
        Self::Denied {
            what: DeniedWhat::TransactionalId,
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED as i32),
            text: format!(
                "this member's is `{id}`. Grant Write on the transactional ids with the prefix `{prefix}`: \
                 `kafka-acls --add --allow-principal USER --operation Write --transactional-id {prefix} --resource-pattern-type prefixed`"
            ),
        }
    }

    /// Returns the error for offsets that an older, timed-out commit may still overwrite.
    pub(crate) fn commit_in_doubt() -> Self {
        Self::of(Failure {
            code: Rd::RD_KAFKA_RESP_ERR__IN_PROGRESS as i32,
            text: "an older commit is still in flight and may overwrite this one".to_owned(),
        })
    }

    /// Returns the error for commits that are older than those which the member's own client has read.
    pub(crate) fn stale_coordinator() -> Self {
        Self::Transient {
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR_NOT_COORDINATOR as i32),
            text: "a former coordinator returns old commits, and may be cut off from the other brokers".to_owned(),
        }
    }

    /// Returns the error for a partition that another client commits to.
    pub(crate) fn foreign_commit() -> Self {
        Self::Transient {
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR__CONFLICT as i32),
            text: "another client has committed to the partition, so this member rejoins the group after a backoff".to_owned(),
        }
    }

    /// Returns the error for a consumer whose brokers now belong to another cluster.
    pub(crate) fn cluster_changed(old: &str, new: &str) -> Self {
        Self::Fatal {
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR__STATE as i32),
            text: format!(
                "the cluster id has changed from `{old}` to `{new}`: restart the member to continue from the offsets \
                 committed there. If no failover was intended, check `bootstrap.servers`"
            ),
        }
    }

    /// Returns the error for a consumer that would never fetch a recreated topic.
    pub(crate) fn stale_leader_epoch(topic: &str) -> Self {
        Self::Fatal {
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR__STATE as i32),
            text: format!(
                "topic `{topic}` was recreated, and librdkafka can't fetch it with the old topic's leader epoch: \
                 restart the member to read the new topic"
            ),
        }
    }

    /// Returns the error for a consumer that would never rebalance again.
    pub(super) fn stuck_in_rebalance() -> Self {
        Self::Fatal {
            code: ErrorCode::of(Rd::RD_KAFKA_RESP_ERR__STATE as i32),
            text: "librdkafka rejoined the group during a cooperative revoke, and would ignore all further rebalances: \
                   restart the member. `group.protocol=consumer` avoids this".to_owned(),
        }
    }

    /// Returns the error for a producer that is not created because too many earlier ones are hung.
    pub(super) fn hung_producers() -> Self {
        Self::of(Failure {
            code: Rd::RD_KAFKA_RESP_ERR__TIMED_OUT as i32,
            text: "too many earlier producers are hung".to_owned(),
        })
    }

    /// Returns the error for a request that timed out.
    pub(crate) fn timed_out() -> Self {
        Self::of(Failure {
            code: Rd::RD_KAFKA_RESP_ERR__TIMED_OUT as i32,
            text: "the request timed out".to_owned(),
        })
    }

    /// Returns the error for a batch that exceeds its topic's `max.message.bytes`.
    #[cfg(test)]
    pub(crate) fn message_too_large() -> Self {
        Self::of(Failure::of_code(
            Rd::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE as i32,
        ))
    }

    /// Returns the resource that is unauthorized or missing, if that is the error.
    pub(crate) fn denied_what(&self) -> Option<&DeniedWhat> {
        match self {
            Self::Denied { what, .. } => Some(what),
            _ => None,
        }
    }

    /// Returns the topic that lacks an ACL, if that is the error. It is empty if the broker names none, as in the response to
    /// a KIP-848 heartbeat.
    pub(crate) fn unauthorized_topic(&self) -> Option<&str> {
        match self.denied_what()? {
            DeniedWhat::Topic(topic) => Some(topic),
            _ => None,
        }
    }

    /// Returns true if the error lasts until ACLs, credentials or topics change.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Denied { .. })
    }

    pub(super) fn of(failure: Failure) -> Self {
        Self::about(failure, None)
    }

    /// Classifies librdkafka's error by its code. `topic` is the topic concerned, if known.
    pub(super) fn about(failure: Failure, topic: Option<&str>) -> Self {
        let Failure { code: number, text } = failure;
        if number == Rd::RD_KAFKA_RESP_ERR__DESTROY as i32 {
            return Self::Closed;
        }
        let text = advice::with_property_hint(number, text);
        let code = ErrorCode::of(number);
        if let Some(what) = denied(number, topic) {
            return Self::Denied { what, code, text };
        }
        if is_fatal(number) {
            Self::Fatal { code, text }
        } else {
            Self::Transient { code, text }
        }
    }

    /// Returns the error code; `None` for [`ClientError::Closed`].
    pub fn code(&self) -> Option<&ErrorCode> {
        match self {
            Self::Transient { code, .. } | Self::Denied { code, .. } | Self::Fatal { code, .. } => {
                Some(code)
            }
            Self::Closed => None,
        }
    }

    /// Returns true if no broker is reachable. librdkafka reports this once, and keeps retrying.
    pub(crate) fn is_all_brokers_down(&self) -> bool {
        self.code()
            .is_some_and(|code| code.number == ALL_BROKERS_DOWN)
    }

    /// Returns true for [`ClientError::Transient`]: the error is retriable and needs no intervention.
    #[doc(alias = "is_retriable")]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Transient { .. })
    }
}

pub(super) const ALL_BROKERS_DOWN: i32 = Rd::RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN as i32;

fn denied(number: i32, topic: Option<&str>) -> Option<DeniedWhat> {
    let topic = || topic.unwrap_or_default().to_owned();
    let is = |code: Rd| number == code as i32;
    if is(Rd::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED) {
        Some(DeniedWhat::Topic(topic()))
    } else if is(Rd::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED) {
        Some(DeniedWhat::Group)
    } else if is(Rd::RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED) {
        Some(DeniedWhat::Cluster)
    } else if is(Rd::RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED) {
        Some(DeniedWhat::TransactionalId)
    } else if is(Rd::RD_KAFKA_RESP_ERR__AUTHENTICATION)
        || is(Rd::RD_KAFKA_RESP_ERR_SASL_AUTHENTICATION_FAILED)
        || is(Rd::RD_KAFKA_RESP_ERR__SSL)
    {
        Some(DeniedWhat::Authentication)
    } else if is(Rd::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART)
        || is(Rd::RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC)
        || is(Rd::RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION)
        || is(Rd::RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION)
    {
        Some(DeniedWhat::MissingTopic(topic()))
    } else {
        None
    }
}

fn is_one_of(number: i32, codes: &[Rd]) -> bool {
    codes.iter().any(|&code| number == code as i32)
}

fn is_fatal(number: i32) -> bool {
    is_one_of(
        number,
        &[
            Rd::RD_KAFKA_RESP_ERR__FATAL,
            Rd::RD_KAFKA_RESP_ERR__INVALID_ARG,
            Rd::RD_KAFKA_RESP_ERR__UNKNOWN_GROUP,
            Rd::RD_KAFKA_RESP_ERR__NOT_CONFIGURED,
            Rd::RD_KAFKA_RESP_ERR__NOT_IMPLEMENTED,
            Rd::RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE,
            Rd::RD_KAFKA_RESP_ERR__FENCED,
            Rd::RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID,
            Rd::RD_KAFKA_RESP_ERR_INVALID_GROUP_ID,
            Rd::RD_KAFKA_RESP_ERR_INVALID_SESSION_TIMEOUT,
            Rd::RD_KAFKA_RESP_ERR_INCONSISTENT_GROUP_PROTOCOL,
            Rd::RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION,
            Rd::RD_KAFKA_RESP_ERR_UNSUPPORTED_SASL_MECHANISM,
            Rd::RD_KAFKA_RESP_ERR_INVALID_REQUEST,
        ],
    )
}
