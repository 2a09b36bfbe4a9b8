//! The outcome that a handler returns for a record or a batch, and what converts into one.

use std::any::Any;
use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use keyway_core::ErrorKind;
use keyway_core::internal::Symptom;
use keyway_rider::Update;

use crate::api::decode::Undecodable;
use crate::api::failure::Failure;
use crate::api::output::Output;
use crate::base::panics::panic_text;

/// An error message for the log, the [`Observer`](crate::Observer) and the dead letter. Converts from a `&str` or a
/// `String`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Reason {
    text: Box<str>,
    is_unavailable: bool,
    /// How the call has ended.
    pub(crate) kind: ErrorKind,
    pub(crate) symptom: Option<Symptom>,
}

thread_local! {
    /// True if this thread has formatted an unavailable [`Reason`] within the current [`Reason::from_formatting`].
    static HAS_FORMATTED_UNAVAILABLE: Cell<bool> = const { Cell::new(false) };
}

impl Reason {
    /// The text of the reason.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Formats an error in the alternate form (`{:#}`), in which `anyhow` includes the source chain. The result
    /// [is unavailable](Reason::is_unavailable) if the error is such a reason, or displays one.
    pub fn of(error: impl fmt::Display) -> Self {
        Self::from_formatting(|| format!("{error:#}"))
    }

    /// Returns the text that `format` makes of an error. An error that only implements `Display` can't be downcast, but
    /// formatting it also formats the reason that it wraps.
    pub(crate) fn from_formatting(format: impl FnOnce() -> String) -> Self {
        let outer = HAS_FORMATTED_UNAVAILABLE.replace(false);
        let text = format();
        let is_unavailable = HAS_FORMATTED_UNAVAILABLE.replace(outer);
        Self {
            is_unavailable,
            ..text.into()
        }
    }

    pub(crate) fn panicked(panic: Box<dyn Any + Send>) -> Self {
        Self {
            kind: ErrorKind::Panicked,
            ..panic_text(panic).into()
        }
    }

    pub(crate) fn timed_out(text: String) -> Self {
        Self {
            kind: ErrorKind::TimedOut,
            ..text.into()
        }
    }

    /// Returns a codec's error for "try later": something that it needs is down, such as a schema registry. The record is
    /// retried as with [`Outcome::Unavailable`], instead of failing permanently.
    #[doc(alias("transient", "retryable"))]
    pub fn unavailable(error: impl fmt::Display) -> Self {
        Self {
            is_unavailable: true,
            ..Self::of(error)
        }
    }

    /// Returns true if this was created by [`Reason::unavailable`].
    pub fn is_unavailable(&self) -> bool {
        self.is_unavailable
    }

    #[cfg(feature = "serde")]
    pub(crate) fn append(&mut self, more: impl fmt::Display) {
        self.text = format!("{}{more}", self.text).into();
    }

    /// Puts `context` and a colon before the text, and keeps [`Reason::is_unavailable`].
    #[must_use]
    pub fn context(self, context: impl fmt::Display) -> Self {
        Self {
            text: format!("{context}: {}", self.text).into(),
            ..self
        }
    }
}

