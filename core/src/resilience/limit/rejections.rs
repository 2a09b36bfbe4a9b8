//! The concurrency limit that follows a dependency's rejections.
//!
//! The limit changes once per *round* of about two round trips. After a round with rejections it falls to just below the
//! concurrency that the dependency accepted. After each round without, it grows by twice as much as before, so it stays
//! close to a steady capacity and soon finds a new one.
//!
//! A rejection takes much less time than a success. So its slot *rests* for a round trip: otherwise one call too many
//! would cause thousands of rejections within a round. If most calls are rejected, their slots rest until the round ends.
//!
//! A small limit is a rate: at 0.5, calls start two round trips apart.
//!
//! Under true overload, fewer calls bring as many successes. So decreases that cost successes are undone.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::Timestamp;

/// The min length of a round.
const MIN_ROUND: Duration = Duration::from_millis(200);

/// A server's retry delay hints at the window of its rate limit, so it extends a round: up to the first value, or the
/// second if the round has too many rejections.
const MAX_HINTED_ROUND: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// A paced round waits for this many results, for at most this long. With fewer, one rejection would weigh too much.
const MIN_RESULTS: (u32, Duration) = (16, Duration::from_secs(4));

/// The fraction of rejected calls that does not lower the limit.
const TOLERATED_FRACTION: f64 = 0.03;

/// The number of rejections in two rounds that first lowers the limit.
const MIN_REJECTIONS: u32 = 3;

/// The limit after a round with rejections, as a fraction of the accepted concurrency.
const HEADROOM: f64 = 0.95;

/// From this accepted concurrency on, a decrease frees whole places for other members: the limit falls by at least this
/// many calls, and every second time to this fraction. Each time, it would cost a single member 5 % of the capacity.
const FAIR_DECREASE: (f64, f64, f64) = (3.0, 0.6, 0.88);

/// With pauses this long, one success leads to a whole call, which can keep its place at a full server. After a sign of a
/// rate limit, that is tried only once per interval.
const STARVED_PAUSE: Duration = Duration::from_millis(500);
const TRIAL_INTERVAL: Duration = Duration::from_secs(10);

/// Decreases are undone if the limit and the successes per second have both fallen below this fraction.
const MIN_KEPT_GOODPUT: f64 = 0.8;

/// How many undos can be saved up, and how long it takes to earn one. A capacity that really falls uses them up.
const UNDO_BUDGET: (u32, Duration) = (3, Duration::from_secs(30));

/// The factor on the limit after a round without any success.
const OUTAGE_FACTOR: f64 = 0.25;

/// The first increase, as a fraction of the limit.
const FIRST_STEP: f64 = 0.01;

/// The min first increase of a limit that is not paced, in calls. Members with a small share of a server gain on the others.
const MIN_FIRST_STEP: f64 = 0.2;

/// After this many rounds of growth, the limit doubles with each round.
const DOUBLING_AFTER: u32 = 12;

/// The growth after a rough estimate of the capacity starts as if it had lasted this many rounds.
const ROUGH_ESTIMATE_ROUNDS: u32 = 4;

/// Below the first limit, starts are paced. The second applies if the server sends retry delays: it likely limits a rate,
/// for which whole calls are too coarse. At a limit of concurrency, a pause would give the place to another member.
const PACED_BELOW: (f64, f64) = (0.9, 4.0);

/// The max pause between two starts.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// How late a paced start may be without delaying the next. It covers the resolution of the caller's timer.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// The round trip that is assumed until a call has succeeded.
const ASSUMED_LATENCY: Duration = Duration::from_millis(100);

/// The weight of one call in the mean latency.
const LATENCY_WEIGHT: f64 = 0.05;

/// The successful calls of the last two to four seconds. They are counted before any rejection too.
#[derive(Debug, Default)]
pub(super) struct RecentSuccesses {
    /// Two points in time, each with the successes since.
    older: (Timestamp, u64),
    newer: (Timestamp, u64),
}

impl RecentSuccesses {
    const PERIOD: Duration = Duration::from_secs(2);

    #[inline]
    pub(super) fn add(&mut self, calls: u32, now: Timestamp) {
        if self.older.1 == 0 || now.since(self.newer.0) >= Self::PERIOD {
            self.older = if self.newer.1 == 0 {
                (now, 0)
            } else {
                self.newer
            };
            self.newer = (now, 0);
        }
        self.older.1 += u64::from(calls);
        self.newer.1 += u64::from(calls);
    }
}

