//! The limits on a route's dead letters: by rate, and by their number in a row.

use std::time::Duration;

use super::detector::SuccessCounters;
use crate::base::{LetterBound, Timestamp};

/// The rate limit on a route's dead letters: a fixed window that starts with its first dead letter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeadLetterLimiter {
    pub(super) bound: LetterBound,
    period_ends: Timestamp,
    /// Dead letters requested in the current period, those over the limit included.
    requested: u64,
}

impl DeadLetterLimiter {
    pub(crate) fn new(bound: LetterBound) -> Self {
        Self {
            bound,
            period_ends: Timestamp::ZERO,
            requested: 0,
        }
    }

    /// Returns the same limit with nothing counted.
    pub(super) fn unused(self) -> Self {
        Self::new(self.bound)
    }

    /// Counts a dead letter. Returns by how many it exceeds the period's limit; 0 if it may be written.
    pub(super) fn request(&mut self, now: Timestamp) -> u64 {
        if now >= self.period_ends {
            self.period_ends = now.after(self.bound.per);
            self.requested = 0;
        }
        self.requested += 1;
        self.requested.saturating_sub(self.bound.letters.into())
    }

    pub(crate) fn is_used_up(&self, now: Timestamp) -> bool {
        now < self.period_ends && self.requested >= self.bound.letters.into()
    }

    /// Returns the time until the next period can start.
    pub(super) fn remaining(&self, now: Timestamp) -> Duration {
        self.period_ends.since(now)
    }
}

/// The limit on dead letters without a success between them. It catches what is too slow for the rate limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeadLetterStreak {
    max: u32,
    count: u32,
    /// The route's successes at the latest dead letter.
    successes: u64,
}

impl DeadLetterStreak {
    pub(crate) fn new(max: u32) -> Self {
        Self {
            max,
            count: 0,
            successes: 0,
        }
    }

    /// Returns the same limit with nothing counted.
    pub(super) fn unused(self) -> Self {
        Self::new(self.max)
    }

    /// Returns true if there was no success since the latest dead letter.
    pub(super) fn is_ongoing(self, successes: SuccessCounters) -> bool {
        self.count > 0 && self.successes == successes.total()
    }

    /// Counts a dead letter. Returns false if it exceeds the limit.
    pub(super) fn admit(&mut self, successes: SuccessCounters) -> bool {
        if std::mem::replace(&mut self.successes, successes.total()) != successes.total() {
            self.count = 0;
        }
        self.count = self.count.saturating_add(1);
        self.count <= self.max
    }
}
