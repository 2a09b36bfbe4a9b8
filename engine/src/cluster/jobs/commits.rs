//! Commits, keep-alives and transactions, and their results.

use keyway_core::{
    CommitAnswer, CommitPlan, KeepAlive, TaskRef, Timestamp, Transaction, TransactionEnd,
};

use crate::api::dead_letters::{DeadLetters, Origin};
use crate::api::record::Message;
use crate::cluster::causal_header::Stamp;
use crate::cluster::metadata::encoder::MapEncoding;
use crate::cluster::owned::{AssignmentId, OwnedPartitions, StoredCommit};
use crate::kafka::{NotWritten, OutputEnds, TopicId, TopicPartition};

/// A commit plan with the names of its partitions, in the plan's order.
#[derive(Debug)]
pub(crate) struct CommitJob {
    pub(crate) plan: CommitPlan,
    pub(crate) names: Vec<TopicPartition>,
    pub(crate) encoding: MapEncoding,
}

/// A keep-alive commit, sent to the commit thread and returned with its results.
#[derive(Debug)]
pub(crate) struct KeepAliveJob {
    pub(crate) plan: KeepAlive,
    pub(crate) parts: Vec<Resend>,
    pub(crate) sent_at: Timestamp,
    /// True if the coordinator has responded to the check of a partition that will be retried,
    /// whether or not a commit followed.
    pub(crate) has_reached_coordinator: bool,
}

/// One partition of a keep-alive.
#[derive(Debug)]
pub(crate) struct Resend {
    pub(crate) assignment: AssignmentId,
    pub(crate) name: TopicPartition,
    /// The id that the topic must still have, if it is known.
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) commit: StoredCommit,
    /// The commit result; [`CommitAnswer::Repeat`] until the commit is sent.
    pub(crate) result: CommitAnswer,
    /// The offset of another client's commit, if the keep-alive has yielded to one.
    pub(crate) foreign_offset: Option<i64>,
}

impl Resend {
    /// Yields if this commit of the group is another client's progress. Returns true if so.
    pub(crate) fn yield_to(
        &mut self,
        offset: i64,
        metadata: &[u8],
        owned: &OwnedPartitions,
    ) -> bool {
        if owned.is_foreign(self.assignment, offset, metadata) {
            (self.result, self.foreign_offset) = (CommitAnswer::Superseded, Some(offset));
        }
        self.foreign_offset.is_some()
    }
}

/// A transaction to run, with the names of its partitions in plan order.
pub(crate) struct TransactionJob {
    pub(crate) transaction: Transaction<Message>,
    pub(crate) names: Vec<TopicPartition>,
    pub(crate) encoding: MapEncoding,
    /// The dead letter topic of each partition.
    pub(crate) letters: Vec<Option<DeadLetters>>,
    pub(crate) origin: Origin,
    pub(crate) stamp: Stamp,
    /// True if records are written as they were staged, instead of partition by partition.
    pub(crate) keeps_staging_order: bool,
}

/// The result of a transaction.
#[derive(Debug)]
pub(crate) struct Transacted {
    pub(crate) end: TransactionEnd<Message>,
    /// The messages that brokers rejected.
    pub(crate) rejections: Vec<RejectedRecord>,
    /// Topics that had rejected messages and accept them again.
    pub(crate) recovered: Vec<String>,
    /// True if the transaction failed for lack of a response rather than with a broker error.
    pub(crate) got_no_response: bool,
    pub(crate) ends: OutputEnds,
}

/// A record with a message that a broker rejected permanently.
#[derive(Debug)]
pub(crate) struct RejectedRecord {
    pub(crate) at: TaskRef,
    pub(crate) is_dead_letter: bool,
    pub(crate) failure: NotWritten,
}
