//! An operator's request to retry or give up a failing record, and its results.

use std::fmt;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use keyway_core::Timestamp;

use crate::api::context::RecordId;
use crate::base::debug_text::debug_as_display;

/// Deadline for the member loop to pick a request up. It iterates at least ten times a second.
const PICKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The effect of [`Engine::give_up`](crate::Engine::give_up) or [`Engine::retry_now`](crate::Engine::retry_now).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Intervention {
    /// The record's dead letter is being written. Its key is unblocked once the broker acknowledges it.
    DeadLetter,
    /// The record counts as complete, and no copy is kept: its route has no topic for dead letters.
    Skipped,
    /// An attempt is running, and the record is given up if that fails.
    AfterAttempt,
    /// The next attempt, or the next write of the record's dead letter, is due or running.
    Retried,
    /// The next attempt is due, but does not start yet: the circuit breaker is open, or the partition is paused.
    Queued,
}

impl fmt::Display for Intervention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DeadLetter => {
                "gave up on the record: it becomes a dead letter, and its key is unblocked"
            }
            Self::Skipped => {
                "gave up on the record: it is skipped, because there is no dead letter topic"
            }
            Self::AfterAttempt => "an attempt is running: the record is given up if that fails",
            Self::Retried => "the record is tried again now",
Self::Queued => "the retry is queued, but does not start while the circuit breaker is open or the partition is paused",
        })
    }
}

/// Why a record could not be given up or retried.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InterventionError {
    /// Usually another member has the partition, or the group is rebalancing.
    #[error("the record's partition is not assigned to this member: ask the member that has it")]
    NotAssigned,
    /// Usually the record has succeeded in the meantime. A record whose handler is stuck does not count as failing.
    #[error(
        "the record is complete, has not failed, or is not the first of its key: the status lists those that fail"
    )]
    NotFailing,
    /// The engine is stopping or has ended.
    #[error("the engine is stopping or has ended: ask the partition's next owner")]
    Ended,
    /// The engine's thread is stalled. If it receives the request after the deadline, it discards the request.
    #[error("the engine's thread did not respond in time: check the status, and try again")]
    TimedOut,
}

debug_as_display!(InterventionError);

pub(crate) type Reply<T = Intervention> = Result<T, InterventionError>;

/// An action on one record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    GiveUp,
    Retry,
}

/// An action on the whole member. Its reply is the number of records or circuit breakers that it affects.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BulkAction {
    RetryAll,
    Probe,
}

#[derive(Debug)]
pub(crate) struct Request<A = (Action, RecordId), T = Intervention> {
    action: A,
    deadline: Timestamp,
    reply: Sender<Reply<T>>,
}

/// The caller's handle to a pending reply.
pub(crate) struct Pending<T = Intervention>(Receiver<Reply<T>>);

impl<A, T> Request<A, T> {
    pub(crate) fn new(action: A, now: Timestamp) -> (Self, Pending<T>) {
        let (reply, pending) = crossbeam_channel::bounded(1);
        let deadline = now.after(PICKUP_TIMEOUT);
        (
            Self {
                action,
                deadline,
                reply,
            },
            Pending(pending),
        )
    }

    /// Replies with the result of `execute`, unless the request is too late or the member is stopping.
    pub(crate) fn serve(
        self,
        is_stopping: bool,
        now: Timestamp,
        execute: impl FnOnce(A) -> Reply<T>,
    ) {
        let reply = match (now > self.deadline, is_stopping) {
            (true, _) => Err(InterventionError::TimedOut),
            (false, true) => Err(InterventionError::Ended),
            (false, false) => execute(self.action),
        };
        // The caller may have stopped waiting.
        let _ = self.reply.send(reply);
    }
}

impl<T> Pending<T> {
    pub(crate) fn wait(self) -> Reply<T> {
        // Wait one second longer, so that the reply to an accepted request arrives in time.
        match self.0.recv_timeout(PICKUP_TIMEOUT + Duration::from_secs(1)) {
            Ok(reply) => reply,
            Err(RecvTimeoutError::Timeout) => Err(InterventionError::TimedOut),
            Err(RecvTimeoutError::Disconnected) => Err(InterventionError::Ended),
        }
    }
}
