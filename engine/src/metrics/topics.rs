//! The metrics of each topic: the sums over its partitions.

use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Durations, RouteId, Tally, Timestamp};

use super::names::*;
use super::registry::{remove, series};
use super::series::Series;
use crate::status::{RouteStatus, Status};

/// The time for which the series of a topic that a pattern matched outlast its last partition: longer than a rebalance, and
/// than the time between two scrapes.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// The most samples of one histogram that a recorder gets with one snapshot, of all topics together. It takes tens of
/// nanoseconds for each, which a fast handler would notice.
const MOST_SAMPLES: f64 = 1_000.0;

#[derive(Default)]
pub(crate) struct TopicMetrics(HashMap<Arc<str>, Topic>);

pub(crate) struct Topic {
    route: RouteId,
    /// The last time at which it had a partition here. Never over for a topic that the subscription names.
    seen: Timestamp,
    /// The counts since the start, and the ages that are not published yet.
    pub(crate) tally: Tally,
    /// The times of calls that are not published yet.
    pub(crate) calls: Durations,
    sums: Sums,
    /// Made when they are first published.
    series: Option<TopicSeries>,
}

struct TopicSeries {
    /// In the order of their labels' values in `names.rs`.
    counters: Vec<Arc<Series>>,
    gauges: [Arc<Series>; 6],
    histograms: [Arc<Series>; 2],
}

#[derive(Default)]
struct Sums {
    keys_failing: usize,
    oldest_failure: Duration,
    behind_failures: usize,
    calls: usize,
}

impl TopicSeries {
    fn new(name: &str) -> Self {
        let by_value = |counter| {
            let values = metric(counter).values.iter();
            values.map(move |value| series(counter, &[name, value]))
        };
        let gauges = [
            KEYS_FAILING,
            OLDEST_FAILURE,
            RECORDS_BEHIND_FAILURES,
            CALLS_RUNNING,
            CALLS_LIMIT,
            CIRCUIT_OPEN,
        ];
        Self {
            counters: by_value(ATTEMPTS)
                .chain(by_value(RECORDS_FINISHED))
                .collect(),
            gauges: gauges.map(|gauge| series(gauge, &[name])),
            histograms: [ATTEMPT_DURATION, RECORD_AGE].map(|metric| series(metric, &[name])),
        }
    }

    fn publish_counters(&self, tally: &Tally) {
        let done = tally
            .completed
            .saturating_sub(tally.dead_letters + tally.passed_over);
        let attempts = [
            done,
            tally.failed,
            tally.timed_out,
            tally.panicked,
            tally.forgiven,
        ];
        let handled = done.saturating_sub(tally.sent + tally.skipped);
        let finished = [
            handled,
            tally.sent,
            tally.dead_letters,
            tally.skipped + tally.passed_over,
        ];
        for (counter, total) in self
            .counters
            .iter()
            .zip(attempts.into_iter().chain(finished))
        {
            counter.count_to(total);
        }
    }

    fn publish_gauges(&self, sums: &Sums, route: &RouteStatus) {
        let [keys, oldest, behind, calls, limit, circuit] = &self.gauges;
        keys.set(sums.keys_failing as f64);
        oldest.set(sums.oldest_failure.as_secs_f64());
        behind.set(sums.behind_failures as f64);
        calls.set(sums.calls as f64);
        limit.set(route.concurrency.into());
        circuit.set(route.is_stopped().into());
    }

    fn publish_histograms(&self, new: [Durations; 2], share: f64) {
        for (histogram, new) in self.histograms.iter().zip(new) {
            new.means()
                .for_each(|(mean, count)| histogram.record(mean, count, share));
        }
    }
}

impl TopicMetrics {
    /// Returns a topic, which is added if it is new. It stays until a while after `seen`.
    pub(crate) fn topic(&mut self, name: &Arc<str>, route: RouteId, seen: Timestamp) -> &mut Topic {
        let topic = self.0.entry(Arc::clone(name)).or_insert_with(|| Topic {
            route,
            seen,
            tally: Tally::default(),
            calls: Durations::default(),
            sums: Sums::default(),
            series: None,
        });
        topic.seen = topic.seen.max(seen);
        topic
    }

    pub(super) fn publish(&mut self, status: &Status, now: Timestamp) {
        for part in &status.partitions {
            let sums = &mut self.topic(&part.partition.topic, part.route, now).sums;
            sums.keys_failing += part.keys_failing;
            sums.oldest_failure = sums
                .oldest_failure
                .max(part.failing_for.unwrap_or_default());
            sums.behind_failures += part.behind_failures;
            sums.calls += part.calls;
        }
        let samples = |topic: &Topic| topic.calls.count().max(topic.tally.ages.count());
        let samples: u64 = self.0.values().map(samples).sum();
        let share = MOST_SAMPLES / MOST_SAMPLES.max(samples as f64);
        self.0.retain(|name, topic| {
            let series = topic.series.get_or_insert_with(|| TopicSeries::new(name));
            series.publish_counters(&topic.tally);
            series.publish_gauges(&take(&mut topic.sums), &status.routes[topic.route.index()]);
            series.publish_histograms([&mut topic.calls, &mut topic.tally.ages].map(take), share);
            let stays = now.since(topic.seen) < KEPT_FOR;
            if !stays {
                let all = series
                    .counters
                    .iter()
                    .chain(&series.gauges)
                    .chain(&series.histograms);
                all.for_each(remove);
            }
            stays
        });
    }

    /// Sets all gauges to 0, so that no alert goes on for a member that has ended.
    pub(super) fn clear_gauges(&self) {
        let gauges = self
            .0
            .values()
            .flat_map(|topic| &topic.series)
            .flat_map(|series| &series.gauges);
        gauges.for_each(|gauge| gauge.set(0.0));
    }
}
