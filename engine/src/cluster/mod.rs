//! A group member's interface to its cluster: Kafka, or an in-memory log.
//!
//! ```text
//!   poll, next_event           records and rebalances come in
//!   assign, pause, seek ..     choose what is fetched: synchronous, and may fail
//!   restore, commit, write ..  jobs: the response arrives through the inbox
//! ```
//!
//! The member loop is generic over the cluster: [`Cluster::poll`] and the calls after it are on the hot path of every
//! record, and static dispatch makes the trait free.

pub(crate) mod causal;
pub(crate) mod causal_header;
pub(crate) mod commit_builder;
pub(crate) mod jobs;
pub(crate) mod kafka;
pub(crate) mod metadata;
pub(crate) mod notify;
pub(crate) mod owned;
pub(crate) mod retention;
pub(crate) mod staged;
pub(crate) mod start_error;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::CommitFinished;

use self::jobs::barrier::Barrier;
use self::jobs::catch_up::Read;
use self::jobs::causal::{CausalQuery, CausalResponse};
use self::jobs::commits::{CommitJob, KeepAliveJob, Transacted, TransactionJob};
use self::jobs::restore::{RestoreJob, RestoreResponse};
use self::jobs::topics::{
    AuditResult, EndOffsets, RequiredTopic, TopicFinding, TopicIdsFetched, TopicQuery, TopicsListed,
};
use self::jobs::writes::{Job, SendJob, WriterReply};
use self::retention::Retention;
use crate::api::hooks::Preparers;
use crate::kafka::{
    ClientError, DeferredLeave, FetchStats, LeaveOutcome, Membership, NativeRecord, SourceEvent,
    Start, TopicPartition,
};

/// The connection of one group member to its cluster.
///
/// Jobs never block. Each gets one response in the member's inbox, unless its documentation says otherwise.
pub(crate) trait Cluster {
    /// The part of the shutdown timeout reserved for the final commit and for leaving the group.
    const LEAVE_RESERVE: Duration;

    /// True if sessions and committed offsets expire, so that a member needs a lease and keep-alive commits.
    const HAS_SESSIONS: bool;

    /// Appends up to `max` records to `into`, waiting up to `timeout` for the first. Records of one batch are
    /// consecutive. They are handles that may share the batch's buffer, and each keeps all of it alive.
    ///
    /// Polling also delivers rebalances and errors, so call this with `max` 1 even when no records are wanted.
    fn poll(&mut self, max: usize, timeout: Duration, into: &mut Vec<NativeRecord>);

    /// Returns the next event, in order. Call it after handling the polled records.
    fn next_event(&mut self) -> Option<SourceEvent>;

    /// Replaces the subscription with these topics, which joins the group or starts a rebalance.
    ///
    /// # Errors
    /// `Fatal` when the subscription is rejected.
    fn subscribe(&mut self, topics: &BTreeSet<Arc<str>>) -> Result<(), ClientError>;

    /// Leaves the group and joins it again, which revokes all partitions under every protocol.
    ///
    /// # Errors
    /// As [`Cluster::assign`].
    fn rejoin(&mut self) -> Result<(), ClientError>;

    /// Responds to [`SourceEvent::ConsumerFailed`]. The member joins again after a backoff.
    ///
    /// # Errors
    /// If no client can be created.
    fn replace_consumer(&mut self) -> Result<(), ClientError>;

    /// Returns this member's id and generation; `None` while it is not in the group.
    fn member(&self) -> Option<Membership>;

    /// Returns the cluster id of the latest metadata, if there is one. Sends no request.
    fn cluster_id(&self) -> Option<String>;

    /// Returns true under an eager rebalance protocol, where a revoke covers all partitions and an assignment follows.
    fn is_eager(&self) -> bool;

    /// Responds to [`SourceEvent::Assign`] with all its partitions, each with its start offset.
    ///
    /// # Errors
    /// If the client rejects the call, as after a fatal error.
    fn assign(&mut self, starts: &[Start]) -> Result<(), ClientError>;

