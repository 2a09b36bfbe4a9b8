//! Passes a worker's report to its route's [failure policy](crate::resilience), and executes the effects.

use super::Core;
use crate::base::{
    Action, CircuitState, EndedBatch, Gate, ResultKind, RouteId, TaskRef, TaskResult, Timestamp,
    Verdict, WorkerReport,
};
use crate::resilience::{BreakerChange, Call, Calls, Effects};
use crate::state::lanes::Lane;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the classified results, or none if all are successes that need only be counted. `done` has the successes
    /// before those in `report`.
    #[inline]
    pub(super) fn update_failure_policy(
        &mut self,
        report: &WorkerReport<P>,
        done: &[TaskRef],
        batch: Option<EndedBatch>,
        now: Timestamp,
    ) -> Vec<Call> {
        let mut calls = std::mem::take(&mut self.call_buffer);
        calls.clear();
        let route = &mut self.routes[report.route.index()];
        let mut summary = Calls {
            each: &[],
            busy: report.busy,
            batch_failed: report.batch_failed,
            is_retried_whole: batch.is_some_and(|batch| batch.whole_retries > 0),
            concurrency: route.concurrency(),
            max_running: route.max_running_records(),
            in_flight: 0,
            wall_millis: self.stats.wall().millis(now),
            now,
        };
        let is_guarded = self
            .crash_guard
            .as_ref()
            .is_some_and(|guard| guard.is_active);
        let finished = report.finished.iter();
        let mut all = done.iter().chain(finished.clone().map(|result| &result.at));
        let has_retries = || all.any(|at| !self.lanes.get(at.lane).failures.is_empty());
        let records = done.len() + finished.len();
        let is_pipelined_skip = |result: &TaskResult<P>| {
            matches!(&result.verdict, Verdict::Staged { payload, bytes: 0, .. }
                if (self.pipelining.is_skipped)(payload))
        };
        if !is_guarded
            && finished
                .clone()
                .all(|result| result.verdict.is_success() && !is_pipelined_skip(result))
            && route
                .resilience
                .on_successes(records, &summary, has_retries)
        {
            return calls;
        }
        let done = done.iter().map(|at| (*at, (ResultKind::Succeeded, None)));
        let finished = finished.map(|result| {
            if is_pipelined_skip(result) {
                (result.at, (ResultKind::Skipped, None))
            } else {
                (result.at, route.resilience.classify(result, now))
            }
        });
        let call = |(at, (kind, symptom)): (TaskRef, _)| {
            let is_current = self.partitions[at.slot.index()].is_current(at.epoch);
            let mut call = self.lanes.get(at.lane).call(at, kind, is_current);
            route.resilience.classify_skip(&mut call);
            Call { symptom, ..call }
        };
        calls.extend(done.chain(finished).map(call));
        summary.each = &calls;
        if calls.iter().any(|call| call.kind == ResultKind::Failed) {
            // Only a pool's runs still count after their report.
            summary.in_flight = route.calls() + if route.has_runs() { 0 } else { 1 };
        }
        let effects = {
            let mut tenants = self.lanes.iter().filter_map(|lane| lane.tenant);
            route.resilience.on_report(&summary, &mut tenants)
        };
        if is_guarded {
            self.report_to_crash_guard(&calls, now);
        }
        self.apply_effects(report.route, effects, now);
        calls
    }

    fn apply_effects(&mut self, route: RouteId, effects: Effects, now: Timestamp) {
        for tenant in effects.opened_tenants {
            self.routes[route.index()]
                .pool
                .recall(route, &mut self.actions);
            let unstarted = self.breakers().refund_attempts(route, Some(tenant));
            self.refund_starts(unstarted, now);
        }
        self.apply_breaker_change(route, effects.breaker, now);
        if effects.has_recovered {
            self.shorten_backoffs(route, Lane::forget_outage, now);
        }
    }

    pub(super) fn apply_breaker_change(
        &mut self,
        route: RouteId,
        change: Option<BreakerChange>,
        now: Timestamp,
    ) {
        match change {
            Some(BreakerChange::Opened(state)) => {
                // Dispatch the work pending from this event first, so that it is taken back with the rest.
                self.dispatcher().flush(route);
                self.actions.push_back(Action::Circuit(route, state));
                self.stats.counters.circuits_opened += 1;
                let unstarted = self.breakers().stop_route(route);
                self.refund_starts(unstarted, now);
            }
            Some(BreakerChange::Other(state)) => {
                if state == CircuitState::Closed {
                    self.lane_queue().set_split_lanes_apart(route);
                }
                self.actions.push_back(Action::Circuit(route, state));
            }
            None => {}
        }
    }
}
