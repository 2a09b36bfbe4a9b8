//! The outcome that a handler returns for a record or a batch, and what converts into one.

use std::any::Any;
use std::fmt;
use std::time::Duration;

use keyway_core::{ErrorKind, Symptom};
use keyway_rider::Update;

use crate::api::decode::Undecodable;
use crate::api::displayed::{Displayed, Marks};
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

impl Reason {
    /// The text of the reason.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Formats an error in the alternate form (`{:#}`), in which `anyhow` includes the source chain. The result
    /// [is unavailable](Reason::is_unavailable) if the error is such a reason, or displays one.
    pub fn of(error: impl fmt::Display) -> Self {
        let error = Displayed::of(format_args!("{error:#}"));
        Self {
            is_unavailable: error.marks.is_unavailable,
            ..error.text.into()
        }
    }

    pub(super) fn with_text(self, text: String) -> Self {
        Self {
            text: text.into(),
            ..self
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
    /// retried as with [`Failure::unavailable`], instead of failing permanently.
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
        Marks {
            is_unavailable: self.is_unavailable,
            failure: None,
        }
        .report();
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
/// | a pair of such outputs and an [`Update`] | [`Outcome::SendWith`] |
/// | `Ok(..)` of one of these, or of an `Outcome` | the same as without the `Ok` |
/// | a [`Failure`], or `Err` of one | [`Outcome::Failed`], with the failure's action |
/// | `Err(error)` of any type that converts into a [`Failure`] and has `Display` | [`Outcome::Failed`], with the action of that failure |
///
/// The reason of such an error is what it displays, so sources that it hides stay out of the log.
///
/// Where errors mean different things, choose a [`Failure`] for each:
///
/// ```
/// use std::time::Duration;
/// use keyway::{Failure, Outcome, Record};
///
/// enum ChargeError { Busy, AlreadyCharged, Malformed, WrongKey, Other(String) }
/// # fn charge(_: &Record) -> Result<(), ChargeError> { Ok(()) }
///
/// let handler = |record: &Record| match charge(record) {
///     Ok(()) => Ok(Outcome::Done),
///     Err(ChargeError::AlreadyCharged) => Ok(Outcome::Skip),
///     Err(ChargeError::Busy) => Err(Failure::retry_after(Duration::from_secs(30), "the bank is busy")),
///     Err(ChargeError::Malformed) => Err(Failure::dead_letter("not a valid order")),
///     Err(ChargeError::WrongKey) => Err(Failure::stop("no record can be charged with this key")),
///     Err(ChargeError::Other(error)) => Err(error.into()),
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
    /// The record is done, and these outputs are sent. It is complete once the broker has acknowledged all of them. In each
    /// partition, the outputs of a key have the order of its records. An empty list is [`Outcome::Done`].
    ///
    /// While no broker responds, the outputs wait and the handler is not called again. If the broker rejects one
    /// permanently, the attempt has failed, and the next attempt sends all of them again. Later records of the key may
    /// have run meanwhile. They run again without using an attempt, and must return their outputs again.
    ///
    /// Returned for a whole batch ([`BatchOutcome::All`]), the outputs are sent once for *each* of its records.
    Send(Vec<Output>),
    /// As [`Outcome::Send`], with an update that is applied to the [`RiderState`](crate::RiderState) of the partition when the
    /// record is complete; see [`Outcome::done_with`].
    SendWith(Vec<Output>, Update),
    /// The attempt failed. The [`Failure`] says what follows: by default a retry, after the backoff of the route's
    /// [`Retry`](crate::Retry). Its reason goes to the log, the [`Observer`](crate::Observer) and the dead letter.
    Failed(Failure),
    /// The record is not due yet, and runs again after this delay. Its lane waits. This is no failure: it uses no attempt,
    /// is not logged, and does not count as time lag.
    #[doc(alias("not_before", "snooze"))]
    Postpone(Duration),
    /// The record is skipped, and counts as complete. Return this for records that you ignore: unlike a success, it does not
    /// tell a circuit breaker that the dependency works.
    Skip,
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
        matches!(self, Self::Failed(failure) if failure.uses_attempt())
    }
}

impl From<Undecodable> for Outcome {
    fn from(undecodable: Undecodable) -> Self {
        Failure::from(undecodable).into()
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

impl From<(Output, Update)> for Outcome {
    fn from((output, update): (Output, Update)) -> Self {
        Outcome::SendWith(vec![output], update)
    }
}

impl From<(Vec<Output>, Update)> for Outcome {
    fn from((outputs, update): (Vec<Output>, Update)) -> Self {
        Outcome::SendWith(outputs, update)
    }
}

impl From<(Option<Output>, Update)> for Outcome {
    fn from((output, update): (Option<Output>, Update)) -> Self {
        match output {
            Some(output) => Outcome::SendWith(vec![output], update),
            None => Outcome::DoneWith(update),
        }
    }
}

impl From<()> for Outcome {
    fn from((): ()) -> Self {
        Outcome::Done
    }
}

impl<T: Into<Outcome>, E: Into<Failure> + fmt::Display> From<Result<T, E>> for Outcome {
    fn from(result: Result<T, E>) -> Self {
        result.map_or_else(|error| Failure::returned(error).into(), T::into)
    }
}

/// The outcome of an attempt at a batch, which its handler returns.
///
/// A batch handler may return anything that converts into one:
///
/// | the handler returns | outcome |
/// |---|---|
/// | `()` | all records are done |
/// | a [`Failure`], also within an `Err` or [`Outcome::Failed`] | the batch failed as a whole |
/// | any other [`Outcome`] | the same for all records |
/// | a `Vec<Outcome>`, a `Vec<Result<(), Failure>>` | one for each record, in the order of the records |
/// | `Ok(..)` of one of these | the same as without the `Ok` |
/// | `Err(error)` of any other [error type](Outcome) | the same as for the `Failure` that it converts into |
///
/// When a batch fails as a whole, it is split and retried until the bad record is isolated. The same follows a panic,
/// or a `Vec` that does not have one outcome per record.
///
/// Mark a record as done only if its write is durable. One failed statement aborts a whole SQL transaction, so return its
/// error, and not a `Vec` in which the other records are done.
///
/// A [`Failure`]'s action applies once the bad record is isolated, so only that record becomes a dead letter. No record causes
/// [`Failure::overloaded`], [`Failure::unavailable`] or [`Failure::stop`]: these apply to all at once.
///
/// ```
/// use keyway::{Failure, Outcome, Record, Route};
///
/// # fn insert(_: &[Record]) -> Result<Vec<bool>, std::io::Error> { Ok(Vec::new()) }
/// // One SQL statement inserts the batch, and returns whether each row was inserted.
/// let route = Route::batch_handler(|records: Vec<Record>| {
///     insert(&records).map(|inserted| {
///         let outcomes = inserted.into_iter().map(|inserted| match inserted {
///             true => Outcome::Done,
///             false => Failure::dead_letter("the database rejected this row").into(),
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
    /// The same outcome for every record, without splitting. `All(Failure::dead_letter(..).into())` makes each record a dead
    /// letter, so use it only if no single record has caused the failure.
    All(Outcome),
    /// The batch failed because of a record that the handler can't name. It is split and retried until that record is
    /// isolated, and the [`Failure`]'s action then applies to it alone.
    Failed(Failure),
}

impl BatchOutcome {
    /// Returns true if the outcome of any record [is a failure](Outcome::is_failure).
    pub(crate) fn has_failure(&self) -> bool {
        match self {
            Self::Each(outcomes) => outcomes.iter().any(Outcome::is_failure),
            Self::All(outcome) => outcome.is_failure(),
            Self::Failed(_) => true,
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
            Outcome::Failed(failure) => failure.into(),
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

impl<T: Into<BatchOutcome>, E: Into<Failure> + fmt::Display> From<Result<T, E>> for BatchOutcome {
    fn from(result: Result<T, E>) -> Self {
        result.map_or_else(|error| Failure::returned(error).into(), T::into)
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
}
