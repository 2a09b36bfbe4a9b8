//! Retries: when a failed attempt is repeated, and what happens when it is not.
//!
//! Lanes that wait for a retry are in a heap, by the time at which they are due. The record itself stays at the front
//! of its lane. So it occupies no worker, and nothing of its lane passes it.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::num::NonZeroU32;
use std::time::Duration;

use crate::ids::{LaneIndex, Timestamp};
use crate::work::TaskRef;

/// The delays between the attempts at a record, and what follows the last one.
///
/// The delay before attempt `n + 1` is `initial * factor^(n - 1)`, at most `max`. A random part of it, up to `jitter`,
/// is left out, so that records which failed together don't come back together.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RetryPolicy {
    /// Delay before the second attempt.
    pub initial: Duration,
    /// The factor by which each further delay is longer; at least 1.
    pub factor: f64,
    /// The longest delay.
    pub max: Duration,
    /// The largest share of a delay, 0 to 1, that is left out at random.
    pub jitter: f64,
    /// The most attempts; `None` for no limit.
    pub attempts: Option<NonZeroU32>,
    /// The fate of a record whose last attempt has failed.
    pub exhausted: Exhausted,
}

/// The fate of a record whose last attempt has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exhausted {
    /// The record is on hold: it stays incomplete and is not tried again under this assignment. Only its lane waits
    /// behind it.
    #[default]
    Hold,
    /// The record is passed over and counts as complete.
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
        self.attempts.is_some_and(|most| attempt >= most.get())
    }

    /// Returns the delay after the failure of the attempt that `at` names.
    pub fn delay(&self, at: &TaskRef) -> Duration {
        let kept = 1.0 - self.jitter.clamp(0.0, 1.0) * share(at);
        Duration::try_from_secs_f64(self.seconds_after(at.attempt) * kept).unwrap_or(self.max)
    }

    /// Returns the delay after an attempt, without jitter.
    fn seconds_after(&self, attempt: u32) -> f64 {
        let steps = attempt.saturating_sub(1).min(MOST_STEPS);
        let grown = self.initial.as_secs_f64() * self.factor.max(1.0).powi(steps as i32);
        grown.min(self.max.as_secs_f64())
    }

    /// Returns the sum of the delays between this attempt and the last one, without jitter; `None` without a limit.
    pub fn delays_from(&self, attempt: u32) -> Option<Duration> {
        let last = self.attempts?.get();
        let (longest, mut seconds) = (self.seconds_after(last), 0.0);
        for attempt in attempt..last {
            let delay = self.seconds_after(attempt);
            if delay >= longest {
                seconds += delay * f64::from(last - attempt);
                break;
            }
            seconds += delay;
        }
        Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
    }
}

/// The number of steps after which any delay is the longest one.
const MOST_STEPS: u32 = 1_000;

/// Returns a number from 0 to 1 that looks random, and is always the same for the same attempt: the core has no
/// randomness.
fn share(at: &TaskRef) -> f64 {
    let mut mixed = at.offset.get() as u64 ^ (u64::from(at.attempt) << 48) ^ (at.epoch.0 << 32);
    mixed = mixed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed ^ (mixed >> 31)) as f64 / u64::MAX as f64
}

#[derive(Debug, Default)]
pub(crate) struct Retries {
    heap: BinaryHeap<Reverse<(Timestamp, LaneIndex)>>,
}

impl Retries {
    pub(crate) fn push(&mut self, due: Timestamp, lane: LaneIndex) {
        self.heap.push(Reverse((due, lane)));
    }

    /// Removes the timers of a lane.
    pub(crate) fn remove(&mut self, lane: LaneIndex) {
        self.heap.retain(|Reverse((_, its))| *its != lane);
    }

    /// Returns the next lane that is due at `now`. The caller checks that the lane still waits for this very time.
    pub(crate) fn pop_due(&mut self, now: Timestamp) -> Option<(Timestamp, LaneIndex)> {
        let Reverse((due, _)) = *self.heap.peek()?;
        if due > now {
            return None;
        }
        self.heap.pop().map(|Reverse(entry)| entry)
    }

    /// Returns when the next lane is due, or [`Timestamp::NEVER`].
    pub(crate) fn next(&self) -> Timestamp {
        self.heap
            .peek()
            .map_or(Timestamp::NEVER, |Reverse((due, _))| *due)
    }
}
