//! A route's circuit breaker, which stops handler calls while a dependency is down.

use std::time::Duration;

use keyway_core::{CircuitPolicy, CircuitState, Timestamp};

use crate::api::errors::build::{BuildError, MAX_DURATION, in_range};

/// A circuit breaker: it stops the calls of a route while a dependency of its handler is down. Set one with
/// [`Route::circuit`](crate::Route::circuit).
///
/// The breaker opens when the failure rate of recent first attempts reaches a threshold, or when retries keep failing and
/// nothing succeeds. While it is open only probes start: calls with one record. One successful probe closes it.
///
/// Bad records can open the breaker too, so by default it looks for a good record at once: it runs 64 early probes, 100
/// ms apart, first on keys that have not failed, both the newest ones and others from all over the backlog. After that it
/// probes every 5 s. Setting [`open_for`](Self::open_for) or [`probes`](Self::probes) turns the early probes off.
///
/// Unless the policy is [strict](crate::Retry::strict), these failures use no attempt ([`Retry::attempts`](crate::Retry::attempts)):
/// failed probes, calls that were in flight when the breaker opened, and the latest failure of each record that was waiting
/// then. The next attempt reuses the number of the uncounted one.
///
/// An outage can still give up a few records. One whose last attempt failed *before* the breaker opened is exhausted, so allow more
/// than one attempt. And so that bad records can't keep the breaker open for ever, a probe uses an attempt if its record has failed
/// while others succeeded. If nothing has succeeded since the last assignment, up to three probes become dead letters.
///
/// An attempt counts as failed if it returned an error, panicked, timed out or requested a retry. A batch that failed
/// as a whole counts as one attempt.
///
/// ```
/// use std::time::Duration;
/// use keyway::Circuit;
///
/// // Opens when 70 % of the last 200 attempts within a minute have failed. Probes after 2 s, 4 s and so on up to 30 s.
/// let circuit = Circuit::default()
///     .share(0.7)
///     .of_last(200)
///     .window(Duration::from_secs(60))
///     .open_for(Duration::from_secs(2))
///     .up_to(Duration::from_secs(30));
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[must_use]
#[doc(alias = "CircuitBreaker")]
pub struct Circuit {
    policy: CircuitPolicy,
    /// The value of [`Circuit::up_to`]. Its default depends on `open_for`.
    up_to: Option<Duration>,
    early_probes: bool,
}

impl Default for Circuit {
    /// Returns a breaker that opens when half of the last 50 attempts within 10 s have failed, and at least 20 were made. It
    /// makes early probes, and a scheduled one every 5 s.
    fn default() -> Self {
        Self {
            policy: CircuitPolicy::default(),
            up_to: None,
            early_probes: true,
        }
    }
}

/// Maximum size of the sliding window, in attempts. A larger one would not reflect the present.
const MAX_WINDOW_ATTEMPTS: u32 = 100_000;

impl Circuit {
    /// Sets the failure rate at which the breaker opens: above 0 and at most 1. Default: 0.5.
    #[doc(alias = "failure_rate_threshold")]
    pub const fn share(mut self, share: f64) -> Self {
        self.policy.share = share;
        self
    }

    /// Sets the size of the sliding window, from 1 to 100,000 attempts. Default: 50.
    #[doc(alias = "sliding_window_size")]
    pub const fn of_last(mut self, attempts: u32) -> Self {
        self.policy.of_last = attempts;
        self
    }

    /// Sets the minimum number of attempts before the breaker can open, at most [`of_last`](Self::of_last). Default:
    /// 20.
    #[doc(alias = "minimum_calls")]
    pub const fn at_least(mut self, attempts: u32) -> Self {
        self.policy.at_least = attempts;
        self
    }

    /// Sets how long an attempt stays in the sliding window. Default: 10 s.
    pub const fn window(mut self, window: Duration) -> Self {
        self.policy.window = window;
        self
    }

    /// Sets how long the breaker stays open before the first probe, and turns early probes off: good records wait at
    /// least this long when bad ones open it. The time doubles after each failed probe, up to [`up_to`](Self::up_to).
    /// Default: 5 s, with early probes.
    pub const fn open_for(mut self, time: Duration) -> Self {
        self.policy.open_for = time;
        self.early_probes = false;
        self
    }

