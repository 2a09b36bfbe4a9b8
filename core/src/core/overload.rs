//! The entry points of [overload control](crate::base::overload), and its steps in the core's events.

use std::time::Duration;

use super::Core;
use crate::base::{
    Command, Finished, Gate, Mutant, OverloadHooks, OverloadPolicy, Pushback, ResultKind, RouteId,
    Task, TaskRef, Timestamp, Verdict, mutated,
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

    /// Passes a report to the route's limit: `done` successes reported only as a count, and `finished`.
    pub(super) fn record_report(
        &mut self,
        route: RouteId,
        done: usize,
        finished: &[Finished<P>],
        busy: Duration,
        now: Timestamp,
    ) {
        let Core {
            routes,
            lanes,
            stats,
            ..
        } = &mut *self.0;
        let state = &mut routes[route.index()];
        let (ceiling, is_batch) = (state.concurrency(), state.config.batch.is_some());
        let (mut successes, mut failures) = (done as u32, 0);
        // A batch is one call, which is rejected if any of its records is.
        let mut rejected_batch = None;
        let mut previous_lane = None;
        for Finished { at, verdict } in finished {
            match state.hooks.classify(verdict) {
                ResultKind::Succeeded => successes += 1,
                ResultKind::NotStarted => {}
                ResultKind::Pushback(Pushback::Overloaded, after) => {
                    failures += 1;
                    if previous_lane.replace(at.lane) == Some(at.lane) {
                        continue;
                    }
                    let is_routes = state
                        .limit
                        .totals
                        .attribute(&mut lanes.get_mut(at.lane).rejections, at.offset);
                    match is_batch {
                        true => rejected_batch = rejected_batch.max(Some((is_routes, after))),
                        false => state.limit.record_rejection(is_routes, after, ceiling, now),
                    }
                }
                _ => failures += 1,
            }
        }
        state.limit.totals.successes += u64::from(successes);
        if let Some((is_routes, after)) = rejected_batch {
            state.limit.record_rejection(is_routes, after, ceiling, now);
        }
        if successes > 0 {
            let calls = if is_batch { 1 } else { successes };
            // A report has only the total time of its calls, and those that fail or skip are often much quicker.
            let latency = (failures == 0 && !busy.is_zero()).then(|| busy / calls);
            state
                .limit
                .record_successes(calls, latency, ceiling, stats.wall().millis(now), now);
        }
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
        let streak = core.lanes.get(at.lane).rejections.as_deref();
        let streak = streak.filter(|_| pushback == Pushback::Overloaded);
        match pushback {
            Pushback::Overloaded => core.stats.counters.overloaded += 1,
            Pushback::Postponed | Pushback::Unavailable => core.stats.counters.postponed += 1,
        }
        if streak.is_some_and(|streak| streak.uses_attempt(at.offset))
            || core.depends_on_rollback(&at)
        {
            return Some(verdict);
        }
        let Verdict::Failed { payload, .. } = verdict else {
            return Some(verdict);
        };
        let delay = streak.map_or(after.unwrap_or_default(), |streak| {
            streak.backoff(&at, after)
        });
        if mutated(Mutant::PushbackCompletes) {
            return Some(Verdict::Done);
        }
        if !core.drop_if_discarded(&at, false, now) {
            core.refund_starts(u64::from(at.attempt == 1), now);
            core.failure_handler()
                .repeat_attempt(at, payload, delay, 0, now);
            if pushback == Pushback::Postponed {
                core.lanes.get_mut(at.lane).mark_postponed();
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
