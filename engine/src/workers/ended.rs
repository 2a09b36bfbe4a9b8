//! The end of an attempt: what a handler's outcome means for the log, the observer and the core.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{ErrorKind, Finished, TaskRef, Verdict};
use keyway_rider::Update;

use crate::build_error::FOR_EVER;
use crate::context::Shared;
use crate::floods::{Line, log};
use crate::observer::Observer;
use crate::outcome::Outcome;
use crate::output::{self, Output};
use crate::panics::{PANICKED, caught, guarded};
use crate::record::{Message, Record};
use crate::runbook;
use crate::trace::{OpenSpan, Traced};

/// The end of an attempt.
#[derive(Debug)]
pub(super) enum Ended {
    Done,
    DoneWith(Update),
    /// Done once these are sent.
    Outputs(Vec<Output>, Option<Update>),
    Skipped,
    /// The record goes back from a stream, and no attempt is spent.
    NotTaken,
    Failed {
        /// The delay that the handler chose; `None` for that of the route.
        after: Option<Duration>,
        error: String,
    },
    /// The call did not return an outcome.
    BrokenOff {
        error: String,
    },
    GivenUp {
        error: String,
    },
    DeadLetter {
        error: String,
    },
    Stop {
        reason: String,
    },
}

impl From<Outcome> for Ended {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Done => Ended::Done,
            Outcome::DoneWith(update) => Ended::DoneWith(update),
            Outcome::Send(outputs) if outputs.is_empty() => Ended::Done,
            Outcome::SendWith(outputs, update) if outputs.is_empty() => Ended::DoneWith(update),
            Outcome::Send(outputs) => Ended::Outputs(outputs, None),
            Outcome::SendWith(outputs, update) => Ended::Outputs(outputs, Some(update)),
            Outcome::Skip => Ended::Skipped,
            Outcome::NotTaken => Ended::NotTaken,
            Outcome::Retry { after } => Ended::Failed {
                after,
                error: "the handler asked for another attempt".to_owned(),
            },
            Outcome::Failed(reason) => Ended::Failed {
                after: None,
                error: reason.into(),
            },
            Outcome::RetryAfter(delay, reason) => Ended::Failed {
                after: Some(delay),
                error: reason.into(),
            },
            Outcome::GiveUp(reason) => Ended::GivenUp {
                error: reason.into(),
            },
            Outcome::DeadLetter(reason) => Ended::DeadLetter {
                error: reason.into(),
            },
            Outcome::Stop(reason) => Ended::Stop {
                reason: reason.into(),
            },
        }
    }
}

impl Ended {
    /// Returns the end of a call that panicked, ran out of time or was dropped. The text is the engine's own.
    pub(super) fn failed(error: String) -> Self {
        Ended::BrokenOff { error }
    }

    /// Tells the log and the observer, and makes the result for the core. Gives back the block that the record was lent.
    #[inline]
    pub(super) fn finish(
        self,
        at: TaskRef,
        record: Record,
        observer: Option<&dyn Observer>,
    ) -> (Finished<Message>, Arc<Shared>) {
        let is_traced = record.is_traced();
        if let (Ended::Done, None, false) = (&self, observer, is_traced) {
            // Nobody is told, which is how most records of a fast handler end.
            let (payload, shared) = record.into_parts();
            let verdict = done(payload, None, &shared);
            return (Finished { at, verdict }, shared);
        }
        let mut ended = self.without_loops(&record);
        match is_traced.then(|| record.replace_spans(None)).flatten() {
            Some(Traced::Attempt(attempt)) => ended.announce_in(&attempt, observer, &record),
            _ => ended.announce(observer, &record),
        }
        let (payload, shared) = record.into_parts();
        let verdict = ended.verdict(payload, &shared);
        (Finished { at, verdict }, shared)
    }

    /// Stops the engine in place of sending outputs that would come back to this group as records, without end.
    fn without_loops(self, record: &Record) -> Self {
        let reason = match &self {
            Ended::Outputs(outputs, _) => record.loop_of(outputs),
            _ => None,
        };
        reason.map_or(self, |reason| Ended::Stop { reason })
    }

    /// Announces the end inside the attempt's span, records a failure there, and begins the spans of outputs.
    fn announce_in(
        &mut self,
        attempt: &OpenSpan,
        observer: Option<&dyn Observer>,
        record: &Record,
    ) {
        let entered = caught(|| attempt.span().enter());
        self.announce(observer, record);
        guarded(|| drop(entered));
        match self {
            Ended::Done | Ended::DoneWith(_) | Ended::Skipped => {}
            Ended::Outputs(outputs, _) => guarded(|| attempt.begin_sends(record, outputs)),
            Ended::Failed { error, .. } => attempt.fail("failed", error),
            Ended::BrokenOff { error } => match kind_of(error) {
                ErrorKind::Failed => attempt.fail("failed", error),
                ErrorKind::TimedOut => attempt.fail("timed_out", error),
                ErrorKind::Panicked => attempt.fail("panicked", error),
            },
            Ended::NotTaken => attempt.fail("abandoned", "the stream gave the record back"),
            Ended::GivenUp { error } => attempt.fail("given_up", error),
            Ended::DeadLetter { error } => attempt.fail("dead_letter", error),
            Ended::Stop { reason } => attempt.fail("stopped", reason),
        }
    }

