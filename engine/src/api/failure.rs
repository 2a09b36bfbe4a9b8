//! The error type for handlers that use `?`: an error plus the action to take.

use std::error::Error;
use std::fmt::{self, Display};
use std::time::Duration;

use crate::api::decode::Undecodable;
use crate::api::outcome::{BatchOutcome, Outcome, Reason};

/// A handler's error, plus the action to take. `?` converts any error into one. The attempt has then failed, and the
/// reason is the error's text with its source chain (`can't reach the bank: connection refused`).
///
/// | created by | effect |
/// |---|---|
/// | `?`, `Failure::from` | a retry, with the backoff of the route's [`Retry`](crate::Retry) policy |
/// | [`Failure::retry_after`] | a retry, after a delay that the handler chooses |
/// | [`Failure::overloaded`], [`Failure::overloaded_for`] | a retry that uses no attempt, and a lower concurrency |
/// | [`Failure::unavailable`] | a retry that uses no attempt, for an outage that no record can cause |
/// | [`Failure::dead_letter`] | the record goes to the route's dead-letter topic |
/// | [`Failure::give_up`] | no retry: the route's [`Retry`](crate::Retry) policy treats the attempts as exhausted |
/// | [`Failure::stop`] | the engine stops |
/// | `?` after [`Record::value_as`](crate::Record::value_as), `key_as` or `json` | as [`Failure::give_up`] |
///
/// Decoding errors are permanent, so they are not retried, unless the codec returns [`Reason::unavailable`].
///
/// ```
/// use std::time::Duration;
/// use keyway::{Failure, Output, Record, Route, decode};
///
/// # #[derive(Debug)] enum BankError { Busy, NoSuchAccount }
/// # impl std::fmt::Display for BankError {
/// #     fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result { write!(f, "{self:?}") }
/// # }
/// # impl std::error::Error for BankError {}
/// # fn debit(_: &str, _: u64) -> Result<(), BankError> { Ok(()) }
/// fn charge(record: &Record) -> Result<Output, Failure> {
///     let customer = record.key_as(decode::Utf8)?;
///     let cents: u64 = record.value_as(decode::Utf8)?.parse().map_err(Failure::dead_letter)?;
///     match debit(&customer, cents) {
///         Err(error @ BankError::Busy) => return Err(Failure::retry_after(Duration::from_secs(30), error)),
///         other => other?,
///     }
///     Ok(Output::to("charged").key_of(record).value("paid"))
/// }
/// let route = Route::handler(charge);
/// ```
///
/// Every type that implements `std::error::Error` converts, and so do `&str`, `String`, `Box<dyn Error + Send + Sync>`
/// and the errors of `anyhow` and `eyre`. A `Box<dyn Error>` that is not `Send` does not, but its text does:
/// `error.to_string()`.
///
/// If one of your errors always needs the same action, define the mapping once. Give it a method, as in
/// `.map_err(BankError::failure)?`. For a type that does not implement `std::error::Error`, write an `impl
/// From<BankError> for Failure`, which `?` uses. An `impl From<BankError> for Outcome` is not used for an `Err`.
///
/// `Failure` implements neither `std::error::Error` nor `Display`: if it did, `?` could not convert every error into it. Its
/// text is [`Failure::reason`], and [`Failure::into_boxed`] makes it a standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    reason: Reason,
    action: Action,
}

/// The action to take after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Retry after this delay; `None` uses the route's backoff.
    Retry(Option<Duration>),
    Overloaded(Option<Duration>),
    Unavailable,
    GiveUp,
    DeadLetter,
    Stop,
}

