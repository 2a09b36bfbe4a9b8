//! The error type for handlers that use `?`: an error plus the action to take.

use std::error::Error;
use std::fmt::{self, Display};
use std::time::Duration;

use keyway_core::Symptom;

use self::FailureAction as Action;
use crate::api::displayed::{Displayed, Marks};
use crate::api::outcome::{BatchOutcome, Outcome, Reason};

/// The delay after a conflict of a database transaction. The other transaction has committed, so a retry can succeed at once,
/// but the delay limits the work wasted on a contended row.
pub(crate) const CONFLICT_DELAY: Duration = Duration::from_millis(100);

/// The 4xx statuses that the record does not cause. An ingress responds 404 during a deployment, a gateway 401 while a token is
/// rotated, and a server 409 while it still processes the first request with the same idempotency key.
const TRANSIENT_STATUSES: [u16; 7] = [401, 403, 404, 405, 408, 409, 425];

/// The max delay that an HTTP server can request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// A handler's error, plus the action to take. `?` converts any error into one. The attempt has then failed, and the
/// reason is the error's text with its source chain (`can't reach the bank: connection refused`).
///
/// | created by | effect |
/// |---|---|
/// | `?`, `Failure::from` | a retry, with the backoff of the route's [`Retry`](crate::Retry) policy |
/// | [`Failure::http_status`] | what the status and its `Retry-After` call for |
/// | [`Failure::connect_failed`], [`Failure::connection_lost`] | a retry that uses no attempt while the dependency restarts |
/// | [`Failure::retry_after`] | a retry, after a delay that the handler chooses |
/// | [`Failure::overloaded`], [`Failure::overloaded_for`] | a retry that uses no attempt, and a lower concurrency |
/// | [`Failure::unavailable`] | a retry that uses no attempt, for an outage that no record can cause |
/// | [`Failure::dead_letter`] | the record goes to the route's dead-letter topic |
/// | [`Failure::give_up`] | no retry: the route's [`Retry`](crate::Retry) policy treats the attempts as exhausted |
/// | [`Failure::stop`] | the engine stops |
/// | `?` after [`Record::value_as`](crate::Record::value_as), `key_as` or `json` | as [`Failure::give_up`] |
///
/// Decoding errors are permanent, so they are not retried, unless the codec returns [`Reason::unavailable`]. They are found
/// anywhere in an error's source chain, and so is a [boxed failure](Failure::into_boxed).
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
/// From<BankError> for Failure`, which `?` uses, and so does a handler that returns the error.
///
/// `Failure` implements neither `std::error::Error` nor `Display`: with the first, `?` could not convert every error into it,
/// and with the second, `anyhow!(failure)` would compile and lose the action. Its text is [`Failure::reason`], and [`Failure::into_boxed`] makes it a standard error.
/// To trace a function that returns one, use `#[instrument(skip_all, err(Debug))]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    reason: Reason,
    action: FailureAction,
}

/// What follows a [`Failure`], for code that inspects one. The constructor that each variant names has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureAction {
    /// A retry after the route's backoff, or after the delay of [`Failure::retry_after`].
    Retry(Option<Duration>),
    /// [`Failure::overloaded`], or [`Failure::overloaded_for`] with its delay.
    Overloaded(Option<Duration>),
    /// [`Failure::unavailable`].
    Unavailable,
    /// A conflict of a database transaction, as `keyway-receipts` reports it. The record runs again after 100 ms, and
    /// uses no attempt.
    #[non_exhaustive]
    Conflict {
        /// True if one record of a batch may have caused it.
        splits_batch: bool,
    },
    /// [`Failure::give_up`].
    GiveUp,
    /// [`Failure::dead_letter`].
    DeadLetter,
    /// [`Failure::stop`].
    Stop,
    /// The record is put on hold without a call, by [`Causal::require_stamps`](crate::Causal::require_stamps).
    Hold,
}

