//! Retries: the backoff after a failed attempt, and what happens when attempts are exhausted.
//!
//! The record stays at the front of its lane, so it occupies no worker and no later record of the lane overtakes it.

use std::num::NonZeroU32;
use std::time::Duration;

use super::work::TaskRef;

/// Exponential backoff between a record's attempts, and the action after the last one.
///
/// The delay before attempt `n + 1` is `initial * factor^(n - 1)`, at most `max`. It is shortened by a random fraction
/// of up to `jitter`, so that records which failed together are not retried together.
#[derive(Clone, Copy, Debug, PartialEq)]
#[doc(alias = "backoff")]
pub struct RetryPolicy {
    /// Delay before the second attempt.
    pub initial: Duration,
    /// The backoff multiplier; at least 1.
    pub factor: f64,
    /// The max delay.
    pub max: Duration,
    /// The max fraction, 0 to 1, by which a delay is randomly shortened.
    pub jitter: f64,
    /// The max number of attempts; `None` for no limit.
    pub attempts: Option<NonZeroU32>,
    /// The action after a record's last attempt has failed.
    pub exhausted: Exhausted,
}

/// The action after a record's last attempt has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "retries exhausted")]
pub enum Exhausted {
    /// The record is on hold: it stays incomplete and is not tried again under this assignment. Only its lane waits
    /// behind it.
    #[default]
    Hold,
    /// The record is skipped and counts as complete.
    Skip,
    /// The record is written to the route's dead-letter topic. It is complete when the broker has acknowledged that;
    /// until then its lane waits.
    DeadLetter,
    /// The member stops.
    Stop,
}

impl RetryPolicy {
    /// Returns a policy with the same delay after every failure and no limit.
    pub const fn fixed(delay: Duration) -> Self {
        Self {
            initial: delay,
            factor: 1.0,
            max: delay,
            jitter: 0.0,
            attempts: None,
            exhausted: Exhausted::Hold,
        }
    }

    /// Returns true if `attempt` is the last one.
    pub fn is_last(&self, attempt: u32) -> bool {
        self.attempts.is_some_and(|max| attempt >= max.get())
    }

    /// Returns the delay after the failure of the attempt that `at` names.
    pub fn delay(&self, at: &TaskRef) -> Duration {
        let kept = 1.0 - self.jitter.clamp(0.0, 1.0) * pseudo_random(at);
        Duration::try_from_secs_f64(self.seconds_after(at.attempt) * kept).unwrap_or(self.max)
    }

    /// Returns the delay after an attempt, without jitter.
    fn seconds_after(&self, attempt: u32) -> f64 {
        let steps = attempt.saturating_sub(1).min(MAX_EXPONENT);
        let grown = self.initial.as_secs_f64() * self.factor.max(1.0).powi(steps as i32);
        grown.min(self.max.as_secs_f64())
    }

    /// Returns how many attempts of a record begin within `time` of its first, up to `max`.
    pub(crate) fn attempts_within(&self, time: Duration, max: u32) -> u32 {
        let mut seconds = 0.0;
        let is_last_in_time = |attempt: &u32| {
            seconds += self.seconds_after(*attempt);
            self.is_last(*attempt) || seconds > time.as_secs_f64()
        };
        (1..max).find(is_last_in_time).unwrap_or(max)
    }

    /// Returns the sum of the delays between this attempt and the last one, without jitter; `None` without a limit.
    pub fn delays_from(&self, attempt: u32) -> Option<Duration> {
        let last = self.attempts?.get();
        let (max_delay, mut seconds) = (self.seconds_after(last), 0.0);
        for attempt in attempt..last {
            let delay = self.seconds_after(attempt);
            if delay >= max_delay {
                seconds += delay * f64::from(last - attempt);
                break;
            }
            seconds += delay;
        }
        Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
    }
}

/// The max exponent of the backoff; any delay has reached its max by then.
const MAX_EXPONENT: u32 = 1_000;

/// Returns a pseudo-random number from 0 to 1, derived from the attempt so that the core stays deterministic.
fn pseudo_random(at: &TaskRef) -> f64 {
    let mut mixed = at.offset.get() as u64 ^ (u64::from(at.attempt) << 48) ^ (at.epoch.0 << 32);
    mixed = mixed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed ^ (mixed >> 31)) as f64 / u64::MAX as f64
}
