//! The concurrency limit that follows timeouts, for a dependency that queues calls and also finishes the abandoned ones.
//!
//! Once its queue is longer than the timeout, such a dependency works only on abandoned calls, and retries keep it that way.
//! So the limit is cut when most calls fail slowly. Their duration stands for the timeout, which may be a proxy's.
//!
//! | after that | the limit |
//! |---|---|
//! | a quick success has overtaken a call that hangs | is lifted: there is no queue |
//! | calls take less than half the timeout | rises to what the dependency completes in that time |
//! | calls take longer, but no longer than with fewer calls | grows by a quarter, and then faster |
//! | a success takes longer than the failures | is lifted: they were no timeouts |
//! | [canaries](super::canary) succeed while the others fail | is lifted: the records are bad |
//! | nothing succeeds for ten minutes | is lifted: the records may be bad, and must use up their attempts |

use std::time::Duration;

use super::canary::Canary;
use crate::base::{CircuitPolicy, ResultKind, Timestamp};
use crate::resilience::{Call, Calls};

/// Fewer concurrent calls than this may be a few bad keys.
const MIN_CALLS: u32 = 5;

/// The lowest limit. It leaves a worker beside one call that hangs.
const MIN_LIMIT: u32 = 2;

/// What divides the limit if successes were near the timeout, or there were none. Several members may share the queue, and each
/// cut that is too small costs the minutes in which it drains.
const QUEUE_DIVISOR: u32 = 8;

/// By how many the timeouts must outnumber the successes, if at least as many calls are in flight.
const MIN_EXCESS: u32 = 20;

/// A failure is no timeout if a success takes this many times as long. The margin covers late timers.
const LONGER_RATIO: f64 = 1.05;

/// A success is quick if it takes less than the timeout divided by this.
const QUICK_DIVISOR: u32 = 4;

/// A success that takes this fraction of the timeout may have waited in a nearly full queue.
const FULL_QUEUE_RATIO: f64 = 0.75;

/// The min number of successes in a round.
const MIN_ROUND: u32 = 8;

/// Up to this multiple of the lowest latency, more calls have not lengthened the queue.
const FLAT_RATIO: f64 = 1.1;

/// The factor by which the lowest latency rises in each round, since the dependency may have become slower at any load.
const LATENCY_DRIFT: f64 = 1.01;

/// How long the limit holds while calls keep timing out, and none succeeds.
const MAX_FUTILE_TIME: Duration = Duration::from_secs(600);

/// When a call began, and how long it took.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) began: Timestamp,
    pub(crate) took: Duration,
}

impl Timing {
    fn outlasts(self, timeout: Duration) -> bool {
        self.took.div_duration_f64(timeout) > LONGER_RATIO
    }
}

/// The successes of the calls that began under the current limit.
#[derive(Debug, Default)]
struct Round {
    began: Option<Timestamp>,
    calls: u32,
    busy: Duration,
}

#[derive(Debug)]
struct Lowered {
    limit: u32,
    changed_at: Timestamp,
    round: Round,
    /// The lowest mean latency of a round, in seconds.
    min_latency: f64,
    /// What the latest round has added, if its latency was flat.
    step: u32,
}

#[derive(Debug, Default)]
pub(crate) struct TimeoutLimit {
    lowered: Option<Lowered>,
    /// The timeouts less the successes, and the most calls that were in flight beside them.
    excess: u32,
    peak: u32,
    /// The duration of the latest one.
    timeout: Duration,
    cut_at: Timestamp,
    /// The first cut since a success.
    futile_since: Option<Timestamp>,
    /// The success that began last.
    newest_success: Option<Timing>,
    /// The duration of the success that ended last, until a timeout follows.
    last_latency: Duration,
    min_latency: Option<Duration>,
    /// When a timeout last followed a success that nearly timed out, and the duration of that success.
    full_queue: Option<(Timestamp, Duration)>,
    pub(crate) canary: Canary,
}

impl TimeoutLimit {
    pub(super) fn limit(&self) -> Option<u32> {
        Some(self.lowered.as_ref()?.limit)
    }

    #[inline]
    pub(crate) fn is_canary_due(&self, now: Timestamp) -> bool {
        self.canary
            .is_due(self.lowered.is_some(), self.timeout, now)
    }

    /// Returns true for a canary that is quicker than a success which nearly timed out. Its record may not need the overloaded
    /// part of the dependency, so it shows nothing. One that is as slow shows that this latency is normal.
    pub(crate) fn bypasses_queue(&self, call: &Call, calls: &Calls<'_>) -> bool {
        self.canary.lane() == Some(call.lane)
            && self
                .queue_latency(calls.now)
                .min(self.timeout)
                .div_duration_f64(calls.duration(call))
                > FLAT_RATIO
    }

    /// Returns zero unless the queue was full recently.
    fn queue_latency(&self, now: Timestamp) -> Duration {
        let recent = self
            .full_queue
            .filter(|(at, _)| now.since(*at) < MAX_FUTILE_TIME);
        recent.map_or(Duration::ZERO, |(_, latency)| latency)
    }

