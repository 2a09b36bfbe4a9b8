//! Finds out whether whole batches are rejected because of the keys in them.
//!
//! If nearly every batch contains a tenant that is over its quota, the route looks overloaded, and its limit falls before any
//! key is rejected alone. But a server that is overloaded would reject a single record too. So after a rejected batch, a
//! *pair* starts beyond the limit: a new batch, and one new record. A series of pairs goes on while the single records fare
//! better. Series that find nothing become rare, since under true overload their calls are wasted.

use std::time::Duration;

use super::CallResult;
use super::paired_comparison::{PairResult, Side, SignTest};
use crate::base::{LaneId, Timestamp};

/// The first and the max pause between two series. It doubles after each that finds nothing.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A series ends after this many pairs without evidence: at its start, and after a pair with evidence.
const MAX_INCONCLUSIVE_PAIRS: (u8, u8) = (2, 5);

/// A pair must start within this time, or the quota may have been refilled.
const MAX_START_DELAY: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct BatchTest {
    test: SignTest,
    /// Until when the calls of the next pair may start.
    due_until: Option<Timestamp>,
    /// The number of pairs with which the series goes on without further evidence.
    remaining_pairs: u8,
    pause: Duration,
    next_series_at: Timestamp,
}

impl BatchTest {
    pub(super) fn is_significant(&self) -> bool {
        self.test.is_significant()
    }

    /// Returns the call of a pair that should start now.
    pub(super) fn due_side(&self, now: Timestamp) -> Option<Side> {
        let is_due = self.due_until.is_some_and(|until| now <= until);
        is_due.then(|| self.test.next_side(now))
    }

    /// Returns true if this lane's call belongs to a pair.
    pub(super) fn has_call(&self, lane: LaneId) -> bool {
        self.test.has_call(lane)
    }

    /// Records the start of a call whose lanes have no history.
    pub(super) fn record_start(&mut self, lane: LaneId, now: Timestamp) {
        let Some(side) = self.due_side(now) else {
            return;
        };
        self.test.record_start(lane, side, now);
        if self.test.open_side(now).is_none() {
            self.due_until = None;
            self.next_series_at = Timestamp::NEVER;
        }
    }

    /// Begins a series after a batch was rejected as a whole, unless the last one is too recent.
    pub(super) fn record_rejected_batch(&mut self, now: Timestamp) {
        if now >= self.next_series_at && self.due_side(now).is_none() {
            self.remaining_pairs = self.remaining_pairs.max(MAX_INCONCLUSIVE_PAIRS.0);
            self.begin_pair(now);
        }
    }

    fn begin_pair(&mut self, now: Timestamp) {
        self.test.drop_open_pair();
        self.due_until = Some(now.after(MAX_START_DELAY));
    }

    /// Records a call's result. Returns true if the difference has become significant.
    pub(super) fn record_result(
        &mut self,
        lane: LaneId,
        result: CallResult,
        now: Timestamp,
    ) -> bool {
        let was_significant = self.is_significant();
        let Some(pair) = self.test.record_result(lane, result) else {
            return false;
        };
        self.remaining_pairs = match pair {
            PairResult::Worse if !self.is_significant() => MAX_INCONCLUSIVE_PAIRS.1,
            PairResult::Worse | PairResult::Better => 0,
            _ => self.remaining_pairs.saturating_sub(1),
        };
        if self.remaining_pairs > 0 {
            self.next_series_at = now;
            self.begin_pair(now);
            return false;
        }
        self.pause = if self.is_significant() {
            PAUSE.0
        } else {
            (2 * self.pause).clamp(PAUSE.0, PAUSE.1)
        };
        self.next_series_at = now.after(self.pause);
        self.is_significant() && !was_significant
    }

    pub(super) fn decay(&mut self) {
        self.test.decay();
    }
}
