//! A record whose database transaction keeps conflicting uses no attempt, but becomes visible.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use keyway::__private::conflict;
use keyway::{Builder, Exhausted, Failure, Outcome, Record, Retry};
use serde_json::json;

use super::cluster::TestEngine;
use super::status_helpers::{MINUTE, assert_json_contains, feed, json_of, problem_kinds};
use super::warnings::Warnings;
use super::world::{SECOND, base_builder, engine};

const STUCK: &str = "a key is stuck";

fn conflicted() -> Outcome {
    conflict(false, Failure::from("can't serialize")).into()
}

/// Returns an engine whose records with a value conflict, until the flag is set.
fn conflicting(builder: Builder, is_async: bool) -> (TestEngine, Arc<AtomicBool>) {
    let has_ended = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_ended);
    let handler = move |record: &Record| {
        if flag.load(Relaxed) || record.value() == Some(b"") {
            Outcome::Done
        } else {
            conflicted()
        }
    };
    let builder = builder.retry(Retry::every(SECOND).attempts(1, Exhausted::Skip));
    let builder = if is_async {
        builder.async_handler(move |record: Record| std::future::ready(handler(&record)))
    } else {
        builder.handler(handler)
    };
    (engine(builder), has_ended)
}

#[test]
fn endless_conflict_is_a_stuck_key() {
    for (stuck_after, shown_after, is_async) in [
        (5 * MINUTE, MINUTE, true),
        (5 * MINUTE, MINUTE, false),
        (20 * SECOND, 20 * SECOND, true),
    ] {
        let (warnings, _guard) = Warnings::capture();
        let builder = base_builder().stuck_after(stuck_after).log_keys(true);
        let (mut engine, has_ended) = conflicting(builder, is_async);
        feed(&mut engine, &[("ann", "slow"), ("ann", ""), ("bob", "")]);
        assert!(problem_kinds(engine.advance(shown_after - 2 * SECOND)).is_empty());
        assert_eq!(warnings.count(STUCK), 0);

        assert_eq!(problem_kinds(engine.advance(5 * SECOND)), ["key_fails"]);
        let status = json_of(&mut engine, "/status");
        assert_json_contains(
            &status["troubles"][0],
            json!({"offset": 0, "key": "ann", "behind": 1}),
        );
        assert_json_contains(
            &status["verdict"],
            json!({"headline": "One key is stuck. The others continue"}),
        );
        let status = engine.advance(2 * MINUTE).status();
        assert_eq!((status.keys_failing(), status.failed), (1, 0));
        assert_eq!((status.completed, warnings.count(STUCK)), (1, 1));

        has_ended.store(true, Relaxed);
        assert!(problem_kinds(engine.advance(3 * SECOND)).is_empty());
        assert_eq!(engine.status().completed, 3);
    }
}

#[test]
fn batch_shows_each_key_once() {
    let (warnings, _guard) = Warnings::capture();
    let builder = base_builder().batch_max(8);
    let mut engine = engine(builder.batch_handler(|_: Vec<Record>| conflicted()));
    feed(&mut engine, &[("ann", ""), ("ann", ""), ("bob", "")]);
    let kinds = problem_kinds(engine.advance(MINUTE + 3 * SECOND));
    assert_eq!((kinds, warnings.count(STUCK)), (vec!["key_fails"; 2], 2));
}

#[test]
fn expired_record_is_not_stuck() {
    let (_, _guard) = Warnings::capture();
    let builder = base_builder().expire_after(MINUTE + 10 * SECOND, Exhausted::Skip);
    let (mut engine, _) = conflicting(builder, true);
    feed(&mut engine, &[("ann", "slow")]);
    let status = engine.advance(MINUTE + 3 * SECOND).status();
    assert_eq!(status.keys_failing(), 1);
    let status = engine.advance(10 * SECOND).status();
    assert_eq!((status.expired, status.keys_failing()), (1, 0));
}

#[test]
fn busy_row_and_postponements_are_not_stuck() {
    let scripts: [fn(u32) -> Outcome; 3] = [
        // The key always conflicts, but each of its records only ten times.
        |call| {
            if call % 11 < 10 {
                conflicted()
            } else {
                Outcome::Done
            }
        },
        |_| Outcome::Postpone(Duration::from_millis(100)),
        |call| {
            if call % 100 < 99 {
                conflicted()
            } else {
                Outcome::Postpone(SECOND)
            }
        },
    ];
    for script in scripts {
        let (warnings, _guard) = Warnings::capture();
        let calls = AtomicU32::new(0);
        let handler = move |_: &Record| script(calls.fetch_add(1, Relaxed));
        let mut engine = engine(base_builder().handler(handler));
        feed(&mut engine, &[("ann", ""); 200]);
        for _ in 0..150 {
            assert_eq!(engine.advance(SECOND).status().keys_failing(), 0);
        }
        assert!(engine.status().completed < 200);
        assert_eq!(warnings.count(STUCK), 0);
    }
}
