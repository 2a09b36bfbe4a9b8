//! How batches are formed and split.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::testing::{AttemptOutcome, TestEngine};
use keyway::{BatchOutcome, Builder, CommitMode, Failure, Ordering, Outcome, Record};

use super::world::{SECOND, base_builder, committed_offset, engine};

/// The offsets of each handler call.
#[derive(Clone, Default)]
struct HandlerCalls(Arc<Mutex<Vec<Vec<i64>>>>);

impl HandlerCalls {
    /// Starts an engine whose handler records its calls, and fails each batch that contains the offset `bad`.
    fn start(builder: Builder, bad: Option<i64>) -> (TestEngine, Self) {
        let calls = Self::default();
        let recorded = calls.clone();
        let engine = engine(builder.batch_handler(move |records: Vec<Record>| {
            let offsets = Vec::from_iter(records.iter().map(Record::offset));
            let fails = bad.is_some_and(|bad| offsets.contains(&bad));
            recorded.0.lock().expect("not poisoned").push(offsets);
            if fails { Err("a bad record") } else { Ok(()) }
        }));
        (engine, calls)
    }

    fn all(&self) -> Vec<Vec<i64>> {
        self.0.lock().expect("not poisoned").clone()
    }

    fn max_size(&self) -> usize {
        self.all().iter().map(Vec::len).max().unwrap_or(0)
    }
}

/// Returns `count` records of 100 bytes that cycle through `keys` distinct keys.
fn records(count: usize, keys: usize) -> impl Iterator<Item = (String, String)> {
    (0..count).map(move |n| ((n % keys).to_string(), "x".repeat(100)))
}

/// Processes a backlog with a single worker, and returns the calls.
fn process_backlog(builder: Builder, count: usize, keys: usize) -> HandlerCalls {
    let (mut engine, calls) = HandlerCalls::start(builder.concurrency(1), None);
    engine.feed_all("t", 0, records(count, keys)).commit();
    assert_eq!(committed_offset(&engine, 0), Some(count as i64));
    assert_eq!(calls.all().concat().len(), count);
    calls
}

/// Regression test: without the `batch_max` limit, all 300 records would go into one handler call.
#[test]
fn batch_max_limits_records() {
    let calls = process_backlog(base_builder().batch_max(7), 300, 300);
    assert_eq!(calls.max_size(), 7);
}

/// Regression test: without the `batch_bytes` limit, all 60 records would go into one handler call.
#[test]
fn batch_bytes_limits_size() {
    let size = process_backlog(base_builder().batch_bytes(2_000), 60, 60).max_size();
    assert!((2..=20).contains(&size), "{size}");
}

#[test]
fn oversized_record_is_its_own_batch() {
    let calls = process_backlog(base_builder().batch_bytes(10), 20, 20);
    assert_eq!(calls.max_size(), 1);
}

#[test]
fn one_record_per_lane_by_default() {
    let calls = process_backlog(base_builder().batch_max(50), 100, 1);
    assert_eq!(calls.max_size(), 1);
}

#[test]
fn same_lane_batches_keep_order() {
    let calls = process_backlog(base_builder().batch_max(50).batch_same_lane(true), 100, 1);
    assert!((11..=50).contains(&calls.max_size()), "{:?}", calls.all());
    assert_eq!(calls.all().concat(), Vec::from_iter(0..100));
}

/// Regression test: without `batch_wait` there would be ten handler calls, and if a full batch waited too, none. If a
/// drain also waited for full batches, three records would stay incomplete.
#[test]
fn batch_waits_until_full_or_drained() {
    let builder = base_builder().batch_max(10).batch_wait(60 * SECOND);
    let (mut engine, calls) = HandlerCalls::start(builder, None);
    for (key, value) in records(10, 10) {
        assert_eq!(calls.max_size(), 0, "the batch is not full yet");
        engine.advance(SECOND).feed("t", 0, key, value).run();
    }
    assert_eq!(calls.all(), [Vec::from_iter(0..10)]);

    engine.feed_all("t", 0, records(3, 3)).run();
    assert_eq!(engine.buffered(), 3);
    let report = engine.drain(40 * SECOND).expect("a graceful shutdown");
    assert_eq!((report.left_open, engine.now()), (0, 10 * SECOND));
    assert_eq!(calls.all()[1..], [[10, 11, 12]]);
}

