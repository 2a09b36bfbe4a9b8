//! The retry policy of a route: the delays between attempts, and the fate of a record after the last one.

use std::num::NonZeroU32;
use std::time::Duration;

use keyway_core::{Exhausted, RetryPolicy};

use crate::build_error::{BuildError, FOR_EVER, in_range};

/// The delays before further attempts at a record, and what follows the last one ([`Exhausted`]).
///
/// A record that waits for its next attempt takes up no worker, and only its lane waits for it. An attempt whose handler
/// chose the delay ([`Outcome::Retry`](crate::Outcome::Retry)) counts like any other. Attempts are counted in memory: from 1
/// again after a restart, or when the partition has moved to another member.
///
/// ```
/// use std::time::Duration;
/// use keyway::{Exhausted, Retry};
///
/// // After 200 ms, 400 ms, 800 ms and so on up to 30 s, each up to a fifth shorter at random; ten attempts in all.
/// let retry = Retry::exponential(Duration::from_millis(200))
///     .up_to(Duration::from_secs(30))
///     .attempts(10, Exhausted::Skip);
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[must_use]
pub struct Retry {
    policy: RetryPolicy,
    /// The number as given: [`Retry::check`] refuses 0.
    attempts: Option<u32>,
}

/// The default of [`Retry::up_to`]: a record that has failed for minutes is tried once a minute.
const LONGEST: Duration = Duration::from_secs(60);

/// The default of [`Retry::jitter`]: enough to spread the retries of records that failed together.
const JITTER: f64 = 0.2;

impl Retry {
    /// Retries after the same delay each time, without a last attempt.
    pub const fn every(delay: Duration) -> Self {
        Self {
            policy: RetryPolicy::fixed(delay),
            attempts: None,
        }
    }

    /// Retries after `initial`, and after twice the delay with each further failure, up to a minute. Each delay is up to a
    /// fifth shorter at random. There is no last attempt.
    pub const fn exponential(initial: Duration) -> Self {
        let longest = if initial.as_nanos() > LONGEST.as_nanos() {
            initial
        } else {
            LONGEST
        };
        Self {
            policy: RetryPolicy {
                initial,
                factor: 2.0,
                max: longest,
                jitter: JITTER,
                attempts: None,
                exhausted: Exhausted::Hold,
            },
            attempts: None,
        }
    }

    /// Sets the factor by which each delay is longer than the one before. At least 1. Default: 2 for
    /// [`Retry::exponential`].
    pub const fn factor(mut self, factor: f64) -> Self {
        self.policy.factor = factor;
        self
    }

    /// Sets the longest delay. Default: 1 min for [`Retry::exponential`], or its first delay if that is longer.
    pub const fn up_to(mut self, longest: Duration) -> Self {
        self.policy.max = longest;
        self
    }

    /// Sets the share of each delay, from 0 to 1, by which it may be shorter at random. Default: 0.2 for
    /// [`Retry::exponential`].
    pub const fn jitter(mut self, share: f64) -> Self {
        self.policy.jitter = share;
        self
    }

    /// Sets the number of attempts, at least 1, and what follows when the last of them has failed. A batch that fails as a
    /// whole is made smaller first: only a record that stands alone has a last attempt.
    pub const fn attempts(mut self, most: u32, then: Exhausted) -> Self {
        self.attempts = Some(most);
        self.policy.exhausted = then;
        self
    }

    /// Sets what follows when a handler gives a record up, without limiting the attempts at others. Handlers do so with
    /// [`Outcome::GiveUp`](crate::Outcome::GiveUp), and for records that can't be decoded ([`decode`](crate::decode)).
    /// Default: [`Exhausted::Hold`].
    pub const fn then(mut self, exhausted: Exhausted) -> Self {
        self.policy.exhausted = exhausted;
        self
    }

    /// Sets the first delay. The longest grows with it if it has to.
    #[cfg(feature = "serde")]
    pub(crate) fn first(mut self, delay: Duration) -> Self {
        self.policy.initial = delay;
        self.up_to(self.policy.max.max(delay))
    }

    pub(crate) fn policy(&self) -> RetryPolicy {
        RetryPolicy {
            initial: self.policy.initial.min(FOR_EVER),
            max: self.policy.max.min(FOR_EVER),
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
            "a share from 0 to 1",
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
    /// Returns [`Retry::exponential`] from 1 s on: long enough to spare a dependency that is down, short enough that a passing
    /// fault costs little.
    fn default() -> Self {
        Self::exponential(Duration::from_secs(1))
    }
}
