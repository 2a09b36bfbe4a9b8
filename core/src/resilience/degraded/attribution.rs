//! Decides whether a rejection counts against the route's limit, or is caused by keys, such as a throttled tenant's.
//!
//! At a server's limit most calls succeed too, so one rejection says nothing about its key. There are three kinds of
//! evidence:
//!
//! - **About one key:** it is rejected again, while nearly all other calls have succeeded.
//! - **About a share of the keys:** under true overload, a lane that was rejected fares like the *fresh* call beside it.
//!   If it fares worse, some rejections of fresh calls are due to their keys too, and that many are tolerated.
//! - **About batches:** [single records fare better](super::batch_comparison) than the batches beside them. No rejection of a
//!   whole batch counts then.

use std::time::Duration;

use super::batch_comparison::BatchTest;
use super::history::{Cause, History, RouteTotals};
use super::paired_comparison::{Side, SignTest};
use super::{CallResult, LaneResult, WaitList};
use crate::base::{LaneId, Timestamp};

/// "Nearly all": more than this many successes for each rejection that counted against the route.
const SUCCESSES_PER_REJECTION: u64 = 10;

/// The tolerated rejections, as a multiple of those that keys are estimated to cause.
const SLACK: f64 = 1.5;

/// The max number of tolerated rejections that can be saved up.
const MAX_ALLOWANCE: f64 = 16.0;

/// The evidence is halved after this many fresh calls, but no more often than this.
const HALF_LIFE: (f64, Duration) = (512.0, Duration::from_secs(5));

#[derive(Debug, Default)]
pub(super) struct Attribution {
    totals: RouteTotals,
    /// First retries, against fresh calls. It finds keys that are always rejected.
    retries: SignTest,
    /// Fresh calls of lanes that were rejected recently, against those of others. It finds keys over their quota.
    recovered: SignTest,
    batches: BatchTest,
    /// The calls of lanes whose latest result was no rejection.
    fresh_calls: f64,
    decayed_at: Timestamp,
    /// The number of rejections that are still tolerated.
    allowance: f64,
    has_new_evidence: bool,
}

impl Attribution {
    pub(super) fn totals(&self) -> RouteTotals {
        self.totals
    }

    pub(super) fn take_new_evidence(&mut self) -> bool {
        std::mem::take(&mut self.has_new_evidence)
    }

    /// Returns the call that the test of batches wants now: a batch, or a single record as its control.
    pub(super) fn due_batch_test(&self, now: Timestamp) -> Option<Side> {
        self.batches.due_side(now)
    }

    /// Returns true if a first retry should start before the next fresh call.
    pub(super) fn is_turn_of_retry(&self, now: Timestamp) -> bool {
        self.retries.next_side(now) == Side::Tested
    }

    /// Returns true if the next fresh call is a retry's control. `has_retry` is true if one is due.
    fn wants_control(&self, has_retry: bool, now: Timestamp) -> bool {
        has_retry || self.retries.open_side(now) == Some(Side::Tested)
    }

    /// Returns true if the next fresh call is a control, and the latest one gave no evidence since it was rejected too.
    pub(super) fn wants_single_control(&self, has_retry: bool, now: Timestamp) -> bool {
        self.wants_control(has_retry, now) && self.retries.were_both_rejected()
    }

    pub(super) fn record_start(
        &mut self,
        lane: LaneId,
        history: History,
        has_retry: bool,
        now: Timestamp,
    ) {
        match history.wait_list() {
            Some(WaitList::Retry) if !history.is_split() => {
                self.retries.record_start(lane, Side::Tested, now);
            }
            Some(_) => {}
            None if self.due_batch_test(now).is_some() => self.batches.record_start(lane, now),
            None => {
                if self.wants_control(has_retry, now) {
                    self.retries.record_start(lane, Side::Control, now);
                }
                if history.has_recovered(now) {
                    self.recovered.record_start(lane, Side::Tested, now);
                } else if self.recovered.open_side(now) == Some(Side::Tested) {
                    self.recovered.record_start(lane, Side::Control, now);
                }
            }
        }
    }

