//! The Kafka message and its attachments, as passed between the core, the workers and the writer.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyway_core::{AttemptError, ErrorKind, OverloadHooks, PayloadAccessors, Prefetch};
use keyway_offsets::KeySelector;

use crate::api::context::Shared;
use crate::api::failure::{Failure, FailureAction};
use crate::api::outcome::{Outcome, Reason};
use crate::api::output::PackedOutputs;
use crate::api::trace::{OpenSpan, Traced};
pub(crate) use crate::base::error_text::shown_error;
use crate::base::error_text::stored_error;
use crate::kafka::{NativeRecord, Timestamp};

/// The payload that the core carries for a record.
///
/// A record starts out owned. It becomes shared when a handler takes records by value: the worker then keeps
/// a reference of its own, to give back to the core if the attempt fails.
pub(crate) enum Message {
    Owned(NativeRecord),
    Shared(Arc<SharedRecord>),
}

/// A reference-counted message with its attachments.
pub(crate) struct SharedRecord {
    native: NativeRecord,
    attachments: Mutex<Attachments>,
}

#[derive(Default)]
struct Attachments {
    failures: Option<Box<FailureSummary>>,
    /// Set if the handler has skipped the record, which may still have to run again.
    is_skipped: bool,
    /// The handler's outputs, on their way to the writer.
    outputs: PackedOutputs,
    /// Set once any attempt has returned outputs.
    had_outputs: bool,
    spans: Option<Box<Traced>>,
    /// An outcome from an ordered stream, until the record's rerun returns it.
    nack: Option<Box<Outcome>>,
    /// The max rows of the record's next flush, once one with it has failed.
    max_flush_rows: Option<NonZeroU32>,
    /// With `per_key`: the hash of what orders the record.
    history_key: u64,
}

impl SharedRecord {
    pub(crate) fn replace_nack(&self, nack: Option<Outcome>) -> Option<Outcome> {
        std::mem::replace(&mut lock(&self.attachments).nack, nack.map(Box::new)).map(|nack| *nack)
    }
}

/// A summary of a record's failed attempts, for its dead letter and the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailureSummary {
    /// The time of the first failure, in milliseconds since the Unix epoch.
    pub(crate) first_at: i64,
    pub(crate) last_at: i64,
    /// The error of the last attempt.
    pub(crate) error: Arc<str>,
    kind: ErrorKind,
    /// Set if the handler itself gave the record up in the last attempt.
    pub(crate) permanent: Option<FailureAction>,
}

/// Maximum bytes of a key that are shown: enough for a few UUIDs.
const MAX_SHOWN_KEY_BYTES: usize = 128;

/// The error in the dead letter of an expired record.
const EXPIRED: &str = "the record expired before it could start";

/// The error of a record that is blamed for crashes.
const CRASHED: &str = "the process crashed each time this record ran alone";

impl Message {
    /// Returns the accessors through which the core reads a message's timestamp, error and key for the status.
    pub(crate) fn accessors(shows_keys: bool) -> PayloadAccessors<Self> {
        PayloadAccessors {
            timestamp: Self::timestamp,
            error: |message| {
                let FailureSummary {
                    first_at,
                    error: text,
                    kind,
                    ..
                } = message.failures()?;
                Some(AttemptError {
                    text,
                    kind,
                    first_at,
                })
            },
            key: if shows_keys {
                |message| message.key_text().map(Into::into)
            } else {
                |_| None
            },
        }
    }

    /// Returns the accessors for the core's shedding.
    pub(crate) fn overload_hooks() -> OverloadHooks<Self> {
        OverloadHooks {
            same_key: |one, other| one.key().is_some() && one.key() == other.key(),
            mark_expired: |message, at| {
                message.with_failure_at(EXPIRED.into(), ErrorKind::Failed, at)
            },
        }
    }

    /// Records that the message was blamed for crashes at this Unix time in milliseconds.
    pub(crate) fn with_crashes(self, at: i64) -> Self {
        self.with_failure_at(CRASHED.into(), ErrorKind::Failed, at)
    }

    /// Returns the key for a log line, if keys are shown.
    pub(crate) fn logged_key(&self, shared: &Shared) -> Option<String> {
        shared.logs_keys().then(|| self.key_text())?
    }

    pub(super) fn key_text(&self) -> Option<String> {
        self.key().map(shown_key)
    }

    pub(crate) fn native(&self) -> &NativeRecord {
        match self {
            Message::Owned(native) => native,
            Message::Shared(shared) => &shared.native,
        }
    }

    pub(crate) fn topic_name(&self) -> &str {
        self.native().topic_name()
    }

    pub(crate) fn timestamp(&self) -> Option<i64> {
        self.native().timestamp().map(Timestamp::millis)
    }

