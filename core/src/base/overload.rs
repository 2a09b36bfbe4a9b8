//! Overload control: how many calls a route's dependency can take, and which records wait or are shed.
//!
//! ```text
//!   reports --> `suspects`: whose rejection? -----> `rejections` --.
//!          '--> `latency` (on request) ----------------------------+--> `limit`: may another call start?
//!
//!   a lane's first record --> `shedding`: delayed, expired or superseded?
//! ```
//!
//! A route without rejections, slow failures or a policy only counts its successes.

use std::time::Duration;

use super::retry::Exhausted;
use super::work::Verdict;

/// Why a record was returned as [`Verdict::Failed`] although nothing is wrong with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushback {
    /// The dependency rejected the call because of its load.
    Overloaded,
    /// The handler wants the record later.
    Postponed,
    /// Something that the handler needs is down. The record is late, so it counts as time lag.
    Unavailable,
}

/// A sign that a call has failed because its dependency is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Symptom {
    /// The request was never sent, since there was no connection.
    NotSent,
    /// The connection was closed before the response.
    CutOff,
    /// A proxy has responded in its place. Beside [`Pushback::Overloaded`], the response is ambiguous: it may also mean
    /// overload.
    Gateway,
}

/// The accessors with which overload control reads and marks payloads.
#[derive(Debug)]
pub struct OverloadHooks<P> {
    /// Returns the pushback of a failed attempt, or `None` for an error.
    pub pushback: fn(&P) -> Option<Pushback>,
    /// Returns the symptom of a failed attempt, if it has one.
    pub symptom: fn(&P) -> Option<Symptom>,
    /// Returns true if both records have a key, and it is the same.
    pub same_key: fn(&P, &P) -> bool,
    /// Stores in a payload, for its dead letter, that it expired at this Unix time in milliseconds.
    pub mark_expired: fn(P, i64) -> P,
}

impl<P> Clone for OverloadHooks<P> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<P> Copy for OverloadHooks<P> {}

impl<P> Default for OverloadHooks<P> {
    fn default() -> Self {
        Self {
            pushback: |_| None,
            symptom: |_| None,
            same_key: |_, _| false,
            mark_expired: |payload, _| payload,
        }
    }
}

/// What a result says about the route's dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResultKind {
    Succeeded,
    Skipped,
    NotStarted,
    /// The call was no error of the record. The handler may have chosen a delay.
    Pushback(Pushback, Option<Duration>),
    Failed,
    /// The call has succeeded, but the broker has rejected its outputs.
    OutputsFailed,
    /// The handler wants no retry.
    GivenUp,
    DeadLetter,
    Stop,
}

impl ResultKind {
    /// Returns true for the kinds of a [`Verdict::Failed`].
    pub(crate) fn is_retried(self) -> bool {
        matches!(self, Self::Failed | Self::Pushback(..))
    }
}

impl<P> OverloadHooks<P> {
    /// Classifies a result, once for all parts of the failure policy.
    #[inline]
    pub(crate) fn classify(&self, verdict: &Verdict<P>) -> (ResultKind, Option<Symptom>) {
        let kind = match verdict {
            Verdict::Done
            | Verdict::DoneWith(_)
            | Verdict::Outputs { .. }
            | Verdict::Staged { .. } => ResultKind::Succeeded,
            Verdict::Skipped => ResultKind::Skipped,
            Verdict::Returned { .. } => ResultKind::NotStarted,
            Verdict::Failed { payload, after } => {
                let pushback = (self.pushback)(payload);
                let kind =
                    pushback.map_or(ResultKind::Failed, |its| ResultKind::Pushback(its, *after));
                return (kind, (self.symptom)(payload));
            }
            Verdict::GiveUp { .. } => ResultKind::GivenUp,
            Verdict::DeadLetter { .. } => ResultKind::DeadLetter,
            Verdict::Stop { .. } => ResultKind::Stop,
        };
        (kind, None)
    }
}

/// A route's optional policies. Expiry and latest-wins must not be combined with a gate that holds records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverloadPolicy {
    /// Whether latency limits the concurrency.
    pub adaptive: Adaptive,
    /// The age that a record must have to start.
    pub delay: Duration,
    /// The age at which a record is shed. With [`Exhausted::DeadLetter`] it is dead-lettered, otherwise skipped.
    pub expiry: Option<(Duration, Exhausted)>,
    /// True if a record is skipped when a newer one of its key waits.
    pub latest_wins: bool,
}

/// Whether a route's latency limits its concurrency. Rejections always do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "adaptive concurrency")]
pub enum Adaptive {
    /// Latency has no effect.
    #[default]
    Off,
    /// The status and the metrics show the limit that latency suggests. It is not applied.
    Observe,
    /// The limit is applied.
    Enforce,
}

/// What sets a route's concurrency limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LimitReason {
    /// The configured concurrency.
    Configured,
    /// The dependency has rejected calls as overloaded.
    Rejections,
    /// The dependency's latency, with [`Adaptive::Enforce`].
    Latency,
}
