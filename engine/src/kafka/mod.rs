//! The librdkafka wrapper, and the only code that calls rdkafka's clients.
//!
//! **One** thread polls librdkafka, and receives records and events in order. An event is handled after the records
//! that preceded it.
//!
//! ```text
//!                     member thread                         other threads
//!   librdkafka                                               (commit, restore)
//!   consumer queue --> Source::poll --> records               GroupClient
//!      | callbacks        |                                     commit, committed,
//!      v (queue only)     v                                     log_range, ..
//!    events --------> Source::next_event                          |
//!                         |                                       |
//!                      assign / unassign ----- group lock ----- check and submit
//!
//!   NativeRecord: owned, any thread, outlives both; counted.
//!   Dropping Source starts the closer thread: leave the group, wait for the count, destroy.
//! ```
//!
//! - `source`: the consumer, for the member thread only; `rebalance`: responses to rebalance events; `positions`: the
//!   next offsets to deliver, which work around two librdkafka bugs; `joins`: rejoins that have no event
//! - `group`: commits and queries, for any thread; `admin`: a client that does not join the group; `scan`: its reads of
//!   offset ranges
//! - `producer`: outputs and dead letters; `transactions`: the same together with offsets;
//!   `coordinator_connection`: when sending those would hang
//! - `record` and `headers`: the parts of a record; `token` and `token_refresh`: OAUTHBEARER; `native`: all unsafe code
//! - `config`: the properties that an application may set; `secrets`: redaction of their values
//! - `errors`: error classification; `advice`: hints in error messages; `statistics` and `log`: librdkafka's statistics
//!   and log; `responses`: the sizes and round trips of responses
//! - `assignor`: the assignor for co-partitioned topics; `close`: client shutdown; `bootstrap`: a client without brokers
//! - `topic_creation`: whether the brokers will create a missing topic
//! - `scope`: the threads that use an engine's clients; `tls`: renewed certificates; `unresponsive`: brokers to try last
//!
//! Four rules, each learned from a bug:
//! 1. A callback queues its event and returns. Records returned by the same poll precede the event.
//! 2. One lock covers the check that this member may still commit, the submission of the commit, and every assignment
//!    change.
//! 3. Each partition of a commit has its own result. A commit without a response is in doubt: it may still take effect.
//! 4. The native client is never freed while a record uses it, and no thread of the engine waits for that.

mod admin;
mod advice;
pub(crate) mod assignor;
mod bootstrap;
mod close;
mod config;
mod coordinator_connection;
mod errors;
mod group;
mod headers;
mod joins;
mod leaks;
mod log;
mod native;
mod positions;
mod producer;
mod rebalance;
mod record;
mod responses;
mod scan;
mod scope;
mod secrets;
mod source;
mod statistics;
// check: wall-clock
#[cfg(test)]
pub(crate) mod tests;
mod tls;
mod token;
pub(crate) mod token_refresh;
mod topic_creation;
mod transactions;
mod unresponsive;

use std::fmt;
use std::sync::Arc;

pub(crate) use admin::{AdminClient, Coordinator, TokenRequester};
pub(crate) use close::{DeferredLeave, LeaveOutcome, StaticMember};
#[cfg(feature = "serde")]
pub(crate) use config::translate_jaas;
pub(crate) use config::{
    Batching, OffsetResetPolicy, Prefetch, Prepared, check_brokers, check_builder_property,
    checked_properties, configured_duration, fetch_bytes, max_poll_interval, may_create_topics,
    partitioner, prepare, reader_config, topic_refresh, transaction_timeout, writer_config,
};
pub use config::{ConfigError, certificates};
pub(crate) use config::{FETCH_WAIT, VARIABLE, has_variable, shorten_fetch_wait};
pub(crate) use errors::CommitCode;
pub use errors::{ClientError, DeniedWhat, ErrorCode};
pub(crate) use group::{
    CommitOffset, CommitResponse, Committed, GroupClient, LogRange, Membership, NotSent,
    max_commit_lifetime,
};
pub(crate) use keyway_causal::TopicId;
pub(crate) use native::prefetch::prefetch_value;
#[cfg(feature = "serde")]
pub(crate) use native::rotate_credentials;
pub(crate) use native::{
    Description, NativeRecord, OffsetSpec, Outgoing, Partitioner, PlainMessages, PurgeScope,
    RawHeader,
};
pub(crate) use native::{Failure as NativeFailure, MockCluster};
pub use native::{MemberAssignment, Rights, crc32_partition_of, partition_of};
pub(crate) use producer::{
    DeliveryReport, NoMetadata, NotWritten, OutputEnds, Producer, ProducerMetadata, ProducerTokens,
    ProducerWaker,
};
pub(crate) use record::{PartitionToken, RecordParts, Timestamp};
pub(crate) use responses::ResponseTotals;
pub(crate) use scan::{Polled, Scan};
pub(crate) use scope::{ClientScope, client_thread};
#[cfg(feature = "serde")]
pub(crate) use secrets::is_harmless;
pub(crate) use source::{FetchStats, Source, SourceConfig, SourceEvent, Start, StatisticsCallback};
#[cfg(feature = "serde")]
pub(crate) use tls::watch_inlined_file;
pub use token::OauthToken;
pub(crate) use token::{TokenProvider, token_provider};
pub(crate) use topic_creation::{Diagnosis, InternalTopic};
pub(crate) use transactions::{OffsetsFailure, StepError, TransactionMember};

/// Returns a property's value for logging, with secrets redacted.
pub(crate) fn redacted_property(config: &rdkafka::ClientConfig, property: &str) -> Option<String> {
    let value = config.get(property)?.to_owned();
    Some(secrets::Secrets::of(config).redact(value))
}

/// Returns the version of librdkafka at run time.
pub(crate) fn client_version() -> String {
    rdkafka::util::get_rdkafka_version().1
}

/// A topic's name with its id, or the error of the request for it. The id is `None` if the topic exists and the cluster has no
/// topic ids, as before Kafka 2.8. A topic that is deleted and created again has a new id.
pub(crate) type TopicIdentity = (String, Result<Option<TopicId>, ClientError>);

/// A topic name and partition number.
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