    /// Sets the longest time between two probes. Default: 5 s, or [`open_for`](Self::open_for) if that is longer.
    #[doc(alias = "max_open_time")]
    pub const fn up_to(mut self, longest: Duration) -> Self {
        self.up_to = Some(longest);
        self
    }

    /// Sets how many probes run in the half-open state, and turns early probes off. The breaker closes if their failure
    /// rate is below [`Circuit::share`]. Default: 1.
    pub const fn probes(mut self, calls: u32) -> Self {
        self.policy.probes = calls;
        self.early_probes = false;
        self
    }

    /// Returns true unless the user has set when probes start or how many there are.
    pub(crate) fn has_early_probes(&self) -> bool {
        self.early_probes
    }

    fn max_open_time(&self) -> Duration {
        let default = self.policy.longest.max(self.policy.open_for);
        self.up_to.unwrap_or(default)
    }

    pub(crate) fn policy(&self) -> CircuitPolicy {
        CircuitPolicy {
            window: self.policy.window.min(MAX_DURATION),
            open_for: self.policy.open_for.min(MAX_DURATION),
            longest: self.max_open_time().min(MAX_DURATION),
            ..self.policy
        }
    }

    pub(crate) fn check(&self) -> Result<(), BuildError> {
        let policy = &self.policy;
        in_range(
            "circuit.share",
            policy.share,
            policy.share > 0.0 && policy.share <= 1.0,
            "above 0 and at most 1",
        )?;
        in_range(
            "circuit.of_last",
            policy.of_last,
            (1..=MAX_WINDOW_ATTEMPTS).contains(&policy.of_last),
            "from 1 to 100,000 attempts",
        )?;
        in_range(
            "circuit.at_least",
            policy.at_least,
            (1..=policy.of_last).contains(&policy.at_least),
            "from 1 to `of_last` attempts, or the breaker would never open",
        )?;
        in_range(
            "circuit.window",
            policy.window.as_millis(),
            policy.window >= Duration::from_millis(1),
            "at least 1 ms",
        )?;
        in_range(
            "circuit.open_for",
            policy.open_for.as_millis(),
            policy.open_for >= Duration::from_millis(1),
            "at least 1 ms",
        )?;
        in_range(
            "circuit.up_to",
            self.max_open_time().as_millis(),
            self.max_open_time() >= policy.open_for,
            "at least as long as `open_for`",
        )?;
        in_range(
            "circuit.probes",
            policy.probes,
            policy.probes > 0,
            "at least 1 call",
        )
    }
}

/// The state of a circuit breaker, in [`RouteStatus::circuit`](crate::RouteStatus::circuit).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CircuitStatus {
    /// The breaker is closed: the handler is called as usual.
    Closed,
    /// The breaker is open: the handler is not called.
    Open {
        /// The time until the next scheduled probe. Early probes may come before it.
        another: Duration,
    },
    /// A probe is running, or is waiting for a record.
    HalfOpen,
    /// No calls are made, since one more dead letter would exceed
    /// [`DeadLetters::at_most`](crate::DeadLetters::at_most). A successful probe resumes them.
    TooManyDeadLetters {
        /// The time until the next probe; zero while one is running.
        another: Duration,
    },
}

impl CircuitStatus {
    pub(crate) fn of(state: CircuitState, now: Timestamp) -> Self {
        match state {
            CircuitState::Closed => Self::Closed,
            CircuitState::Open { until } => Self::Open {
                another: until.since(now),
            },
            CircuitState::HalfOpen => Self::HalfOpen,
            CircuitState::TooManyLetters { until } => Self::TooManyDeadLetters {
                another: until.map_or(Duration::ZERO, |until| until.since(now)),
            },
        }
    }

    /// Returns true if the breaker holds back the route's records: in every state but [`Closed`](Self::Closed).
    #[doc(alias = "is_open")]
    pub fn holds(&self) -> bool {
        !matches!(self, Self::Closed)
    }
}
