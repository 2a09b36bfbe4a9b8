//! The tasks and results exchanged between the core and the workers.
//!
//! ```text
//!   core --Dispatch{Work}--> worker --WorkerReport--> core
//! ```
//!
//! The payload of an incomplete record is always returned, so that no record is lost.

use std::time::Duration;

use keyway_offsets::Offset;
use keyway_rider::Update;

use super::ids::{Epoch, LaneIndex, PartitionSlot};

/// Identifies a task: enough to find its partition and lane, and to detect that its assignment has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskRef {
    /// Offset of the record.
    pub offset: Offset,
    /// The assignment under which the record was received.
    pub epoch: Epoch,
    /// The record's partition.
    pub slot: PartitionSlot,
    /// The record's lane.
    pub lane: LaneIndex,
    /// The record's size in the buffers.
    pub bytes: u32,
    /// The number of the attempt, from 1.
    pub attempt: u32,
}

/// One record on its way to a handler.
#[derive(Debug, PartialEq, Eq)]
pub struct Task<P> {
    /// Identifies the record.
    pub at: TaskRef,
    /// The payload for the handler.
    pub payload: P,
}

/// The work of one dispatch to a worker.
#[derive(Debug, PartialEq, Eq)]
pub enum Work<P> {
    /// Records to run sequentially, in this order within each lane. If one does not succeed, the later ones of its lane
    /// are returned unstarted.
    Records(Vec<Task<P>>),
    /// Records for one call of a batch handler.
    Batch(Vec<Task<P>>),
}

impl<P> Work<P> {
    /// Number of records.
    pub fn len(&self) -> usize {
        match self {
            Work::Records(tasks) | Work::Batch(tasks) => tasks.len(),
        }
    }

    /// Returns true if there are no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The result of a task.
#[derive(Debug, PartialEq, Eq)]
#[doc(alias = "handler result")]
pub enum Verdict<P> {
    /// The handler finished the record.
    Done,
    /// The handler finished the record, and this update changes its partition's rider state.
    DoneWith(Update),
    /// Like [`Self::Staged`], but the lane waits: it starts nothing until its pipeline is empty. With transactions, the
    /// outputs are kept out of them.
    Outputs {
        /// The payload with the outputs. It goes back to its lane if they can't be sent.
        payload: P,
        /// The update to the partition's state, if any.
        update: Option<Update>,
        /// The bytes of the record's outputs, as [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes)
        /// counts them.
        bytes: u32,
    },
    /// The handler finished the record, and its lane continues. It is complete once its outputs, and those of its lane's
    /// earlier records, are acknowledged. It runs again if an earlier record of its lane does.
    ///
    /// Without transactions, 0 `bytes` mean a success without outputs. Report that instead of `Done` or `Skipped` behind any
    /// outputs of the lane that may be unacknowledged. Report it instead of `Done` in a batch, behind any result that
    /// [closes the lane](Self::closes_lane).
    Staged {
        /// The payload with the outputs. It returns to its lane if they are rejected.
        payload: P,
        /// The update to the partition's state, if any.
        update: Option<Update>,
        /// The bytes of the record's outputs, as [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes)
        /// counts them.
        bytes: u32,
    },
    /// The handler skipped the record, which counts as complete.
    Skipped,
    /// The same with the payload, for a gate that [keeps a cut](super::Gate::keeps_cut) in transactions. The record runs again
    /// if a cause of it is rolled back. For the same reason, report each success as `Staged` there.
    StagedSkip {
        /// The payload, which then returns to its lane.
        payload: P,
    },
    /// The attempt failed.
    Failed {
        /// The payload, which returns to its lane.
        payload: P,
        /// The delay that the handler chose; with `None` the route's retry policy decides.
        after: Option<Duration>,
        /// What the handler knows about the failure.
        cause: FailureCause,
    },
    /// The attempt failed, and the handler wants no retry. The route's retry policy acts as after a last attempt.
    GiveUp {
        /// The payload, which is handled as the retry policy says.
        payload: P,
    },
    /// The attempt failed, and the handler asks for a dead letter.
    DeadLetter {
        /// The payload for the dead letter.
        payload: P,
    },
    /// The record may not run. It is put on hold, whatever the retry policy says.
    Hold {
        /// The payload, which returns to its lane.
        payload: P,
    },
    /// The handler asks the engine to stop. The record stays incomplete.
    Stop {
        /// The payload, which returns to its lane.
        payload: P,
        /// The reason, shown to the operator.
        reason: String,
    },
    /// The task never started. An earlier record of its lane was not done, its assignment ended, or it was taken back
    /// from a busy worker.
    Returned {
        /// The payload, which returns to its lane.
        payload: P,
    },
}

impl<P> Verdict<P> {
    /// Returns a failure without a known cause.
    pub fn failed(payload: P, after: Option<Duration>) -> Self {
        let cause = FailureCause::Unknown;
        Self::Failed {
            payload,
            after,
            cause,
        }
    }

    /// Returns true if the handler has processed the record.
    #[inline]
    pub(crate) fn is_success(&self) -> bool {
        matches!(
            self,
            Self::Done | Self::DoneWith(_) | Self::Outputs { .. } | Self::Staged { .. }
        )
    }

    /// Returns true if the worker starts no more records of this lane until the core reopens it.
    pub fn closes_lane(&self) -> bool {
        match self {
            Verdict::Done
            | Verdict::DoneWith(_)
            | Verdict::Staged { .. }
            | Verdict::Skipped
            | Verdict::StagedSkip { .. } => false,
            Verdict::Outputs { .. }
            | Verdict::Failed { .. }
            | Verdict::GiveUp { .. }
            | Verdict::DeadLetter { .. }
            | Verdict::Hold { .. }
            | Verdict::Stop { .. }
            | Verdict::Returned { .. } => true,
        }
    }
}

/// What the handler knows about a [`Verdict::Failed`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailureCause {
    /// Nothing.
    #[default]
    Unknown,
    /// The dependency may be down.
    Symptom(Symptom),
    /// Nothing is wrong with the record.
    Pushback(Pushback),
    /// The call has failed during a stop or a revoke, but its handler has not seen the cancellation. Only with
    /// [strict attempts](super::RouteSettings::is_strict) is that more than a postponement.
    Interrupted(Option<Symptom>),
}

/// Why a record runs again although nothing is wrong with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushback {
    /// The dependency rejected the call because of its load.
    Overloaded,
    /// The handler wants the record later.
    Postponed,
    /// The handler's database transaction has conflicted with another. It is scheduled like a postponement.
    Conflict,
    /// Something that the handler needs is down. The record is late, so it counts as time lag.
    Unavailable,
}

/// A sign that a call has failed because its dependency is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Symptom {
    /// The request was never sent, since there was no connection.
    NotSent,
    /// The connection was closed before the response.
    CutOff,
    /// A proxy has responded in its place.
    Gateway,
    /// A 503 without `Retry-After`, which may also mean overload.
    Bare503,
}

/// The duration above which an attempt counts as slow, since it delays the records queued behind it. It is also the max
/// amount of work, in time, that may be queued ahead of a record at one worker.
pub const SLOW_ATTEMPT: Duration = Duration::from_millis(1);
