//! The entry points of [overload control](crate::base::overload), and its steps in the core's events.

use super::Core;
use crate::base::{
    Gate, Mutant, OverloadHooks, OverloadPolicy, RouteId, Task, TaskRef, Timestamp, mutated,
};
use crate::state::lanes::{LaneState, Shed};
use crate::state::route::shedding::Shedding;

/// The settings of a core's overload control.
#[derive(Debug)]
pub struct OverloadControl<'c, P, G>(pub(super) &'c mut Core<P, G>);

impl<P, G: Gate<P>> OverloadControl<'_, P, G> {
    /// Sets a route's payload accessors and policies, before any record arrives. Without them every failure is an error.
    pub fn configure(&mut self, route: RouteId, hooks: OverloadHooks<P>, policy: OverloadPolicy) {
        let state = &mut self.0.routes[route.index()];
        state.hooks = hooks;
        state.shedding = Shedding::new(policy);
        let concurrency = state.concurrency();
        state.resilience.set_adaptive(policy.adaptive, concurrency);
    }

    /// Completes what the last dispatch has shed. Returns true if there was any, since more records may then start.
    pub(super) fn complete_shed(&mut self, route: RouteId, now: Timestamp) -> bool {
        let core = &mut *self.0;
        let shedding = &mut core.routes[route.index()].shedding;
        let (skipped, mut lanes) = (
            std::mem::take(&mut shedding.skipped),
            std::mem::take(&mut shedding.unqueued),
        );
        for at in shedding.dead_letters.drain(..) {
            core.stats.count_expired(&at);
        }
        let has_shed = !skipped.is_empty() || !lanes.is_empty();
        for (Task { at, payload }, reason) in skipped {
            match reason {
                Shed::Expired { .. } => core.stats.count_expired(&at),
                Shed::Superseded => core.stats.counters.superseded += 1,
            }
            if !mutated(Mutant::ShedNotCompleted) {
                core.skip_record(TaskRef { attempt: 0, ..at }, payload, now);
            }
        }
        lanes.sort_unstable();
        lanes.dedup();
        for index in lanes {
            // A record from the backlog may have queued the lane again.
            let lane = core.lanes.get(index);
            if lane.state == LaneState::Unqueued && lane.in_flight == 0 {
                core.queue_lane(index, now);
            }
        }
        has_shed
    }
}
