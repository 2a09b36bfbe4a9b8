//! The client's message and what travels with it between the core, the workers and the writer.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyway_core::{AttemptError, ErrorKind, Lens};

use crate::context::Shared;
use crate::kafka::{NativeRecord, Timestamp};
use crate::output::Output;
use crate::trace::{OpenSpan, Traced};

/// The payload that the core carries for a record.
///
/// A record starts out owned. It becomes shared when a handler takes records by value: the worker then keeps
/// a reference of its own, to give back to the core if the attempt fails.
pub(crate) enum Message {
    Owned(NativeRecord),
    Shared(Arc<SharedRecord>),
}

/// A message with several owners, and what travels beside it.
pub(crate) struct SharedRecord {
    native: NativeRecord,
    aside: Mutex<Aside>,
}

#[derive(Default)]
struct Aside {
    failures: Option<Box<Failures>>,
    /// The handler's outputs, on their way to the writer.
    outputs: Vec<Output>,
    spans: Option<Box<Traced>>,
}

/// The failed attempts at a record, as far as its dead letter and the status tell of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failures {
    /// Milliseconds since 1970.
    pub(crate) first_at: i64,
    pub(crate) last_at: i64,
    /// The error of the last attempt.
    pub(crate) error: Arc<str>,
    kind: ErrorKind,
}

/// Most bytes kept of an error's text: enough for a person, and little enough for a million records that wait.
const LONGEST_ERROR: usize = 4_096;

/// Most bytes of an error in the status, and all that is kept where there are no dead letters: a few lines.
const LONGEST_SHOWN_ERROR: usize = 512;

/// Most bytes shown of a key: enough for a few UUIDs.
const LONGEST_SHOWN_KEY: usize = 128;

/// Returns as much of an error as the status shows.
pub(crate) fn shown_error(error: &str) -> &str {
    shortened(error, LONGEST_SHOWN_ERROR)
}

