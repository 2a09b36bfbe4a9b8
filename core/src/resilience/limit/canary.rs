//! Tells a run of bad records that fail slowly from a dependency that queues calls beyond their timeout.
//!
//! In both cases every call fails, but a queue treats all records alike. So one call at a time, the *canary*, goes to a record
//! far from the failing ones. If canaries succeed before and after calls that fail, those records are at fault, and fewer
//! calls would only delay the healthy ones behind them.

use std::time::Duration;

use crate::base::{LaneId, Timestamp};

/// For how many timeouts a canary is awaited, and its result holds. The next one needs one to get a worker, and one to run.
const VALID_TIMEOUTS: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Canary {
    /// The lane of the current canary, and when it was chosen.
    lane: Option<LaneId>,
    chosen_at: Timestamp,
    /// How many canaries did not succeed. After a success the next comes from the same part of the queue.
    misses: u32,
    /// True if the latest of the other calls has failed slowly.
    are_others_failing: bool,
    /// When the first of a series of successful canaries began, in which no other call has succeeded.
    succeeding_since: Option<Timestamp>,
    /// True if a call that began since then has failed.
    has_failure_between: bool,
    blames_records_until: Timestamp,
}

impl Canary {
    pub(crate) fn lane(&self) -> Option<LaneId> {
        self.lane
    }

    /// Returns true while slow failures are known to depend on the record.
    pub(super) fn blames_records(&self, now: Timestamp) -> bool {
        now < self.blames_records_until
    }

    pub(super) fn is_succeeding(&self, now: Timestamp) -> bool {
        self.succeeding_since.is_some() || self.blames_records(now)
    }

    /// Returns true if another canary should be chosen. Under a lowered limit they follow each other, since their successes
    /// raise it. Afterwards they only confirm their result.
    #[inline]
    pub(super) fn is_due(&self, is_lowered: bool, timeout: Duration, now: Timestamp) -> bool {
        self.are_others_failing
            && (is_lowered || self.blames_records(now))
            && match self.lane {
                // Its partition may have been paused or revoked.
                Some(_) => now.since(self.chosen_at) >= timeout.saturating_mul(VALID_TIMEOUTS),
                None => is_lowered || now.since(self.chosen_at) >= timeout / 2,
            }
    }

    /// Takes the lane that `sample` returns for the number of misses so far.
    pub(crate) fn choose(&mut self, sample: impl FnOnce(u32) -> Option<LaneId>, now: Timestamp) {
        if self.lane.is_some() {
            self.misses = self.misses.wrapping_add(1);
        }
        (self.lane, self.chosen_at) = (sample(self.misses), now);
    }

    /// Ends the canary's call. Returns false if this is another lane.
    pub(super) fn end(&mut self, lane: LaneId) -> bool {
        self.lane.take_if(|own| *own == lane).is_some()
    }

    pub(super) fn record_success(&mut self, began: Timestamp, timeout: Duration, now: Timestamp) {
        self.succeeding_since.get_or_insert(began);
        if std::mem::take(&mut self.has_failure_between) {
            self.blames_records_until = now.after(timeout.saturating_mul(VALID_TIMEOUTS));
        }
    }

    pub(super) fn record_failure(&mut self) {
        self.misses = self.misses.wrapping_add(1);
        (self.succeeding_since, self.has_failure_between) = (None, false);
        self.blames_records_until = Timestamp::ZERO;
    }

    pub(super) fn record_other_success(&mut self) {
        (self.succeeding_since, self.has_failure_between) = (None, false);
        self.are_others_failing = false;
    }

    pub(super) fn record_other_timeout(&mut self, began: Timestamp) {
        self.has_failure_between |= self.succeeding_since.is_some_and(|since| began >= since);
        self.are_others_failing = true;
    }
}
