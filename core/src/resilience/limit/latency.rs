//! The concurrency limit that follows latency, for a dependency that queues calls instead of rejecting them.
//!
//! Beyond the dependency's capacity, more calls only add latency. So the limit moves until the median latency is a little
//! above the *baseline*, the latency without a queue.
//!
//! | risk | answer |
//! |---|---|
//! | quick errors and retries distort the latency | only successful calls count, each by itself |
//! | a few calls are slow at any load | the median ignores them |
//! | a lucky round sets the baseline too low | the baseline is the upper end of a round's confidence interval |
//! | the dependency has become slower at any load | if halving the limit does not help, that latency is the target until the next probe |
//! | other members' load hides the baseline | all members *probe* at the same wall-clock time, with half their limit |
//! | the limit grows while few keys use it | it grows only while records wait for it |

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::{Adaptive, Timestamp};

/// The limit at the start, low enough to measure the baseline.
const INITIAL_LIMIT: f64 = 4.0;

/// The target latency, as a multiple of the baseline. The queue that it allows keeps the dependency busy.
const TARGET_RATIO: f64 = 1.3;

/// Up to this multiple of the baseline there is no queue, and the limit grows by the second value.
const FAST_GROWTH: (f64, f64) = (1.1, 1.5);

/// The calls that each round adds. Members with a small share of a server gain on the others.
const ADDED_CALLS: f64 = 0.5;

/// From this multiple of the baseline on, the latency must fall with the limit.
const CONGESTED_RATIO: f64 = 1.45;

/// The min number of calls, and the min time, that a round measures.
const MIN_SAMPLE: (f64, Duration) = (16.0, Duration::from_millis(100));

/// The min time between two probes, in milliseconds.
const PROBE_INTERVAL_MILLIS: i64 = 20_000;

/// With slow calls, the interval doubles until it has this many round trips: enough to regain what a probe has taken. Powers of
/// two keep the probes of members together.
const ROUND_TRIPS_PER_PROBE: u128 = 40;

/// The max number of reports that a round keeps: its latest.
const MAX_REPORTS: usize = 1_024;

/// The latencies of one round. A report gives only the mean of its calls.
#[derive(Debug, Default)]
struct Sample {
    calls: f64,
    /// In seconds.
    reports: VecDeque<f64>,
}

/// The median latency of a round, in seconds.
#[derive(Clone, Copy, Debug)]
struct Median {
    value: f64,
    /// The upper end of its confidence interval: two standard errors in rank.
    upper_bound: f64,
}

impl Sample {
    fn add(&mut self, calls: u32, mean: Duration) {
        self.calls += f64::from(calls);
        if self.reports.len() == MAX_REPORTS {
            self.reports.pop_front();
        }
        self.reports.push_back(mean.as_secs_f64());
    }

    /// Returns the median of a sample that is not empty.
    fn median(&mut self) -> Median {
        let sorted = self.reports.make_contiguous();
        sorted.sort_unstable_by(f64::total_cmp);
        let (middle, last) = (sorted.len() / 2, sorted.len() - 1);
        let value = sorted[middle];
        // The bound must not land in a slow tail.
        let upper_bound = sorted[last.min(middle + sorted.len().isqrt())].min(2.0 * value);
        Median { value, upper_bound }
    }
}

#[derive(Debug)]
pub(super) struct LatencyLimit {
    is_enforced: bool,
    limit: f64,
    /// In seconds; infinite if the next round is to set it.
    baseline: f64,
    /// The median latency of the previous round. Calls that end this soon after a change began before it, and don't count.
    latency: Duration,
    round_started_at: Timestamp,
    sample: Sample,
    /// The most calls in flight during the round.
    peak: u32,
    was_binding: bool,
    /// The limit and the latency when the current congestion began.
    congestion: Option<(f64, f64)>,
    /// The number of the latest probe interval.
    probe: Option<i64>,
    is_probing: bool,
}

impl LatencyLimit {
    pub(super) fn new(mode: Adaptive) -> Option<Self> {
        let is_enforced = mode == Adaptive::Enforce;
        (mode != Adaptive::Off).then(|| Self {
            is_enforced,
            limit: if is_enforced {
                INITIAL_LIMIT
            } else {
                f64::INFINITY
            },
            baseline: f64::INFINITY,
            latency: Duration::ZERO,
            round_started_at: Timestamp::ZERO,
            sample: Sample::default(),
            peak: 0,
            was_binding: false,
            congestion: None,
            probe: None,
            is_probing: false,
        })
    }

