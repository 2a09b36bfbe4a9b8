//! An operator's request about a record that fails, and its results.

use std::fmt;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use keyway_core::Timestamp;

use crate::context::RecordId;

/// The time within which the member's thread has to take a request up. It turns ten times a second at least.
const TAKEN_WITHIN: Duration = Duration::from_secs(2);

/// The effect of [`Engine::give_up`](crate::Engine::give_up) or [`Engine::retry_now`](crate::Engine::retry_now).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Intervention {
    /// The record's dead letter is being written. Its key goes on when the broker has it.
    DeadLetter,
    /// The record counts as complete, and no copy is kept: its route has no topic for dead letters.
    Skipped,
    /// An attempt is running, and the record is given up if that fails.
    AfterAttempt,
    /// The next attempt, or the next try at the record's dead letter, is due or running.
    Retried,
}

impl fmt::Display for Intervention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DeadLetter => {
                "the record is given up: it becomes a dead letter, and its key goes on"
            }
            Self::Skipped => {
                "the record is given up: it is skipped, since there is no topic for dead letters"
            }
            Self::AfterAttempt => "an attempt is running: the record is given up if that fails",
            Self::Retried => "the record is tried again now",
        })
    }
}

/// The reason why a record was not given up or tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InterventionError {
    /// Usually another member has the partition, or the group is rebalancing.
    #[error("the record's partition is not assigned to this member: ask the member that has it")]
    NotAssigned,
    /// Usually the record has healed. A call that hangs has not failed.
    #[error(
        "the record is complete, has not failed, or is not the first of its key: the status lists those that fail"
    )]
    NotFailing,
    /// The engine is stopping or has ended.
    #[error("the engine is stopping or has ended: ask the partition's next owner")]
    Ended,
    /// The engine's thread stands still. It drops the request if it finds it later.
    #[error("the engine's thread did not answer in time: look at the status, and ask again")]
    TimedOut,
}

pub(crate) type Reply = Result<Intervention, InterventionError>;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Wish {
    GiveUp,
    Retry,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) wish: Wish,
    pub(crate) record: RecordId,
    pub(crate) deadline: Timestamp,
    pub(crate) reply: Sender<Reply>,
}

/// The caller's end of a request.
pub(crate) struct Pending(Receiver<Reply>);

impl Request {
    pub(crate) fn new(wish: Wish, record: &RecordId, now: Timestamp) -> (Self, Pending) {
        let (reply, pending) = crossbeam_channel::bounded(1);
        let request = Self {
            wish,
            record: record.clone(),
            deadline: now.after(TAKEN_WITHIN),
            reply,
        };
        (request, Pending(pending))
    }
}

impl Pending {
    pub(crate) fn wait(self) -> Reply {
        // One second longer, so that a request that was taken up has its answer.
        match self.0.recv_timeout(TAKEN_WITHIN + Duration::from_secs(1)) {
            Ok(reply) => reply,
            Err(RecvTimeoutError::Timeout) => Err(InterventionError::TimedOut),
            Err(RecvTimeoutError::Disconnected) => Err(InterventionError::Ended),
        }
    }
}
