//! The cluster as a group member needs it: Kafka, or a log in memory.
//!
//! ```text
//!   poll, next_event           records and rebalances come in
//!   assign, pause, seek ..     choose what is fetched: done at once, or refused
//!   restore, commit, write ..  jobs: the answer comes through the inbox
//! ```
//!
//! The loop is compiled for each kind of cluster: [`Cluster::poll`] and the calls after it are on every record's way,
//! and the trait costs them nothing.

pub(crate) mod memory;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::causal::Question;
use crate::hooks::Preparers;
use crate::jobs::commits::{CommitJob, TransactionJob};
use crate::jobs::look::Look;
use crate::jobs::restore::RestoreJob;
use crate::jobs::sends::SendJob;
use crate::jobs::writer::Job;
use crate::kafka::{
    ClientError, LeaveOutcome, Membership, NativeRecord, SourceEvent, Start, TopicPartition,
};

/// The connection of one group member to its cluster.
///
/// Nobody waits for a job. Its answer is a message in the member's inbox: one for each job, unless the job says
/// otherwise.
pub(crate) trait Cluster {
    /// The part of a shutdown's time that the last commit and leaving need.
    const TO_LEAVE: Duration;

    /// Appends up to `max` records to `into`, and waits at most `timeout` for the first. Records of one batch come one
    /// after the other. They are handles that may share the batch's buffer, and each keeps all of it alive.
    ///
    /// Rebalances and errors come with a poll, so it has to be called, with `max` 1, even when no record is wanted.
    fn poll(&mut self, max: usize, timeout: Duration, into: &mut Vec<NativeRecord>);

    /// Returns the next event, in order. Take it after the records of the poll are handled.
    fn next_event(&mut self) -> Option<SourceEvent>;

    /// Subscribes to these topics in place of earlier ones. That joins the group, or begins a rebalance.
    ///
    /// # Errors
    /// `Fatal` when the subscription is refused.
    fn subscribe(&mut self, topics: &BTreeSet<Arc<str>>) -> Result<(), ClientError>;

    /// Returns this member's id and generation; `None` while it is not in the group.
    fn member(&self) -> Option<Membership>;

    /// Returns true if a revoke takes all partitions and an assignment follows it.
    fn is_eager(&self) -> bool;

    /// Answers [`SourceEvent::Assign`]: all its partitions at once, each with its first offset.
    ///
    /// # Errors
    /// If the client refuses, as after a fatal error.
    fn assign(&mut self, starts: &[Start]) -> Result<(), ClientError>;

    /// Answers [`SourceEvent::Revoke`] and [`SourceEvent::Lost`]: nothing of these partitions is delivered afterwards.
    ///
    /// # Errors
    /// As [`Cluster::assign`].
    fn unassign(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Pauses partitions: nothing of them is delivered.
    ///
    /// # Errors
    /// As [`Cluster::assign`].
    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Resumes paused partitions.
    ///
    /// # Errors
    /// As [`Cluster::assign`].
    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Moves the positions of assigned partitions. No record from before the call is delivered afterwards.
    ///
    /// # Errors
    /// Returns the error of the first partition that can't be moved. Each poll tries to move it again.
    fn seek(&mut self, starts: &[Start]) -> Result<(), ClientError>;

    /// Takes back the record at `offset` and all later ones of the partition that were delivered. They are delivered
    /// again.
    fn give_back(&mut self, partition: &TopicPartition, offset: i64);

    /// Fetches partitions anew from their positions. One that can be read delivers a record, or tells its end once
    /// more.
    ///
    /// # Errors
    /// As [`Cluster::seek`].
    fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError>;

    /// Returns the offset from which the log of a partition was replaced, if it was found to be cut off since the
    /// partition was last started.
    fn take_cut(&mut self, partition: &TopicPartition) -> Option<i64>;

    /// Returns one past the last offset of a partition's log, as its last fetch said.
    fn log_end(&self, partition: &TopicPartition) -> Option<i64>;

    /// Returns the bytes fetched so far, including those of partitions that have left.
    fn fetched_bytes(&self) -> u64;

    /// Asks where partitions start, or which topics and commits there are before the member joins. Several answers may
    /// come, each with a part.
    fn restore(&mut self, job: RestoreJob);

    /// Asks for the cluster's topics, or for the ids of some.
    fn look(&mut self, look: Look);

    /// Asks a question of causal delivery.
    fn ask(&mut self, question: Question);

    /// Commits offsets.
    fn commit(&mut self, job: CommitJob);

    /// Commits offsets together with the outputs and dead letters of their records.
    fn transact(&mut self, job: TransactionJob);

    /// Sends outputs and writes dead letters, those of one lane in their order. They are given together, so that all
    /// outputs of a lane in a batch are known before the first of them can fail.
    fn write(&mut self, jobs: Vec<Job>);

    /// Sends outputs that have no record. The answer goes to their receipt.
    fn send_alone(&mut self, job: SendJob);

    /// Returns the threads and clients for the application's preparations.
    fn preparers(&self) -> Arc<dyn Preparers>;

    /// Answers [`SourceEvent::TokenRefresh`].
    fn renew_token(&mut self);

    /// Leaves the group in order. What is not done `within` this time goes on in the background.
    fn leave(self, within: Duration) -> LeaveOutcome;

    /// Ends as a crash would: nothing is given back, and the group is not told.
    fn abandon(self);
}