#[derive(Debug, Default)]
struct Round {
    started_at: Timestamp,
    successes: u32,
    rejections: u32,
    /// The most slots in use at once.
    peak: u32,
    /// True if records have waited for the limit. An unused limit does not grow.
    was_binding: bool,
}

impl Round {
    fn new(started_at: Timestamp) -> Self {
        Self {
            started_at,
            ..Self::default()
        }
    }
}

#[derive(Debug)]
pub(super) struct RejectionLimit {
    limit: f64,
    is_lowered: bool,
    /// True if the previous round had too many rejections.
    follows_decrease: bool,
    /// The mean latency of successful calls.
    latency: Option<Duration>,
    /// The latest retry delay that the server has sent.
    retry_after: Duration,
    /// True if all calls were rejected shortly after others had succeeded, as at the end of a rate limit's window.
    has_bursts: bool,
    /// True while a member that was starved keeps a place at the server. Its limit is then one of concurrency, whatever
    /// retry delays it sends.
    keeps_place: bool,
    next_trial_at: Timestamp,
    round: Round,
    previous: Round,
    /// The number of consecutive rounds in which the limit grew.
    growth_rounds: u32,
    /// When each resting slot is free again.
    resting: VecDeque<Timestamp>,
    /// The number of slots that rest until the round ends.
    held: u32,
    next_start: Timestamp,
    now: Timestamp,
    /// True if the latest decrease was to the fraction of [`FAIR_DECREASE`].
    has_given_way: bool,
    best: BestRound,
    /// When all undos are available again.
    undos_full_at: Timestamp,
}

/// The round with too many rejections that had the most successes per second.
#[derive(Debug, Default)]
struct BestRound {
    goodput: f64,
    limit: f64,
}

impl RejectionLimit {
    /// Starts at the configured concurrency, when the first call is rejected.
    pub(super) fn new(ceiling: u32, now: Timestamp) -> Self {
        Self {
            limit: ceiling.into(),
            is_lowered: false,
            follows_decrease: false,
            latency: None,
            retry_after: Duration::ZERO,
            has_bursts: false,
            keeps_place: false,
            next_trial_at: now,
            round: Round::new(now),
            previous: Round::new(now),
            growth_rounds: 0,
            resting: VecDeque::new(),
            held: 0,
            next_start: now,
            now,
            has_given_way: false,
            best: BestRound::default(),
            undos_full_at: now,
        }
    }

    pub(super) fn limit(&self) -> f64 {
        self.limit
    }

    pub(super) fn follows_decrease(&self) -> bool {
        self.follows_decrease
    }

    pub(super) fn next_start(&self) -> Timestamp {
        self.next_start
    }

    fn latency(&self) -> Duration {
        self.latency
            .unwrap_or(ASSUMED_LATENCY)
            .max(Duration::from_micros(1))
    }

    fn is_paced(&self) -> bool {
        let threshold = match self.retry_after {
            Duration::ZERO => PACED_BELOW.0,
            _ => PACED_BELOW.1,
        };
        self.is_lowered && self.limit < threshold
    }

    /// Returns the likely window of the server's rate limit; zero if it seems to have none.
    fn window(&self) -> Duration {
        match self.retry_after {
            Duration::ZERO if self.has_bursts => MAX_HINTED_ROUND.0,
            delay => delay,
        }
    }

    fn slots(&self) -> u32 {
        if self.is_paced() {
            self.limit.ceil() as u32
        } else {
            self.limit.round() as u32
        }
    }

    fn slots_in_use(&self, calls: u32) -> u32 {
        calls + self.resting.len() as u32 + self.held
    }

    /// Returns true if another call may start beside `calls`.
    pub(super) fn allows(&self, calls: u32) -> bool {
        self.now >= self.next_start && self.slots_in_use(calls) < self.slots()
    }

    pub(super) fn record_start(&mut self) {
        if self.is_paced() {
            let pause = self.latency().div_f64(self.limit).min(MAX_PAUSE);
            self.next_start = self
                .next_start
                .max(self.now.before(TIMER_SLACK))
                .after(pause);
        }
    }

    /// Records the load after a dispatch.
    pub(super) fn record_load(&mut self, calls: u32, has_waiting: bool) {
        self.round.peak = self.round.peak.max(self.slots_in_use(calls));
        self.round.was_binding |= has_waiting && !self.allows(calls);
    }