impl Failure {
    /// Returns the failure for an HTTP error response, as `keyway run` does. A `retry_after` of zero is ignored, and one
    /// above five minutes is cut to that.
    ///
    /// | status | effect |
    /// |---|---|
    /// | 429, or 503 with `retry_after` | as [`Failure::overloaded`] |
    /// | 503 without it | overload while other calls succeed, unless it is rare. Otherwise as 502 |
    /// | 502 or 504 without it | as a lost [connection](Failure::connection) |
    /// | 401, 403, 404, 405, 408, 409, 425, and any other 2xx, 3xx or 5xx | a retry |
    /// | any other, such as 400 or 422 | as [`Failure::give_up`] |
    ///
    /// ```
    /// use keyway::Failure;
    ///
    /// assert_eq!(Failure::http_status(422, None, "no such account"), Failure::give_up("no such account"));
    /// ```
    #[doc(alias("StatusCode", "error_for_status"))]
    pub fn http_status(
        status: u16,
        retry_after: Option<Duration>,
        error: impl Into<Failure>,
    ) -> Self {
        // An overloaded server can't want an immediate retry.
        let delay = retry_after.filter(|delay| !delay.is_zero());
        let (delay, failure) = (delay.map(|delay| delay.min(MAX_RETRY_AFTER)), error.into());
        match (status, delay) {
            (429, _) | (503, Some(_)) => failure.with_action(Action::Overloaded(delay)),
            (503, None) => failure.with_symptom(Symptom::Bare503),
            (502 | 504, None) => failure.with_symptom(Symptom::Gateway),
            _ if matches!(status, 200..=399 | 500..=599)
                || TRANSIENT_STATUSES.contains(&status) =>
            {
                failure.with_action(Action::Retry(delay))
            }
            _ => failure.with_action(Action::GiveUp),
        }
    }

    /// Returns the failure for a connection that was refused or lost, with any protocol. `is_refused` is true if connecting
    /// has failed, so that nothing was sent. Don't use it for a timeout of the response.
    ///
    /// The record is retried. With a [circuit breaker](crate::Route::circuit), even one that stays closed, this saves its
    /// attempts during a restart of the dependency:
    ///
    /// - A refusal uses no attempt, unless other calls keep succeeding on a route without [tenants](crate::Tenants). Only this
    ///   record's host is down then.
    /// - A lost connection uses none for up to two minutes, while other records fail too and none succeeds.
    ///
    /// ```
    /// use std::io::Write;
    /// use std::net::TcpStream;
    /// use keyway::{Failure, Record};
    ///
    /// fn forward(record: &Record) -> Result<(), Failure> {
    ///     let mut stream = TcpStream::connect("localhost:2003").map_err(Failure::connect_failed)?;
    ///     stream.write_all(record.value().unwrap_or_default()).map_err(Failure::connection_lost)
    /// }
    /// ```
    #[doc(alias("ConnectionRefused", "ConnectionReset", "is_connect"))]
    pub fn connection(is_refused: bool, error: impl Into<Failure>) -> Self {
        error.into().with_symptom(if is_refused {
            Symptom::NotSent
        } else {
            Symptom::CutOff
        })
    }

    /// Returns the failure for a connection that could not be opened, so that nothing was sent. See [`Failure::connection`].
    pub fn connect_failed(error: impl Into<Failure>) -> Self {
        Self::connection(true, error)
    }

    /// Returns the failure for a connection that broke, so that the request may have arrived. See [`Failure::connection`].
    pub fn connection_lost(error: impl Into<Failure>) -> Self {
        Self::connection(false, error)
    }

