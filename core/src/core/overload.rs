//! The entry points of [overload control](crate::base::overload), and its steps in the core's events.

use super::Core;
use crate::base::{
    Command, Gate, Mutant, OverloadHooks, OverloadPolicy, Pushback, ResultKind, RouteId, Task,
    TaskRef, Timestamp, Verdict, mutated,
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
        state.limit.set_adaptive(policy.adaptive);
        state.limit.update_force(state.concurrency());
    }

    /// Reruns a rejected or postponed record later, without using an attempt. Returns any other result.
    #[inline]
    pub(super) fn absorb_pushback(
        &mut self,
        route: RouteId,
        at: TaskRef,
        verdict: Verdict<P>,
        now: Timestamp,
    ) -> Option<Verdict<P>> {
        let core = &mut *self.0;
        let ResultKind::Pushback(pushback, after) =
            core.routes[route.index()].hooks.classify(&verdict)
        else {
            return Some(verdict);
        };
        let suspects = &core.routes[route.index()].suspects;
        let history = (pushback == Pushback::Overloaded)
            .then(|| suspects.history(core.lanes.get(at.lane).id));
        match pushback {
            Pushback::Overloaded => core.stats.counters.overloaded += 1,
            Pushback::Postponed | Pushback::Unavailable => core.stats.counters.postponed += 1,
        }
        if history.is_some_and(|history| history.uses_attempt(now)) || core.depends_on_rollback(&at)
        {
            return Some(verdict);
        }
        let Verdict::Failed { payload, .. } = verdict else {
            return Some(verdict);
        };
        let (delay, batch_size) = history.map_or((after.unwrap_or_default(), 0), |history| {
            (history.backoff(&at, after), history.split_batch_size())
        });
        if mutated(Mutant::PushbackCompletes) {
            return Some(Verdict::Done);
        }
        if !core.drop_if_discarded(&at, false, now) {
            core.refund_starts(u64::from(at.attempt == 1), now);
            core.failure_handler()
                .repeat_attempt(at, payload, delay, batch_size, now);
            let lane = core.lanes.get_mut(at.lane);
            match pushback {
                Pushback::Postponed => lane.mark_postponed(),
                Pushback::Overloaded | Pushback::Unavailable => {
                    lane.record_pushback(at.offset, now);
                }
            }
        }
        None
    }

    /// Updates the route's limit before a dispatch.
    pub(super) fn advance(&mut self, route: RouteId, now: Timestamp) {
        let Core {
            routes, commands, ..
        } = &mut *self.0;
        let state = &mut routes[route.index()];
        let ceiling = state.concurrency();
        state.limit.advance(state.calls(), ceiling, now);
        if state.limit.update_force(ceiling) {
            state.pool.recall(route, commands);
        }
        if let Some(change) = state
            .limit
            .take_outage_change()
            .filter(|_| !state.is_breaker_tripped())
        {
            commands.push_back(Command::Circuit {
                route,
                state: change,
            });
        }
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