impl From<&str> for Reason {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl From<String> for Reason {
    fn from(message: String) -> Self {
        Self {
            text: message.into(),
            is_unavailable: false,
            kind: ErrorKind::Failed,
            symptom: None,
        }
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> Self {
        reason.text.into()
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_unavailable {
            HAS_FORMATTED_UNAVAILABLE.set(true);
        }
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

/// The outcome of an attempt at a record, which its handler returns.
///
/// A handler may return anything that converts into one. A panic counts as a failed attempt.
///
/// | the handler returns | outcome |
/// |---|---|
/// | `()` | [`Outcome::Done`] |
/// | an [`Output`], a `Vec` of them | [`Outcome::Send`] |
/// | an `Option<Output>` | the same, or [`Outcome::Done`] for `None`: a filter |
/// | `Ok(..)` of one of these, or of an `Outcome` | the same as without the `Ok` |
/// | `Err(error)` of any type with `Display` | [`Outcome::Failed`] with the error's text |
/// | `Err(error)` that is, or displays, a [`Reason::unavailable`] | [`Outcome::Unavailable`] |
/// | `Err(error)` whose root cause is [`Undecodable`](crate::decode::Undecodable) | [`Outcome::GiveUp`] |
/// | `Err(failure)` of a [`Failure`] | the failure's action: a retry, a dead letter, a permanent failure or a stop |
///
/// In a handler that returns `Result<(), MyError>` every other error is a failed attempt. An `impl From<MyError> for Outcome`
/// is **not** used there. Where errors mean different things, return `Result<(), Failure>`, or turn the error into an outcome
/// in the handler:
///
/// ```
/// use std::time::Duration;
/// use keyway::{Outcome, Record};
///
/// # #[derive(Debug)]
/// enum ChargeError { Busy, AlreadyCharged, Malformed, WrongKey, Other(String) }
///
/// impl ChargeError {
///     fn outcome(self) -> Outcome {
///         match self {
///             Self::Busy => Outcome::retry_after(Duration::from_secs(30), "the bank is busy"),
///             Self::AlreadyCharged => Outcome::Skip,
///             Self::Malformed => Outcome::DeadLetter("not a valid order".into()),
///             Self::WrongKey => Outcome::Stop("no record can be charged with this key".into()),
///             Self::Other(error) => Outcome::Failed(error.into()),
///         }
///     }
/// }
/// # fn charge(_: &Record) -> Result<(), ChargeError> { Ok(()) }
///
/// let handler = |record: &Record| match charge(record) {
///     Ok(()) => Outcome::Done,
///     Err(error) => error.outcome(),
/// };
/// # let _ = keyway::Route::handler(handler);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The record was processed successfully, and is complete.
    Done,
    /// The record is done, and this update is applied to the [`RiderState`](crate::RiderState) of its partition; see
    /// [`Outcome::done_with`].
    DoneWith(Update),
    /// The record is done, and these outputs are sent. It is complete once the broker has acknowledged all of them. Its lane
    /// waits until then, so that the outputs of a key have the order of its records. An empty list is [`Outcome::Done`].
    ///
    /// While no broker responds, the outputs wait and the handler is not called again. If the broker rejects one
    /// permanently, the attempt has failed, and the next attempt sends all of them again.
    ///
    /// Returned for a whole batch ([`BatchOutcome::All`]), the outputs are sent once for *each* of its records.
    Send(Vec<Output>),
    /// As [`Outcome::Send`], with an update that is applied to the [`RiderState`](crate::RiderState) of the partition when the
    /// record is complete; see [`Outcome::done_with`].
    SendWith(Vec<Output>, Update),
    /// The attempt failed, without an error message, and is retried. Only the record's lane waits for it.
    Retry {
        /// The delay before the next attempt; `None` uses the backoff of the route's [`Retry`](crate::Retry).
        after: Option<Duration>,
    },
    /// The attempt failed, and is retried after the backoff of the route's [`Retry`](crate::Retry). The reason goes to
    /// the log, the [`Observer`](crate::Observer) and the dead letter.
    Failed(Reason),
    /// As [`Outcome::Failed`], with a delay that the handler chooses; see [`Outcome::retry_after`].
    RetryAfter(Duration, Reason),
    /// The dependency rejected the call because of its load, as with HTTP 429. The route lowers its concurrency, and
    /// the record runs again after a short backoff plus this delay.
    ///
    /// No attempt is used, and the circuit breaker does not count it. But if one record is rejected again and again
    /// while nearly all others succeed, each further rejection is a failed attempt.
    #[doc(alias("throttled", "TooManyRequests", "429"))]
    Overloaded(Option<Duration>, Reason),
    /// The record is not due yet, and runs again after this delay. Its lane waits. This is no failure: it uses no attempt,
    /// is not logged, and does not count as time lag.
    #[doc(alias("not_before", "snooze"))]
    Postpone(Duration),
    /// The record can't be tried, because something that it needs is down, such as a schema registry. It runs again after
    /// a second, for as long as that takes: no attempt is used, so it never becomes a dead letter and is never put on
    /// hold. Unlike [`Outcome::Postpone`], this is logged and counts as time lag.
    ///
    /// Use it only for errors that no record can cause, since such a record would block its key forever.
    Unavailable(Reason),
    /// The attempt failed permanently, so it is not retried. The route's [`Retry`](crate::Retry) decides what follows,
    /// as after a last attempt. By default the record is put on hold: [`Exhausted::Hold`](crate::Exhausted::Hold).
    #[doc(alias = "PermanentFailure")]
    GiveUp(Reason),
    /// The attempt failed, and the record is written to the route's dead-letter topic
    /// ([`Route::dead_letters`](crate::Route::dead_letters)). It is complete once the broker has acknowledged the dead
    /// letter, and its lane waits until then. On a route without such a topic the record is put on hold.
    DeadLetter(Reason),
    /// The record is skipped, and counts as complete. Return this for records that you ignore: unlike a success, it does not
    /// tell a circuit breaker that the dependency works.
    Skip,
    /// The engine stops. The record stays incomplete, and runs again after the next start.
    Stop(Reason),
    /// Internal: a stream returns the record to the engine as if it had never started.
    #[doc(hidden)]
    #[non_exhaustive]
    NotTaken,
    /// Internal: the record goes to the ordered stream, and its lane continues.
    #[doc(hidden)]
    #[non_exhaustive]
    Streamed,
}

impl Outcome {
    /// Returns the outcome of a record that is done and changes the state of its partition. `update` is an
    /// [`RiderState::Update`](crate::RiderState::Update) of the state that
    /// [`Builder::rider_state`](crate::Builder::rider_state) keeps. It is applied when the record is complete, so that the
    /// rider of a commit always agrees with its offset and hole map.
    ///
    /// Returned for a whole batch ([`BatchOutcome::All`]), the update is applied once for *each* of its records. To apply it
    /// once for the batch, give it to one record with [`BatchOutcome::Each`].
    pub fn done_with<U: Send + Sync + 'static>(update: U) -> Self {
        Self::DoneWith(Update::new(update))
    }

    /// Returns the outcome of a failed attempt that is retried after `delay`, such as a `Retry-After` from a busy
    /// service. The attempt counts like any other, so it may be the record's last.
    pub fn retry_after(delay: Duration, reason: impl Into<Reason>) -> Self {
        Self::RetryAfter(delay, reason.into())
    }

    /// Returns true if the handler processed the record successfully.
    pub(crate) fn is_done(&self) -> bool {
        matches!(
            self,
            Self::Done | Self::DoneWith(_) | Self::Send(_) | Self::SendWith(..)
        )
    }

    /// Returns true if the outcome uses an attempt, or gives the record up.
    #[inline]
    pub(crate) fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::Retry { .. }
                | Self::Failed(_)
                | Self::RetryAfter(..)
                | Self::GiveUp(_)
                | Self::DeadLetter(_)
        )
    }
}