    /// Writes the log line and calls the observer, before the result is reported. Both run code of the application,
    /// whose panics do not change the result.
    fn announce(&self, observer: Option<&dyn Observer>, record: &Record) {
        match (self, observer) {
            (Ended::Done | Ended::DoneWith(_) | Ended::Skipped, None) => {}
            // The writer reports the record as done once they are sent.
            (Ended::Outputs(..), _) if !record.stages_outputs() => {}
            (Ended::Outputs(..), None) | (Ended::NotTaken, _) => {}
            (Ended::Done | Ended::DoneWith(_) | Ended::Outputs(..), Some(observer)) => {
                guarded(|| observer.done(record));
            }
            (Ended::Skipped, Some(observer)) => guarded(|| observer.skipped(record)),
            (
                Ended::Failed { error, .. }
                | Ended::BrokenOff { error }
                | Ended::GivenUp { error }
                | Ended::DeadLetter { error },
                _,
            ) => guarded(|| {
                log!(
                    record.is_news(Line::Failed, error),
                    warn,
                    topic = record.topic(),
                    partition = %format_args!("{}-{}", record.topic(), record.partition()),
                    offset = record.offset(),
                    key = record.logged_key(),
                    attempt = record.attempt(),
                    error,
                    runbook = runbook::A_KEY_FAILS,
                    "an attempt has failed"
                );
                tell_failed(observer, record, error);
            }),
            (Ended::Stop { reason }, _) => guarded(|| {
                tracing::error!(
                    topic = record.topic(),
                    partition = %format_args!("{}-{}", record.topic(), record.partition()),
                    offset = record.offset(),
                    key = record.logged_key(),
                    attempt = record.attempt(),
                    reason,
                    runbook = runbook::ENDED,
                    "the handler stops the engine"
                );
                tell_failed(observer, record, reason);
            }),
        }
    }

    /// Turns the end into a verdict for the core. The payload of a finished record is dropped here, on the worker.
    fn verdict(self, payload: Message, shared: &Shared) -> Verdict<Message> {
        let noted =
            |payload: Message, error: &str| payload.with_failure(error, ErrorKind::Failed, shared);
        match self {
            Ended::Done => done(payload, None, shared),
            Ended::DoneWith(update) => done(payload, Some(update), shared),
            Ended::Outputs(outputs, update) => {
                let bytes = output::weight(&outputs);
                // Outputs to a topic that refuses them stay out of the transaction, or it would fail for the other records.
                let is_staged =
                    shared.stages_outputs() && shared.outlets().refusal(&outputs).is_none();
                let payload = payload.with_outputs(outputs);
                match is_staged {
                    true => Verdict::Staged {
                        payload,
                        update,
                        bytes,
                    },
                    false => Verdict::Outputs {
                        payload,
                        update,
                        bytes,
                    },
                }
            }
            Ended::Skipped => Verdict::Skipped,
            Ended::NotTaken => Verdict::Returned { payload },
            Ended::Failed { after, error } => Verdict::Failed {
                payload: noted(payload, &error),
                // A delay that never ends would put the record on hold, which the handler has not asked for.
                after: after.map(|after| after.min(FOR_EVER)),
            },
            Ended::BrokenOff { error } => Verdict::Failed {
                payload: payload.with_failure(&error, kind_of(&error), shared),
                after: None,
            },
            Ended::GivenUp { error } => Verdict::GiveUp {
                payload: noted(payload, &error),
            },
            Ended::DeadLetter { error } => Verdict::DeadLetter {
                payload: noted(payload, &error),
            },
            Ended::Stop { reason } => Verdict::Stop { payload, reason },
        }
    }
}

/// The bytes for which a kept record counts as outputs. Above 0, so that a transaction that is too slow can be halved.
const KEPT_BYTES: u32 = 64;

/// Returns the verdict on a record that is done without outputs.
#[inline]
fn done(payload: Message, update: Option<Update>, shared: &Shared) -> Verdict<Message> {
    match shared.keeps_done() {
        true => Verdict::Staged {
            payload: payload.with_outputs(Vec::new()),
            update,
            bytes: KEPT_BYTES,
        },
        false => update.map_or(Verdict::Done, Verdict::DoneWith),
    }
}

/// The beginning of the error of an attempt that ran out of time.
pub(super) const TIMED_OUT: &str = "took longer than";

/// Returns the way in which a call was broken off, by the engine's own text for it.
fn kind_of(error: &str) -> ErrorKind {
    match error {
        _ if error.starts_with(PANICKED) => ErrorKind::Panicked,
        _ if error.starts_with(TIMED_OUT) => ErrorKind::TimedOut,
        _ => ErrorKind::Failed,
    }
}

fn tell_failed(observer: Option<&dyn Observer>, record: &Record, error: &str) {
    if let Some(observer) = observer {
        observer.failed(record, error);
    }
}
