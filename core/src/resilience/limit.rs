//! The concurrency limit in force on a route: the lowest of the configured one, and those by rejections, timeouts and latency.

mod canary;
pub(crate) mod latency;
mod noise;
pub(crate) mod rejections;
pub(crate) mod timeouts;

use std::time::Duration;

use self::latency::LatencyLimit;
use self::noise::{Noise, Phase};
use self::rejections::{RecentSuccesses, RejectionLimit};
use self::timeouts::TimeoutLimit;
use super::Call;
use super::outage::Outage;
use crate::base::{Adaptive, CircuitState, LimitReason, Timestamp};

/// A failure shows that the dependency is down if it has only rejected calls for this long. That is more than the usual window
/// of a rate limit.
const DOWN_AFTER: Duration = Duration::from_secs(2);

/// If every new call was rejected for this long and this many round trips, without a retry delay, the dependency was
/// restarting rather than full.
const MIN_RESTART: (Duration, f64) = (Duration::from_secs(1), 1.2);

/// Rejections are forgotten this long after the last one, plus its retry delay.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// The rejections without a retry delay since a call was accepted.
#[derive(Clone, Copy, Debug)]
struct Gap {
    first: Timestamp,
    last: Timestamp,
    /// When the last of their calls was dispatched. One that is accepted may begin before that rejection is reported.
    last_dispatch: Timestamp,
    /// True if each may also mean that the dependency is down.
    is_ambiguous: bool,
    /// True if nothing had lowered the limit before them.
    was_unlimited: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ConcurrencyLimit {
    recent: RecentSuccesses,
    by_rejections: Option<RejectionLimit>,
    by_latency: Option<LatencyLimit>,
    pub(super) by_timeouts: TimeoutLimit,
    noise: Noise,
    gap: Option<Gap>,
    /// When the latest gap was taken for a restart, and until when that is known to be wrong.
    lifted_at: Option<Timestamp>,
    rate_limited_until: Timestamp,
    forget_at: Option<Timestamp>,
    /// Cached, since the path of every record reads it.
    is_in_force: bool,
    is_reported_open: bool,
}

impl ConcurrencyLimit {
    pub(crate) fn set_adaptive(&mut self, mode: Adaptive) {
        self.by_latency = LatencyLimit::new(mode);
    }

    /// Returns true if there is nothing to track, as on most routes.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        self.forget_at.is_none()
            && self.by_latency.is_none()
            && self.by_timeouts.limit().is_none()
            && !self.is_in_force
    }

    fn enforced_by_latency(&self, ceiling: u32) -> Option<u32> {
        self.by_latency.as_ref()?.enforced(ceiling)
    }

    /// Returns true if each call has to be [allowed](Self::allows).
    #[inline]
    pub(crate) fn is_in_force(&self) -> bool {
        self.is_in_force
    }

    /// Returns true if another call may start beside `calls`. A probe does not wait for the calls that hang.
    pub(crate) fn allows(&self, calls: u32, ceiling: u32, is_probe: bool) -> bool {
        self.by_rejections
            .as_ref()
            .is_none_or(|limit| limit.allows(calls))
            && self
                .enforced_by_latency(ceiling)
                .is_none_or(|limit| calls < limit)
            && (is_probe || self.by_timeouts.limit().is_none_or(|limit| calls < limit))
    }

    #[inline]
    pub(crate) fn record_start(&mut self) {
        if let Some(limit) = &mut self.by_rejections {
            limit.record_start();
        }
    }

    /// Records the load after a dispatch.
    pub(crate) fn record_load(&mut self, calls: u32, has_waiting: bool) {
        if let Some(limit) = &mut self.by_rejections {
            limit.record_load(calls, has_waiting);
        }
        if let Some(limit) = &mut self.by_latency {
            limit.record_load(calls, has_waiting);
        }
    }