    /// Responds to [`SourceEvent::Revoke`] and [`SourceEvent::Lost`]. These partitions deliver nothing afterwards.
    ///
    /// # Errors
    /// As [`Cluster::assign`].
    fn unassign(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Pauses partitions, which then deliver nothing.
    ///
    /// # Errors
    /// As [`Cluster::assign`].
    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Resumes paused partitions.
    ///
    /// # Errors
    /// As [`Cluster::assign`].
    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Seeks assigned partitions to these offsets. No record fetched before the call is delivered afterwards.
    ///
    /// # Errors
    /// The error of the first partition whose seek fails. Each poll retries the seek.
    fn seek(&mut self, starts: &[Start]) -> Result<(), ClientError>;

    /// Rewinds a partition, so that the record at `offset` and all later ones are redelivered.
    fn rewind(&mut self, partition: &TopicPartition, offset: i64);

    /// Refetches partitions from their current offsets. A readable partition then delivers a record or reports EOF
    /// again.
    ///
    /// # Errors
    /// As [`Cluster::seek`].
    fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Takes a partition's truncation offset, if its log was found to be truncated since the partition last started.
    fn take_truncation(&mut self, partition: &TopicPartition) -> Option<i64>;

    /// Returns a partition's log end offset as of its last fetch.
    fn log_end(&self, partition: &TopicPartition) -> Option<i64>;

    /// Returns a partition's log start offset as of its last fetch.
    fn log_start(&self, partition: &TopicPartition) -> Option<i64>;

    /// Returns true if a partition is being fetched, and has delivered everything up to the end of its log.
    fn is_caught_up(&self, partition: &TopicPartition) -> bool;

    /// Returns the bytes fetched so far, including those of revoked partitions.
    fn fetched_bytes(&self) -> u64;

    /// Returns how fetching has gone so far.
    fn fetch_stats(&self) -> FetchStats;

    /// Requests the start offsets of partitions, or the pre-join snapshot of topics and offsets. May get several
    /// partial responses.
    fn restore(&mut self, job: RestoreJob);

    /// Requests the cluster's topics, or the ids of some.
    fn topic_query(&mut self, query: TopicQuery);

    /// Sends a query for causal delivery.
    fn causal_query(&mut self, query: CausalQuery);

    /// Passes a read to the catch-up consumer, which is opened for the first one.
    fn catch_up(&mut self, read: Box<Read>);

    /// Polls a barrier until it has an outcome.
    fn await_barrier(&mut self, barrier: Box<Barrier>);

    /// Commits offsets.
    fn commit(&mut self, job: CommitJob);

    /// Commits offsets together with the outputs and dead letters of their records.
    fn transact(&mut self, job: TransactionJob);

    /// Recommits the stored offsets, in the same commit mode as other commits.
    fn keep_alive(&mut self, job: KeepAliveJob);

    /// Sends outputs and dead letters, in order within each lane. They are passed together so that all of a lane's
    /// outputs from one batch are known before the first can fail.
    fn write(&mut self, jobs: Vec<Job>);

    /// Sends outputs that have no input record (`Engine::send`). The result goes to the caller's receipt.
    fn send_standalone(&mut self, job: SendJob);

    /// Returns the threads and clients that prepare the partitions of one assignment, whose folds read these changelogs whole.
    fn preparers(&self, changelogs: Vec<TopicPartition>) -> Arc<dyn Preparers>;

    /// Responds to [`SourceEvent::TokenRefresh`].
    fn renew_token(&mut self);

    /// Leaves the group gracefully. Whatever is not done `within` this time continues in the background.
    fn leave(self, within: Duration) -> LeaveOutcome;

    /// Keeps the member's partitions in the background until the leave is due, and then leaves the group. Returns at once.
    fn leave_later(self, leave: DeferredLeave);

    /// Stops as if crashed: releases no partitions and does not notify the coordinator.
    fn abandon(self);
}

/// The asynchronous result of a request to a [`Cluster`].
#[derive(Debug)]
pub(crate) enum Response {
    /// The result of the in-flight commit.
    Committed(CommitFinished),
    /// The result of the in-flight transaction, with the records that it carried.
    Transacted(Box<Transacted>),
    /// The keep-alive in flight, with its results.
    KeptAlive(KeepAliveJob),
    /// The broker does not store offset metadata: reading this partition's commit back returned different metadata.
    MetadataNotStored(TopicPartition),
    /// The member has started without the prefixed ACL that its transactional id needs.
    TransactionalIdDenied(ClientError),
    /// The start positions of assigned partitions.
    Restored(RestoreResponse),
    /// The response to a causal delivery query.
    Causal(CausalResponse),
    /// A read of the catch-up consumer, with its result.
    CatchUp(Box<Read>),
    /// A barrier that has an outcome.
    Barrier(Box<Barrier>),
    /// The retention settings of a topic; [`Retention::UNKNOWN`] if they can't be read.
    RetentionFetched(Arc<str>, Retention),
    /// The topics of the cluster.
    TopicsListed(TopicsListed),
    /// The ids of topics.
    TopicIdsFetched(TopicIdsFetched),
    /// Whether a topic that the member does not read exists.
    TopicChecked(RequiredTopic, TopicFinding),
    /// The number of partitions of all subscribed topics; `None` if no broker responded.
    PartitionsCounted(Option<usize>),
    /// The log end offsets of the partitions whose leaders responded.
    LogEndsFetched(Vec<(TopicPartition, EndOffsets)>),
    /// The round of an audit of the group's assignment, and its result.
    Audited(u64, AuditResult),
    /// The result of writing outputs or a dead letter.
    Written(WriterReply),
    /// A background thread has panicked.
    Defect(Defect),
}

/// The panic of a background thread. Its jobs get no response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Defect {
    pub(crate) thread: &'static str,
    pub(crate) panic: String,
}