    /// Returns a failure that is retried after `delay`, instead of the route's backoff. The attempt counts like any other, so
    /// it may be the record's last.
    pub fn retry_after(delay: Duration, error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Retry(Some(delay)))
    }

    /// Returns a rejection by an overloaded dependency, as with HTTP 429. The route lowers its concurrency, and the record
    /// runs again after a short backoff.
    ///
    /// No attempt is used, and the circuit breaker does not count it. But if one record is rejected again and again
    /// while nearly all others succeed, each further rejection is a failed attempt.
    #[doc(alias("throttled", "TooManyRequests", "429"))]
    pub fn overloaded(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Overloaded(None))
    }

    /// Like [`Failure::overloaded`], with the delay that the dependency asks for, such as its `Retry-After`.
    pub fn overloaded_for(delay: Duration, error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Overloaded(Some(delay)))
    }

    /// Returns the failure for an outage, such as that of a schema registry. The record runs again after a second, for as
    /// long as that takes: no attempt is used, so it never becomes a dead letter and is never put on hold. Unlike
    /// [`Outcome::Postpone`], this is logged and counts as time lag.
    ///
    /// Use it only for errors that no record can cause, since such a record would block its key forever.
    pub fn unavailable(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Unavailable)
    }

    /// Returns a failure after which the record is written to the route's dead-letter topic
    /// ([`Route::dead_letters`](crate::Route::dead_letters)). It is complete once the broker has acknowledged the dead
    /// letter, and its lane waits until then. On a route without such a topic the record is put on hold.
    pub fn dead_letter(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::DeadLetter)
    }

    /// Returns a permanent failure, which is not retried. The route's [`Retry`](crate::Retry) decides what follows, as after a
    /// last attempt. By default the record is put on hold: [`Exhausted::Hold`](crate::Exhausted::Hold).
    #[doc(alias("permanent", "non_retryable"))]
    pub fn give_up(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::GiveUp)
    }

    /// Returns a failure that stops the engine. The record stays incomplete, and runs again after the next start.
    pub fn stop(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Stop)
    }

    pub(crate) fn hold(error: impl Into<Failure>) -> Self {
        error.into().with_action(Action::Hold)
    }

    /// Wraps this in a standard error, for middleware that needs one, such as tower's `timeout`. Converting that error, or one
    /// that has it as a source, back into a `Failure` restores the action. So does a handler that returns either.
    ///
    /// ```
    /// use keyway::Failure;
    ///
    /// let boxed = Failure::dead_letter("card declined").into_boxed();
    /// assert_eq!(Failure::from(boxed), Failure::dead_letter("card declined"));
    /// ```
    #[doc(alias = "BoxError")]
    pub fn into_boxed(self) -> Box<dyn Error + Send + Sync> {
        Box::new(BoxedFailure(FailureSource(self)))
    }

    /// The error's text, with its source chain.
    pub fn reason(&self) -> &Reason {
        &self.reason
    }

    /// What follows this failure.
    pub fn action(&self) -> FailureAction {
        self.action
    }

    /// Returns true if the failure uses an attempt, or gives the record up.
    pub(crate) fn uses_attempt(&self) -> bool {
        matches!(
            self.action,
            Action::Retry(_) | Action::GiveUp | Action::DeadLetter
        )
    }

    #[cfg(feature = "serde")]
    pub(crate) fn reason_mut(&mut self) -> &mut Reason {
        &mut self.reason
    }

    /// Converts an error that a handler has returned. Its text is what it displays, since a hidden source may quote the record.
    pub(crate) fn returned(error: impl Into<Failure> + Display) -> Self {
        let displayed = Displayed::of(format_args!("{error:#}"));
        let failure = error.into();
        // A wrapper of `anyhow` may display causes that are not its sources.
        if displayed.marks.is_unavailable && !failure.has_own_action() {
            return Reason::unavailable(displayed.text).into();
        }
        // `anyhow` displays all sources, even those that repeat a text.
        let text = failure.reason.as_str();
        let rest = displayed.text.strip_prefix(text);
        if rest.is_some_and(|rest| rest.split(": ").all(|cause| text.contains(cause))) {
            return failure;
        }
        failure.with_text(displayed)
    }

    /// Returns this failure with the text of an error that has wrapped it. A failure with which the text ends is the root cause,
    /// whatever the error's source is.
    fn with_text(self, wrapper: Displayed) -> Self {
        let is_root = |shown: &Self| {
            wrapper.text.ends_with(shown.reason.as_str())
                && shown.has_own_action()
                && !shown.is_outranked(wrapper.marks.is_unavailable)
        };
        let failure = match wrapper.marks.failure {
            Some(shown) if is_root(&shown) => shown,
            _ => self,
        };
        Self {
            reason: failure.reason.with_text(wrapper.text),
            ..failure
        }
    }

    /// An outer error that reports an outage, such as that of a fallback codec, outranks a decode error.
    fn is_outranked(&self, by_outage: bool) -> bool {
        by_outage && self.action == Action::GiveUp && !self.reason.is_unavailable()
    }

    /// Returns true if this failure means more than any other error.
    fn has_own_action(&self) -> bool {
        self.action != Action::Retry(None) || self.reason.symptom.is_some()
    }

    /// Returns the failure of each record of a batch that is split to isolate its bad record.
    pub(crate) fn into_batch_retry(self) -> Self {
        let delay = match self.action {
            Action::Retry(delay) | Action::Overloaded(delay) => delay,
            Action::Unavailable => None,
            Action::Conflict { .. } => Some(CONFLICT_DELAY),
            // The failure is permanent, so the other records need not wait for a backoff.
            Action::GiveUp | Action::DeadLetter | Action::Stop | Action::Hold => {
                Some(Duration::ZERO)
            }
        };
        self.with_action(Action::Retry(delay))
    }

    pub(crate) fn into_conflict(self, splits_batch: bool) -> Self {
        self.with_action(Action::Conflict { splits_batch })
    }

    fn with_symptom(mut self, symptom: Symptom) -> Self {
        self.reason.symptom = Some(symptom);
        self.with_action(Action::Retry(None))
    }

    pub(crate) fn with_action(self, action: Action) -> Self {
        Self { action, ..self }
    }
}