impl From<Undecodable> for Outcome {
    fn from(undecodable: Undecodable) -> Self {
        Failure::of_display(undecodable).into()
    }
}

impl From<Output> for Outcome {
    fn from(output: Output) -> Self {
        Outcome::Send(vec![output])
    }
}

impl From<Vec<Output>> for Outcome {
    fn from(outputs: Vec<Output>) -> Self {
        Outcome::Send(outputs)
    }
}

/// Sends the output, if there is one. The record is done in both cases: a filter.
impl From<Option<Output>> for Outcome {
    fn from(output: Option<Output>) -> Self {
        output.map_or(Outcome::Done, Outcome::from)
    }
}

impl From<()> for Outcome {
    fn from((): ()) -> Self {
        Outcome::Done
    }
}

impl<E: fmt::Display> From<Result<(), E>> for Outcome {
    fn from(result: Result<(), E>) -> Self {
        match result {
            Ok(()) => Outcome::Done,
            Err(error) => Failure::of_display(error).into(),
        }
    }
}

impl<E: fmt::Display> From<Result<Output, E>> for Outcome {
    fn from(result: Result<Output, E>) -> Self {
        result.map(Outcome::from).into()
    }
}

impl<E: fmt::Display> From<Result<Option<Output>, E>> for Outcome {
    fn from(result: Result<Option<Output>, E>) -> Self {
        result.map(Outcome::from).into()
    }
}

impl<E: fmt::Display> From<Result<Vec<Output>, E>> for Outcome {
    fn from(result: Result<Vec<Output>, E>) -> Self {
        result.map(Outcome::from).into()
    }
}

impl<E: fmt::Display> From<Result<Outcome, E>> for Outcome {
    fn from(result: Result<Outcome, E>) -> Self {
        result.unwrap_or_else(|error| Failure::of_display(error).into())
    }
}

