//! Publishes the core's counts and the status as metrics, a few times a second.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Counters, Timestamp};

use super::registry::{remove, show};
use super::series::Series;
use super::topics::TopicMetrics;
use super::*;
use crate::causal::CausalStatus;
use crate::health::NotReady;
use crate::kafka::TopicPartition;
use crate::status::{Board, PAUSE_REASONS, PartitionStatus, RouteStatus, Status};

/// The time after which all series are made known to the recorders again. One that is installed after the engine's
/// start knows only those made since then. With thousands of partitions this takes milliseconds.
const LOOK_UP_EVERY: Duration = Duration::from_secs(5);

/// The series that the member's thread publishes.
#[derive(Default)]
pub(crate) struct Published {
    pub(crate) topics: TopicMetrics,
    lags: Lags,
    looked_up: Option<Timestamp>,
}

impl Published {
    /// Makes the series that are there from the start.
    fn begin(Board { about, metrics, .. }: &Board) {
        metrics.add_zeros();
        let info = [
            env!("CARGO_PKG_VERSION"),
            &about.group,
            &about.client_id,
            &about.protocol,
        ];
        series(MEMBER_INFO, &info).set(1.0);
        show(BUFFER_LIMIT, about.buffer_limit_bytes as f64);
    }

    pub(crate) fn publish(
        &mut self,
        board: &Board,
        status: &Status,
        counts: &Counters,
        now: Timestamp,
    ) {
        if self.looked_up.is_none() {
            Self::begin(board);
        }
        counters(counts);
        show(LAG_TOTAL, status.lag() as f64);
        let used = status.longest_map() as f64 / status.metadata_limit.max(1) as f64;
        show(METADATA_USED, used.min(1.0));
        self.lags.publish(status.partitions.iter().map(lags));
        self.topics.publish(status, now);
        loads(status);
        if let Some(causal) = &status.causal {
            causality(causal);
        }
        states(status);
        if self
            .looked_up
            .is_none_or(|at| now.since(at) >= LOOK_UP_EVERY)
        {
            self.looked_up = Some(now);
            board.metrics.look_up_again();
        }
    }

    /// Removes the series of all partitions, for the member's end.
    pub(crate) fn end(&mut self) {
        self.lags.publish(std::iter::empty());
        self.topics.clear_gauges();
    }
}

fn counters(counts: &Counters) {
    for (name, total) in [
        (RECORDS_RECEIVED, counts.received),
        (RECORDS_COMPLETED, counts.completed),
        (RECORDS_SKIPPED_COMPLETE, counts.skipped_complete),
        (ATTEMPTS_FAILED, counts.failed),
        (RECORDS_EXHAUSTED, counts.exhausted),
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
        series(name, &[]).count_to(total);
    }
}

/// The gauges of each assigned partition. Each exists while its value is known.
#[derive(Default)]
pub(super) struct Lags(HashMap<TopicPartition, [Option<Arc<Series>>; 3]>);

impl Lags {
    const NAMES: [&str; 3] = [LAG, COMMITTED_LAG, LAG_SECONDS];

    /// Publishes the lags of all assigned partitions, in the order of [`Lags::NAMES`], and removes those of others.
    pub(super) fn publish<'p>(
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
            // The partition's next owner shows its lag.
            self.0.retain(|partition, gauges| {
                let stays = assigned.contains(partition);
                if !stays {
                    gauges.iter().flatten().for_each(remove);
                }
                stays
            });
        }
    }
}

fn lags(part: &PartitionStatus) -> (&TopicPartition, [Option<f64>; 3]) {
    let [lag, committed] = [part.lag(), part.committed_lag()].map(|lag| Some(lag? as f64));
    (
        &part.partition,
        [lag, committed, part.late.map(|late| late.as_secs_f64())],
    )
}

/// Publishes the amounts of records, bytes, calls and waits.
fn loads(status: &Status) {
    let parts = status.partitions.iter();
    let blocked = parts.clone().filter(|part| part.blocked_by_map);
    let paced = parts.clone().filter(|part| part.paced);
    let held = |route: &&RouteStatus| route.is_stopped();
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
        (CALLS_STUCK, status.stuck),
        (CALLS_REPLACED, status.replaced),
    ] {
        show(name, value as f64);
    }
    for (name, value) in [
        (COMMIT_AGE, status.commit_age()),
        (OLDEST_RUNNING, status.oldest_running),
        (RESTORING, status.restoring_for),
    ] {
        show(name, value.unwrap_or_default().as_secs_f64());
    }
}

/// Publishes the figures of causal delivery.
fn causality(causal: &CausalStatus) {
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
        show(name, value as f64);
    }
    let longest = causal.longest_hold.unwrap_or_default();
    show(CAUSAL_LONGEST_HOLD, longest.as_secs_f64());
}

/// Publishes conditions, as 1 or 0.
fn states(status: &Status) {
    let flag = |holds: bool| f64::from(u8::from(holds));
    show(READY, flag(status.health.is_ready()));
    for name in NotReady::NAMES {
        let holds = status.health.not_ready.iter().any(|why| why.name() == name);
        series(NOT_READY, &[name]).set(flag(holds));
    }
    for reason in PAUSE_REASONS {
        let is_paused =
            |part: &&PartitionStatus| part.pauses(status.reserve_open).any(|why| why == reason);
        let paused = status.partitions.iter().filter(is_paused).count();
        series(PARTITIONS_PAUSED, &[reason]).set(paused as f64);
    }
}
