//! Publishes the core's counts and the status as metrics, a few times a second.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Counters, Timestamp, WaitReason};

use super::topics::TopicMetrics;
use crate::api::causal_status::CausalStatus;
use crate::base::metrics::registry::{remove, set_gauge};
use crate::base::metrics::series::Series;
use crate::base::metrics::*;
use crate::kafka::TopicPartition;
use crate::status::health::NotReady;
use crate::status::snapshot::{
    LIMIT_REASONS, PAUSE_REASONS, PartitionStatus, RouteStatus, SharedStatus, Status, TroubleKind,
};
use crate::status::verdict::Verdict;
use crate::status::waits::WaitWords;

/// How often all series are registered with the metrics recorders again, so that a recorder installed after the
/// engine's start sees them too. With thousands of partitions this takes milliseconds.
const REGISTER_INTERVAL: Duration = Duration::from_secs(5);

/// The metrics that the member loop publishes.
#[derive(Default)]
pub(crate) struct MetricsPublisher {
    pub(crate) topics: TopicMetrics,
    lags: LagGauges,
    registered_at: Option<Timestamp>,
}

impl MetricsPublisher {
    /// Creates the series that exist from the start.
    fn create_initial_series(
        SharedStatus {
            member_info,
            metrics,
            ..
        }: &SharedStatus,
    ) {
        metrics.add_zeros();
        let info = [
            env!("CARGO_PKG_VERSION"),
            &member_info.group,
            &member_info.client_id,
            &member_info.protocol,
        ];
        series(MEMBER_INFO, &info).set(1.0);
        set_gauge(BUFFER_LIMIT, member_info.buffer_limit_bytes as f64);
    }

    pub(crate) fn publish(
        &mut self,
        shared_status: &SharedStatus,
        status: &Status,
        counts: &Counters,
        now: Timestamp,
    ) {
        if self.registered_at.is_none() {
            Self::create_initial_series(shared_status);
            set_gauge(START_TIME, (status.at_millis / 1_000) as f64);
        }
        publish_counters(counts);
        set_gauge(LAG_TOTAL, status.lag() as f64);
        let used = status.max_map_chars() as f64 / status.metadata_limit.max(1) as f64;
        set_gauge(METADATA_USED, used.min(1.0));
        self.lags.publish(status.partitions.iter().map(lag_values));
        self.topics.publish(status, now);
        publish_load(status);
        if let Some(causal) = &status.causal {
            publish_causal(causal);
        }
        publish_readiness_and_pauses(status);
        publish_verdict(status);
        if self
            .registered_at
            .is_none_or(|at| now.since(at) >= REGISTER_INTERVAL)
        {
            self.registered_at = Some(now);
            shared_status.metrics.register_all();
        }
    }

    /// Publishes that the member has ended: it holds no partition or record, and is not ready. Recorders keep a gauge's
    /// last value for as long as the process lives.
    pub(crate) fn publish_end(&mut self, shared_status: &SharedStatus) {
        self.lags.publish(std::iter::empty());
        let kept = [MEMBER_INFO, START_TIME, BUFFER_LIMIT, NOT_READY, SEVERITY];
        shared_status.metrics.zero_gauges_except(&kept);
    }
}

fn publish_counters(counts: &Counters) {
    for (name, total) in [
        (RECORDS_RECEIVED, counts.received),
        (RECORDS_COMPLETED, counts.completed),
        (RECORDS_SKIPPED_COMPLETE, counts.skipped_complete),
        (ATTEMPTS_FAILED, counts.failed),
        (RECORDS_EXHAUSTED, counts.exhausted),
        (CALLS_OVERLOADED, counts.overloaded),
        (CALLS_POSTPONED, counts.postponed),
        (RECORDS_EXPIRED, counts.expired),
        (RECORDS_SUPERSEDED, counts.superseded),
        (RECORDS_FILTERED, counts.filtered),
        (CIRCUITS_OPENED, counts.circuits_opened),
        (RECORDS_SENT, counts.sent),
        (SEND_FAILURES, counts.sends_failed),
        (DEAD_LETTERS, counts.dead_letters),
        (DEAD_LETTER_FAILURES, counts.dead_letters_failed),
        (LATE_RESULTS, counts.late_results),
        (COMMITS, counts.commits),
        (METADATA_STRIPPED, counts.maps_stripped),
        (METADATA_CAP_LEARNED, counts.caps_learned),
        (PAUSES, counts.pauses),
    ] {
        series(name, &[]).raise_counter_to(total);
    }
}

/// The lag gauges of each assigned partition. A gauge exists only while its value is known.
#[derive(Default)]
pub(crate) struct LagGauges(HashMap<TopicPartition, [Option<Arc<Series>>; 3]>);

impl LagGauges {
    const NAMES: [&str; 3] = [LAG, COMMITTED_LAG, LAG_SECONDS];

    /// Publishes the lags of all assigned partitions, in the order of [`LagGauges::NAMES`], and removes the gauges of
    /// partitions that are no longer assigned.
    pub(crate) fn publish<'p>(
        &mut self,
        lags: impl ExactSizeIterator<Item = (&'p TopicPartition, [Option<f64>; 3])> + Clone,
    ) {
        for (partition, values) in lags.clone() {
            let gauges = self.0.entry(partition.clone()).or_default();
            for ((gauge, name), value) in gauges.iter_mut().zip(Self::NAMES).zip(values) {
                let new = || series(name, &[&partition.topic, &partition.partition.to_string()]);
                match value {
                    Some(value) => gauge.get_or_insert_with(new).set(value),
                    None => gauge.take().iter().for_each(remove),
                }
            }
        }
        if self.0.len() > lags.len() {
            let assigned: HashSet<_> = lags.map(|(partition, _)| partition).collect();
            // The partition's next owner reports its lag.
            self.0.retain(|partition, gauges| {
                let keep = assigned.contains(partition);
                if !keep {
                    gauges.iter().flatten().for_each(remove);
                }
                keep
            });
        }
    }
}

