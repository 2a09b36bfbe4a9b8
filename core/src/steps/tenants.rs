//! Passes a worker's report to its route's [tenants](crate::resilience::tenants).

use super::breaker::attempt_of;
use super::reports::Results;
use crate::base::{Pushback, ResultKind, TaskRef, Timestamp};
use crate::resilience::circuit::detector::{Attempt, FailureKind};
use crate::resilience::tenants::TenantId;
use crate::resilience::tenants::state::TenantResult;
use crate::state::lanes::LaneTable;
use crate::state::route::Route;

/// Handler that draws conclusions about tenants from results.
pub(crate) struct TenantHandler<'a, P> {
    pub(crate) route: &'a mut Route<P>,
    pub(crate) lanes: &'a LaneTable<P>,
    pub(crate) now: Timestamp,
}

impl<P> TenantHandler<'_, P> {
    /// Records a report. Returns the tenants whose breakers it has opened.
    pub(crate) fn record_report(&mut self, results: &Results<'_, P>) -> Vec<TenantId> {
        let done = results.done.iter();
        let done = done.map(|at| (at, ResultKind::Succeeded));
        let finished = results.finished.iter();
        let finished = finished.map(|its| (&its.at, self.route.hooks.classify(&its.verdict)));
        let each = done.chain(finished);
        let mut each = Vec::from_iter(each.map(|(at, kind)| self.result(at, kind, results)));
        let mut lanes_per_call = 1;
        if results.is_whole_batch(self.route) {
            // Records that did not start may come first, and must not speak for the call.
            each.sort_by_key(|its| its.attempt == Attempt::NotStarted && !its.is_rejection);
            lanes_per_call = each.len();
        }
        let Route {
            tenants: Some(tenants),
            circuit,
            ..
        } = &mut *self.route
        else {
            return Vec::new();
        };
        let mut opened = Vec::new();
        for call in each.chunks(lanes_per_call) {
            if call[0].attempt != Attempt::Succeeded {
                opened.extend(tenants.record_call(call, circuit.as_ref(), self.now));
                continue;
            }
            for result in call.iter().filter(|its| its.attempt == Attempt::Succeeded) {
                tenants.record_success(result, self.now);
            }
        }
        tenants.sweep_if_due(self.lanes.iter().filter_map(|lane| lane.tenant), self.now);
        opened
    }

    /// Records that a record was taken back. If it was a probe, another may start.
    pub(crate) fn record_taken_back(&mut self, at: &TaskRef) {
        let tenant = self.lanes.get(at.lane).tenant;
        if let Some((tenants, tenant)) = self.route.tenants.as_mut().zip(tenant) {
            tenants.update(tenant, |state| state.record_not_started(at));
        }
    }

    fn result(&self, at: &TaskRef, kind: ResultKind, results: &Results<'_, P>) -> TenantResult {
        let lane = self.lanes.get(at.lane);
        let failure_kind = || {
            let Ok(index) = lane.failure_index(at.offset) else {
                return FailureKind::First;
            };
            let tenants = self.route.tenants.as_ref();
            let succeeded_at = tenants.and_then(|its| its.state(lane.tenant)?.succeeded_at());
            match succeeded_at >= Some(lane.failures[index].first_failed_at) {
                true => FailureKind::Isolated,
                false => FailureKind::Repeated,
            }
        };
        TenantResult {
            at: *at,
            lane: lane.id,
            tenant: lane.tenant,
            attempt: attempt_of(&self.route.config, at, kind, failure_kind),
            is_rejection: matches!(kind, ResultKind::Pushback(Pushback::Overloaded, _)),
            started_at: lane.dispatched_at,
            took: results.busy.min(self.now.since(lane.dispatched_at)),
        }
    }
}
