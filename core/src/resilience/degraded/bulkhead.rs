//! The bulkhead: how much of a route's capacity its degraded lanes may use.
//!
//! | degraded lanes that | get |
//! |---|---|
//! | are rejected | a retry budget, which successes refill |
//! | fail slowly | half of the workers. While no other lane is ready, more if they succeed or if nothing else does |
//! | keep failing slowly | a sixteenth of the workers' time while other lanes have a backlog |
//!
//! Degraded lanes and other ready lanes take turns, so neither starves.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{CallResult, WaitList};
use crate::base::{LaneId, Timestamp};

/// The rejections of degraded lanes that each success pays for, and those that each second pays for. One per worker can be
/// saved up.
const RETRY_BUDGET: (f64, f64) = (0.08, 0.5);

/// Other lanes have a backlog if some were ready at each dispatch for this long.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

/// Beside a backlog, hanging lanes get one in this many workers.
const WORKERS_PER_HANGING_CALL: u32 = 16;

/// Spaces out the starts of one wait list while its calls hang.
#[derive(Debug, Default)]
struct StartRate {
    /// The duration of the list's latest call; zero unless it hung.
    hang_time: Duration,
    next_start: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Bulkhead {
    /// The route's concurrency limit in force.
    workers: u32,
    in_flight: BTreeMap<LaneId, WaitList>,
    /// How many of those have failed slowly.
    slow_calls: u32,
    /// How many may, if that is more than half of the workers and no other lane is ready.
    raised_cap: u32,
    /// True if the latest slow lane has succeeded.
    are_recovering: bool,
    /// By wait list. They apply only beside a backlog.
    start_rates: [StartRate; WaitList::ALL.len()],
    /// Since when other lanes have been ready.
    demand_since: Option<Timestamp>,
    /// True if the latest start was a degraded lane's.
    has_had_turn: bool,
    /// The used part of the retry budget at `refilled_at`.
    spent: f64,
    refilled_at: Timestamp,
}

impl Bulkhead {
    pub(super) fn in_flight(&self) -> impl Iterator<Item = LaneId> {
        self.in_flight.keys().copied()
    }

    pub(super) fn advance(&mut self, workers: u32, now: Timestamp) {
        self.refill(RETRY_BUDGET.1 * now.since(self.refilled_at).as_secs_f64());
        (self.workers, self.refilled_at) = (workers, now);
        // After the limit has fallen, the debt of more workers would stop a route with few keys for up to a minute.
        self.spent = self.spent.min(workers.into());
    }

    pub(super) fn refill(&mut self, rejections: f64) {
        self.spent = (self.spent - rejections).max(0.0);
    }

    /// Returns by how much one more rejection would exceed the retry budget.
    fn overdraft(&self) -> f64 {
        self.spent + 1.0 - f64::from(self.workers)
    }

    /// Returns when a used-up retry budget allows another call.
    pub(super) fn budget_deadline(&self) -> Timestamp {
        let wait = Duration::try_from_secs_f64(self.overdraft() / RETRY_BUDGET.1).ok();
        let wait = if self.overdraft() > 0.0 { wait } else { None };
        // The extra millisecond covers rounding.
        wait.map_or(Timestamp::NEVER, |wait| {
            self.refilled_at.after(wait + Duration::from_millis(1))
        })
    }

    pub(super) fn record_demand(&mut self, others_are_ready: bool, now: Timestamp) {
        self.demand_since = others_are_ready.then(|| self.demand_since.unwrap_or(now));
    }

    /// Returns true if lanes without a history were ready at the latest dispatch.
    pub(super) fn others_are_ready(&self) -> bool {
        self.demand_since.is_some()
    }

    /// Returns true if a degraded lane from this list may start. One that has only failed in a batch is probably healthy.
    pub(super) fn admits(&self, list: WaitList, is_from_batch: bool, now: Timestamp) -> bool {
        let others_are_ready = self.others_are_ready();
        let has_backlog = self
            .demand_since
            .is_some_and(|since| now.since(since) >= BACKLOG_TIME);
        let raised_cap = if others_are_ready { 0 } else { self.raised_cap };
        match list {
            _ if others_are_ready && self.has_had_turn => false,
            WaitList::Rejected => self.overdraft() <= 0.0,
            _ if has_backlog
                && !is_from_batch
                && now < self.start_rates[list as usize].next_start =>
            {
                false
            }
            _ => self.slow_calls < (self.workers / 2).max(1).max(raised_cap),
        }
    }

    pub(super) fn record_start(&mut self, lane: LaneId, list: Option<WaitList>, now: Timestamp) {
        match list {
            None => return self.has_had_turn = false,
            Some(WaitList::Retry) => return,
            Some(WaitList::Rejected) => self.spent += 1.0,
            Some(list @ (WaitList::Slow | WaitList::Hanging)) => {
                self.slow_calls += 1;
                let rate = &mut self.start_rates[list as usize];
                let pause = rate.hang_time.saturating_mul(WORKERS_PER_HANGING_CALL);
                rate.next_start = now.after(pause / self.workers.max(1));
            }
        }
        self.in_flight.extend(list.map(|list| (lane, list)));
        self.has_had_turn = true;
    }

    /// Records a result. `is_outage` is true for a slow one during which no call has succeeded.
    pub(super) fn record_result(&mut self, lane: LaneId, result: CallResult, is_outage: bool) {
        let list = self.in_flight.remove(&lane);
        let was_slow = matches!(list, Some(WaitList::Slow | WaitList::Hanging));
        if list == Some(WaitList::Rejected) && !result.is_rejection() {
            self.refill(1.0);
        }
        if result.wasted_time().is_some() {
            // In an outage there may be no healthy lane to keep more than one worker for.
            self.raised_cap = if is_outage {
                self.workers.saturating_sub(1)
            } else {
                0
            };
            self.are_recovering = false;
        } else if result == CallResult::Success {
            self.refill(RETRY_BUDGET.0);
            self.are_recovering |= was_slow;
            self.raised_cap = if was_slow {
                self.raised_cap.max(self.slow_calls + 1)
            } else {
                self.raised_cap * u32::from(self.are_recovering)
            };
        }
        if let Some(rate) = list.map(|list| &mut self.start_rates[list as usize]) {
            match result.wasted_time() {
                Some(took) => rate.hang_time = took,
                None => *rate = StartRate::default(),
            }
        }
        if was_slow {
            self.slow_calls -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn degraded_lanes_take_turns_with_ready_lanes() {
        let now = Timestamp::ZERO;
        for list in [WaitList::Rejected, WaitList::Slow, WaitList::Hanging] {
            for others_are_ready in [true, false] {
                let mut bulkhead = Bulkhead::default();
                bulkhead.advance(16, now);
                bulkhead.record_demand(others_are_ready, now);
                assert!(bulkhead.admits(list, false, now));
                bulkhead.record_start(LaneId(1), Some(list), now);
                assert_eq!(bulkhead.admits(list, false, now), !others_are_ready);
                bulkhead.record_start(LaneId(2), None, now);
                assert!(bulkhead.admits(list, false, now));
            }
        }
    }
}