    /// Records successful calls, with their mean latency if it is known.
    pub(super) fn record_successes(&mut self, calls: u32, latency: Option<Duration>) {
        self.round.successes = self.round.successes.saturating_add(calls);
        if let Some(new) = latency {
            let weight = (LATENCY_WEIGHT * f64::from(calls)).min(1.0);
            let mean = self
                .latency
                .map(|old| old.mul_f64(1.0 - weight) + new.mul_f64(weight));
            self.latency = mean.or(latency);
        }
    }

    pub(super) fn record_rejection(&mut self, retry_after: Option<Duration>, now: Timestamp) {
        self.round.rejections += 1;
        self.retry_after = match retry_after {
            Some(delay) if !self.keeps_place => delay,
            _ => Duration::ZERO,
        };
        let recent_successes = self.round.successes.saturating_add(self.previous.successes);
        if self.is_overloaded() && self.round.rejections > recent_successes {
            self.held += 1;
        } else {
            self.resting.push_back(now.after(self.latency()));
        }
    }

    pub(super) fn end_pause(&mut self, now: Timestamp) {
        (self.held, self.next_start) = (0, now);
        self.resting.clear();
    }

    /// Forgets the rejections of this round, and doubles the limit with each further round.
    pub(super) fn restart_search(&mut self, now: Timestamp) {
        (self.round, self.previous) = (Round::new(now), Round::new(now));
        (self.growth_rounds, self.held, self.next_start) = (DOUBLING_AFTER, 0, now);
        self.limit = self.limit.max(self.best.limit).max(1.0);
    }

    fn results(&self) -> u32 {
        self.round.successes.saturating_add(self.round.rejections)
    }

    fn is_overloaded(&self) -> bool {
        let rejections = self.round.rejections;
        f64::from(rejections) > TOLERATED_FRACTION * f64::from(self.results())
            && (self.is_lowered || rejections + self.previous.rejections >= MIN_REJECTIONS)
    }

    fn round_end(&self) -> Timestamp {
        let is_doubling = self.growth_rounds >= DOUBLING_AFTER;
        let max_hint = match self.is_overloaded() {
            _ if self.results() == 0 => return Timestamp::NEVER,
            true => MAX_HINTED_ROUND.1,
            false if is_doubling => Duration::ZERO,
            false => MAX_HINTED_ROUND.0,
        };
        let mut length = MIN_ROUND
            .max(self.latency().saturating_mul(2))
            .max(self.window().min(max_hint));
        if self.is_paced() && self.results() < MIN_RESULTS.0 && self.held == 0 && !is_doubling {
            length = length.max(MIN_RESULTS.1);
        }
        self.round.started_at.after(length)
    }

    /// Returns when [`RejectionLimit::advance`] is next needed.
    pub(super) fn deadline(&self) -> Timestamp {
        let next_start = Some(self.next_start).filter(|next| *next > self.now);
        let timers = self.resting.front().copied().into_iter().chain(next_start);
        timers.fold(self.round_end(), Timestamp::min)
    }

    /// Frees the slots that have rested, and ends the round if it is over. Returns false after a round at the
    /// ceiling without rejections: the limit is then no longer needed.
    pub(super) fn advance(
        &mut self,
        calls: u32,
        ceiling: u32,
        recent: &RecentSuccesses,
        now: Timestamp,
    ) -> bool {
        self.now = now;
        while self.resting.front().is_some_and(|until| *until <= now) {
            self.resting.pop_front();
        }
        if !self.is_lowered {
            self.limit = ceiling.into();
        }
        if now < self.round_end() {
            return true;
        }
        self.follows_decrease = self.is_overloaded();
        if self.held > 0 {
            self.keeps_place = false;
        }
        let is_starved = self.is_paced()
            && self.latency().div_f64(self.limit) >= STARVED_PAUSE
            && (self.window().is_zero() || now >= self.next_trial_at);
        if is_starved && self.round.successes > 0 {
            (self.limit, self.growth_rounds) = (1.0, 0);
            (self.keeps_place, self.next_trial_at) = (true, now.after(TRIAL_INTERVAL));
            self.retry_after = Duration::ZERO;
        } else if self.is_overloaded() {
            if !self.undo_if_costly() {
                self.decrease(calls, recent);
            }
        } else if self.round.was_binding {
            self.increase();
        }
        self.previous = std::mem::replace(&mut self.round, Round::new(now));
        self.held = 0;
        self.is_lowered = self.limit < f64::from(ceiling);
        self.is_lowered || self.previous.rejections > 0
    }

