//! The workloads. `README.md` describes each.

use std::time::Duration;

pub(super) const BATCH_WAIT: Duration = Duration::from_millis(500);

/// The max records of a batch. No row fills one within [`BATCH_WAIT`].
pub(super) const BATCH_MAX: usize = 500;

/// What a row reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Metric {
    /// The latency of live records, except those of the hot key, and the throughput.
    Latency,
    /// The throughput, and the settings that the status names.
    Remedy,
    ShareOfLimit,
    /// The max latency and the batch size of a batch handler.
    Batches {
        same_lane: bool,
    },
    Downloads,
}

#[derive(Clone, Copy)]
pub(super) enum Keys {
    Distinct,
    /// One key has this percentage of the records. The others are distinct.
    Hot(u8),
    Zipf,
    /// This many keys, drawn at random.
    Few(u32),
    /// Each key has this many records in a row.
    Sorted(usize),
}

/// Where live records go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Live {
    SamePartitions,
    OwnPartitions,
    OwnTopic,
}

/// When a measurement ends.
#[derive(Clone, Copy)]
pub(super) enum Until {
    Drained,
    /// Every contender has handled enough for more than two refills of the buffers.
    Refilled,
    Seconds(u64),
}

#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) metric: Metric,
    pub(super) until: Until,
    /// The number of partitions with a backlog.
    pub(super) partitions: usize,
    /// The records that are stored at the start. At least one, whose call shows that a contender has joined.
    pub(super) backlog: usize,
    pub(super) value_bytes: usize,
    pub(super) codec: &'static str,
    pub(super) keys: Keys,
    pub(super) live: Live,
    pub(super) live_per_second: u32,
    /// For a delay queue, the rate at which the backlog becomes due.
    pub(super) due_per_second: Option<u64>,
    pub(super) workers: u32,
    pub(super) call: Duration,
}

const BASE: Row = Row {
    name: "",
    metric: Metric::Latency,
    until: Until::Drained,
    partitions: 48,
    backlog: 1,
    value_bytes: 1_000,
    codec: "none",
    keys: Keys::Distinct,
    live: Live::SamePartitions,
    live_per_second: 0,
    due_per_second: None,
    workers: 16,
    call: Duration::from_millis(50),
};

pub(super) fn all() -> Vec<Row> {
    vec![
        live("live-2", 2, "none"),
        live("live-2-lz4", 2, "lz4"),
        live("live-12", 12, "none"),
        live("live-12-lz4", 12, "lz4"),
        live("live-200", 200, "none"),
        live("live-200-lz4", 200, "lz4"),
        Row {
            live: Live::OwnTopic,
            ..live("live-route", 12, "none")
        },
        // The hot key's excess fills a partition's buffer in 10 s, and all buffers in 21 s.
        Row {
            name: "overloaded-key",
            until: Until::Seconds(25),
            partitions: 1,
            value_bytes: 60_000,
            keys: Keys::Hot(60),
            live_per_second: 100,
            workers: 32,
            ..BASE
        },
        Row {
            name: "sorted-import",
            metric: Metric::Remedy,
            until: Until::Seconds(4),
            partitions: 6,
            backlog: 120_000,
            keys: Keys::Sorted(5_000),
            workers: 64,
            call: Duration::from_millis(20),
            ..BASE
        },
        hot("hot-key", Keys::Hot(6), 3_200),
        hot("hot-zipf", Keys::Zipf, 2_000),
        batches("batch-hot", Keys::Hot(5), false),
        batches("batch-sink", Keys::Hot(5), true),
        batches("batch-even", Keys::Distinct, false),
        Row {
            name: "download-few-keys",
            metric: Metric::Downloads,
            backlog: 100_000,
            keys: Keys::Few(100),
            workers: 128,
            call: Duration::from_millis(20),
            ..BASE
        },
        // A pause discards up to a fetch, so each partition must have several left. The buffers turn over slowly.
        Row {
            name: "download-delay",
            metric: Metric::Downloads,
            partitions: 8,
            backlog: 300_000,
            until: Until::Seconds(30),
            codec: "lz4",
            due_per_second: Some(1_500),
            workers: 64,
            call: Duration::ZERO,
            ..BASE
        },
    ]
}

/// The workers take 3 MB a second, so the buffers turn over slowly. The backlog outlasts the run, and a partition's part
/// is more than one uncompressed fetch.
fn live(name: &'static str, partitions: usize, codec: &'static str) -> Row {
    Row {
        name,
        until: Until::Refilled,
        partitions,
        backlog: (partitions * 600).max(70_000),
        value_bytes: 2_000,
        codec,
        live: Live::OwnPartitions,
        live_per_second: 40,
        workers: 64,
        ..BASE
    }
}

fn hot(name: &'static str, keys: Keys, backlog: usize) -> Row {
    Row {
        name,
        metric: Metric::ShareOfLimit,
        backlog,
        value_bytes: 10,
        keys,
        ..BASE
    }
}

fn batches(name: &'static str, keys: Keys, same_lane: bool) -> Row {
    Row {
        name,
        metric: Metric::Batches { same_lane },
        until: Until::Seconds(6),
        partitions: 3,
        keys,
        live_per_second: 200,
        call: Duration::from_millis(10),
        ..BASE
    }
}