/// A [`Failure`] on its way through code that expects a standard error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct BoxedFailure(#[source] FailureSource);

/// The root cause of a [`BoxedFailure`] and of an [`Undecodable`](crate::decode::Undecodable). They have it as their source, since
/// `anyhow`, `io::Error` and `#[error(transparent)]` hide the error that they wrap, and expose only its sources.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) struct FailureSource(pub(super) Failure);

impl Display for FailureSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Marks {
            is_unavailable: false,
            failure: Some(self.0.clone()),
        }
        .report();
        self.0.reason.fmt(f)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error: Box<dyn Error + Send + Sync> = error.into();
        let displayed = display_with_sources(&*error);
        let wrapped = source_chain(&*error).find_map(|cause| cause.downcast_ref());
        let failure = match wrapped {
            Some(FailureSource(inner)) if !inner.is_outranked(displayed.marks.is_unavailable) => {
                inner.clone()
            }
            // The text follows.
            _ if displayed.marks.is_unavailable => Reason::unavailable("").into(),
            _ => Reason::from("").into(),
        };
        failure.with_text(displayed)
    }
}

/// Converts an error message, such as a codec's, into a retryable failure.
impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        let action = if reason.is_unavailable() {
            Action::Unavailable
        } else {
            Action::Retry(None)
        };
        Self { reason, action }
    }
}