/// Regression test: if a failed batch were not split in half, only some of the good records would complete (mutant
/// `BatchNotSplit`).
#[test]
fn split_isolates_bad_record_among_batches() {
    let builder = base_builder().ordering(Ordering::Unordered).batch_max(16);
    let (mut engine, calls) = HandlerCalls::start(builder.retry_delay(SECOND), Some(37));
    engine
        .feed_all("t", 0, records(64, 64))
        .advance(20 * SECOND);
    assert_eq!((engine.status().completed, engine.buffered()), (63, 1));
    assert!(
        calls.all().contains(&vec![37]),
        "the bad record is retried alone"
    );
    let commit = engine.committed("t", 0).expect("a commit");
    let map = (commit.map.hole_count(), commit.map.highest_complete());
    assert_eq!((commit.offset, map), (37, (1, 63)));
}

#[test]
fn only_failed_records_of_a_batch_are_retried() {
    let builder = base_builder()
        .ordering(Ordering::Unordered)
        .retry_delay(Duration::from_millis(20));
    let mut engine = engine(
        builder.batch_handler(|records: Vec<Record>| -> BatchOutcome {
            let outcome = |record: &Record| match (record.offset() % 3, record.attempt()) {
                (0, 1) => Outcome::Failed("the first attempt".into()),
                (1, _) => Outcome::Skip,
                _ => Outcome::Done,
            };
            records.iter().map(outcome).collect::<Vec<_>>().into()
        }),
    );
    engine.feed_all("t", 0, records(30, 30)).advance(SECOND);
    let outcomes = engine.outcomes().into_iter();
    let finished = outcomes.filter(|(_, outcome)| !matches!(outcome, AttemptOutcome::Failed(_)));
    let mut finished = Vec::from_iter(finished.map(|(id, _)| id.offset));
    finished.sort_unstable();
    assert_eq!(finished, Vec::from_iter(0..30));
    let report = engine.stop(SECOND).expect("a graceful shutdown");
    assert_eq!((report.records, report.failed), (30, 10));
}

#[test]
fn retry_reruns_later_records_of_its_lane() {
    for mode in [CommitMode::default(), CommitMode::Transactional(SECOND)] {
        for (bad, outcome, rerun) in [
            (0, Outcome::Failed("busy".into()), vec![0, 2, 4]),
            (2, Outcome::Postpone(SECOND), vec![2, 4]),
            (
                3,
                Outcome::Failed(Failure::retry_after(SECOND, "again")),
                vec![3, 5],
            ),
            (4, Outcome::Failed("busy".into()), vec![4]),
        ] {
            let calls = HandlerCalls::default();
            let recorded = calls.clone();
            let handler = move |records: Vec<Record>| {
                let mut calls = recorded.0.lock().expect("not poisoned");
                let is_first = calls.is_empty();
                calls.push(records.iter().map(Record::offset).collect());
                Vec::from_iter(records.iter().map(|record| {
                    if is_first && record.offset() == bad {
                        outcome.clone()
                    } else {
                        Outcome::Done
                    }
                }))
            };
            let builder = base_builder()
                .batch_handler(handler)
                .batch_same_lane(true)
                .batch_wait(SECOND)
                .concurrency(1)
                .retry_delay(SECOND);
            let mut engine = engine(builder.commit_mode(mode));
            engine.feed_all("t", 0, records(6, 2)).advance(20 * SECOND);
            assert_eq!(calls.all()[1..].concat(), rerun, "{mode:?}");
            assert_eq!(committed_offset(&engine, 0), Some(6));
        }
    }
}

#[test]
fn status_names_the_setting_that_cuts_batches() {
    let sink = || {
        base_builder()
            .batch_max(1_000)
            .batch_wait(30 * SECOND)
            .concurrency(1)
    };
    for (builder, keys, setting) in [
        (sink(), 5_000, "null"),
        (sink().batch_same_lane(true), 10, "null"),
        (sink(), 10, "\"batch_same_lane\""),
        (sink().batch_bytes(100_000), 5_000, "\"batch_bytes\""),
        (sink().partition_buffer(300), 5_000, "\"partition_buffer\""),
    ] {
        let (mut engine, calls) = HandlerCalls::start(builder, None);
        engine
            .feed_all("t", 0, records(5_000, keys))
            .advance(SECOND);
        assert!(
            calls.all().concat().len() >= 4_000,
            "a backlog waits: {setting}"
        );
        let status: serde_json::Value =
            serde_json::from_str(&engine.answer("GET", "/status").body).expect("JSON");
        assert_eq!(
            status["routes"][0]["batches_limited_by"].to_string(),
            setting
        );
    }
}
