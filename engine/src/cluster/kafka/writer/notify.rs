//! Reports write results to the core and to the observer.

use std::sync::Arc;

use keyway_core::internal::Acknowledged;
use keyway_core::{DeadLetter, ErrorKind, Sending, TaskRef};

use super::Unsent;
use crate::api::context::Shared;
use crate::api::observer::Observer;
use crate::api::record::{Message, Record};
use crate::base::panics::guarded;
use crate::kafka::{ClientError, NotWritten};

/// The writer's result for one or more records.
#[derive(Debug)]
pub(crate) enum WriterReply {
    /// All outputs of these records were acknowledged.
    Acknowledged {
        sent: Vec<Acknowledged<Message>>,
        /// Topics that had rejected outputs and accept them again.
        recovered: Vec<String>,
    },
    /// Outputs or a dead letter could not be sent.
    Failed {
        sending: Unsent,
        failure: NotWritten,
    },
    /// Outputs were not sent because those of an earlier record in their lane failed.
    NotSent(Sending<Message>),
    /// This record's dead letter was acknowledged.
    DeadLetterWritten(TaskRef),
    /// A dead letter could not be written.
    DeadLetterFailed {
        letter: DeadLetter<Message>,
        topic: Arc<str>,
        error: ClientError,
    },
}

/// Returns the error of an attempt whose output could not be written.
pub(crate) fn send_error_text(failure: &NotWritten) -> String {
    format!("an output could not be sent to {failure}")
}

/// Notifies the observer that a record's outputs were acknowledged.
pub(crate) fn acknowledge(
    sending: Sending<Message>,
    is_overtaken: bool,
    shared: &Arc<Shared>,
    observer: Option<&dyn Observer>,
) -> Acknowledged<Message> {
    sending.payload.end_sends(None, shared);
    let payload = notify_observer(
        observer,
        &sending.at,
        sending.payload,
        shared,
        |observer, record| observer.done(record),
    );
    Acknowledged {
        sending: Sending { payload, ..sending },
        is_overtaken,
    }
}

/// Notifies the observer of a failed attempt, and attaches the error to the record.
pub(crate) fn fail_attempt(
    sending: Sending<Message>,
    error: &str,
    shared: &Arc<Shared>,
    observer: Option<&dyn Observer>,
) -> Sending<Message> {
    Sending {
        payload: record_failure(&sending.at, sending.payload, error, shared, observer),
        ..sending
    }
}

/// Like [`fail_attempt`], for a record staged for a transaction.
pub(crate) fn record_failure(
    at: &TaskRef,
    payload: Message,
    error: &str,
    shared: &Arc<Shared>,
    observer: Option<&dyn Observer>,
) -> Message {
    payload.end_sends(Some(error), shared);
    let payload = notify_observer(observer, at, payload, shared, |observer, record| {
        observer.failed(record, error);
    });
    payload.with_failure(error, ErrorKind::Failed, shared)
}

/// Calls the observer with a record, and returns the record.
pub(crate) fn notify_observer(
    observer: Option<&dyn Observer>,
    at: &TaskRef,
    payload: Message,
    shared: &Arc<Shared>,
    callback: impl FnOnce(&dyn Observer, &Record),
) -> Message {
    let Some(observer) = observer else {
        return payload;
    };
    let record = Record::new(payload, at, 0, Arc::clone(shared));
    guarded(|| callback(observer, &record));
    record.into_parts().0
}
