//! Admission: what keeps a record from starting. Every path that queues or starts a record asks [`blocker`], so a new
//! limit is added here and nowhere else.
//!
//! Limits on a route's *calls* are not a record's own. They are in [`route_blocker`].

use crate::base::{Mutant, TaskRef, Timestamp, WaitReason, mutated};
use crate::parts::flow_control::rate_limit::{RateLimitDecision, RateLimiter};
use crate::parts::flow_control::start_limit::StartLimit;
use crate::parts::stats::Stats;
use crate::state::lanes::{Awaits, Blocker, Lane, LaneState, Shed, UNSPLIT, Waiting};
use crate::state::partition::Partition;
use crate::state::route::Route;

/// A record that wants to start.
pub(crate) enum Candidate<'a, P> {
    /// A record that is in no lane yet. It has never run, and the gate does not hold it.
    New(TaskRef),
    /// A lane's first waiting record, at this time.
    Front(&'a mut Lane<P>, Timestamp),
}

/// The limits that may change while a lane is ready, and so are checked only at its turn.
pub(crate) struct TurnLimits<'a, P> {
    pub(crate) start_limit: &'a mut StartLimit,
    pub(crate) rate_limiter: &'a mut RateLimiter<P>,
    pub(crate) stats: &'a Stats<P>,
}

/// Returns the first thing that blocks a record, in order of precedence. `turn` is `None` for a lane that is being queued.
///
/// A record that passes has taken its rate limit permit, if a worker has capacity for it.
#[inline(always)] // Each caller gets only the checks that apply to it.
pub(crate) fn blocker<P>(
    candidate: Candidate<'_, P>,
    partition: &Partition<P>,
    route: &Route<P>,
    turn: Option<&mut TurnLimits<'_, P>>,
) -> Option<Blocker> {
    let (at, is_split) = match &candidate {
        Candidate::New(at) => (*at, false),
        Candidate::Front(lane, now) => {
            let front = lane.waiting.front()?;
            if front.awaits == Awaits::Causes {
                return Some(Blocker::Causes);
            }
            let retry = lane.retry_blocker(*now);
            if retry.is_some() && !mutated(Mutant::RetryNotDue) {
                return retry;
            }
            // A retry may end in a give-up, which must not pass the pipeline.
            if lane.is_pipeline_full() || (lane.pipelined() > 0 && lane.has_failed_front()) {
                return Some(Blocker::Acks);
            }
            if front.is_dead_letter() {
                return Some(Blocker::DeadLetter);
            }
            (front.task.at, front.batch_limit != UNSPLIT)
        }
    };
    if !partition.hole_map_allows(at.offset) {
        return Some(Blocker::HoleMap);
    }
    if partition.attempts.is_restored(at.offset) {
        return Some(Blocker::Unrestored);
    }
    if !partition.ledger.admits(at.offset) {
        return Some(Blocker::Wave);
    }
    if route.resilience.separates_degraded() || is_split {
        let Candidate::Front(lane, _) = &candidate else {
            return Some(Blocker::Metered);
        };
        // A lane that has left the queue to start has had its turn. Probes are chosen among all lanes.
        let has_turn =
            turn.is_some() && (lane.state != LaneState::Ready || route.queue.is_released(at.lane));
        if !has_turn && !route.resilience.is_breaker_tripped() {
            let list = route
                .resilience
                .separates_degraded()
                .then(|| route.wait_list(lane));
            if let Some(blocker) = list
                .flatten()
                .map(Blocker::Degraded)
                .or(is_split.then_some(Blocker::Split))
            {
                return Some(blocker);
            }
        }
    }
    let limits = turn?;
    if (partition.paused_by_user && !mutated(Mutant::PauseIgnored)) || partition.awaits_commit() {
        return Some(Blocker::Paused);
    }
    if !limits.start_limit.allows(&at) {
        return Some(Blocker::StartLimit);
    }
    if let Candidate::Front(lane, now) = &candidate {
        // One connection reset is too little evidence to run the records of a batch one at a time.
        let is_retried_whole = lane.split.is_some_and(|split| split.whole_retries > 0);
        let waits = |_: &Timestamp| {
            !is_retried_whole || route.resilience.is_crash_suspect((at.slot, at.offset))
        };
        if let Some(until) = route.resilience.crash_wait(&at, *now).filter(waits) {
            return Some(Blocker::CrashSuspect(until));
        }
    }
    // No path checks what follows unless the route is metered, so a limit that is missing there has no effect at all.
    if !is_metered(route, limits.rate_limiter) {
        return None;
    }
    let Candidate::Front(lane, now) = candidate else {
        return Some(Blocker::Metered);
    };
    let is_unchecked = lane.in_flight > 0 && mutated(Mutant::QueuedRecordUnchecked);
    if route.shedding.is_enabled()
        && !is_unchecked
        && !partition.reruns.contains_key(&at.offset)
        && let Some(blocker) = route
            .shedding
            .blocker(lane, &route.hooks, limits.stats, now)
    {
        // A filtered record joins the pipeline instead, or each would cost its key a round trip.
        let passes_pipeline = lane.pipelined() > 0
            && matches!(blocker, Blocker::Shed(reason) if reason != Shed::Filtered);
        return Some(if passes_pipeline {
            Blocker::Acks
        } else {
            blocker
        });
    }
    if let Some(until) = route.resilience.tenant_wait(lane.id, lane.tenant, now) {
        return Some(Blocker::TenantOutage(until));
    }
    // A permit is for this moment, so its record must be able to start.
    if !limits.rate_limiter.is_enabled() || !route.accepts_more() {
        return None;
    }
    let Waiting {
        task,
        awaits: Awaits::Call { passed_limits },
        ..
    } = lane.waiting.front_mut()?
    else {
        return None;
    };
    match limits.rate_limiter.admit(task, passed_limits, now) {
        RateLimitDecision::Start => None,
        RateLimitDecision::Wait { until, whose, .. } => Some(Blocker::RateLimit(until, whose)),
    }
}

/// Returns what keeps a route from starting another call, whatever its record and however many workers are free.
#[inline]
pub(crate) fn route_blocker<P>(
    route: &Route<P>,
    are_outputs_full: impl FnOnce() -> bool,
) -> Option<WaitReason> {
    if route.allowed_calls() > 0 {
        return are_outputs_full().then_some(WaitReason::Writes);
    }
    Some(match route.calls() < route.concurrency() {
        _ if route.resilience.is_breaker_tripped() => WaitReason::CircuitBreaker,
        true => WaitReason::Overload,
        false => WaitReason::Workers,
    })
}

/// Returns true if each start is checked or counted: by the rate limiter, a circuit breaker or overload control.
#[inline]
pub(crate) fn is_metered<P>(route: &Route<P>, rate_limiter: &RateLimiter<P>) -> bool {
    rate_limiter.is_enabled() || route.resilience.is_metered() || route.shedding.is_enabled()
}
