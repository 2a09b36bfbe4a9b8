//! Rations the records that are given up while nothing succeeds.
//!
//! With little traffic or few lanes, an outage has too few failures to open the circuit breaker, and looks like a run of bad
//! records. So one record is given up at once, and the next after 1, 2, 4 and 8 minutes. The others repeat their last attempt.
//! Rationing ends with a success, or after [`MAX_RATIONING`], so that a run of bad records ends too.

use std::time::Duration;

use super::circuit::window::Window;
use crate::base::{CircuitPolicy, RetryPolicy, Timestamp};

/// The time between the first two records that are given up. It doubles with each.
const FIRST_INTERVAL: Duration = Duration::from_secs(60);

/// How long after its first record's first failure rationing ends.
const MAX_RATIONING: Duration = Duration::from_secs(15 * 60);

/// The min delay before a last attempt is repeated, whatever the retry policy.
pub(super) const MIN_RATIONED_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Ration {
    next_at: Timestamp,
    interval: Duration,
    ends_at: Timestamp,
    /// True if a record has been kept since the latest was given up.
    is_binding: bool,
    /// The failures that arriving records would have had. `None` once they would have opened the breaker.
    arrivals: Option<Window>,
    /// How many of those failures are still to come.
    delayed_failures: u32,
}

impl Ration {
    pub(super) fn new(first_failed_at: Timestamp) -> Self {
        Self {
            next_at: Timestamp::ZERO,
            interval: FIRST_INTERVAL,
            ends_at: first_failed_at.after(MAX_RATIONING),
            is_binding: false,
            arrivals: Some(Window::default()),
            delayed_failures: 0,
        }
    }

    /// Returns true if a record may be given up now.
    pub(super) fn request(&mut self, now: Timestamp) -> bool {
        self.is_binding = now < self.next_at;
        !self.is_binding
    }

    pub(super) fn record_give_up(&mut self, now: Timestamp) {
        self.next_at = now.after(self.interval).min(self.ends_at);
        self.interval = MAX_RATIONING.min(2 * self.interval);
    }

    pub(super) fn is_binding(&self) -> bool {
        self.is_binding
    }

    /// Counts the failures that new records will have, while they arrive too slowly to open the breaker.
    pub(super) fn record_arrivals(
        &mut self,
        records: usize,
        (policy, retry): (&CircuitPolicy, &RetryPolicy),
        now: Timestamp,
    ) {
        self.arrivals
            .take_if(|_| now >= self.ends_at && self.delayed_failures == 0);
        let Some((window, attempts)) = self.arrivals.as_mut().zip(retry.attempts) else {
            return;
        };
        for _ in 0..records {
            for _ in 0..retry.attempts_within(policy.window, policy.at_least) {
                window.record(true, policy, now);
            }
            if window.exceeds_failure_rate(policy) {
                return self.arrivals = None;
            }
            self.delayed_failures = self.delayed_failures.saturating_add(attempts.get());
        }
    }

    /// Counts a failure, and returns true if the breaker must ignore it.
    ///
    /// Records pile up behind those that are kept, and fail in quick succession when rationing ends. If they are bad, a breaker
    /// that this opened would never close.
    pub(super) fn absorbs_failure(&mut self, now: Timestamp) -> bool {
        let was_delayed = self.delayed_failures > 0;
        if was_delayed {
            self.delayed_failures -= 1;
        }
        was_delayed && now >= self.ends_at
    }
}
