//! Degraded lanes: keeps the keys that are rejected or hang from slowing down the others.
//!
//! ```text
//!                .--> `history`: what happened to this lane lately? --> its `WaitList`
//!   a result ----+--> `attribution`: does a rejection count against the route's limit?
//!                '--> `bulkhead`: may another degraded lane start?
//! ```
//!
//! Nothing is tracked until a call is rejected or fails slowly, and all is forgotten a minute after the last one.

mod attribution;
mod batch_comparison;
mod bulkhead;
pub(crate) mod history;
mod paired_comparison;

use std::collections::VecDeque;
use std::time::Duration;

use self::attribution::Attribution;
use self::bulkhead::Bulkhead;
use self::history::{Histories, History, MEMORY, SLOW_FAILURE};
use self::paired_comparison::Side;
use super::outage::Outage;
use crate::base::{LaneId, LaneIndex, Timestamp};

/// How a call has ended for one lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallResult {
    Success,
    /// A rejection that took this long.
    Rejection(Duration),
    /// A failed attempt that took this long.
    Failure(Duration),
    /// The record did not start, or the handler did not reach its dependency.
    NoCall,
}

impl CallResult {
    fn is_rejection(self) -> bool {
        matches!(self, Self::Rejection(_))
    }

    /// Returns the duration of a call that has used its worker for long, in vain.
    fn wasted_time(self) -> Option<Duration> {
        match self {
            Self::Rejection(took) | Self::Failure(took) => (took >= SLOW_FAILURE).then_some(took),
            Self::Success | Self::NoCall => None,
        }
    }
}

/// What a rejection may be counted against. Evidence about its tenant rules out either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RejectionScope {
    pub(crate) route_limit: bool,
    pub(crate) attempts: bool,
}

impl RejectionScope {
    pub(crate) const ANY: Self = Self {
        route_limit: true,
        attempts: true,
    };
}

/// A lane's part in a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LaneResult {
    pub(crate) lane: LaneId,
    pub(crate) result: CallResult,
    /// The size of the batch, if it failed or was rejected as a whole.
    pub(crate) batch_size: Option<u32>,
    /// True if that batch's failure may have been random.
    pub(crate) may_be_noise: bool,
    /// True if a call for each of that batch's records would take less time than its failing halves.
    pub(crate) is_worth_singles: bool,
    /// True for a rejection that has named a retry delay.
    pub(crate) has_retry_after: bool,
    /// True for a rejection that may also mean that the dependency is down.
    pub(crate) is_ambiguous: bool,
    /// True if this result stands for the call. In a batch that is the last one.
    pub(crate) is_calls: bool,
    pub(crate) scope: RejectionScope,
}

impl LaneResult {
    /// Returns the result of a lane that had a call of its own.
    pub(crate) fn single(lane: LaneId, result: CallResult) -> Self {
        Self {
            lane,
            result,
            batch_size: None,
            may_be_noise: false,
            is_worth_singles: true,
            has_retry_after: false,
            is_ambiguous: false,
            is_calls: true,
            scope: RejectionScope::ANY,
        }
    }
}

/// Where a lane with a bad history waits instead of the ready queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitList {
    /// It was rejected once, or only in batches. It is not degraded, and goes ahead of the ready queue.
    Retry,
    /// It was rejected twice in a row.
    Rejected,
    /// It has failed slowly once, or only in batches.
    Slow,
    /// It has failed slowly twice in a row.
    Hanging,
}

impl WaitList {
    /// In order of priority.
    pub(crate) const ALL: [Self; 4] = [Self::Retry, Self::Rejected, Self::Slow, Self::Hanging];
}

/// The lanes of one route that are in trouble.
#[derive(Debug, Default)]
pub(crate) struct DegradedLanes {
    histories: Histories,
    attribution: Attribution,
    bulkhead: Bulkhead,
    lists: [VecDeque<LaneIndex>; WaitList::ALL.len()],
    /// The time of the latest rejection or slow failure, until it is forgotten.
    troubled_at: Option<Timestamp>,
    /// True if a slow failure is among those.
    pub(super) has_hung: bool,
    /// The duration of the latest successful call that was timed.
    success_time: Duration,
}

