//! Batches: filling, splitting and linger time.

use std::time::Duration;

use crate::support::{Fixture, RETRY_DELAY, batches};
use keyway_core::{BatchConfig, BatchLimit, Config, RouteId, Shape, Verdict};

const POOL: Shape = Shape::Pool { concurrency: 2 };
const ONE_WORKER: Shape = Shape::Pinned { workers: 1 };
const LINGER: Duration = Duration::from_millis(5);

fn batch_of(max_records: usize) -> BatchConfig {
    BatchConfig {
        max_records,
        ..BatchConfig::default()
    }
}

/// If a batch took a second record of the same lane, record 1 would run together with record 0.
#[test]
fn batch_takes_one_record_per_lane() {
    let mut fixture = Fixture::new(batches(POOL, batch_of(10)));
    fixture.arrive(&[(0, "a"), (1, "a"), (2, "b")]);
    assert_eq!(fixture.running(), [0, 2]);
    assert!(fixture.dispatched[0].batch);
}

/// If `same_lane` were ignored, the batch would have records 0 and 4. If `max_records` were ignored, it would have all
/// five.
#[test]
fn same_lane_allows_several_records() {
    let batch = BatchConfig {
        same_lane: true,
        ..batch_of(3)
    };
    let mut fixture = Fixture::new(batches(POOL, batch));
    fixture.arrive(&[(0, "a"), (1, "a"), (2, "a"), (3, "a"), (4, "b")]);
    assert_eq!(fixture.dispatched[0].offsets, [0, 1, 2]);
    assert_eq!(
        fixture.running(),
        [0, 1, 2, 4],
        "record 3 waits for its lane"
    );
}

#[test]
fn failed_record_passes_a_later_hold_of_its_batch() {
    let batch = BatchConfig {
        same_lane: true,
        ..batch_of(2)
    };
    let mut fixture = Fixture::new(batches(POOL, batch));
    fixture.arrive(&[(0, "a"), (1, "a")]);
    let results = std::cell::Cell::new(0);
    fixture.report(0, &[0, 1], false, |payload| match results.replace(1) {
        0 => Verdict::failed(payload, None),
        _ => Verdict::GiveUp { payload },
    });
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [0, 1]);
}

/// If `max_bytes` were ignored, all three records would be in one batch.
#[test]
fn max_bytes_limits_a_batch() {
    let batch = BatchConfig {
        max_bytes: 25,
        ..batch_of(10)
    };
    let mut fixture = Fixture::new(batches(ONE_WORKER, batch));
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c")]);
    assert_eq!(fixture.running(), [0, 1], "records have ten bytes each");
    let batch = BatchConfig {
        max_bytes: 5,
        ..batch_of(10)
    };
    let mut fixture = Fixture::new(batches(ONE_WORKER, batch));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    assert_eq!(fixture.running(), [0]);
}

#[test]
fn zero_wait_dispatches_at_once() {
    let mut fixture = Fixture::new(batches(POOL, batch_of(10)));
    fixture.arrive(&[(0, "a")]);
    assert_eq!(fixture.running(), [0]);
}

/// Without the linger time, record 0 would run at once. If a full batch were not detected, nothing would run. If the
/// linger time never ended, the deadline would still be due after a tick.
#[test]
fn batch_dispatches_when_full_or_due() {
    let mut fixture = Fixture::new(batches(
        POOL,
        BatchConfig {
            wait: LINGER,
            ..batch_of(3)
        },
    ));
    fixture.arrive(&[(0, "a"), (1, "b")]);
    assert!(fixture.running().is_empty());
    assert_eq!(fixture.core.next_deadline(), fixture.now.after(LINGER));
    fixture.arrive(&[(2, "c")]);
    assert_eq!(fixture.running(), [0, 1, 2], "full");
    fixture.arrive(&[(3, "d")]);
    fixture.advance_clock(LINGER);
    assert!(fixture.running().contains(&3), "the linger time is over");
}

/// If a drain waited for batches to fill up, the record would not run.
#[test]
fn drain_dispatches_partial_batch() {
    let mut fixture = Fixture::new(batches(
        POOL,
        BatchConfig {
            wait: LINGER,
            ..batch_of(3)
        },
    ));
    fixture.arrive(&[(0, "a")]);
    fixture.with(|core, now| core.begin_drain(now));
    assert_eq!(fixture.running(), [0]);
}

/// If a failed batch were not halved (mutant `BatchNotSplit`), the same batch of eight would fail twenty times.
#[test]
fn failed_batch_is_bisected() {
    let mut fixture = Fixture::new(batches(ONE_WORKER, batch_of(8)));
    // Keep the worker busy while the other records accumulate.
    fixture.arrive(&[(0, "first")]);
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let records: Vec<(i64, &str)> = (1..).zip(keys).collect();
    fixture.arrive(&records);
    fixture.done(&[0]);
    let mut sizes = Vec::new();
    while fixture.core.counters().completed < 8 {
        let running = fixture.running();
        sizes.push(running.len());
        // Record 5 is the bad one.
        if running.contains(&5) {
            fixture.fail_batch(&running);
        } else {
            fixture.done(&running);
        }
        fixture.advance_clock(RETRY_DELAY);
        assert!(sizes.len() < 20, "{sizes:?}");
    }
    assert_eq!(fixture.running(), [5], "the bad record runs alone");
    assert_eq!(sizes.iter().max(), Some(&8));
}

