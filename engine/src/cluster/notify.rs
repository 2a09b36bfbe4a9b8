//! Reports write results to the core and to the observer.

use std::sync::Arc;

use keyway_core::{ErrorKind, Sending, TaskRef};

use crate::api::context::Shared;
use crate::api::observer::Observer;
use crate::api::record::{Message, Record};
use crate::base::panics::guarded;
use crate::kafka::NotWritten;

/// Returns the error of an attempt whose output could not be written.
pub(crate) fn send_error_text(failure: &NotWritten) -> String {
    format!("an output could not be sent to {failure}")
}

/// Notifies the observer that a record is done or skipped, and returns the record.
pub(crate) fn notify_done(
    observer: Option<&dyn Observer>,
    at: &TaskRef,
    payload: Message,
    is_skipped: bool,
    shared: &Arc<Shared>,
) -> Message {
    notify_observer(observer, at, payload, shared, |observer, record| {
        if is_skipped {
            observer.skipped(record);
        } else {
            observer.done(record);
        }
    })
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