    /// Compares the canary's result with those of the other calls.
    pub(crate) fn compare_with_canary(&mut self, calls: &Calls<'_>) {
        for call in calls.each {
            let (bypasses_queue, canary) = (self.bypasses_queue(call, calls), &mut self.canary);
            match (canary.end(call.lane), call.kind) {
                (true, ResultKind::Succeeded) if !bypasses_queue => {
                    self.full_queue = None;
                    canary.record_success(call.dispatched_at, self.timeout, calls.now);
                }
                (true, ResultKind::Failed) => canary.record_failure(),
                (false, ResultKind::Succeeded) => canary.record_other_success(),
                (false, _) if calls.may_be_timeout(call) => {
                    canary.record_other_timeout(call.dispatched_at);
                }
                _ => {}
            }
        }
        if self.canary.blames_records(calls.now) {
            (self.lowered, self.excess) = (None, 0);
        }
    }

    /// Records a slow failure among `in_flight` calls.
    pub(crate) fn record_failure(
        &mut self,
        call: Timing,
        (in_flight, ceiling): (u32, u32),
        breaker: Option<CircuitPolicy>,
        now: Timestamp,
    ) {
        let latency = std::mem::take(&mut self.last_latency);
        // Without growth, all calls may be this slow.
        let has_grown = self.min_latency.is_some_and(|min| min < latency / 2);
        if has_grown
            && (FULL_QUEUE_RATIO..=LONGER_RATIO).contains(&latency.div_duration_f64(call.took))
            && !self.canary.is_succeeding(now)
        {
            // A probe that bypasses the queue must not lower it.
            self.full_queue = Some((now, latency.max(self.queue_latency(now))));
        }
        let overtaker = self
            .newest_success
            .filter(|success| success.began > call.began);
        let has_no_queue =
            overtaker.is_some_and(|success| success.took < call.took / QUICK_DIVISOR);
        let is_futile = self
            .futile_since
            .is_some_and(|since| now.since(since) >= MAX_FUTILE_TIME);
        if has_no_queue || is_futile {
            return (self.lowered, self.excess) = (None, 0);
        }
        let is_no_timeout = self
            .newest_success
            .is_some_and(|success| success.outlasts(call.took));
        if call.began < self.cut_at || overtaker.is_some() || is_no_timeout {
            return;
        }
        self.peak = in_flight.max(if self.excess == 0 { 0 } else { self.peak });
        (self.excess, self.timeout) = (self.excess.saturating_add(1), call.took);
        let can_open = |policy: &CircuitPolicy| {
            let rounds = policy.window.div_duration_f64(call.took).floor() + 1.0;
            rounds * f64::from(ceiling) >= policy.at_least.into()
        };
        let needed = match breaker.filter(|policy| self.lowered.is_none() && can_open(policy)) {
            // Fewer calls might never open the breaker, so it goes first.
            Some(policy) => policy.at_least.saturating_add(self.peak.saturating_mul(2)),
            None => MIN_EXCESS.min(self.peak),
        };
        if self.excess >= needed {
            self.cut_if_timing_out(now);
        }
    }

    pub(crate) fn cut_if_timing_out(&mut self, now: Timestamp) {
        let used = self.limit().map_or(self.peak, |limit| limit.min(self.peak));
        if self.excess >= MIN_CALLS && (used >= MIN_CALLS || self.lowered.is_some()) {
            let was_quick = self
                .newest_success
                .is_some_and(|success| success.took < self.timeout / 2);
            self.lowered = Some(Lowered {
                limit: MIN_LIMIT.max(used / if was_quick { 2 } else { QUEUE_DIVISOR }),
                changed_at: now,
                round: Round::default(),
                min_latency: f64::INFINITY,
                step: 0,
            });
            (self.excess, self.cut_at) = (0, now);
            self.futile_since.get_or_insert(now);
        }
    }

    /// Records successful calls with this mean timing.
    #[inline]
    pub(crate) fn record_successes(
        &mut self,
        calls: u32,
        mean: Timing,
        ceiling: u32,
        now: Timestamp,
    ) {
        (self.excess, self.futile_since) = (self.excess.saturating_sub(calls), None);
        self.last_latency = mean.took;
        self.min_latency = Some(self.min_latency.map_or(mean.took, |min| min.min(mean.took)));
        if self
            .newest_success
            .is_none_or(|newest| newest.began < mean.began)
        {
            self.newest_success = Some(mean);
        }
        self.lowered.take_if(|lowered| {
            lowered.record_successes(calls, mean, self.timeout, now);
            lowered.limit >= ceiling || mean.outlasts(self.timeout)
        });
    }
}

impl Lowered {
    fn record_successes(&mut self, calls: u32, mean: Timing, timeout: Duration, now: Timestamp) {
        if mean.began < self.changed_at {
            return;
        }
        let round = &mut self.round;
        let began = *round.began.get_or_insert(mean.began);
        round.calls = round.calls.saturating_add(calls);
        round.busy = round.busy.saturating_add(mean.took.saturating_mul(calls));
        if round.calls < self.limit.max(MIN_ROUND) {
            return;
        }
        let latency = (round.busy / round.calls).as_secs_f64();
        // The time in which no call was in flight says nothing about the capacity.
        let elapsed = now.since(began).min(round.busy);
        let completed_in_time =
            (f64::from(round.calls) * (timeout / 2).div_duration_f64(elapsed)) as u32;
        self.min_latency = latency.min(LATENCY_DRIFT * self.min_latency);
        self.step = if latency <= FLAT_RATIO * self.min_latency {
            self.step
                .saturating_mul(2)
                .clamp(self.limit.div_ceil(4), self.limit)
        } else {
            0
        };
        self.limit = completed_in_time.max(self.limit.saturating_add(self.step));
        (self.round, self.changed_at) = (Round::default(), now);
    }
}
