//! What workers report: the result of each task, and what it says about the dependency.

use std::time::Duration;

use super::ids::{RouteId, WorkerIndex};
use super::work::{Pushback, TaskRef, Verdict};

/// A task with its result.
#[derive(Debug, PartialEq, Eq)]
pub struct TaskResult<P> {
    /// The task.
    pub at: TaskRef,
    /// The task's result.
    pub verdict: Verdict<P>,
}

impl<P> TaskResult<P> {
    /// Pairs a task with its result.
    #[inline]
    pub fn new(at: TaskRef, verdict: Verdict<P>) -> Self {
        Self { at, verdict }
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
