//! Applies results to a route's circuit breaker, and takes back work and refunds attempts when it opens.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::{
    CircuitState, Command, Exhausted, Finished, LetterBound, Mutant, ResultKind, RouteConfig,
    RouteId, TaskRef, Timestamp, mutated,
};
use crate::resilience::circuit::dead_letter_limits::{DeadLetterLimiter, DeadLetterStreak};
use crate::resilience::circuit::detector::{Attempt, FailureKind};
use crate::resilience::circuit::{Circuit, FailureEffect};
use crate::resilience::tenants::TenantId;
use crate::state::lanes::LaneTable;
use crate::state::partition::Partition;
use crate::state::route::Route;

/// Converts a handler's result to an [`Attempt`] for the circuit breaker. `kind` classifies failures.
pub(super) fn attempt_of(
    config: &RouteConfig,
    at: &TaskRef,
    result: ResultKind,
    kind: impl FnOnce() -> FailureKind,
) -> Attempt {
    let is_dead_letter = match result {
        ResultKind::Succeeded | ResultKind::Skipped => return Attempt::Succeeded,
        // After a pushback the dependency is up, but has not shown that it works.
        ResultKind::NotStarted | ResultKind::Pushback(..) => return Attempt::NotStarted,
        ResultKind::Failed => {
            return Attempt::Failed {
                kind: kind(),
                is_last: config.retry.is_last(at.attempt),
            };
        }
        ResultKind::GivenUp => config.retry.exhausted == Exhausted::DeadLetter,
        ResultKind::DeadLetter => true,
        ResultKind::Stop => false,
    };
    Attempt::Rejected {
        kind: kind(),
        is_dead_letter: is_dead_letter && config.dead_letters,
    }
}

/// Handler that connects the circuit breakers to their routes' lanes and workers.
pub(crate) struct BreakerHandler<'a, P> {
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a mut [Route<P>],
    pub(crate) commands: &'a mut VecDeque<Command<P>>,
}

/// Whether the failures in a worker's report count toward the retry limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportEffect {
    /// The failures count toward the retry limit.
    Counts,
    /// The failures don't count, because the breaker was not closed.
    NotCounted,
    /// The failures don't count, and have opened the breaker. The caller must report this state and stop the route.
    Opened(CircuitState),
}

impl<P> BreakerHandler<'_, P> {
    /// Limits the route's dead letters to `bound`. Exceeding the limit opens its circuit breaker.
    pub(crate) fn limit_dead_letters(&mut self, route: RouteId, bound: LetterBound) {
        let circuit = &mut self.routes[route.index()].circuit;
        circuit
            .get_or_insert_with(Circuit::for_dead_letters_only)
            .dead_letter_limiter = Some(DeadLetterLimiter::new(bound));
    }

    /// Limits the route's dead letters in a row. Exceeding the limit opens its circuit breaker.
    pub(crate) fn limit_dead_letter_streak(&mut self, route: RouteId, max: u32) {
        let circuit = &mut self.routes[route.index()].circuit;
        circuit
            .get_or_insert_with(Circuit::for_dead_letters_only)
            .dead_letter_streak = Some(DeadLetterStreak::new(max));
    }

    /// Checks the dead-letter limits of this tenant, or else of the route. Returns the delay until a dead letter is allowed
    /// (`None` if it is allowed now), and the new state of the route's breaker if this check has opened it.
    pub(crate) fn request_dead_letter(
        &mut self,
        route: RouteId,
        tenant: Option<TenantId>,
        now: Timestamp,
    ) -> (Option<Duration>, Option<CircuitState>) {
        let Route {
            circuit, tenants, ..
        } = &mut self.routes[route.index()];
        let Some(circuit) = circuit.as_mut().filter(|its| its.limits_dead_letters()) else {
            return (None, None);
        };
        if let Some((tenants, tenant)) = tenants.as_mut().zip(tenant) {
            tenants.track(tenant, Some(circuit));
            if let Some(delay) = tenants.update(tenant, |state| state.dead_letter_delay(now)) {
                return (delay, None);
            }
        }
        let before = circuit.state();
        let delay = circuit.dead_letter_delay(now);
        let state = circuit.state();
        if before == CircuitState::Closed && before != state {
            return (delay, Some(state));
        }
        if before != state {
            // The breaker was already open because of failed attempts.
            self.commands.push_back(Command::Circuit { route, state });
        }
        (delay, None)
    }

    /// Applies a report to the route's circuit breaker: `done` successes reported only as a count, and `finished`.
    pub(crate) fn record_report(
        &mut self,
        route: RouteId,
        done: usize,
        finished: &[Finished<P>],
        batch_failed: bool,
        now: Timestamp,
    ) -> ReportEffect {
        let state = &mut self.routes[route.index()];
        let Some(circuit) = &mut state.circuit else {
            return ReportEffect::Counts;
        };
        let (config, hooks, lanes) = (&state.config, &state.hooks, &*self.lanes);
        let previous = |at: &TaskRef| lanes.get(at.lane).successes_at_failure(at.offset);
        circuit.successes.add(done, false);
        for result in finished {
            let kind = hooks.classify(&result.verdict);
            if matches!(kind, ResultKind::Succeeded | ResultKind::Skipped) {
                circuit.successes.add(1, previous(&result.at).is_some());
            }
        }
        let successes = circuit.successes;
        // Probes count whatever their tenant.
        let tenants = state.tenants.as_ref().filter(|_| circuit.is_closed());
        let is_routes = |at: &TaskRef| {
            tenants.is_none_or(|its| its.is_failure_routes(lanes.get(at.lane).tenant))
        };
        let attempts = finished.iter().map(|Finished { at, verdict }| {
            let kind = || successes.classify(previous(at));
            match attempt_of(config, at, hooks.classify(verdict), kind) {
                Attempt::Failed { .. } if !is_routes(at) => (*at, Attempt::NotStarted),
                attempt => (*at, attempt),
            }
        });
        let before = circuit.state();
        let effect = if batch_failed && circuit.is_closed() {
            // A batch that failed as a whole counts as one attempt, since the failing record is unknown.
            circuit.record_attempts(
                attempts
                    .max_by_key(|(_, other)| other.outage_evidence())
                    .into_iter(),
                now,
            )
        } else {
            circuit.record_attempts(attempts, now)
        };
        let is_down = config.circuit.is_some() && tenants.is_some_and(|its| its.is_route_down());
        let has_opened =
            effect == FailureEffect::Opened || (is_down && circuit.trip_if_closed(now));
        let state = circuit.state();
        if has_opened {
            return ReportEffect::Opened(state);
        }
        if before != state {
            self.commands.push_back(Command::Circuit { route, state });
        }
        match effect {
            FailureEffect::Counts => ReportEffect::Counts,
            _ => ReportEffect::NotCounted,
        }
    }

    /// Takes back the work queued at the route's workers when its breaker opens, and refunds the attempts that opened
    /// it. Returns how many records now count as never started.
    pub(crate) fn stop_route(&mut self, route: RouteId) -> u64 {
        for (worker, state) in self.routes[route.index()].workers() {
            if state.record_count() > 0 {
                self.commands.push_back(Command::TakeBack { route, worker });
            }
        }
        if !mutated(Mutant::NoRecallOnOpenBreaker) {
            self.routes[route.index()].pool.recall(route, self.commands);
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
                    unstarted += u64::from(retry.task.at.attempt == 1);
                }
            }
        });
        unstarted
    }
}
