//! The ordering modes: which records run one after another, and which concurrently.
//!
//! Every record takes one second, so its start time in seconds equals its index in its lane. A blocking call takes no time on
//! the test clock, so there the first call postpones the record by that second.

use std::collections::HashSet;
use std::sync::Mutex;

use keyway::testing::{TestEngine, TestRecord};
use keyway::{Builder, KeySelector, Ordering, Outcome, Record};

use super::status_helpers::{MINUTE, json_of, metric, problem_kinds};
use super::world::{EitherHandler, SECOND, base_builder, engine};

fn one_second_calls() -> Builder {
    let builder = base_builder().concurrency(100);
    if super::IS_ASYNC {
        builder.async_handler(|_: Record| tokio::time::sleep(SECOND))
    } else {
        let seen = Mutex::new(HashSet::new());
        builder.handler(move |record: &Record| {
            if seen.lock().expect("no panic").insert(record.id()) {
                Outcome::Postpone(SECOND)
            } else {
                Outcome::Done
            }
        })
    }
}

/// Feeds `records` records, spread over ten keys, to each partition.
fn feed(engine: &mut TestEngine, partitions: i32, records: usize) {
    for partition in 0..partitions {
        let records = (0..records).map(|n| ((n % 10).to_string(), ""));
        engine.feed_all("t", partition, records);
    }
}

/// Asserts that each record completes, and begins `start(offset)` seconds into the test.
#[track_caller]
fn assert_schedule(engine: &mut TestEngine, records: usize, start: fn(i64) -> i64) {
    let status = engine.advance(200 * SECOND).status();
    assert_eq!((status.completed, status.failed), (records as u64, 0));
    let calls = if super::IS_ASYNC { 1 } else { 2 };
    assert_eq!(engine.attempts().len(), calls * records);
    let mut seen = HashSet::new();
    for attempt in engine.attempts().iter().filter(|it| seen.insert(&it.id)) {
        let expected = start(attempt.id.offset) as u32 * SECOND;
        assert_eq!(attempt.began, expected, "{}", attempt.id);
    }
}

#[test]
fn key_order_runs_keys_concurrently() {
    let mut engine = engine(one_second_calls());
    feed(&mut engine, 3, 100);
    assert_schedule(&mut engine, 300, |offset| offset / 10);
}

#[test]
fn partition_order_is_sequential_per_partition() {
    let mut engine = engine(one_second_calls().ordering(Ordering::Partition));
    feed(&mut engine, 3, 100);
    assert_schedule(&mut engine, 300, |offset| offset);
}

#[test]
fn unordered_runs_one_key_concurrently() {
    let mut engine = engine(one_second_calls().ordering(Ordering::Unordered));
    engine.feed_all("t", 0, [("k", ""); 8]);
    assert_schedule(&mut engine, 8, |_| 0);
}

/// Regression test: a null key must not be treated as an empty key.
#[test]
fn null_keys_are_unordered() {
    let mut engine = engine(one_second_calls());
    for _ in 0..8 {
        engine.feed_record(TestRecord::new("t", 0).value("v"));
    }
    assert_schedule(&mut engine, 8, |_| 0);
    assert!(engine.attempts().iter().all(|it| it.key.is_none()));
}

/// Regression test: an empty key must not be treated as a null key.
#[test]
fn empty_key_is_ordered() {
    let mut engine = engine(one_second_calls());
    engine.feed_all("t", 0, [("", "v"); 50]);
    assert_schedule(&mut engine, 50, |offset| offset);
}

#[test]
fn lane_by_overrides_keys() {
    // Two lanes in each partition, across keys.
    let mut engine = engine(one_second_calls().lane_by(|record: &Record| record.offset() % 2));
    feed(&mut engine, 2, 200);
    assert_schedule(&mut engine, 400, |offset| offset / 2);
}

/// Feeds two records of each key, `keys` offsets apart, to an engine that orders by the header `tenant`.
fn with_tenants(keys: usize, tenant: impl Fn(usize, usize) -> Option<&'static str>) -> TestEngine {
    let builder = base_builder().order_by(KeySelector::Header("tenant".into()));
    let mut engine = engine(builder.either_handler(|_: &Record| ()));
    for offset in 0..2 * keys {
        let record = TestRecord::new("t", 0).key((offset % keys).to_string());
        engine.feed_record(match tenant(offset % keys, offset / keys) {
            Some(tenant) => record.header("tenant", tenant),
            None => record,
        });
    }
    engine.advance(MINUTE);
    engine
}

#[test]
fn key_in_two_lanes_is_a_problem() {
    for (keys, affected) in [(1, 1), (100, 1), (250, 250), (30_000, 3_000)] {
        for second in [None, Some("other")] {
            let tenant = |key, round| {
                if round == 1 && key < affected {
                    second
                } else {
                    Some("one")
                }
            };
            let mut engine = with_tenants(keys, tenant);
            assert_eq!(
                problem_kinds(&mut engine),
                ["order_conflict"],
                "{affected} of {keys}"
            );
            assert_eq!(json_of(&mut engine, "/status")["verdict"]["level"], "warn");
            let without = metric(&mut engine, "keyway_records_without_order_header_total ");
            assert_eq!(without, second.map_or(affected as f64, |_| 0.0));
            if keys == 1 {
                assert_eq!(problem_kinds(engine.advance(60 * MINUTE)), [""; 0]);
            }
        }
    }
}

#[test]
fn keys_that_keep_their_lane_are_no_problem() {
    let mut engine = with_tenants(10_000, |key, _| [None, Some("one"), Some("other")][key % 3]);
    assert_eq!(problem_kinds(&mut engine), [""; 0]);
}