    pub(super) fn limit(&self, ceiling: u32) -> u32 {
        (self.limit.round() as u32).min(ceiling)
    }

    /// Returns the limit if it is enforced and below the ceiling.
    pub(super) fn enforced(&self, ceiling: u32) -> Option<u32> {
        Some(self.limit(ceiling)).filter(|limit| self.is_enforced && *limit < ceiling)
    }

    /// Records the load after a dispatch.
    pub(super) fn record_load(&mut self, calls: u32, has_waiting: bool) {
        self.peak = self.peak.max(calls);
        self.was_binding |= has_waiting && f64::from(calls) >= self.limit.round();
    }

    /// Records successful calls, and ends the round if they complete it.
    pub(super) fn record_successes(
        &mut self,
        calls: u32,
        mean: Duration,
        ceiling: u32,
        wall_millis: i64,
        now: Timestamp,
    ) {
        let probe = wall_millis.div_euclid(PROBE_INTERVAL_MILLIS);
        let latency = if self.latency.is_zero() {
            mean
        } else {
            self.latency
        };
        let intervals =
            (ROUND_TRIPS_PER_PROBE * latency.as_millis()).div_ceil(PROBE_INTERVAL_MILLIS as u128);
        let doublings = intervals.next_power_of_two().ilog2().min(i64::BITS - 1);
        if self
            .probe
            .replace(probe)
            .is_some_and(|last| last >> doublings != probe >> doublings)
            && self.enforced(ceiling).is_some()
        {
            (self.baseline, self.congestion, self.is_probing) = (f64::INFINITY, None, true);
            return self.begin_round(self.limit / 2.0, now);
        }
        let measured_from = self.round_started_at.after(self.latency);
        if now >= measured_from {
            self.sample.add(calls, mean);
        }
        if self.sample.calls >= MIN_SAMPLE.0
            && now.since(measured_from) >= self.latency.max(MIN_SAMPLE.1)
        {
            let median = self.sample.median();
            let limit = self.next_limit(median).min(ceiling.into());
            self.latency = Duration::try_from_secs_f64(median.value).unwrap_or(mean);
            self.begin_round(limit, now);
        }
    }

    fn begin_round(&mut self, limit: f64, now: Timestamp) {
        self.limit = limit.max(1.0);
        self.round_started_at = now;
        (self.sample, self.peak, self.was_binding) = (Sample::default(), 0, false);
    }

    fn next_limit(&mut self, median: Median) -> f64 {
        let latency = median.value;
        self.baseline = self.baseline.min(median.upper_bound);
        if !self.is_enforced {
            // The limit has no effect on the load, so this is an estimate from Little's law.
            return match TARGET_RATIO * self.baseline / latency {
                gradient @ ..1.0 => gradient * f64::from(self.peak),
                _ => f64::INFINITY,
            };
        }
        // If the latency has halved with the limit, the queue is not gone yet.
        self.is_probing &= latency < 0.6 * self.latency.as_secs_f64();
        if self.is_probing {
            return self.limit / 2.0;
        }
        let used = self.limit.min(self.peak.max(1).into());
        self.review_baseline(used, median);
        let ratio = latency / self.baseline;
        let factor = if ratio <= FAST_GROWTH.0 {
            FAST_GROWTH.1
        } else {
            (TARGET_RATIO / ratio).sqrt().max(0.5)
        };
        match self.was_binding {
            true => factor * self.limit + ADDED_CALLS,
            false if factor < 1.0 => factor * used,
            false => self.limit,
        }
    }

    /// Takes the current latency as the target if half the calls have not cut it by a fifth. Taking it as the baseline would
    /// make members outbid each other.
    fn review_baseline(&mut self, calls: f64, median: Median) {
        let latency = median.value;
        if latency < CONGESTED_RATIO * self.baseline {
            self.congestion = None;
            return;
        }
        let (first_calls, first_latency) = *self.congestion.get_or_insert((calls, latency));
        if calls <= (first_calls / 2.0).max(1.0) {
            self.congestion = None;
            if latency > 0.8 * first_latency {
                self.baseline = median.upper_bound / TARGET_RATIO;
            }
        }
    }
}
