//! Outputs and dead letters to write outside transactions, and their results.

use std::sync::Arc;

use keyway_core::{DeadLetter, Sending, TaskRef};

use crate::api::dead_letters::{DeadLetters, Origin};
use crate::api::hooks::SendRequest;
use crate::api::output::PackedOutputs;
use crate::api::record::Message;
use crate::cluster::causal_header::Stamp;
use crate::kafka::{ClientError, NotWritten};

/// A record's outputs, or its dead letter, to be written.
#[derive(Debug)]
pub(crate) enum Job {
    Outputs(OutputsJob),
    DeadLetter(Box<DeadLetterJob>),
}

/// The outputs of a record.
#[derive(Debug)]
pub(crate) struct OutputsJob {
    pub(crate) sending: Sending<Message>,
    pub(crate) outputs: PackedOutputs,
    pub(crate) stamp: Stamp,
}

/// A dead letter.
#[derive(Debug)]
pub(crate) struct DeadLetterJob {
    pub(crate) letter: DeadLetter<Message>,
    pub(crate) to: DeadLetters,
    pub(crate) origin: Origin,
    pub(crate) stamp: Stamp,
}

impl Job {
    /// Creates a job from a record's outputs.
    pub(crate) fn outputs(sending: Sending<Message>, stamp: Stamp) -> Self {
        Job::Outputs(OutputsJob {
            outputs: sending.payload.take_outputs(),
            stamp,
            sending,
        })
    }

    /// Returns the outputs; none for a dead letter.
    pub(crate) fn output_list(&self) -> Option<&PackedOutputs> {
        match self {
            Job::Outputs(job) => Some(&job.outputs),
            Job::DeadLetter(_) => None,
        }
    }
}

/// Outputs or a dead letter that could not be sent. The variant says what happens next.
#[derive(Debug)]
pub(crate) enum Unsent {
    /// The outputs were rejected, so their record's attempt has failed.
    Outputs(Sending<Message>),
    /// The writer resends the outputs or the dead letter, without calling the handler again.
    Again { at: TaskRef, is_dead_letter: bool },
    /// The dead letter's record belongs to a partition that was revoked or lost.
    RevokedDeadLetter(DeadLetter<Message>),
}

pub(crate) struct SendJob {
    pub(crate) request: SendRequest,
    pub(crate) stamp: Stamp,
}

/// The error on the spans of outputs that were not sent because an earlier record failed.
pub(crate) const HELD_BACK: &str = "an earlier record of its key is being retried, and outputs are sent in the order of their records";

/// How many records ahead each level of their data is prefetched. Thousands are in flight, so they leave the cache.
pub(crate) const PREFETCH_DISTANCE: usize = 4;

/// The writer's result for one or more records.
#[derive(Debug)]
pub(crate) enum WriterReply {
    /// All outputs of these records were acknowledged.
    Acknowledged {
        sent: Vec<Sending<Message>>,
        /// Each topic whose first output was acknowledged, or its first since a failure.
        recovered: Vec<String>,
    },
    /// Outputs or a dead letter could not be sent.
    Failed {
        sending: Unsent,
        failure: NotWritten,
    },
    /// Outputs were dropped unsent, because an earlier one of their lane was rejected, or their partition was revoked.
    NotSent(Vec<Sending<Message>>),
    /// These records are still being sent, and their output partition has more than its share of the budget.
    Backlogged(Vec<TaskRef>),
    /// This record's dead letter was acknowledged.
    DeadLetterWritten(TaskRef),
    /// A dead letter could not be written.
    DeadLetterFailed {
        letter: DeadLetter<Message>,
        topic: Arc<str>,
        error: ClientError,
    },
}
