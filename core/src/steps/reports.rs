//! Passes a worker's report to its route's concurrency limit, [suspects](crate::resilience::suspects) and
//! [outages](crate::resilience::outages).

use std::time::Duration;

use crate::base::{Finished, LaneIndex, Pushback, ResultKind, TaskRef, Timestamp};
use crate::resilience::outages::FailedCall;
use crate::resilience::suspects::{CallResult, LaneResult, RejectionScope};
use crate::state::lanes::LaneTable;
use crate::state::route::Route;

/// The results of one report.
pub(crate) struct Results<'a, P> {
    /// The successes that were reported only as a count.
    pub(crate) done: &'a [TaskRef],
    pub(crate) finished: &'a [Finished<P>],
    /// The time of all calls together.
    pub(crate) busy: Duration,
}

impl<P> Results<'_, P> {
    /// Returns true if a batch has several lanes with one result, which then says nothing about any of them.
    pub(super) fn is_whole_batch(&self, route: &Route<P>) -> bool {
        let finished = self.finished.iter();
        let kinds = finished.map(|result| (result.at.lane, route.hooks.classify(&result.verdict)));
        let mut started = kinds.filter(|(_, kind)| *kind != ResultKind::NotStarted);
        route.config.batch.is_some()
            && started.next().is_some_and(|(lane, kind)| {
                started.clone().any(|other| other.0 != lane) && started.all(|other| other.1 == kind)
            })
    }
}

/// Handler that draws conclusions about a route's dependency from results.
pub(crate) struct ReportHandler<'a, P> {
    pub(crate) route: &'a mut Route<P>,
    pub(crate) lanes: &'a LaneTable<P>,
    pub(crate) now: Timestamp,
}

impl<P> ReportHandler<'_, P> {
    #[inline]
    pub(crate) fn record_report(&mut self, results: &Results<'_, P>, wall_millis: i64) {
        let (mut successes, mut others) = (results.done.len() as u32, 0);
        for result in results.finished {
            match self.route.hooks.classify(&result.verdict) {
                ResultKind::Succeeded => successes += 1,
                ResultKind::NotStarted => {}
                _ => others += 1,
            }
        }
        if others > 0 || self.route.suspects.is_active() {
            self.record_each(results, successes + others);
        }
        if (others > 0 && self.route.tracks_failures) || self.route.outages.is_active() {
            self.record_outages(results);
        }
        if successes > 0 {
            let (route, busy, now) = (&mut *self.route, results.busy, self.now);
            let calls = route.config.batch.map_or(successes, |_| 1);
            // A report has only the total time of its calls, and those that fail or skip are often much quicker.
            let latency = (others == 0 && !busy.is_zero()).then(|| busy / calls);
            let ceiling = route.concurrency();
            route
                .limit
                .record_successes(calls, latency, ceiling, wall_millis, now);
            route.suspects.record_any_success(now);
        }
    }

    fn record_outages(&mut self, results: &Results<'_, P>) {
        let (hooks, route) = (self.route.hooks, &mut *self.route);
        let of_kind = |kind| {
            let finished = results.finished.iter();
            finished
                .filter_map(move |its| (hooks.classify(&its.verdict) == kind).then_some(&its.at))
        };
        route.outages.begin_report();
        let successes = results.done.iter().chain(of_kind(ResultKind::Succeeded));
        let has_failed = |at: &TaskRef| self.lanes.get(at.lane).failure_index(at.offset).is_ok();
        let has_recovered = successes.clone().any(has_failed);
        if let Some(latest) = successes
            .map(|at| self.lanes.get(at.lane).dispatched_at)
            .max()
        {
            route
                .outages
                .record_success(latest, has_recovered, self.now);
        }
        for at in of_kind(ResultKind::Failed) {
            let lane = self.lanes.get(at.lane);
            // A tenant's outage is none of the route.
            if route.is_tenant_tripped(lane) {
                continue;
            }
            let call = FailedCall {
                at: *at,
                dispatched_at: lane.dispatched_at,
                is_unexpected: !has_failed(at) || route.is_breaker_tripped(),
            };
            route
                .outages
                .record_failure(&call, route.max_running_records(), self.now);
        }
    }

    /// Records that a lane's records were taken back.
    pub(crate) fn record_taken_back(&mut self, index: LaneIndex) {
        let result = self.single(index, CallResult::NoCall);
        self.route.suspects.record_result(result, self.now);
    }

    /// Records each lane's result. A batch is one call of `attempts` records.
    fn record_each(&mut self, results: &Results<'_, P>, attempts: u32) {
        for at in results.done {
            let result = self.single(at.lane, CallResult::Success);
            self.route.suspects.record_result(result, self.now);
        }
        let (is_batch, finished) = (self.route.config.batch.is_some(), results.finished);
        let batch_size = results.is_whole_batch(self.route).then_some(attempts);
        for (position, Finished { at, verdict }) in finished.iter().enumerate() {
            let (kind, next) = (
                self.route.hooks.classify(verdict),
                finished.get(position + 1),
            );
            let result = self.call_result(at.lane, kind, results.busy);
            let is_repeated = next.is_some_and(|next| {
                next.at.lane == at.lane && self.route.hooks.classify(&next.verdict) == kind
            });
            if is_batch && is_repeated {
                continue;
            }
            let is_calls = !is_batch || next.is_none();
            let result = LaneResult {
                batch_size,
                has_retry_after: matches!(kind, ResultKind::Pushback(_, Some(_))),
                is_calls,
                scope: self.rejection_scope(at.lane, result),
                ..self.single(at.lane, result)
            };
            let is_routes = self.route.suspects.record_result(result, self.now);
            let ceiling = self.route.concurrency();
            let limit = &mut self.route.limit;
            match kind {
                ResultKind::Pushback(Pushback::Overloaded, after) if is_calls => {
                    limit.record_rejection(is_routes, after, ceiling, self.now);
                }
                ResultKind::Failed => limit.record_failure(self.now),
                _ => {}
            }
        }
        if self.route.suspects.take_new_evidence() {
            self.route.limit.undo_decreases(self.now);
        }
    }

    fn rejection_scope(&self, index: LaneIndex, result: CallResult) -> RejectionScope {
        match (&self.route.tenants, result) {
            (Some(tenants), CallResult::Rejection(_)) => {
                tenants.rejection_scope(self.lanes.get(index).tenant, self.now)
            }
            _ => RejectionScope::ANY,
        }
    }

    fn call_result(&self, index: LaneIndex, kind: ResultKind, busy: Duration) -> CallResult {
        // Both are upper bounds: a report may have several calls, and a record may have waited at its worker.
        let took = busy.min(self.now.since(self.lanes.get(index).dispatched_at));
        match kind {
            ResultKind::Succeeded | ResultKind::Skipped => CallResult::Success,
            ResultKind::Pushback(Pushback::Overloaded, _) => CallResult::Rejection(took),
            ResultKind::Failed | ResultKind::GivenUp | ResultKind::DeadLetter => {
                CallResult::Failure(took)
            }
            ResultKind::NotStarted | ResultKind::Pushback(..) | ResultKind::Stop => {
                CallResult::NoCall
            }
        }
    }

    /// Returns the result of a lane that had a call of its own.
    fn single(&self, index: LaneIndex, result: CallResult) -> LaneResult {
        LaneResult {
            lane: self.lanes.get(index).id,
            result,
            batch_size: None,
            has_retry_after: false,
            is_calls: true,
            scope: RejectionScope::ANY,
        }
    }
}
