//! What the core and its driver exchange about fetches, assignments and commits.

use std::time::Duration;

use keyway_offsets::{Limits, Offset, Progress};
use keyway_rider::ledger::Ledger;
use keyway_rider::{CommitText, MapFormat, Rider};

use super::ids::{Epoch, LaneId, PartitionSlot, PlanId};
use super::rider::PlannedRider;
use super::writes::Staged;

/// A fetched record.
#[derive(Debug)]
#[doc(alias = "fetched record")]
pub struct Arrival<P> {
    /// The record's offset.
    pub offset: Offset,
    /// The record's lane.
    pub lane: LaneId,
    /// The record's size in the buffers.
    pub bytes: u32,
    /// The leader epoch of the record's batch, if the broker provides one.
    pub leader_epoch: Option<i32>,
    /// The payload for the handler.
    pub payload: P,
}

/// The start position and restored commit of an assignment.
#[derive(Clone, Debug)]
#[doc(alias = "start position")]
pub struct Restored {
    /// The committed offset, if there is one.
    pub committed: Option<Offset>,
    /// The offset at which reading starts: the committed offset, the log start offset if that is higher, or the log end
    /// offset if the log was truncated below the commit. For a group without a commit, the reset policy chooses it.
    pub start: Offset,
    /// The committed hole map and the offsets of deferred keys, already validated against the log.
    pub progress: Option<Progress>,
    /// Leader epoch that the commit carried.
    pub leader_epoch: Option<i32>,
    /// The commit's rider, with all its sections.
    pub rider: Rider,
}

/// What triggered a commit plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitReason {
    /// The commit interval has passed, or an initial position must be stored.
    Periodic,
    /// A caller requested the commit and waits for it.
    Requested,
    /// The riders of idle partitions are refreshed, since they may have changed.
    Refresh,
    /// Partitions are being revoked.
    Revoke,
    /// The member is shutting down.
    Shutdown,
}

/// One partition of a commit plan: offset and hole map from the same snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionPlan {
    /// The partition.
    pub slot: PartitionSlot,
    /// The epoch of the partition's assignment.
    pub epoch: Epoch,
    /// The offset to commit, the hole map, and the offsets of deferred keys.
    pub progress: Progress,
    /// The newest leader epoch among all records read of the partition.
    pub leader_epoch: Option<i32>,
    /// The application's rider.
    pub rider: PlannedRider,
    /// The causal gate's rider. If it and the hole map don't both fit, the hole map is dropped.
    pub shard: Option<Vec<u8>>,
    /// The failure ledger, unless it is empty.
    pub ledger: Option<Ledger>,
    /// True if only the rider can have changed. If it has not, skip the commit and respond with
    /// [`CommitAnswer::Unchanged`].
    pub rider_only: bool,
}

/// The offsets, maps and riders of one commit.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitPlan {
    /// The plan's id.
    pub id: PlanId,
    /// What triggered the plan.
    pub reason: CommitReason,
    /// The limits of the offset metadata, lowered to what the broker is known to accept.
    pub limits: Limits,
    /// The format of the hole maps.
    pub format: MapFormat,
    /// The commit of each partition, ordered by partition slot.
    pub partitions: Vec<PartitionPlan>,
}

/// A commit whose offsets and outputs are stored together or not at all.
#[derive(Debug)]
pub struct Transaction<P> {
    /// The offsets and their hole maps.
    pub plan: CommitPlan,
    /// The records that each partition of the plan covers, in the order in which they are to be written.
    pub staged: Vec<Vec<Staged<P>>>,
}

/// The result of a commit for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias("commit result", "commit response"))]
pub enum CommitAnswer {
    /// The broker stored the commit.
    Stored,
    /// Rejected with a retriable error: retry with the partitions assigned at that time.
    #[doc(alias = "retriable error")]
    Repeat,
    /// The member's generation has ended; a rebalance follows.
    #[doc(alias = "illegal generation")]
    Superseded,
    /// The coordinator does not know this member; its partitions will be reported lost.
    #[doc(alias = "unknown member")]
    MemberLost,
    /// The offset metadata exceeds the broker's limit.
    TooLarge,
    /// Rejected until an operator changes the broker (authorization error); retried at the commit interval.
    #[doc(alias = "authorization error")]
    Denied,
    /// Not sent, because the broker already has the same offset, hole map and rider.
    Unchanged,
    /// No response arrived, so the commit may have been stored, or may still be. Never the result of a transaction.
    Unknown,
}

/// The commit response for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "partition response")]
pub struct PartitionAnswer {
    /// The partition.
    pub slot: PartitionSlot,
    /// The epoch of the partition's assignment.
    pub epoch: Epoch,
    /// The commit result for this partition.
    pub answer: CommitAnswer,
    /// The length of the offset metadata that was sent, in characters.
    pub chars: usize,
    /// The length of the hole map alone, in characters; back-pressure is based on it.
    pub inner_chars: usize,
    /// True if the hole map did not fit into the offset metadata and was left out.
    pub stripped: bool,
    /// The broker's metadata limit, if the commit was too large and the limit was measured.
    #[doc(alias = "metadata limit")]
    pub takes: Option<usize>,
}

impl PartitionAnswer {
    /// Returns the response for `part`, which was sent as `text`.
    pub fn new(part: &PartitionPlan, text: &CommitText, answer: CommitAnswer) -> Self {
        Self {
            slot: part.slot,
            epoch: part.epoch,
            answer,
            chars: text.text.chars().count(),
            inner_chars: text.inner_chars,
            stripped: text.stripped,
            takes: None,
        }
    }
}

/// The response to a commit plan.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "commit response")]
pub struct CommitFinished {
    /// The id of the commit plan.
    pub plan: PlanId,
    /// One response for each partition of the commit plan.
    pub partitions: Vec<PartitionAnswer>,
    /// The time for encoding plus the broker's round trip.
    pub took: Duration,
}

impl CommitFinished {
    /// Returns the response for a commit of which nothing was stored, so that the core retries it.
    pub fn aborted(plan: &CommitPlan) -> Self {
        let answer = |part: &PartitionPlan| PartitionAnswer {
            slot: part.slot,
            epoch: part.epoch,
            answer: CommitAnswer::Repeat,
            chars: 0,
            inner_chars: 0,
            stripped: false,
            takes: None,
        };
        Self {
            plan: plan.id,
            partitions: plan.partitions.iter().map(answer).collect(),
            took: Duration::ZERO,
        }
    }
}

/// The end of a transaction. Either all its partitions are stored or none is, and no result is [`CommitAnswer::Unknown`].
#[derive(Debug)]
pub struct TransactionEnd<P> {
    /// The result of each partition of the plan.
    pub finished: CommitFinished,
    /// The staged records of each partition, as they were in the action.
    pub staged: Vec<Vec<Staged<P>>>,
    /// How long it took.
    pub speed: Speed,
}

impl<P> TransactionEnd<P> {
    /// Returns the end of a transaction of which nothing was stored, so that the core retries it.
    pub fn aborted(plan: &CommitPlan, staged: Vec<Vec<Staged<P>>>) -> Self {
        Self {
            finished: CommitFinished::aborted(plan),
            staged,
            speed: Speed::Usual,
        }
    }
}

/// How long a transaction took, relative to its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speed {
    /// The transaction timed out, or its batches must become so small that it would, or throttling used up much of its
    /// timeout. The next one carries half the bytes.
    TooSlow,
    /// Neither.
    Usual,
    /// The transaction was committed with much time to spare. A size limit that a slow one has set is doubled.
    Quick,
}
