//! The rows and their sizes.

use std::time::Duration;

use super::exec_peer::Format;
use super::run::{Round, Run, RunResult};
use super::{exec, group_list, idle, replay, restore};

/// One operation, which Keyway and plain code both perform.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    /// What a size counts.
    pub(super) unit: &'static str,
    pub(super) sizes: [usize; 2],
    pub(super) quick_size: usize,
    pub(super) round_trip: Duration,
    /// The names of a sample's values. Less is better in each.
    pub(super) metrics: &'static [&'static str],
    pub(super) measure: fn(&Run<'_>) -> RunResult<Vec<Round>>,
}

/// Returns all rows. The first ones query every group of the cluster, so they run before the others add theirs. The last
/// has many partitions, which the broker deletes in the background.
pub(super) fn all() -> Vec<Row> {
    let one_key = Row {
        name: "replay-one-key",
        unit: "dead letters",
        sizes: [1_000, 100_000],
        quick_size: 10,
        round_trip: Duration::from_millis(5),
        metrics: &["ms", "Produce requests"],
        measure: |run| replay::measure(run, 1),
    };
    let json = Row {
        name: "exec-json",
        unit: "records",
        sizes: [2_000, 10_000],
        quick_size: 50,
        round_trip: Duration::ZERO,
        metrics: &["µs of CPU per record"],
        measure: |run| exec::measure(run, Format::Json),
    };
    vec![
        Row {
            name: "group-list",
            unit: "groups",
            sizes: [20, 200],
            quick_size: 2,
            round_trip: Duration::from_millis(20),
            metrics: &["ms"],
            measure: group_list::measure,
        },
        one_key,
        Row {
            name: "replay-many-keys",
            measure: |run| replay::measure(run, run.size),
            ..one_key
        },
        Row {
            name: "restore",
            unit: "partitions",
            sizes: [16, 128],
            quick_size: 2,
            round_trip: Duration::from_millis(20),
            metrics: &["ms"],
            measure: restore::measure,
        },
        json,
        Row {
            name: "exec-binary",
            measure: |run| exec::measure(run, Format::Binary),
            ..json
        },
        Row {
            name: "idle",
            unit: "partitions",
            sizes: [100, 1_000],
            quick_size: 4,
            round_trip: Duration::from_millis(20),
            metrics: &["kB/s", "ms of latency"],
            measure: idle::measure,
        },
    ]
}