impl Failure {
    /// Returns a failure that is retried after `delay`. See [`Outcome::retry_after`].
    pub fn retry_after(delay: Duration, error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Retry(Some(delay)))
    }

    /// Returns a rejection by an overloaded dependency. See [`Outcome::Overloaded`].
    pub fn overloaded(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Overloaded(None))
    }

    /// Like [`Failure::overloaded`], with the delay that the dependency asks for, such as its `Retry-After`.
    pub fn overloaded_for(delay: Duration, error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Overloaded(Some(delay)))
    }

    /// Returns the failure for an outage that no record can cause. See [`Outcome::Unavailable`].
    pub fn unavailable(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Unavailable)
    }

    /// Returns a failure after which the record becomes a dead letter. See [`Outcome::DeadLetter`].
    pub fn dead_letter(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::DeadLetter)
    }

    /// Returns a permanent failure, which is not retried. See [`Outcome::GiveUp`].
    #[doc(alias("permanent", "non_retryable"))]
    pub fn give_up(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::GiveUp)
    }

    /// Returns a failure that stops the engine. See [`Outcome::Stop`].
    pub fn stop(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Stop)
    }

    /// Wraps this in a standard error, for middleware that needs one, such as tower's `timeout`. Converting that error, or one
    /// that has it as a source, back into a `Failure` restores the action.
    ///
    /// ```
    /// use keyway::Failure;
    ///
    /// let boxed = Failure::dead_letter("card declined").into_boxed();
    /// assert_eq!(Failure::from(boxed), Failure::dead_letter("card declined"));
    /// ```
    #[doc(alias = "BoxError")]
    pub fn into_boxed(self) -> Box<dyn Error + Send + Sync> {
        Box::new(BoxedFailure(self))
    }

    /// The error's text, with its source chain.
    pub fn reason(&self) -> &Reason {
        &self.reason
    }

    /// Converts a handler's error that only implements `Display`.
    pub(crate) fn of_display(error: impl Display) -> Self {
        let (reason, is_undecodable) = Undecodable::detect(error);
        Self::classified(reason, is_undecodable)
    }

    /// Chooses the action for an error. `is_undecodable` is true if a codec's error is at its root.
    fn classified(reason: Reason, is_undecodable: bool) -> Self {
        let action = match is_undecodable {
            _ if reason.is_unavailable() => Action::Unavailable,
            true => Action::GiveUp,
            false => Action::Retry(None),
        };
        Self { reason, action }
    }

    /// For a failed batch, returns the delay before it is split to isolate the bad record, and the reason.
    pub(crate) fn into_batch_retry(self) -> (Option<Duration>, Reason) {
        let delay = match self.action {
            Action::Retry(delay) | Action::Overloaded(delay) => delay,
            Action::Unavailable => None,
            // The failure is permanent, so the other records need not wait for a backoff.
            Action::GiveUp | Action::DeadLetter | Action::Stop => Some(Duration::ZERO),
        };
        (delay, self.reason)
    }

    fn with_action(self, action: Action) -> Self {
        Self { action, ..self }
    }
}

/// A [`Failure`] on its way through code that expects a standard error.
#[derive(Debug)]
struct BoxedFailure(Failure);

impl Display for BoxedFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.reason.as_str())
    }
}

impl Error for BoxedFailure {}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error: Box<dyn Error + Send + Sync> = error.into();
        let mut reason = Reason::from_formatting(|| format_with_sources(&*error));
        if let Some(BoxedFailure(inner)) =
            source_chain(&*error).find_map(|cause| cause.downcast_ref())
        {
            (reason.kind, reason.symptom) = (inner.reason.kind, inner.reason.symptom);
            return Self {
                reason,
                action: inner.action,
            };
        }
        Self::classified(
            reason,
            source_chain(&*error).any(Undecodable::is_codec_error),
        )
    }
}

/// Converts an error message, such as a codec's, into a retryable failure.
impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        Self::classified(reason, false)
    }
}

impl From<Failure> for Outcome {
    fn from(Failure { reason, action }: Failure) -> Self {
        match action {
            Action::Retry(None) => Outcome::Failed(reason),
            Action::Retry(Some(delay)) => Outcome::RetryAfter(delay, reason),
            Action::Overloaded(delay) => Outcome::Overloaded(delay, reason),
            Action::Unavailable => Outcome::Unavailable(reason),
            Action::GiveUp => Outcome::GiveUp(reason),
            Action::DeadLetter => Outcome::DeadLetter(reason),
            Action::Stop => Outcome::Stop(reason),
        }
    }
}

impl<T: Into<Outcome>> From<Result<T, Failure>> for Outcome {
    fn from(result: Result<T, Failure>) -> Self {
        result.map_or_else(Outcome::from, T::into)
    }
}

impl From<Failure> for BatchOutcome {
    fn from(failure: Failure) -> Self {
        match failure.action {
            Action::Retry(None) => BatchOutcome::Failed(failure.reason),
            Action::Stop | Action::Overloaded(_) | Action::Unavailable => {
                BatchOutcome::All(failure.into())
            }
            Action::Retry(Some(_)) | Action::GiveUp | Action::DeadLetter => {
                BatchOutcome::OneFailed(failure)
            }
        }
    }
}

