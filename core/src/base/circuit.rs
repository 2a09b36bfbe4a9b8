//! The settings of a circuit breaker, and the state that it reports.

use std::time::Duration;

use super::ids::Timestamp;

/// When a circuit breaker opens, and for how long.
#[derive(Clone, Copy, Debug, PartialEq)]
#[doc(alias = "circuit breaker")]
pub struct CircuitPolicy {
    /// The failure rate at which the breaker opens; above 0, at most 1.
    #[doc(alias = "failure rate")]
    pub share: f64,
    /// The size of the sliding window, in attempts.
    #[doc(alias = "window size")]
    pub of_last: u32,
    /// The min number of attempts in the window before the breaker can open.
    #[doc(alias = "min attempts")]
    pub at_least: u32,
    /// The max age of attempts in the window.
    pub window: Duration,
    /// The initial time for which the breaker stays open. Doubled after each failed probe.
    pub open_for: Duration,
    /// The max time for which the breaker stays open before the next probe.
    #[doc(alias = "max open time")]
    pub longest: Duration,
    /// The number of probe calls in the half-open state.
    pub probes: u32,
}

impl Default for CircuitPolicy {
    /// Opens when half of the last 50 attempts within 10 s have failed, and at least 20 were made. Then one probe
    /// is made every 5 s: the interval bounds how long good records wait, and how long recovery goes unnoticed.
    fn default() -> Self {
        Self {
            share: 0.5,
            of_last: 50,
            at_least: 20,
            window: Duration::from_secs(10),
            open_for: Duration::from_secs(5),
            longest: Duration::from_secs(5),
            probes: 1,
        }
    }
}

impl CircuitPolicy {
    pub(crate) fn exceeds_rate(&self, failed: u32, attempts: u32) -> bool {
        failed > 0 && f64::from(failed) >= self.share * f64::from(attempts)
    }
}

/// The state of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "circuit breaker state")]
pub enum CircuitState {
    /// Handlers are called as usual.
    Closed,
    /// No handler is called.
    Open {
        /// When the next scheduled probe may begin.
        until: Timestamp,
    },
    /// Only probe calls are made.
    HalfOpen,
    /// Opened by the dead-letter rate limit: no handler is called, except for probes.
    #[doc(alias = "dead letter rate limit")]
    TooManyLetters {
        /// When the next scheduled probe may begin; `None` while probes are made.
        until: Option<Timestamp>,
    },
}

/// A rate limit on a route's dead letters. Exceeding it opens the route's circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias("dead letter rate limit", "DLQ rate limit"))]
pub struct LetterBound {
    /// The max number of dead letters per period.
    pub letters: u32,
    /// The length of a period, which starts with its first dead letter.
    pub per: Duration,
}