fn lag_values(part: &PartitionStatus) -> (&TopicPartition, [Option<f64>; 3]) {
    let [lag, committed] = [part.lag(), part.committed_lag()].map(|lag| Some(lag? as f64));
    (
        &part.partition,
        [lag, committed, part.late.map(|late| late.as_secs_f64())],
    )
}

/// Publishes the gauges of records, bytes, calls and wait times.
fn publish_load(status: &Status) {
    let parts = status.partitions.iter();
    let blocked = parts.clone().filter(|part| part.is_map_full());
    let paced = parts.clone().filter(|part| part.paced);
    let held = |route: &&RouteStatus| route.is_circuit_open();
    for (name, value) in [
        (RECORDS_BUFFERED, status.buffered),
        (BYTES_BUFFERED, status.buffered_bytes),
        (RECORDS_RUNNING, status.running),
        (PARTITIONS_ASSIGNED, status.partitions.len()),
        (PARTITIONS_BLOCKED_BY_MAP, blocked.count()),
        (PARTITIONS_PACED, paced.count()),
        (LANES_PACED, parts.map(|part| part.lanes_paced).sum()),
        (ROUTES_HELD, status.routes.iter().filter(held).count()),
        (RECORDS_SENDING, status.sending),
        (RECORDS_STAGED, status.staged),
        (OUTPUT_BYTES, status.output_bytes),
        (
            DEAD_LETTERS_OPEN,
            status.dead_letters_being_written + status.dead_letters_waiting,
        ),
        (RETRIES_WAITING, status.retries),
        (RETRIES_DUE, status.retries_due),
        (KEYS_DELAYED, status.delayed),
        (CALLS_STUCK, status.stuck),
        (CALLS_REPLACED, status.replaced),
    ] {
        set_gauge(name, value as f64);
    }
    set_gauge(GROUP_SHARE, status.group_share.unwrap_or_default());
    for reason in LIMIT_REASONS {
        let routes = status
            .routes
            .iter()
            .filter(|route| route.limit_reason_name() == reason);
        series(ROUTES_LIMITED, &[reason]).set(routes.count() as f64);
    }
    for (name, value) in [
        (COMMIT_AGE, status.commit_age()),
        (OLDEST_RUNNING, status.oldest_running),
        (RESTORING, status.restoring_for),
    ] {
        set_gauge(name, value.unwrap_or_default().as_secs_f64());
    }
}

/// Publishes the metrics of causal delivery.
fn publish_causal(causal: &CausalStatus) {
    for (name, value) in [
        (CAUSAL_HELD, causal.held),
        (CAUSAL_FRONTIER_CHANNELS, causal.frontier_channels),
        (CAUSAL_STAMP_BYTES, causal.stamp_bytes),
        (CAUSAL_SHARD_BYTES, causal.shard_bytes),
        (
            CAUSAL_SENDS_REFUSED,
            usize::from(causal.sends_refused.is_some()),
        ),
    ] {
        set_gauge(name, value as f64);
    }
    let fallbacks = causal.lineage_fallbacks;
    for (reason, total) in [
        ("missing", fallbacks.missing),
        ("invalid", fallbacks.invalid),
        ("shard_full", fallbacks.shard_full),
    ] {
        series(CAUSAL_LINEAGE_FALLBACKS, &[reason]).raise_counter_to(total);
    }
    for (topic, total) in &causal.unstamped {
        series(CAUSAL_UNSTAMPED, &[topic]).raise_counter_to(*total);
    }
    let longest = causal.longest_hold.unwrap_or_default();
    set_gauge(CAUSAL_LONGEST_HOLD, longest.as_secs_f64());
}

/// Publishes the verdict's level, and the problems and waits behind it.
fn publish_verdict(status: &Status) {
    let verdict = Verdict::of_member(status, &status.health);
    set_gauge(SEVERITY, verdict.level.severity().unwrap_or(0).into());
    set_gauge(ONE_KEY_STUCK, verdict.is_one_key.into());
    for reason in WaitReason::ALL {
        series(RECORDS_WAITING, &[WaitWords::of(reason).name])
            .set(status.waiting.records.of(reason) as f64);
    }
    for kind in TroubleKind::OF_MEMBERS {
        let is_present = status.troubles.iter().any(|trouble| trouble.kind == kind);
        series(TROUBLE, &[kind.name()]).set(is_present.into());
    }
}

/// Publishes readiness and pause reasons.
fn publish_readiness_and_pauses(status: &Status) {
    let flag = |holds: bool| f64::from(u8::from(holds));
    set_gauge(READY, flag(status.health.is_ready()));
    for name in NotReady::NAMES {
        let holds = status.health.not_ready.iter().any(|why| why.name() == name);
        series(NOT_READY, &[name]).set(flag(holds));
    }
    for reason in PAUSE_REASONS {
        let is_paused = |part: &&PartitionStatus| {
            part.pause_reasons(status.reserve_open)
                .any(|why| why == reason)
        };
        let paused = status.partitions.iter().filter(is_paused).count();
        series(PARTITIONS_PAUSED, &[reason]).set(paused as f64);
    }
}