impl<T: Into<BatchOutcome>> From<Result<T, Failure>> for BatchOutcome {
    fn from(result: Result<T, Failure>) -> Self {
        result.map_or_else(BatchOutcome::from, T::into)
    }
}

/// Maximum number of sources in an error's text. It also bounds a cyclic source chain.
const MAX_SOURCES: usize = 32;

/// Returns the error and its source chain, in order.
fn source_chain<'e>(
    error: &'e (dyn Error + 'static),
) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source()).take(MAX_SOURCES)
}

/// Formats an error and its sources as `a: b: c`. Many errors repeat their source's text in their own; such text
/// appears only once.
fn format_with_sources(error: &(dyn Error + 'static)) -> String {
    let mut text = String::new();
    for cause in source_chain(error).map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.contains(&cause) {
            text.push_str(": ");
            text.push_str(&cause);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An error with its cause.
    #[derive(Debug)]
    struct ChainedError(&'static str, Option<Box<ChainedError>>);

    impl fmt::Display for ChainedError {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for ChainedError {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            let cause = self.1.as_deref()?;
            Some(cause)
        }
    }

    fn chain(texts: &[&'static str]) -> ChainedError {
        let mut texts = texts.iter().rev();
        let last = ChainedError(texts.next().expect("at least one text"), None);
        texts.fold(last, |cause, text| {
            ChainedError(text, Some(Box::new(cause)))
        })
    }

    #[test]
    fn source_chain_is_deduplicated() {
        let text = |texts: &[&'static str]| Failure::from(chain(texts)).reason().to_string();
        assert_eq!(text(&["a", "b", "c"]), "a: b: c");
        assert_eq!(
            text(&["no response: timed out", "timed out"]),
            "no response: timed out"
        );
        assert_eq!(text(&["a", "", "c"]), "a: c");
    }

    /// An error that is its own source.
    #[derive(Debug)]
    struct CyclicError;

    impl fmt::Display for CyclicError {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("round")
        }
    }

    impl Error for CyclicError {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(self)
        }
    }

    #[test]
    fn cyclic_source_chain_terminates() {
        assert_eq!(Failure::from(CyclicError).reason().as_str(), "round");
    }

    #[test]
    fn constructors_map_to_outcomes() {
        let delay = Duration::from_secs(30);
        let cases = [
            (Failure::from("e"), Outcome::Failed("e".into())),
            (
                Failure::retry_after(delay, "e"),
                Outcome::retry_after(delay, "e"),
            ),
            (Failure::dead_letter("e"), Outcome::DeadLetter("e".into())),
            (Failure::give_up("e"), Outcome::GiveUp("e".into())),
            (Failure::stop("e"), Outcome::Stop("e".into())),
            // When failures are nested, the outermost action wins.
            (
                Failure::dead_letter(Failure::stop("e")),
                Outcome::DeadLetter("e".into()),
            ),
        ];
        for (failure, outcome) in cases {
            assert_eq!(Outcome::from(failure), outcome);
        }
    }

    /// The error of a middleware.
    #[derive(Debug, thiserror::Error)]
    #[error("layer")]
    struct Layer(#[source] Box<dyn Error + Send + Sync>);

    #[test]
    fn boxed_failure_keeps_its_action() {
        let delay = Duration::from_secs(3);
        let constructors: [&dyn Fn(&'static str) -> Failure; 7] = [
            &Failure::from,
            &|text| Failure::retry_after(delay, text),
            &|text| Failure::overloaded_for(delay, text),
            &Failure::unavailable,
            &Failure::dead_letter,
            &Failure::give_up,
            &Failure::stop,
        ];
        for new in constructors {
            assert_eq!(Failure::from(new("x").into_boxed()), new("x"));
            assert_eq!(Failure::from(Layer(new("x").into_boxed())), new("layer: x"));
        }
    }

    #[test]
    fn batch_failure_conversions() {
        let failed = BatchOutcome::from(Failure::from("e"));
        assert_eq!(failed, BatchOutcome::Failed("e".into()));
        let stop = BatchOutcome::from(Failure::stop("e"));
        assert_eq!(stop, BatchOutcome::All(Outcome::Stop("e".into())));
        let dead = Failure::dead_letter("e");
        assert_eq!(
            BatchOutcome::from(dead.clone()),
            BatchOutcome::OneFailed(dead)
        );
    }
}
