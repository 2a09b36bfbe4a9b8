//! Answers to the core and calls of the observer about messages that were to be written.

use std::sync::Arc;

use keyway_core::{DeadLetter, ErrorKind, Sending, Sent, TaskRef};

use super::Unsent;
use crate::context::Shared;
use crate::kafka::{ClientError, NotWritten};
use crate::observer::Observer;
use crate::panics::guarded;
use crate::record::{Message, Record};

/// The writer's answer for a record, or for several.
#[derive(Debug)]
pub(crate) enum WriterReply {
    /// The broker has all outputs of these records.
    Acknowledged {
        sent: Vec<Sent>,
        /// Topics that had refused outputs and accept them again.
        healed: Vec<String>,
    },
    /// Outputs or a dead letter could not be sent.
    Failed {
        sending: Unsent,
        failure: NotWritten,
    },
    /// Outputs were not sent because those of an earlier record of their lane could not be.
    NotSent(Sending<Message>),
    /// The broker has this record's dead letter.
    LetterWritten(TaskRef),
    /// A dead letter could not be written.
    LetterFailed {
        letter: DeadLetter<Message>,
        topic: Arc<str>,
        error: ClientError,
    },
}

/// Returns the error of an attempt whose output could not be written.
pub(crate) fn unsent_text(failure: &NotWritten) -> String {
    format!("an output could not be sent to {failure}")
}

/// Tells the observer that an attempt has failed, and notes the error with its record.
pub(crate) fn fail_attempt(
    sending: Sending<Message>,
    error: &str,
    shared: &Arc<Shared>,
    observer: Option<&dyn Observer>,
) -> Sending<Message> {
    Sending {
        payload: note_failure(&sending.at, sending.payload, error, shared, observer),
        ..sending
    }
}

/// Does the same as [`fail_attempt`] for a record on the stage.
pub(crate) fn note_failure(
    at: &TaskRef,
    payload: Message,
    error: &str,
    shared: &Arc<Shared>,
    observer: Option<&dyn Observer>,
) -> Message {
    payload.end_sends(Some(error), shared);
    let payload = tell(observer, at, payload, shared, |observer, record| {
        observer.failed(record, error);
    });
    payload.with_failure(error, ErrorKind::Failed, shared)
}

/// Calls the observer with a record, and returns the record.
pub(crate) fn tell(
    observer: Option<&dyn Observer>,
    at: &TaskRef,
    payload: Message,
    shared: &Arc<Shared>,
    what: impl FnOnce(&dyn Observer, &Record),
) -> Message {
    let Some(observer) = observer else {
        return payload;
    };
    let record = Record::new(payload, at, 0, Arc::clone(shared));
    guarded(|| what(observer, &record));
    record.into_parts().0
}