impl DegradedLanes {
    /// Returns true if lanes are tracked. Most routes never get there.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.troubled_at.is_some()
    }

    pub(crate) fn history(&self, lane: LaneId) -> History {
        self.histories.get(lane)
    }

    /// Lets a lane start like any other.
    pub(crate) fn clear_history(&mut self, lane: LaneId) {
        self.histories.remove(lane);
    }

    /// Returns a rejection that was only noise to the retry budget.
    pub(crate) fn refund_rejection(&mut self) {
        self.bulkhead.refill(1.0);
    }

    pub(crate) fn list(&self, list: WaitList) -> &VecDeque<LaneIndex> {
        &self.lists[list as usize]
    }

    pub(crate) fn list_mut(&mut self, list: WaitList) -> &mut VecDeque<LaneIndex> {
        &mut self.lists[list as usize]
    }

    /// Returns the number of lanes in all wait lists.
    #[inline]
    pub(crate) fn waiting_lanes(&self) -> usize {
        self.lists.iter().map(VecDeque::len).sum()
    }

    /// Returns the number of lanes that wait for the bulkhead.
    pub(crate) fn waiting_degraded(&self) -> usize {
        self.waiting_lanes() - self.list(WaitList::Retry).len()
    }

    /// Returns the degraded lanes whose calls count against the bulkhead.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = LaneId> {
        self.bulkhead.in_flight()
    }

    /// Updates the bulkhead before a dispatch, and forgets everything once the trouble is over.
    pub(crate) fn advance(&mut self, workers: u32, now: Timestamp) {
        self.bulkhead.advance(workers, now);
        let is_over = self.troubled_at.is_some_and(|at| now.since(at) >= MEMORY);
        if is_over && self.waiting_lanes() == 0 && self.in_flight().next().is_none() {
            *self = Self::default();
        }
    }

    /// Returns when a rejected lane may start without another event.
    pub(crate) fn deadline(&self) -> Timestamp {
        if self.list(WaitList::Rejected).is_empty() {
            return Timestamp::NEVER;
        }
        self.bulkhead.budget_deadline()
    }

    /// Returns the wait list whose first lane starts next; `None` if it is the ready queue's turn.
    pub(crate) fn next_list(
        &mut self,
        id_of: impl Fn(LaneIndex) -> LaneId,
        others_are_ready: bool,
        now: Timestamp,
    ) -> Option<WaitList> {
        self.bulkhead.record_demand(others_are_ready, now);
        if others_are_ready && self.attribution.due_batch_test(now).is_some() {
            return None;
        }
        WaitList::ALL.into_iter().find(|list| {
            self.list(*list).front().is_some_and(|first| match list {
                WaitList::Retry => {
                    !others_are_ready
                        || self.history(id_of(*first)).is_split()
                        || self.attribution.is_turn_of_retry(now)
                }
                _ => {
                    let is_from_batch = self.history(id_of(*first)).is_from_batch();
                    self.bulkhead.admits(*list, is_from_batch, now)
                }
            })
        })
    }

    /// Returns true if the next call from the ready queue may exceed the route's limit, to test whether keys get whole
    /// batches rejected.
    pub(crate) fn wants_batch_test(&self, now: Timestamp) -> bool {
        self.attribution.due_batch_test(now).is_some()
    }

    /// Returns true if the next call from the ready queue is compared with a retry or a batch. It should then have one
    /// record, since a full batch might contain a bad key too.
    pub(crate) fn wants_single_control(&self, now: Timestamp) -> bool {
        let has_retry = !self.list(WaitList::Retry).is_empty();
        match self.attribution.due_batch_test(now) {
            Some(side) => side == Side::Control,
            None => self.attribution.wants_single_control(has_retry, now),
        }
    }

    /// Records the start of a call, for the lane whose result will stand for it. `list` is where it has waited.
    pub(crate) fn record_start(&mut self, lane: LaneId, list: Option<WaitList>, now: Timestamp) {
        let history = self.history(lane);
        self.bulkhead.record_start(lane, list, now);
        let has_retry = !self.list(WaitList::Retry).is_empty();
        self.attribution.record_start(lane, history, has_retry, now);
    }

    /// Records that some call has succeeded. This is all that a route without trouble does.
    #[inline]
    pub(crate) fn record_any_success(&mut self, took: Option<Duration>) {
        self.success_time = took.unwrap_or(self.success_time);
    }

    /// See [`LaneResult::is_worth_singles`]. `took` is the duration of the failure.
    pub(crate) fn is_worth_singles(&self, batch_size: u32, took: Duration) -> bool {
        self.success_time.saturating_mul(batch_size)
            <= took.saturating_mul(batch_size.max(2).ilog2())
    }

    /// Records a result. Returns true for a rejection that counts against the route's limit.
    pub(super) fn record_result(
        &mut self,
        of: LaneResult,
        outage: &Outage,
        now: Timestamp,
    ) -> bool {
        let LaneResult { lane, result, .. } = of;
        let wasted = result.wasted_time();
        if result.is_rejection() || wasted.is_some() {
            self.troubled_at = Some(now);
            self.has_hung |= wasted.is_some();
        } else if !self.is_active() {
            return false;
        }
        let is_outage = wasted.is_some_and(|took| !outage.has_success_within(took, now));
        self.bulkhead.record_result(lane, result, is_outage);
        let before = self.history(lane);
        let cause =
            self.attribution
                .record_result(of, before, self.bulkhead.others_are_ready(), now);
        let totals = self.attribution.totals();
        self.histories
            .set(lane, before.after(of, cause, totals, is_outage, now));
        cause == history::Cause::Route
    }

    /// Returns true once when it has become evident that rejections depend on the key.
    pub(crate) fn take_new_evidence(&mut self) -> bool {
        self.attribution.take_new_evidence()
    }
}
