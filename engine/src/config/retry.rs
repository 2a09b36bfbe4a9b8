//! A route's retry policy: the backoff between attempts, and what happens after the last one.

use std::num::NonZeroU32;
use std::time::Duration;

use keyway_core::{Exhausted, RetryPolicy};

use crate::api::errors::build::{BuildError, MAX_DURATION, in_range};

/// The backoff between attempts at a record, and what follows the last one ([`Exhausted`]).
///
/// A record that waits for its next attempt takes up no worker, and only its lane waits for it. An attempt whose handler
/// chose the delay ([`Failure::retry_after`](crate::Failure::retry_after)) counts like any other. Attempts are counted in memory: from 1
/// again after a restart, or when the partition has moved to another member.
///
/// ```
/// use std::time::Duration;
/// use keyway::{Exhausted, Retry};
///
/// // After 200 ms, 400 ms, 800 ms and so on up to 30 s, with 20 % jitter; ten attempts in all.
/// let retry = Retry::exponential(Duration::from_millis(200))
///     .up_to(Duration::from_secs(30))
///     .attempts(10, Exhausted::Skip);
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[must_use]
#[doc(alias("Backoff", "RetryPolicy"))]
pub struct Retry {
    policy: RetryPolicy,
    /// The maximum number of attempts as given, before [`Retry::check`] rejects 0.
    attempts: Option<u32>,
    is_strict: bool,
}

/// The default of [`Retry::up_to`]: a record that has failed for minutes is tried once a minute.
const DEFAULT_MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The default of [`Retry::jitter`]: enough to spread the retries of records that failed together.
const DEFAULT_JITTER: f64 = 0.2;

impl Retry {
    /// Retries indefinitely with a fixed delay.
    #[doc(alias = "fixed_backoff")]
    pub const fn every(delay: Duration) -> Self {
        Self {
            policy: RetryPolicy::fixed(delay),
            attempts: None,
            is_strict: false,
        }
    }

    /// Retries indefinitely with exponential backoff: from `initial`, doubling up to a minute, with 20 % jitter.
    pub const fn exponential(initial: Duration) -> Self {
        let max_backoff = if initial.as_nanos() > DEFAULT_MAX_BACKOFF.as_nanos() {
            initial
        } else {
            DEFAULT_MAX_BACKOFF
        };
        Self {
            policy: RetryPolicy {
                initial,
                factor: 2.0,
                max: max_backoff,
                jitter: DEFAULT_JITTER,
                attempts: None,
                exhausted: Exhausted::Hold,
            },
            attempts: None,
            is_strict: false,
        }
    }

    /// Sets the backoff multiplier, at least 1. Default: 2 for [`Retry::exponential`].
    #[doc(alias = "multiplier")]
    pub const fn factor(mut self, factor: f64) -> Self {
        self.policy.factor = factor;
        self
    }

    /// Sets the maximum backoff. Default: 1 min for [`Retry::exponential`], or its first delay if that is longer.
    #[doc(alias = "max_backoff")]
    pub const fn up_to(mut self, max_backoff: Duration) -> Self {
        self.policy.max = max_backoff;
        self
    }

    /// Sets the jitter: the fraction, from 0 to 1, by which each delay may be shortened at random. Default: 0.2 for
    /// [`Retry::exponential`].
    pub const fn jitter(mut self, share: f64) -> Self {
        self.policy.jitter = share;
        self
    }

    /// Sets the maximum number of attempts, at least 1, and what follows when the last one fails. A batch that fails as
    /// a whole is split first: only an isolated record can be exhausted.
    ///
    /// A failure that looks like an outage uses no attempt, so a record can get more calls than this, unless the policy is
    /// [`strict`](Self::strict).
    #[doc(alias = "max_attempts")]
    pub const fn attempts(mut self, max: u32, then: Exhausted) -> Self {
        self.attempts = Some(max);
        self.policy.exhausted = then;
        self
    }

    /// Sets what follows a permanent failure, without limiting the attempts of other records. Permanent failures are
    /// [`Failure::give_up`](crate::Failure::give_up) and records that can't be decoded ([`decode`](crate::decode)).
    /// Default: [`Exhausted::Hold`].
    pub const fn then(mut self, exhausted: Exhausted) -> Self {
        self.policy.exhausted = exhausted;
        self
    }

    /// Makes each error of a call for one record use an attempt: also in an outage, as a probe, for a bare 503, and during a
    /// stop or a revoke. A [circuit breaker](crate::Circuit) then only pauses calls. Default: off.
    ///
    /// Choose this if the number of calls matters more than healthy records that an outage gives up, or if the handler can tell an
    /// outage itself and returns [`Failure::unavailable`](crate::Failure::unavailable).
    ///
    /// These are treated as without it:
    /// - `unavailable`, `overloaded`, a postponement, and a conflict of a database transaction;
    /// - an error after the handler has seen that its record is [cancelled](crate::Record::cancelled);
    /// - a connection that was refused, since no call was made;
    /// - a batch of several records that fails as a whole, which is split.
    ///
    /// This is not at-most-once delivery. A crash, an expired lease, a new owner, an aborted transaction and a limit on dead letters
    /// can each repeat a call.
    ///
    /// ```
    /// use keyway::{Exhausted, Retry};
    ///
    /// let three_calls = Retry::default().attempts(3, Exhausted::DeadLetter).strict();
    /// ```
    #[doc(alias = "exact_attempts")]
    pub const fn strict(self) -> Self {
        self.with_strict(true)
    }

    pub(crate) const fn with_strict(mut self, is_strict: bool) -> Self {
        self.is_strict = is_strict;
        self
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Sets the initial backoff, and raises the maximum if needed.
    #[cfg(feature = "serde")]
    pub(crate) fn first(mut self, delay: Duration) -> Self {
        self.policy.initial = delay;
        self.up_to(self.policy.max.max(delay))
    }

    /// Returns this attempt limit with the delays of `other`.
    pub(crate) fn with_backoff_of(self, other: Self) -> Self {
        Self {
            attempts: self.attempts,
            is_strict: self.is_strict,
            ..other.then(self.policy.exhausted)
        }
    }

    pub(crate) fn policy(&self) -> RetryPolicy {
        RetryPolicy {
            initial: self.policy.initial.min(MAX_DURATION),
            max: self.policy.max.min(MAX_DURATION),
            attempts: self.attempts.and_then(NonZeroU32::new),
            ..self.policy
        }
    }

    pub(crate) fn check(&self) -> Result<(), BuildError> {
        let policy = &self.policy;
        in_range(
            "retry.factor",
            policy.factor,
            policy.factor >= 1.0 && policy.factor.is_finite(),
            "at least 1",
        )?;
        in_range(
            "retry.jitter",
            policy.jitter,
            (0.0..=1.0).contains(&policy.jitter),
            "a fraction from 0 to 1",
        )?;
        in_range(
            "retry.up_to",
            policy.max.as_millis(),
            policy.max >= policy.initial,
            "at least the first delay",
        )?;
        in_range(
            "retry.attempts",
            self.attempts.unwrap_or(1),
            self.attempts != Some(0),
            "at least 1",
        )
    }
}

impl Default for Retry {
    /// Returns [`Retry::exponential`] from 1 s: long enough to spare a dependency that is down, and short enough that a
    /// transient error costs little.
    fn default() -> Self {
        Self::exponential(Duration::from_secs(1))
    }
}
