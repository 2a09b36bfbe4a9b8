//! Takes back work and refunds attempts when a circuit breaker opens.

use std::collections::VecDeque;

use crate::base::{Action, Mutant, RouteId, mutated};
use crate::resilience::TenantId;
use crate::state::lanes::LaneTable;
use crate::state::partition::Partition;
use crate::state::route::Route;

/// Handler that connects the circuit breakers to their routes' lanes and workers.
pub(crate) struct BreakerHandler<'a, P> {
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a mut [Route<P>],
    pub(crate) actions: &'a mut VecDeque<Action<P>>,
}

impl<P> BreakerHandler<'_, P> {
    /// Takes back the work queued at the route's workers when its breaker opens, and refunds the attempts that opened
    /// it. Returns how many records now count as never started.
    pub(crate) fn stop_route(&mut self, route: RouteId) -> u64 {
        for (worker, state) in self.routes[route.index()].workers() {
            if state.record_count() > 0 {
                self.actions.push_back(Action::TakeBack(route, worker));
            }
        }
        if !mutated(Mutant::NoRecallOnOpenBreaker) {
            self.routes[route.index()].pool.recall(route, self.actions);
        }
        self.refund_attempts(route, None)
    }

    /// Refunds the attempts that have opened the breaker of a route, or of one of its tenants. Returns how many records now
    /// count as never started.
    pub(crate) fn refund_attempts(&mut self, route: RouteId, tenant: Option<TenantId>) -> u64 {
        let partitions = &mut *self.partitions;
        let mut unstarted = 0;
        self.lanes.for_each(|lane| {
            let is_affected = (tenant.is_none() || lane.tenant == tenant)
                && partitions[lane.slot.index()].route == route;
            // A record on hold is never retried, whatever the breaker's state.
            if !is_affected || lane.is_on_hold() {
                return;
            }
            for failure in &mut lane.failures {
                if !failure.is_refundable {
                    continue;
                }
                let mut waiting = lane.waiting.iter_mut().chain(&mut lane.returned);
                let waiting = waiting.find(|waiting| waiting.task.at.offset == failure.offset);
                // A record that only waits for its dead letter to be written is not retried, so its attempt is not
                // refunded.
                let retry =
                    waiting.filter(|other| other.task.at.attempt > 1 && !other.is_dead_letter());
                if let Some(retry) = retry {
                    failure.is_refundable = false;
                    retry.task.at.attempt -= 1;
                    let partition = &mut partitions[lane.slot.index()];
                    partition.attempts.refund(failure.offset);
                    partition.record_attempts_changed();
                    if retry.task.at.attempt == 1 {
                        unstarted += 1;
                    }
                }
            }
        });
        unstarted
    }
}