/// The outcome of an attempt at a batch, which its handler returns.
///
/// A batch handler may return anything that converts into one:
///
/// | the handler returns | outcome |
/// |---|---|
/// | `()` | all records are done |
/// | an [`Outcome`] | the same for all records |
/// | a `Vec<Outcome>`, a `Vec<Result<(), Failure>>` | one for each record, in the order of the records |
/// | `Ok(..)` of one of these | the same as without the `Ok` |
/// | `Err(error)` of any type with `Display` | the batch failed as a whole |
///
/// When a batch fails as a whole, it is split and retried until the bad record is isolated. The same follows a panic,
/// or a `Vec` that does not have one outcome per record.
///
/// Mark a record as done only if its write is durable. One failed statement aborts a whole SQL transaction, so return its
/// error, and not a `Vec` in which the other records are done.
///
/// An `Err` of a [`Failure`] splits the batch too. A dead letter, for example, is written once the bad record is
/// isolated.
///
/// ```
/// use keyway::{Outcome, Record, Route};
///
/// # fn insert(_: &[Record]) -> Result<Vec<bool>, std::io::Error> { Ok(Vec::new()) }
/// // One SQL statement inserts the batch, and returns whether each row was inserted.
/// let route = Route::batch_handler(|records: Vec<Record>| {
///     insert(&records).map(|inserted| {
///         let outcomes = inserted.into_iter().map(|inserted| match inserted {
///             true => Outcome::Done,
///             false => Outcome::DeadLetter("the database rejected this row".into()),
///         });
///         outcomes.collect::<Vec<_>>()
///     })
/// });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BatchOutcome {
    /// One outcome for each record, in the order of the records.
    Each(Vec<Outcome>),
    /// The same outcome for every record. With [`Outcome::Retry`] the batch is retried without splitting, since the
    /// handler knows that no single record caused the failure.
    All(Outcome),
    /// The batch failed as a whole. It is split and retried until the bad record is isolated.
    Failed(Reason),
    /// The batch failed because of one unidentified record. As with [`BatchOutcome::Failed`], splitting isolates that
    /// record, and the [`Failure`]'s action then applies to it alone.
    OneFailed(Failure),
}

impl BatchOutcome {
    /// Returns true if the outcome of any record [is a failure](Outcome::is_failure).
    pub(crate) fn has_failure(&self) -> bool {
        match self {
            Self::Each(outcomes) => outcomes.iter().any(Outcome::is_failure),
            Self::All(outcome) => outcome.is_failure(),
            Self::Failed(_) | Self::OneFailed(_) => true,
        }
    }
}

impl From<()> for BatchOutcome {
    fn from((): ()) -> Self {
        BatchOutcome::All(Outcome::Done)
    }
}

impl From<Outcome> for BatchOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Failed(reason) => BatchOutcome::Failed(reason),
            outcome => BatchOutcome::All(outcome),
        }
    }
}

impl From<Vec<Outcome>> for BatchOutcome {
    fn from(outcomes: Vec<Outcome>) -> Self {
        BatchOutcome::Each(outcomes)
    }
}

impl From<Vec<Result<(), Failure>>> for BatchOutcome {
    fn from(results: Vec<Result<(), Failure>>) -> Self {
        BatchOutcome::Each(results.into_iter().map(Outcome::from).collect())
    }
}

impl<E: fmt::Display> From<Result<Vec<Result<(), Failure>>, E>> for BatchOutcome {
    fn from(result: Result<Vec<Result<(), Failure>>, E>) -> Self {
        result.map_or_else(|error| Failure::of_display(error).into(), Self::from)
    }
}

impl<E: fmt::Display> From<Result<(), E>> for BatchOutcome {
    fn from(result: Result<(), E>) -> Self {
        result.map(|()| Outcome::Done).into()
    }
}

impl<E: fmt::Display> From<Result<Outcome, E>> for BatchOutcome {
    fn from(result: Result<Outcome, E>) -> Self {
        match result {
            Ok(outcome) => outcome.into(),
            // Don't convert through `Outcome`, which would fail the whole batch permanently for one undecodable record.
            Err(error) => Failure::of_display(error).into(),
        }
    }
}

impl<E: fmt::Display> From<Result<Vec<Outcome>, E>> for BatchOutcome {
    fn from(result: Result<Vec<Outcome>, E>) -> Self {
        match result {
            Ok(outcomes) => outcomes.into(),
            Err(error) => Failure::of_display(error).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_results_convert() {
        assert_eq!(Outcome::from(()), Outcome::Done);
        assert_eq!(Outcome::from(Ok::<(), &str>(())), Outcome::Done);
        assert_eq!(
            Outcome::from(Ok::<Outcome, &str>(Outcome::Skip)),
            Outcome::Skip
        );
        assert_eq!(
            Outcome::from(Err::<(), _>("no route")),
            Outcome::Failed("no route".into())
        );
        assert_eq!(BatchOutcome::from(()), BatchOutcome::All(Outcome::Done));
        assert_eq!(
            BatchOutcome::from(Err::<(), _>("no route")),
            BatchOutcome::Failed("no route".into())
        );
        assert_eq!(
            BatchOutcome::from(Err::<Vec<Outcome>, _>("no route")),
            BatchOutcome::Failed("no route".into())
        );
    }

    #[test]
    fn batch_retry_does_not_split() {
        let wait = Outcome::Retry {
            after: Some(Duration::from_secs(3)),
        };
        assert_eq!(BatchOutcome::from(wait.clone()), BatchOutcome::All(wait));
        assert_eq!(
            BatchOutcome::from(Outcome::Failed("bad".into())),
            BatchOutcome::Failed("bad".into())
        );
    }
}