    /// Records successful calls, with their mean latency and the latest of their dispatches, if those are known.
    pub(crate) fn record_successes(
        &mut self,
        calls: u32,
        (latency, dispatched_at): (Option<Duration>, Option<Timestamp>),
        ceiling: u32,
        wall_millis: i64,
        now: Timestamp,
    ) {
        self.recent.add(calls, now);
        if self.forget_at.is_some() {
            self.noise.record_successes(calls, self.phase());
            let latency = latency.unwrap_or_default();
            // A mean says too little about whether a call began before a short outage, or after it.
            self.lift_after_restart(dispatched_at.unwrap_or(now.before(latency)), latency);
        }
        if let Some(limit) = &mut self.by_rejections {
            limit.record_successes(calls, latency);
        }
        if let (Some(limit), Some(latency)) = (&mut self.by_latency, latency) {
            limit.record_successes(calls, latency, ceiling, wall_millis, now);
        }
    }

    /// Lifts the limit by rejections if the call that began at this time is the first after a restart.
    fn lift_after_restart(&mut self, began: Timestamp, latency: Duration) {
        let Some(gap) = self.gap.take_if(|gap| began > gap.first) else {
            return;
        };
        // A full server rejects all new calls until its first ones end.
        let is_long =
            gap.last.since(gap.first) >= MIN_RESTART.0.max(latency.mul_f64(MIN_RESTART.1));
        // The falling limit may have allowed no call near the end of a restart, and a proxy reloads within a moment. But the
        // window of a rate limit looks the same, and shows in rejections right after the limit was lifted.
        let is_over =
            gap.was_unlimited && self.by_rejections.is_some() && began >= gap.last_dispatch;
        let may_be_restart =
            gap.is_ambiguous && (is_over || began.since(gap.first) >= MIN_RESTART.0);
        if self
            .lifted_at
            .take()
            .is_some_and(|at| gap.first.since(at) < MIN_RESTART.0)
        {
            self.rate_limited_until = began.after(FORGET_AFTER);
        }
        let is_restart = is_long || (may_be_restart && began >= self.rate_limited_until);
        if is_restart {
            (self.by_rejections, self.noise) = (None, Noise::default());
            self.lifted_at = Some(began.after(latency));
        }
    }

    fn phase(&self) -> Phase {
        match &self.by_rejections {
            None => Phase::Unlimited,
            Some(limit) if limit.follows_decrease() => Phase::AfterDecrease,
            Some(_) => Phase::Limited,
        }
    }

    /// Returns true if an ambiguous rejection is taken for [noise], and so does not count against the limit.
    pub(crate) fn absorbs_as_noise(&mut self) -> bool {
        self.noise.absorbs_rejection(self.phase())
    }

    /// Returns true if the next ambiguous rejection may be ignored.
    pub(crate) fn has_noise_budget(&self) -> bool {
        self.noise.has_budget()
    }

    /// Records a rejected call. It affects the limit only if it `is_routes`, and not a key's own.
    pub(crate) fn record_rejection(
        &mut self,
        is_routes: bool,
        call: &Call,
        retry_after: Option<Duration>,
        ceiling: u32,
        now: Timestamp,
    ) {
        let forget_at = now
            .after(FORGET_AFTER)
            .after(retry_after.unwrap_or_default());
        self.forget_at = Some(forget_at);
        if retry_after.is_none() {
            let limit = self.by_rejections.as_ref();
            let is_unlimited = limit.is_none_or(|limit| limit.limit() >= ceiling.into());
            self.gap = Some(Gap {
                first: self.gap.map_or(now, |gap| gap.first),
                last: now,
                last_dispatch: call.dispatched_at,
                was_unlimited: self.gap.map_or(is_unlimited, |gap| gap.was_unlimited),
                is_ambiguous: call.is_ambiguous() && self.gap.is_none_or(|gap| gap.is_ambiguous),
            });
        }
        if is_routes {
            let limit = self
                .by_rejections
                .get_or_insert_with(|| RejectionLimit::new(ceiling, now));
            limit.record_rejection(retry_after, now);
        }
    }

