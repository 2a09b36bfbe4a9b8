//! What the core asks its driver to do.

use keyway_offsets::Offset;
use keyway_rider::StateFault;

use super::circuit::CircuitState;
use super::crashes::CrashEvent;
use super::events::{CommitPlan, Transaction};
use super::ids::{Epoch, LaneIndex, MergePlace, PartitionSlot, PlanId, RouteId, WorkerIndex};
use super::work::{TaskRef, Work};
use super::writes::{DeadLetter, Sending};

/// Something that the driver must do, from `next_action`. The driver also polls the core for other work, as with
/// `next_catch_up` and `next_deadline`.
///
/// Execute actions in order; only `Pause`, `Resume` and `TakeBack` may wait for the others.
/// Match them without a wildcard, so that each driver decides about a new one. The methods named here are `Core`'s.
#[derive(Debug)]
pub enum Action<P> {
    /// Give work to a pinned worker, or else to the route's pool. Respond with `reported`.
    Dispatch(RouteId, Option<WorkerIndex>, Work<P>),
    /// Let the worker run a lane again, after it stopped running that lane because of a failure.
    Reopen(RouteId, WorkerIndex, LaneIndex),
    /// Take back the worker's unstarted records. Respond with `taken_back`.
    TakeBack(RouteId, WorkerIndex),
    /// The worker is idle and gets no more records: its thread may exit.
    Retire(RouteId, WorkerIndex),
    /// Commit the plan. Respond with `commit_finished`.
    Commit(Box<CommitPlan>),
    /// Commit the plan in one transaction with the staged records of each partition. Respond with `transaction_ended`.
    Transact(Box<Transaction<P>>),
    /// Send the stored commits again. Respond with `keep_alive_finished`.
    KeepAlive(KeepAlive),
    /// Produce the record's outputs. Respond with `outputs_written`, `outputs_failed` or `outputs_not_sent`.
    Send(Sending<P>),
    /// Pass the record to the application's ordered stream. Respond as to `Send`. Only with
    /// [`Pipelining::is_streamed`](crate::Pipelining::is_streamed).
    Stream(Sending<P>),
    /// Write the record to its route's dead-letter topic. Respond with `dead_letter_written` or `dead_letter_failed`.
    WriteDeadLetter(DeadLetter<P>),
    /// Stop fetching a partition.
    Pause(PartitionSlot),
    /// Resume fetching a partition.
    Resume(PartitionSlot),
    /// Begin a barrier for a merged topic, unless one is in flight. Respond with `upstream_caught_up`.
    BeginBarrier {
        /// The index among the merged topics.
        topic: usize,
    },
    /// Report that a merge no longer waits for this partition.
    MergeTimedOut(MergePlace),
    /// Report that a record's state update has failed, so that its partition's commits carry no more state.
    StateLost(PartitionSlot, Offset, StateFault),
    /// Report that a record is skipped after its last attempt, or shed (with attempt 0). It precedes the record's commit.
    Skipped(TaskRef, P),
    /// Report that a [staged](crate::Verdict::Staged) record or one with outputs is complete, outside transactions. It
    /// precedes the record's commit. Only with [`Pipelining::reports_completions`](crate::Pipelining::reports_completions).
    Completed {
        /// The record.
        at: TaskRef,
        /// Its payload.
        payload: P,
        /// True if its handler has skipped it.
        is_skipped: bool,
    },
    /// Report that a record is on hold.
    OnHold {
        /// The record.
        at: TaskRef,
        /// True if it only lacks a dead-letter topic.
        without_topic: bool,
    },
    /// Report that a route's circuit breaker has changed its state.
    Circuit(RouteId, CircuitState),
    /// Report a step of the crash guard. It precedes its commit, so that the log explains the next crash.
    Crash(CrashEvent),
    /// Stop the member.
    Stop(StopCause),
}

/// A request to recommit the stored offsets of these partitions. Respond with [`Core::keep_alive_finished`](crate::Core::keep_alive_finished); nothing
/// else is committed until then.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeepAlive {
    /// The keep-alive's id, from the same sequence as the ids of commit plans.
    pub id: PlanId,
    /// The partitions, each with its assignment.
    pub partitions: Vec<(PartitionSlot, Epoch)>,
}

/// The reason why the member has to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// A handler requested the stop.
    Handler {
        /// Partition of the record.
        slot: PartitionSlot,
        /// Offset of the record.
        offset: Offset,
        /// The handler's reason.
        reason: String,
    },
    /// The last attempt at a record has failed.
    Exhausted {
        /// Partition of the record.
        slot: PartitionSlot,
        /// Offset of the record.
        offset: Offset,
        /// Attempts made.
        attempts: u32,
    },
    /// Partial commit: the broker stored some partitions of a commit and rejects the others, so a record may be
    /// committed without its causes.
    #[doc(alias = "partial commit")]
    CutTorn {
        /// One of the rejected partitions.
        slot: PartitionSlot,
    },
    /// A partition makes no progress because its commit exceeds the metadata limit.
    CommitTooLarge {
        /// The partition.
        slot: PartitionSlot,
        /// The length of the offset metadata in characters.
        chars: usize,
        /// The limit in characters.
        limit: usize,
    },
}