    /// Like [`Self::timestamp`], but `None` for a negative one, which says nothing about the record's age. Kafka has -1 for none.
    pub(crate) fn plausible_timestamp(&self) -> Option<i64> {
        self.timestamp().filter(|millis| *millis >= 0)
    }

    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.native().key()
    }

    /// See [`NativeRecord::ordering_hash`].
    pub(crate) fn ordering_hash(selector: &KeySelector, message: &Self) -> Option<u64> {
        message.native().ordering_hash(selector)
    }

    /// Returns a message's [tenant](KeySelector::tenant).
    pub(crate) fn tenant<'m>(selector: &KeySelector, message: &'m Self) -> Option<&'m [u8]> {
        selector.tenant(message.key(), |name| message.native().last_header(name))
    }

    pub(crate) fn value(&self) -> Option<&[u8]> {
        self.native().value()
    }

    /// Names and values of the headers; `None` when they can't be read.
    pub(crate) fn raw_headers(
        &self,
    ) -> Option<impl Iterator<Item = (&[u8], Option<&[u8]>)> + use<'_>> {
        Some(self.native().header_source().ok()?.iter())
    }

    /// The value of the first header with this name, unless it is null.
    pub(crate) fn raw_header(&self, name: &str) -> Option<&[u8]> {
        let mut headers = self.raw_headers()?;
        headers
            .find(|(header_name, _)| *header_name == name.as_bytes())?
            .1
    }

    /// Prefetches what [`Prefetch::prefetch`] has to read.
    #[inline]
    pub(crate) fn prefetch_shared(&self) {
        if let Message::Shared(shared) = self {
            crate::kafka::prefetch_value(&**shared);
        }
    }

    pub(crate) fn into_shared(self) -> Arc<SharedRecord> {
        match self {
            Message::Owned(native) => Arc::new(SharedRecord {
                native,
                attachments: Mutex::default(),
            }),
            Message::Shared(shared) => shared,
        }
    }

    /// Returns a second handle to the message. An owned message is copied, because sharing every message up front would
    /// cost each record an allocation.
    pub(super) fn share_or_copy(&self) -> Self {
        Message::Shared(match self {
            Message::Owned(native) => Message::Owned(native.copy()).into_shared(),
            Message::Shared(shared) => Arc::clone(shared),
        })
    }

    /// Copies the record out of its fetch buffer, unless it is already detached or the application still holds it.
    pub(crate) fn detach(&mut self) {
        let native = match self {
            Message::Owned(native) => Some(native),
            Message::Shared(shared) => Arc::get_mut(shared).map(|shared| &mut shared.native),
        };
        if let Some(native) = native.filter(|native| native.is_in_batch()) {
            *native = native.copy();
        }
    }

    /// Records a failed attempt, for the status and the record's dead letter.
    pub(crate) fn with_failure(self, error: &str, kind: ErrorKind, member: &Shared) -> Self {
        let at = member.clock().wall_millis();
        let error = if member.keeps_long_errors() {
            stored_error(error).into()
        } else {
            shown_error(error).into()
        };
        self.with_failure_at(error, kind, at)
    }

    /// Records a call that has failed for this reason.
    pub(crate) fn with_reason(self, reason: &Reason, member: &Shared) -> Self {
        self.with_failure(reason.as_str(), reason.kind, member)
    }

    /// Records a call whose handler has given the record up.
    pub(crate) fn with_permanent_failure(self, failure: &Failure, member: &Shared) -> Self {
        let shared = self.with_reason(failure.reason(), member).into_shared();
        if let Some(failures) = &mut lock(&shared.attachments).failures {
            failures.permanent = Some(failure.action());
        }
        Message::Shared(shared)
    }

    fn with_failure_at(self, error: Arc<str>, kind: ErrorKind, at: i64) -> Self {
        let shared = self.into_shared();
        {
            let failures = &mut lock(&shared.attachments).failures;
            let first_at = failures.as_ref().map_or(at, |failures| failures.first_at);
            *failures = Some(Box::new(FailureSummary {
                first_at,
                last_at: at,
                error,
                kind,
                permanent: None,
            }));
        }
        Message::Shared(shared)
    }

    pub(crate) fn with_history_key(self, key: u64) -> Self {
        let shared = self.into_shared();
        lock(&shared.attachments).history_key = key;
        Message::Shared(shared)
    }

    pub(crate) fn history_key(&self) -> u64 {
        match self {
            Message::Owned(_) => 0,
            Message::Shared(shared) => lock(&shared.attachments).history_key,
        }
    }

    pub(crate) fn max_flush_rows(&self) -> u32 {
        let rows = match self {
            Message::Owned(_) => None,
            Message::Shared(shared) => lock(&shared.attachments).max_flush_rows,
        };
        rows.map_or(u32::MAX, NonZeroU32::get)
    }

    /// Lowers [`Self::max_flush_rows`]. A stream's records are all shared.
    pub(crate) fn limit_flush_rows(&self, rows: Option<u32>) {
        if let (Message::Shared(shared), Some(rows)) = (self, rows) {
            let rows = NonZeroU32::new(rows.min(self.max_flush_rows()));
            lock(&shared.attachments).max_flush_rows = rows;
        }
    }

    pub(crate) fn take_nack(&self) -> Option<Outcome> {
        match self {
            Message::Owned(_) => None,
            Message::Shared(shared) => shared.replace_nack(None),
        }
    }

    /// Marks the record as skipped by the handler.
    pub(crate) fn with_skip(self) -> Self {
        let shared = self.into_shared();
        lock(&shared.attachments).is_skipped = true;
        Message::Shared(shared)
    }

    pub(crate) fn is_skipped(&self) -> bool {
        matches!(self, Message::Shared(shared) if lock(&shared.attachments).is_skipped)
    }

    /// Removes the mark of [`Message::with_skip`], and returns true if it was set.
    pub(crate) fn take_skipped(&self) -> bool {
        match self {
            Message::Owned(_) => false,
            Message::Shared(shared) => std::mem::take(&mut lock(&shared.attachments).is_skipped),
        }
    }

    /// The recorded failed attempts; `None` if there were none.
    pub(crate) fn failures(&self) -> Option<FailureSummary> {
        match self {
            Message::Owned(_) => None,
            Message::Shared(shared) => lock(&shared.attachments).failures.as_deref().cloned(),
        }
    }

    /// Attaches the outputs of the record's handler.
    pub(crate) fn with_outputs(self, outputs: PackedOutputs) -> Self {
        let had_outputs = outputs.len() > 0;
        let native = match self {
            Message::Owned(native) => native,
            Message::Shared(shared) => {
                let mut attachments = lock(&shared.attachments);
                attachments.outputs = outputs;
                attachments.had_outputs |= had_outputs;
                drop(attachments);
                return Message::Shared(shared);
            }
        };
        let attachments = Mutex::new(Attachments {
            outputs,
            had_outputs,
            ..Attachments::default()
        });
        Message::Shared(Arc::new(SharedRecord {
            native,
            attachments,
        }))
    }

    pub(super) fn had_outputs(&self) -> bool {
        matches!(self, Message::Shared(shared) if lock(&shared.attachments).had_outputs)
    }

    /// Calls `read` with the attached outputs.
    pub(crate) fn read_outputs<T>(&self, read: impl FnOnce(&PackedOutputs) -> T) -> T {
        match self {
            Message::Owned(_) => read(&PackedOutputs::default()),
            Message::Shared(shared) => read(&lock(&shared.attachments).outputs),
        }
    }

    /// Changes the outputs that [`Message::with_outputs`] has attached.
    pub(crate) fn change_outputs(&self, change: impl FnOnce(&mut PackedOutputs)) {
        if let Message::Shared(shared) = self {
            change(&mut lock(&shared.attachments).outputs);
        }
    }

    /// Replaces the open spans of a shared message, and returns the previous ones.
    pub(super) fn replace_spans(&self, spans: Option<Traced>) -> Option<Traced> {
        let Message::Shared(shared) = self else {
            return None;
        };
        std::mem::replace(&mut lock(&shared.attachments).spans, spans.map(Box::new))
            .map(|previous| *previous)
    }

    /// The span of the running attempt.
    pub(super) fn attempt_span(&self) -> Option<Arc<OpenSpan>> {
        let Message::Shared(shared) = self else {
            return None;
        };
        match lock(&shared.attachments).spans.as_deref()? {
            Traced::Attempt(span) => Some(Arc::clone(span)),
            Traced::Sends(_) => None,
        }
    }

    /// Ends the tracing spans of the record's outputs, with an error if they were not sent.
    pub(crate) fn end_sends(&self, error: Option<&str>, member: &Shared) {
        if let Some(Traced::Sends(sends)) = member.tracer().and_then(|_| self.replace_spans(None)) {
            sends.into_iter().for_each(|send| send.end_send(error));
        }
    }

    /// Removes and returns the attached outputs.
    pub(crate) fn take_outputs(&self) -> PackedOutputs {
        match self {
            Message::Owned(_) => PackedOutputs::default(),
            Message::Shared(shared) => std::mem::take(&mut lock(&shared.attachments).outputs),
        }
    }
}

/// Returns the beginning of a key as text. Control characters and bytes that are not UTF-8 are escaped.
pub(crate) fn shown_key(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key[..key.len().min(MAX_SHOWN_KEY_BYTES)].utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() {
                text.extend(c.escape_debug());
            } else {
                text.push(c);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    if key.len() > MAX_SHOWN_KEY_BYTES {
        text.push_str("..");
    }
    text
}

fn lock(attachments: &Mutex<Attachments>) -> MutexGuard<'_, Attachments> {
    // No application code runs under this lock, so poisoning can be ignored.
    attachments.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Prefetch for Message {
    #[inline]
    fn prefetch(&self) {
        self.native().prefetch();
    }

    #[inline]
    fn prefetch_data(&self) {
        self.native().prefetch_payload();
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let native = self.native();
        write!(
            f,
            "Message({}/{}/{})",
            native.topic_name(),
            native.partition(),
            native.offset()
        )
    }
}

impl From<NativeRecord> for Message {
    fn from(native: NativeRecord) -> Self {
        Message::Owned(native)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_adds_no_size_to_native_record() {
        assert_eq!(size_of::<Message>(), size_of::<NativeRecord>());
    }
}
