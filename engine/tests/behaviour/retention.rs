//! How close a partition's oldest incomplete record is to being deleted, and timestamps that can't be right.
//!
//! The in-memory log has no retention settings, so seven days are assumed. `tests/broker/retention.rs` has known ones.

use std::time::Duration;

use keyway::testing::{TestCluster, TestEngine, TestRecord};
use keyway::{Builder, Exhausted, Record};

use super::status_helpers::{MINUTE, json_of, metric, problem_kinds};
use super::world::{SECOND, base_builder};

const DAY: Duration = Duration::from_secs(86_400);

/// The test clock starts in 1970. These tests move it to 2026.
const NOW_MILLIS: i64 = 1_767_225_600_000;

fn cluster_in_2026(builder: Builder) -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.jump(Duration::from_millis(NOW_MILLIS as u64));
    let handler = |record: &Record| match record.value() {
        Some(b"fail") => Err("it fails"),
        _ => Ok(()),
    };
    let builder = builder.retry_delay(DAY).handler(handler);
    cluster.start(builder).expect("valid settings");
    cluster
}

fn feed(engine: &mut TestEngine, keys: std::ops::Range<usize>, value: &str, timestamp: i64) {
    for key in keys {
        let record = TestRecord::new("t", 0).key(key.to_string()).value(value);
        engine.feed_record(record.timestamp(timestamp));
    }
}

fn days_ago(days: u32) -> i64 {
    NOW_MILLIS - (days * DAY).as_millis() as i64
}

#[test]
fn stuck_key_with_few_records_is_at_risk() {
    for (stuck, defers) in [(1, false), (1, true), (5, true), (50, false)] {
        let mut cluster = cluster_in_2026(base_builder().defer_keys(defers));
        feed(cluster.engine("g"), 0..stuck, "fail", days_ago(3));
        feed(cluster.engine("g"), stuck..50, "", days_ago(3));
        let engine = cluster.advance(2 * MINUTE).engine("g");
        assert!(!problem_kinds(engine).contains(&"retention_at_risk"));

        let engine = cluster.jump(DAY).advance(SECOND).engine("g");
        assert_eq!(problem_kinds(engine)[0], "retention_at_risk");
        let used = metric(engine, "keyway_retention_used_ratio{topic=\"t\"}");
        assert!((used - 4.0 / 7.0).abs() < 0.01, "{used}");
        let status = json_of(engine, "/status");
        assert_eq!(status["partitions"][0]["retention_used"], 0.57);
        assert_eq!(
            metric(engine, "keyway_deferred_retention_used_ratio{topic=\"t\"}"),
            0.0
        );
    }
}

#[test]
fn lag_is_no_risk_with_an_unknown_retention() {
    let mut cluster = cluster_in_2026(base_builder().delay(30 * DAY));
    feed(cluster.engine("g"), 0..10, "", days_ago(5));
    let engine = cluster
        .advance(MINUTE)
        .jump(DAY)
        .advance(MINUTE)
        .engine("g");
    assert_eq!((engine.buffered(), problem_kinds(engine)), (10, vec![]));
}

#[test]
fn timestamp_in_seconds_counts_as_missing() {
    let mut cluster = cluster_in_2026(base_builder().expire_after(DAY, Exhausted::Skip));
    feed(cluster.engine("g"), 0..1, "fail", NOW_MILLIS / 1_000);
    feed(cluster.engine("g"), 1..1_000, "", NOW_MILLIS / 1_000);
    let engine = cluster.advance(2 * MINUTE).engine("g");
    assert_eq!(
        (engine.attempts().len(), engine.status().expired),
        (1_000, 0)
    );
    assert_eq!(problem_kinds(engine), ["key_fails"]);
    let status = engine.answer("GET", "/status").body;
    assert_eq!(status.matches("timestamps in 1970").count(), 1, "{status}");
}

#[test]
fn negative_timestamp_counts_as_missing() {
    for timestamp in [-1, -2, i64::MIN] {
        let mut cluster = cluster_in_2026(base_builder().expire_after(DAY, Exhausted::Skip));
        feed(cluster.engine("g"), 0..1, "fail", timestamp);
        feed(cluster.engine("g"), 1..10, "", timestamp);
        feed(cluster.engine("g"), 10..11, "", days_ago(2));
        let engine = cluster.advance(2 * MINUTE).engine("g");
        assert_eq!((engine.attempts().len(), engine.status().expired), (10, 1));
        assert_eq!(problem_kinds(engine), ["key_fails"]);
    }
}

#[test]
fn mostly_expired_records_are_a_problem() {
    for (expired, is_problem) in [(1, false), (30, false), (70, true), (100, true)] {
        let mut cluster = cluster_in_2026(base_builder().expire_after(DAY, Exhausted::Skip));
        feed(cluster.engine("g"), 0..expired, "", days_ago(2));
        feed(cluster.engine("g"), expired..100, "", NOW_MILLIS);
        let engine = cluster.advance(MINUTE).engine("g");
        assert_eq!(
            problem_kinds(engine),
            Vec::from_iter(is_problem.then_some("expiring"))
        );

        feed(engine, 0..100, "", NOW_MILLIS);
        assert_eq!(problem_kinds(cluster.advance(MINUTE).engine("g")), [""; 0]);
    }
}