/// An outage splits a batch into four parts. The first then gets a delay for each record, and the others succeed.
#[test]
fn merge_keeps_a_requested_delay() {
    let mut fixture = Fixture::new(batches(ONE_WORKER, batch_of(8)));
    fixture.arrive(&Vec::from_iter(
        (0..).zip(["a", "b", "c", "d", "e", "f", "g", "h"]),
    ));
    for size in [8, 8, 4, 4] {
        let running = fixture.running();
        assert_eq!(running.len(), size);
        fixture.fail_batch(&running);
        fixture.advance_clock(RETRY_DELAY);
    }
    let (delayed, delay) = (fixture.running(), Duration::from_secs(60));
    let after = Some(delay);
    fixture.report(0, &delayed, false, |payload| {
        Verdict::failed(payload, after)
    });
    for _ in 0..3 {
        let running = fixture.running();
        fixture.done(&running);
        fixture.advance_clock(RETRY_DELAY);
    }
    assert_eq!(
        (fixture.core.counters().completed, fixture.running()),
        (6, vec![])
    );
    fixture.advance_clock(delay);
    assert_eq!(fixture.running(), delayed);
}

#[test]
fn batch_failure_reopens_pinned_lane() {
    let mut fixture = Fixture::new(batches(ONE_WORKER, batch_of(2)));
    fixture.arrive(&[(0, "a")]);
    let worker = fixture.worker_of(0);
    fixture.fail(&[0]);
    assert_eq!(
        fixture.reopened.first().map(|(reopened, _)| *reopened),
        Some(worker)
    );
    fixture.advance_clock(RETRY_DELAY);
    assert_eq!(fixture.running(), [0]);
}

/// If the worker got the queue depth of a fast handler without batches, record 2 would be dispatched while record 1
/// runs.
#[test]
fn pinned_worker_runs_one_batch_at_a_time() {
    let mut fixture = Fixture::new(batches(ONE_WORKER, batch_of(2)));
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c")]);
    // One record is returned unstarted, and reported before the other.
    fixture.return_unstarted(&[0]);
    assert_eq!(fixture.running(), [1]);
    fixture.done(&[1]);
    assert_eq!(fixture.running(), [0, 2]);
}

/// If the early return of a record counted as the end of its batch, a third batch would start beside the two running
/// ones.
#[test]
fn early_return_does_not_end_the_batch() {
    let mut fixture = Fixture::new(batches(POOL, batch_of(2)));
    fixture.arrive(&[(0, "a"), (1, "b"), (2, "c"), (3, "d"), (4, "e"), (5, "f")]);
    assert_eq!(fixture.running(), [0, 1, 2, 3]);
    fixture.return_early(&[1]);
    assert_eq!(fixture.running(), [0, 2, 3]);
    fixture.done(&[0]);
    assert_eq!(
        fixture.running(),
        [2, 3, 4, 5],
        "record 1 is at the end of the queue"
    );
}

fn sink(max_records: usize, same_lane: bool) -> Config<u64> {
    let wait = Duration::from_secs(30);
    batches(
        ONE_WORKER,
        BatchConfig {
            wait,
            same_lane,
            ..batch_of(max_records)
        },
    )
}

/// Feeds a backlog whenever back-pressure allows, and completes each batch. The clock stands still, so a batch that
/// lingers would never go. Returns the limit that the status names.
fn limit_under_backlog(config: Config<u64>, keys: i64) -> Option<BatchLimit> {
    let mut fixture = Fixture::new(config);
    for _ in 0..10 {
        while fixture.running().is_empty() {
            assert!(
                !fixture.is_paused(0) && !fixture.core.is_full(),
                "a batch waits in vain"
            );
            let next = fixture.core.position(keyway_core::PartitionSlot(0)).get();
            fixture.arrive_range(0, next..next + 10, |offset| offset % keys);
        }
        fixture.done(&fixture.running());
    }
    fixture
        .core
        .batch_limit(RouteId(0), fixture.now)
        .map(|(limit, _)| limit)
}

#[test]
fn backlog_never_lingers_and_names_its_limit() {
    type Change = fn(&mut Config<u64>);
    let cases: [(Change, _, _); 6] = [
        (|_| {}, 1_000, None),
        (|config| *config = sink(200, true), 3, None),
        (|_| {}, 3, Some(BatchLimit::OnePerLane)),
        (
            |config| config.routes[0].batch.as_mut().expect("a batch").max_bytes = 255,
            1_000,
            Some(BatchLimit::Bytes),
        ),
        (
            |config| config.buffers.partition_records = 50,
            1_000,
            Some(BatchLimit::PartitionRecords),
        ),
        (
            |config| config.buffers.total_bytes = 1_000,
            1_000,
            Some(BatchLimit::Memory),
        ),
    ];
    for (change, keys, limit) in cases {
        let mut config = sink(200, false);
        change(&mut config);
        assert_eq!(limit_under_backlog(config, keys), limit);
    }
}

#[test]
fn stuck_backlog_does_not_end_the_linger() {
    let mut config = sink(20, false);
    config.buffers.partition_records = 50;
    config.routes[0].retry = keyway_core::RetryPolicy::fixed(Duration::from_secs(3_600));
    let mut fixture = Fixture::with_partitions(config, 2);
    fixture.arrive_range(0, 0..20, |_| 0);
    fixture.fail(&[0]);
    fixture.arrive_range(0, 20..50, |_| 0);
    assert!(fixture.is_paused(0));
    fixture.arrive_range(1, 0..19, |offset| offset);
    assert!(fixture.running_of(1).is_empty());
    fixture.arrive_range(1, 19..20, |offset| offset);
    assert_eq!(fixture.running_of(1).len(), 20);
}
