//! Kafka, and the only code that names rdkafka.
//!
//! The one idea: **one** thread polls librdkafka, and gets records and events in their order. An event is handled after the
//! records that came before it.
//!
//! ```text
//!                     the member's thread                   other threads
//!   librdkafka                                               (commit, restore)
//!   consumer queue --> Source::poll --> records               GroupClient
//!      | callbacks        |                                     commit, committed,
//!      v (store only)     v                                     log_range, ..
//!    stash ---------> Source::next_event                          |
//!                         |                                       |
//!                      assign / unassign ----- group lock ----- check and hand over
//!
//!   NativeRecord: owned, any thread, outlives both; counted.
//!   Dropping Source starts the closer thread: leave the group, wait for the count, destroy.
//! ```
//!
//! - `cluster` all of this behind the loop's trait
//! - `source` the consumer, for the member's thread alone; `rebalance` answers to rebalances; `positions` the offsets to
//!   deliver next, which correct two faults of librdkafka
//! - `group` commits and questions, for any thread; `admin` a client outside the group, and `reading` the topics that it reads
//! - `producer` outputs and dead letters, `transactions` the same together with offsets
//! - `record` and `headers` the parts of a record; `token` OAUTHBEARER; `native` all unsafe code
//! - `config` the properties that an application may set, `refusals` why librdkafka refuses one, `secrets` values that no text
//!   may show
//! - `errors` errors by what to do about them, `advice` the advice in their texts, `statistics` librdkafka's figures, `log` its
//!   log
//! - `close` the end of a client, `mock` a broker inside the process
//!
//! Four rules, each learned from a fault:
//! 1. A callback stores its event and returns. Records that the same poll returned come before the event.
//! 2. One lock covers the check that this member may still commit, the hand-over of the commit, and every change of the
//!    assignment.
//! 3. Each partition of a commit has its own answer. A missing answer leaves the commit open: it may still take effect.
//! 4. The native client is never freed while a record uses it, and no thread of the engine waits for that.

mod admin;
mod advice;
mod close;
pub(crate) mod cluster;
mod config;
mod errors;
mod group;
mod headers;
mod log;
mod mock;
mod native;
mod positions;
mod producer;
mod reading;
mod rebalance;
mod record;
mod refusals;
mod secrets;
mod source;
mod statistics;
#[cfg(test)]
mod tests;
mod token;
mod transactions;

use std::fmt;
use std::sync::Arc;

pub(crate) use admin::{Outsider, TokenAsker};
pub(crate) use close::{LeaveOutcome, StaticMember};
pub use config::ConfigError;
pub(crate) use config::{
    Prefetch, Prepared, StartWish, check_brokers, check_wished, checked_properties, chosen_time,
    max_poll_interval, prepare, topic_refresh, transaction_timeout,
};
pub(crate) use config::{VARIABLE, has_variable};
pub(crate) use errors::CommitCode;
pub use errors::{ClientError, DeniedWhat, ErrorCode};
pub(crate) use group::{
    CommitAnswer, CommitOffset, Committed, GroupClient, LogRange, Membership, NotSent,
    longest_commit,
};
pub use mock::{MockBroker, MockError, MockFault, MockRequest};
pub(crate) use native::{Description, NativeRecord, Outgoing, RawHeader};
pub use native::{Rights, partition_of};
pub(crate) use producer::{Delivered, NotWritten, OutputEnds, Producer, ProducerTokens};
pub(crate) use record::{PartitionToken, RecordParts, Timestamp};
#[cfg(feature = "serde")]
pub(crate) use secrets::is_harmless;
pub(crate) use source::{Source, SourceConfig, SourceEvent, Start};
pub use token::OauthToken;
pub(crate) use token::{TokenProvider, token_provider};
pub(crate) use transactions::StepError;

/// Returns a property's value as the log may show it, without secrets.
pub(crate) fn told(config: &rdkafka::ClientConfig, property: &str) -> Option<String> {
    let value = config.get(property)?.to_owned();
    Some(secrets::Secrets::of(config).hide(value))
}

/// Returns the version of librdkafka at run time.
pub(crate) fn client_version() -> String {
    rdkafka::util::get_rdkafka_version().1
}

/// A topic's id. A topic that is deleted and created again has a new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TopicId(pub(crate) i64, pub(crate) i64);

impl TopicId {
    /// Returns the id's bytes in Kafka's protocol. All are zero if the brokers have no topic ids.
    pub(crate) fn bytes(self) -> [u8; 16] {
        let number = u128::from(self.0 as u64) << u64::BITS | u128::from(self.1 as u64);
        number.to_be_bytes()
    }
}

/// A topic's name with its id, or the error of the question for it.
pub(crate) type TopicIdentity = (String, Result<TopicId, ClientError>);

/// A partition of a topic, by the topic's name.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number, from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// Returns the partition with this number.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self {
            topic: topic.into(),
            partition,
        }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl fmt::Debug for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