    /// Returns to an earlier limit if the decreases since have cost successes. Returns true if it did.
    fn undo_if_costly(&mut self) -> bool {
        if self.round.successes < self.round.rejections || self.held > 0 {
            self.best = BestRound::default();
            return false;
        }
        let (limit, length) = (self.limit, self.now.since(self.round.started_at));
        let goodput = f64::from(self.round.successes) / length.as_secs_f64();
        if goodput > self.best.goodput {
            self.best = BestRound { goodput, limit };
        }
        let undoes = goodput < MIN_KEPT_GOODPUT * self.best.goodput
            && limit < MIN_KEPT_GOODPUT * self.best.limit
            && self.undos_full_at.since(self.now) <= UNDO_BUDGET.1 * (UNDO_BUDGET.0 - 1);
        if undoes {
            self.limit = std::mem::take(&mut self.best).limit;
            self.undos_full_at = self.undos_full_at.max(self.now).after(UNDO_BUDGET.1);
        }
        undoes
    }

    fn decrease(&mut self, calls: u32, recent: &RecentSuccesses) {
        let used = if self.is_paced() {
            self.limit
        } else {
            self.slots().min(self.round.peak.max(1)).into()
        };
        let successes = f64::from(self.round.successes);
        // Little's law.
        let concurrency = |successes: f64, since| {
            successes
                * self
                    .latency()
                    .div_duration_f64(self.now.since(since).max(MIN_ROUND))
        };
        // Thanks to its rest, a rejection took as long as a success.
        let by_fraction = used * successes / f64::from(self.results());
        let accepted = match self.held {
            0 if self.window().is_zero() => by_fraction,
            // One round may straddle two windows of a rate limit.
            0 => by_fraction.max(concurrency(
                successes + f64::from(self.previous.successes),
                self.previous.started_at,
            )),
            // A rate limit's quota may have been used up before the round, and slow calls may outlast it.
            _ => concurrency(successes, self.round.started_at)
                .max(concurrency(recent.older.1 as f64, recent.older.0))
                .max(calls.into()),
        };
        let accepted = accepted.min(used);
        // After an outage, nothing is known about the capacity, and the search starts at full speed.
        (self.limit, self.growth_rounds) = match accepted > 0.0 {
            true if self.held > 0 && calls == 0 => (accepted, ROUGH_ESTIMATE_ROUNDS),
            true if accepted >= FAIR_DECREASE.0
                && (self.window().is_zero() || (!self.has_bursts && self.held == 0)) =>
            {
                let (_, calls, fraction) = FAIR_DECREASE;
                self.has_given_way = !self.has_given_way;
                let fraction = if self.has_given_way {
                    fraction
                } else {
                    HEADROOM
                };
                ((fraction * accepted).min(accepted - calls), 0)
            }
            true => (HEADROOM * accepted, 0),
            false => (OUTAGE_FACTOR * used, DOUBLING_AFTER),
        };
        self.has_bursts = accepted > 0.0
            && (self.has_bursts
                || (calls == 0 && self.round.rejections >= MIN_REJECTIONS && self.held > 0));
        self.limit = self
            .limit
            .max(self.latency().div_duration_f64(MAX_PAUSE).min(HEADROOM));
    }

    fn increase(&mut self) {
        if self.round.rejections > 0 {
            self.growth_rounds = 0;
        }
        // After an outage, one success leads to a whole call, with which a member can keep a place at a full server.
        if self.growth_rounds == DOUBLING_AFTER && self.retry_after.is_zero() {
            self.limit = self.limit.max(0.5);
        }
        let first_step = if self.is_paced() {
            FIRST_STEP * self.limit
        } else {
            (FIRST_STEP * self.limit).max(MIN_FIRST_STEP)
        };
        // A rate limit's window hides an excess until it ends, so it is approached more slowly.
        let base: f64 = if self.window().is_zero() { 2.0 } else { 1.5 };
        self.limit += match self.growth_rounds {
            DOUBLING_AFTER => self.limit,
            rounds => (first_step * base.powi(rounds as i32)).min(self.limit),
        };
        self.growth_rounds = (self.growth_rounds + 1).min(DOUBLING_AFTER);
    }
}