impl From<Failure> for Outcome {
    fn from(failure: Failure) -> Self {
        Outcome::Failed(failure)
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
            Action::Stop
            | Action::Overloaded(_)
            | Action::Unavailable
            | Action::Conflict {
                splits_batch: false,
            } => BatchOutcome::All(failure.into()),
            Action::Retry(_)
            | Action::GiveUp
            | Action::DeadLetter
            | Action::Hold
            | Action::Conflict { .. } => BatchOutcome::Failed(failure),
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
fn display_with_sources(error: &(dyn Error + 'static)) -> Displayed {
    let mut all = Displayed::default();
    for mut cause in source_chain(error).map(Displayed::of) {
        if all.text.is_empty() {
            all.text = cause.text;
        } else if !all.text.contains(&cause.text) {
            all.text.push_str(": ");
            all.text.push_str(&cause.text);
        } else {
            // The text does not end with this one.
            cause.marks.failure = None;
        }
        all.marks = all.marks.and_then(cause.marks);
    }
    all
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

    #[test]
    fn action_survives_anyhow() {
        let constructors: [fn(&'static str) -> Failure; 5] = [
            Failure::give_up,
            Failure::stop,
            Failure::unavailable,
            Failure::overloaded,
            Failure::connection_lost,
        ];
        for new in constructors {
            let wrapped = || anyhow::anyhow!(new("declined").into_boxed());
            for convert in [Failure::from, Failure::returned] {
                assert_eq!(convert(wrapped()), new("declined"));
                assert_eq!(
                    convert(wrapped().context("can't charge")),
                    new("can't charge: declined")
                );
                // Its text alone has no action.
                assert_eq!(
                    convert(anyhow::anyhow!(wrapped().to_string())),
                    Failure::from("declined")
                );
            }
        }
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
    fn outermost_action_wins() {
        assert_eq!(
            Failure::dead_letter(Failure::stop("e")),
            Failure::dead_letter("e")
        );
    }

    #[test]
    fn http_statuses_map_to_actions() {
        let seconds = |count| Some(Duration::from_secs(count));
        let retried = [301, 307, 401, 403, 404, 405, 408, 409, 425, 500, 599];
        let cases: [(&[u16], _, _, _); 9] = [
            (&retried, None, Action::Retry(None), None),
            (
                &[408, 500, 502],
                seconds(7),
                Action::Retry(seconds(7)),
                None,
            ),
            (
                &[502, 504],
                None,
                Action::Retry(None),
                Some(Symptom::Gateway),
            ),
            (&[503], None, Action::Retry(None), Some(Symptom::Bare503)),
            (
                &[503],
                seconds(0),
                Action::Retry(None),
                Some(Symptom::Bare503),
            ),
            (&[429], None, Action::Overloaded(None), None),
            (
                &[429, 503],
                seconds(7),
                Action::Overloaded(seconds(7)),
                None,
            ),
            (
                &[429],
                Some(Duration::MAX),
                Action::Overloaded(seconds(300)),
                None,
            ),
            (
                &[0, 101, 400, 410, 413, 422, 999],
                seconds(7),
                Action::GiveUp,
                None,
            ),
        ];
        for (statuses, retry_after, action, symptom) in cases {
            for &status in statuses {
                let failure = Failure::http_status(status, retry_after, "e");
                assert_eq!(
                    (failure.action, failure.reason.symptom),
                    (action, symptom),
                    "{status}"
                );
            }
        }
    }

    #[test]
    fn plain_errors_have_no_symptom() {
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        assert_eq!(Failure::from(refused).reason.symptom, None);
    }

    /// The error of a middleware.
    #[derive(Debug, thiserror::Error)]
    #[error("layer")]
    struct Layer(#[source] Box<dyn Error + Send + Sync>);

    #[test]
    fn boxed_failure_keeps_its_action() {
        let delay = Duration::from_secs(3);
        let constructors: [&dyn Fn(&'static str) -> Failure; 9] = [
            &|text| Failure::connection(true, text),
            &|text| Failure::http_status(503, None, text),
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
        assert_eq!(stop, BatchOutcome::All(Outcome::Failed(Failure::stop("e"))));
        let dead = Failure::dead_letter("e");
        assert_eq!(BatchOutcome::from(dead.clone()), BatchOutcome::Failed(dead));
    }
}
