//! What workers report: the result of each task, and the cause of each failure.

use std::time::Duration;

use super::ids::{RouteId, WorkerIndex};
use super::work::{TaskRef, Verdict};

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

/// A task with its result.
#[derive(Debug, PartialEq, Eq)]
pub struct TaskResult<P> {
    /// The task.
    pub at: TaskRef,
    /// The task's result.
    pub verdict: Verdict<P>,
    /// It is ignored unless the result is [`Verdict::Failed`].
    pub cause: FailureCause,
}

impl<P> TaskResult<P> {
    /// Returns a result without a known cause.
    #[inline]
    pub fn new(at: TaskRef, verdict: Verdict<P>) -> Self {
        Self {
            at,
            verdict,
            cause: FailureCause::Unknown,
        }
    }
}

/// The results that a worker reports at once.
#[derive(Debug)]
pub struct WorkerReport<P> {
    /// The route of the worker.
    pub route: RouteId,
    /// The worker, for routes whose lanes are pinned.
    pub worker: Option<WorkerIndex>,
    /// The results, in completion order.
    pub finished: Vec<TaskResult<P>>,
    /// Time spent in handlers for these results, all attempts together.
    pub busy: Duration,
    /// The number of attempts that took longer than [`SLOW_ATTEMPT`](crate::SLOW_ATTEMPT).
    pub slow: u32,
    /// True if the call of a batch failed as a whole, with an error or a panic. The next attempt splits the batch.
    pub batch_failed: bool,
    /// True if a batch call returns these records early, and continues with its others.
    pub is_partial: bool,
}

/// What a result says about the route's dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResultKind {
    Succeeded,
    Skipped,
    NotStarted,
    /// The call was no error of the record. The handler may have chosen a delay.
    Pushback(Pushback, Option<Duration>),
    Failed,
    /// The call has succeeded, but the broker has rejected its outputs.
    OutputsFailed,
    /// The handler wants no retry.
    GivenUp,
    DeadLetter,
    Stop,
}

impl ResultKind {
    pub(crate) fn is_rejection(self) -> bool {
        matches!(self, Self::Pushback(Pushback::Overloaded, _))
    }

    /// Returns true for the kinds of a [`Verdict::Failed`].
    pub(crate) fn is_retried(self) -> bool {
        matches!(self, Self::Failed | Self::Pushback(..))
    }
}