    /// Records a failed attempt. After nothing but rejections for a while it lifts their limit: the dependency is down
    /// rather than overloaded, and the circuit breaker needs enough calls to see that.
    pub(super) fn record_failure(&mut self, outage: &mut Outage, now: Timestamp) {
        if outage
            .rejected_since()
            .is_some_and(|since| now.since(since) >= DOWN_AFTER)
        {
            outage.forget_rejections();
            self.by_rejections = None;
        }
    }

    /// Lets the limit grow at full speed, since the load did not cause the rejections that lowered it.
    pub(crate) fn undo_decreases(&mut self, now: Timestamp) {
        if let Some(limit) = &mut self.by_rejections {
            limit.restart_search(now);
        }
    }

    /// Updates the limit before a dispatch.
    pub(super) fn advance(
        &mut self,
        outage: &mut Outage,
        calls: u32,
        ceiling: u32,
        now: Timestamp,
    ) {
        if self.forget_at.take_if(|at| *at <= now).is_some() {
            outage.forget_rejections();
            (self.by_rejections, self.gap) = (None, None);
            self.noise = Noise::default();
        }
        self.recent.add(0, now);
        self.by_rejections
            .take_if(|limit| !limit.advance(calls, ceiling, &self.recent, now));
    }

    /// Returns when [`ConcurrencyLimit::advance`] is next needed.
    pub(crate) fn deadline(&self) -> Timestamp {
        let round = self
            .by_rejections
            .as_ref()
            .map_or(Timestamp::NEVER, RejectionLimit::deadline);
        round.min(self.forget_at.unwrap_or(Timestamp::NEVER))
    }

    /// Puts the limit in force if it is needed, or lifts it. Returns true if it has come into force.
    pub(crate) fn update_force(&mut self, ceiling: u32) -> bool {
        let is_needed = self.by_rejections.is_some()
            || self.by_timeouts.limit().is_some()
            || self.enforced_by_latency(ceiling).is_some();
        !std::mem::replace(&mut self.is_in_force, is_needed) && is_needed
    }

    /// Returns the state of an open circuit breaker if every call has been rejected for long.
    pub(super) fn as_breaker(&self, outage: &Outage) -> Option<CircuitState> {
        let limit = self.by_rejections.as_ref();
        let until = limit.map_or(Timestamp::ZERO, RejectionLimit::next_start);
        outage
            .is_fully_rejected()
            .then_some(CircuitState::Open { until })
    }

    /// Lets a call start at once.
    pub(super) fn end_pause(&mut self, now: Timestamp) {
        if let Some(limit) = &mut self.by_rejections {
            limit.end_pause(now);
        }
    }

    /// Returns the state to report if every call has begun or ceased to be rejected.
    pub(super) fn take_breaker_change(&mut self, outage: &Outage) -> Option<CircuitState> {
        let state = self.as_breaker(outage);
        let was_open = std::mem::replace(&mut self.is_reported_open, state.is_some());
        (was_open != state.is_some()).then(|| state.unwrap_or(CircuitState::Closed))
    }

    /// Returns the limit in force, and its reason.
    pub(crate) fn in_force(&self, ceiling: u32) -> (f64, LimitReason) {
        let by_rejections = self
            .by_rejections
            .as_ref()
            .map(|limit| (limit.limit(), LimitReason::Rejections));
        let by_latency = self
            .enforced_by_latency(ceiling)
            .map(|limit| (limit.into(), LimitReason::Latency));
        let configured = (ceiling.into(), LimitReason::Configured);
        let lower = |one: (f64, _), other: (f64, _)| if other.0 < one.0 { other } else { one };
        by_rejections
            .into_iter()
            .chain(by_latency)
            .chain(
                self.by_timeouts
                    .limit()
                    .map(|limit| (limit.into(), LimitReason::Timeouts)),
            )
            .fold(configured, lower)
    }

    /// Returns the limit by latency, whether or not it is enforced.
    pub(crate) fn by_latency(&self, ceiling: u32) -> Option<u32> {
        Some(self.by_latency.as_ref()?.limit(ceiling))
    }
}
