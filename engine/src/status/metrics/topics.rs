//! The metrics of each topic: the sums over its partitions.

use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Durations, PartitionStats, RouteId, Timestamp};

use crate::base::metrics::names::*;
use crate::base::metrics::registry::{remove, series};
use crate::base::metrics::series::Series;
use crate::status::snapshot::{RouteStatus, Status};

/// How long the series of a pattern-matched topic outlive its last partition: longer than a rebalance or a scrape
/// interval.
const SERIES_RETENTION: Duration = Duration::from_secs(600);

/// The max number of samples per histogram that one snapshot forwards to a recorder, for all topics together. Each
/// sample costs tens of nanoseconds, which would slow down a fast handler.
const MAX_HISTOGRAM_SAMPLES: f64 = 1_000.0;

#[derive(Default)]
pub(crate) struct TopicMetrics(HashMap<Arc<str>, TopicEntry>);

pub(crate) struct TopicEntry {
    route: RouteId,
    /// When this member last owned a partition of the topic. A topic subscribed by name never expires.
    last_owned_at: Timestamp,
    /// Counters since the start, and the record ages that are not published yet.
    pub(crate) record_stats: PartitionStats,
    /// Call durations that are not published yet.
    pub(crate) calls: Durations,
    sums: PartitionSums,
    /// The topic's metric series, created when it is first published.
    series: Option<TopicSeries>,
}

struct TopicSeries {
    /// The counter series, in the order in which `names.rs` lists their label values.
    counters: Vec<Arc<Series>>,
    gauges: [Arc<Series>; 13],
    histograms: [Arc<Series>; 2],
}

#[derive(Default)]
struct PartitionSums {
    keys_failing: usize,
    oldest_failure: Duration,
    behind_failures: usize,
    calls: usize,
    keys_deferred: usize,
    records_deferred: u64,
    oldest_deferred: Duration,
    deferred_retention_used: f64,
    retention_used: f64,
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
            CALLS_EFFECTIVE_LIMIT,
            CALLS_LATENCY_LIMIT,
            CIRCUIT_OPEN,
            RETENTION_USED,
            KEYS_DEFERRED,
            RECORDS_DEFERRED,
            OLDEST_DEFERRED,
            DEFERRED_RETENTION_USED,
        ];
        Self {
            counters: by_value(ATTEMPTS)
                .chain(by_value(RECORDS_FINISHED))
                .collect(),
            gauges: gauges.map(|gauge| series(gauge, &[name])),
            histograms: [ATTEMPT_DURATION, RECORD_AGE].map(|metric| series(metric, &[name])),
        }
    }

    fn publish_counters(&self, record_stats: &PartitionStats) {
        let done = record_stats
            .completed
            .saturating_sub(record_stats.dead_letters + record_stats.passed_over);
        let attempts = [
            done,
            record_stats.failed,
            record_stats.timed_out,
            record_stats.panicked,
            record_stats.forgiven,
        ];
        let handled = done.saturating_sub(record_stats.sent + record_stats.skipped);
        let finished = [
            handled,
            record_stats.sent,
            record_stats.dead_letters,
            record_stats.skipped + record_stats.passed_over,
        ];
        for (counter, total) in self
            .counters
            .iter()
            .zip(attempts.into_iter().chain(finished))
        {
            counter.raise_counter_to(total);
        }
    }

    fn publish_gauges(&self, sums: &PartitionSums, route: &RouteStatus) {
        let [
            keys,
            oldest,
            behind,
            calls,
            limit,
            effective,
            by_latency,
            circuit,
            retention,
            deferred @ ..,
        ] = &self.gauges;
        keys.set(sums.keys_failing as f64);
        oldest.set(sums.oldest_failure.as_secs_f64());
        behind.set(sums.behind_failures as f64);
        calls.set(sums.calls as f64);
        limit.set(route.concurrency.into());
        effective.set(route.limit);
        by_latency.set(route.latency_limit.unwrap_or(route.concurrency).into());
        circuit.set(route.is_circuit_open().into());
        retention.set(sums.retention_used);
        let [keys, records, oldest, retention] = deferred;
        keys.set(sums.keys_deferred as f64);
        records.set(sums.records_deferred as f64);
        oldest.set(sums.oldest_deferred.as_secs_f64());
        retention.set(sums.deferred_retention_used);
    }

    fn publish_histograms(&self, new: [Durations; 2], share: f64) {
        for (histogram, new) in self.histograms.iter().zip(new) {
            new.means()
                .for_each(|(mean, count)| histogram.record(mean, count, share));
        }
    }
}

impl TopicMetrics {
    /// Returns a topic's metrics, creating them if needed. They expire a while after `last_owned_at`.
    pub(crate) fn topic_entry(
        &mut self,
        name: &Arc<str>,
        route: RouteId,
        last_owned_at: Timestamp,
    ) -> &mut TopicEntry {
        let topic = self
            .0
            .entry(Arc::clone(name))
            .or_insert_with(|| TopicEntry {
                route,
                last_owned_at,
                record_stats: PartitionStats::default(),
                calls: Durations::default(),
                sums: PartitionSums::default(),
                series: None,
            });
        topic.last_owned_at = topic.last_owned_at.max(last_owned_at);
        topic
    }

    pub(crate) fn publish(&mut self, status: &Status, now: Timestamp) {
        for part in &status.partitions {
            let sums = &mut self
                .topic_entry(&part.partition.topic, part.route, now)
                .sums;
            sums.keys_failing += part.keys_failing;
            sums.oldest_failure = sums
                .oldest_failure
                .max(part.failing_for.unwrap_or_default());
            sums.behind_failures += part.behind_failures;
            sums.calls += part.calls;
            sums.retention_used = sums
                .retention_used
                .max(part.retention_used.unwrap_or_default());
            if let Some(deferred) = &part.deferred {
                sums.keys_deferred += deferred.keys;
                sums.records_deferred += deferred.remaining;
                sums.oldest_deferred = sums
                    .oldest_deferred
                    .max(deferred.oldest.unwrap_or_default());
                sums.deferred_retention_used = sums
                    .deferred_retention_used
                    .max(deferred.retention_used.unwrap_or_default());
            }
        }
        let samples = |topic: &TopicEntry| topic.calls.count().max(topic.record_stats.ages.count());
        let samples: u64 = self.0.values().map(samples).sum();
        let share = MAX_HISTOGRAM_SAMPLES / MAX_HISTOGRAM_SAMPLES.max(samples as f64);
        self.0.retain(|name, topic| {
            let series = topic.series.get_or_insert_with(|| TopicSeries::new(name));
            series.publish_counters(&topic.record_stats);
            series.publish_gauges(&take(&mut topic.sums), &status.routes[topic.route.index()]);
            series.publish_histograms(
                [&mut topic.calls, &mut topic.record_stats.ages].map(take),
                share,
            );
            let keep = now.since(topic.last_owned_at) < SERIES_RETENTION;
            if !keep {
                let all = series
                    .counters
                    .iter()
                    .chain(&series.gauges)
                    .chain(&series.histograms);
                all.for_each(remove);
            }
            keep
        });
    }
}