impl Message {
    /// Returns the functions with which the core reads a message for the status.
    pub(crate) fn lens(shows_keys: bool) -> Lens<Self> {
        Lens {
            timestamp: |message| message.native().timestamp().map(Timestamp::millis),
            error: |message| {
                let Failures {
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
            key: match shows_keys {
                true => |message| message.key_text().map(Into::into),
                false => |_| None,
            },
        }
    }

    /// Returns the key for a log line, if keys are shown.
    pub(crate) fn logged_key(&self, shared: &Shared) -> Option<String> {
        shared.logs_keys().then(|| self.key_text())?
    }

    /// Returns the beginning of the key as text. Control characters and bytes that are not UTF-8 are escaped.
    pub(super) fn key_text(&self) -> Option<String> {
        let key = self.key()?;
        let mut text = String::new();
        for chunk in key[..key.len().min(LONGEST_SHOWN_KEY)].utf8_chunks() {
            for c in chunk.valid().chars() {
                match c.is_control() {
                    true => text.extend(c.escape_debug()),
                    false => text.push(c),
                }
            }
            text.extend(chunk.invalid().escape_ascii().map(char::from));
        }
        if key.len() > LONGEST_SHOWN_KEY {
            text.push_str("..");
        }
        Some(text)
    }

    pub(super) fn native(&self) -> &NativeRecord {
        match self {
            Message::Owned(native) => native,
            Message::Shared(shared) => &shared.native,
        }
    }

    pub(crate) fn topic_name(&self) -> &str {
        self.native().topic_name()
    }

    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.native().key()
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
        headers.find(|(its, _)| *its == name.as_bytes())?.1
    }

    pub(crate) fn into_shared(self) -> Arc<SharedRecord> {
        match self {
            Message::Owned(native) => Arc::new(SharedRecord {
                native,
                aside: Mutex::default(),
            }),
            Message::Shared(shared) => shared,
        }
    }

    /// Returns the same message once more. An owned one is copied: sharing each in advance would cost every record an
    /// allocation.
    pub(super) fn share_or_copy(&self) -> Self {
        Message::Shared(match self {
            Message::Owned(native) => Message::Owned(native.copy()).into_shared(),
            Message::Shared(shared) => Arc::clone(shared),
        })
    }

    /// Copies the record out of its fetched batch, unless that is done or the application still has the record.
    pub(crate) fn detach(&mut self) {
        let native = match self {
            Message::Owned(native) => Some(native),
            Message::Shared(shared) => Arc::get_mut(shared).map(|shared| &mut shared.native),
        };
        if let Some(native) = native.filter(|native| native.is_in_batch()) {
            *native = native.copy();
        }
    }

    /// Notes a failed attempt, for the status and the record's dead letter.
    pub(crate) fn with_failure(self, error: &str, kind: ErrorKind, member: &Shared) -> Self {
        let at = member.clock().wall_millis();
        let error = match member.keeps_failures() {
            true => shortened(error, LONGEST_ERROR),
            false => shown_error(error),
        };
        let shared = self.into_shared();
        {
            let failures = &mut lock(&shared.aside).failures;
            let first_at = failures.as_ref().map_or(at, |failures| failures.first_at);
            *failures = Some(Box::new(Failures {
                first_at,
                last_at: at,
                error: error.into(),
                kind,
            }));
        }
        Message::Shared(shared)
    }

    /// The failed attempts that were noted; `None` without one.
    pub(crate) fn failures(&self) -> Option<Failures> {
        match self {
            Message::Owned(_) => None,
            Message::Shared(shared) => lock(&shared.aside).failures.as_deref().cloned(),
        }
    }

    /// Attaches the outputs of the record's handler.
    pub(crate) fn with_outputs(self, outputs: Vec<Output>) -> Self {
        let shared = self.into_shared();
        lock(&shared.aside).outputs = outputs;
        Message::Shared(shared)
    }

    /// Calls `read` with the attached outputs.
    pub(crate) fn read_outputs<T>(&self, read: impl FnOnce(&[Output]) -> T) -> T {
        match self {
            Message::Owned(_) => read(&[]),
            Message::Shared(shared) => read(&lock(&shared.aside).outputs),
        }
    }

    /// Changes the outputs that [`Message::with_outputs`] has attached.
    pub(crate) fn change_outputs(&self, change: impl FnOnce(&mut Vec<Output>)) {
        if let Message::Shared(shared) = self {
            change(&mut lock(&shared.aside).outputs);
        }
    }

    /// Sets the open spans of a shared message, and returns those that it had.
    pub(super) fn replace_spans(&self, spans: Option<Traced>) -> Option<Traced> {
        let Message::Shared(shared) = self else {
            return None;
        };
        std::mem::replace(&mut lock(&shared.aside).spans, spans.map(Box::new)).map(|had| *had)
    }

    /// The span of the running attempt.
    pub(super) fn attempt_span(&self) -> Option<Arc<OpenSpan>> {
        let Message::Shared(shared) = self else {
            return None;
        };
        match lock(&shared.aside).spans.as_deref()? {
            Traced::Attempt(span) => Some(Arc::clone(span)),
            Traced::Sends(_) => None,
        }
    }

    /// Ends the spans of the outputs, with an error if they were not sent.
    pub(crate) fn end_sends(&self, error: Option<&str>, member: &Shared) {
        if let Some(Traced::Sends(sends)) = member.tracer().and_then(|_| self.replace_spans(None)) {
            sends.into_iter().for_each(|send| send.end_send(error));
        }
    }

    /// Detaches the outputs.
    pub(crate) fn take_outputs(&self) -> Vec<Output> {
        match self {
            Message::Owned(_) => Vec::new(),
            Message::Shared(shared) => std::mem::take(&mut lock(&shared.aside).outputs),
        }
    }
}

fn lock(aside: &Mutex<Aside>) -> MutexGuard<'_, Aside> {
    // No code of the application runs under the lock.
    aside.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the longest beginning of `text` that has at most `most` bytes.
fn shortened(text: &str, most: usize) -> &str {
    let mut end = text.len().min(most);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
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
    fn a_message_is_as_small_as_the_clients_record() {
        assert_eq!(size_of::<Message>(), size_of::<NativeRecord>());
    }
}