    /// Records the result of a lane with this history, and returns the cause if it is a rejection.
    pub(super) fn record_result(
        &mut self,
        of: LaneResult,
        history: History,
        others_are_ready: bool,
        now: Timestamp,
    ) -> Cause {
        for test in [&mut self.retries, &mut self.recovered] {
            let was_significant = test.is_significant();
            test.record_result(of.lane, of.result);
            if test.is_significant() && !was_significant {
                (self.has_new_evidence, self.allowance) = (true, MAX_ALLOWANCE);
            }
        }
        let is_rejection = of.result.is_rejection();
        let is_beyond_limit = self.batches.has_call(of.lane);
        self.has_new_evidence |= self.batches.record_result(of.lane, of.result, now);
        let is_rejected_batch = is_rejection && of.batch_size.is_some();
        if is_rejected_batch && of.is_calls {
            self.batches.record_rejected_batch(now);
        }
        if !is_rejection && of.result != CallResult::Success {
            return Cause::Unknown;
        }
        let cause = match history.rejections {
            _ if is_beyond_limit => Cause::Unknown,
            _ if is_rejected_batch && self.batches.is_significant() => Cause::Unknown,
            0 if of.is_calls => self.cause_of_fresh(is_rejection, history, now),
            1.. if is_rejection => self.cause_of_repeated(of, history, others_are_ready),
            _ => Cause::Unknown,
        };
        let is_routes = cause == Cause::Route && of.scope.route_limit;
        // A tenant's first rejections may turn out to be the beginning of an overload.
        let is_counted = is_routes || (cause == Cause::Route && history.rejections == 0);
        if !is_rejection && of.is_calls {
            self.totals.successes += 1;
        }
        if is_counted && of.is_calls {
            self.totals.rejections += 1;
        }
        match cause {
            Cause::Route if !is_routes => Cause::Unknown,
            Cause::Key if !of.scope.attempts => Cause::Unknown,
            cause => cause,
        }
    }

    fn cause_of_repeated(&self, of: LaneResult, history: History, others_are_ready: bool) -> Cause {
        let successes = self.totals.successes - history.totals.successes;
        let rejections = self.totals.rejections - history.totals.rejections;
        let depends_on_keys = self.retries.is_significant()
            || self.recovered.is_significant()
            || self.batches.is_significant();
        let is_batch = of.batch_size.is_some();
        let is_load = if is_batch {
            // A few bad records keep their batches coming back, halved, after all others are done.
            successes == 0 || others_are_ready
        } else {
            // A single key without other traffic must not lower the limit.
            rejections > 0
        };
        match successes > SUCCESSES_PER_REJECTION * rejections {
            true if is_batch => Cause::Unknown,
            true => Cause::Key,
            false if !depends_on_keys && is_load => Cause::Route,
            false => Cause::Unknown,
        }
    }

    fn cause_of_fresh(&mut self, is_rejection: bool, history: History, now: Timestamp) -> Cause {
        self.fresh_calls += 1.0;
        if is_rejection {
            self.retries.count_call();
        }
        if history.has_recovered(now) {
            self.recovered.count_call();
        }
        if self.fresh_calls >= HALF_LIFE.0 && now.since(self.decayed_at) >= HALF_LIFE.1 {
            (self.fresh_calls, self.decayed_at) = (self.fresh_calls / 2.0, now);
            self.retries.decay();
            self.recovered.decay();
            self.batches.decay();
        }
        let own = self
            .retries
            .own_rejections()
            .max(self.recovered.own_rejections());
        self.allowance = (self.allowance + SLACK * own / self.fresh_calls).min(MAX_ALLOWANCE);
        let is_tolerated = is_rejection && self.allowance >= 1.0;
        if is_tolerated {
            self.allowance -= 1.0;
        }
        if is_rejection && !is_tolerated {
            return Cause::Route;
        }
        Cause::Unknown
    }
}
