//! What a revoke and a stop wait for, with default settings.

use std::task::Poll;
use std::time::Duration;

use keyway::testing::TestEngine;
use keyway::{Ack, Builder, CommitMode, Record};

use super::streams::poll;
use super::world::{SECOND, base_builder, committed_offset, engine};

/// A third of the default `max.poll.interval.ms`.
const MAX_WAIT: Duration = Duration::from_secs(100);
const BASE_WAIT: Duration = Duration::from_secs(10);
const FOR_EVER: &str = "1000000";

fn call_time(record: &Record) -> Duration {
    let seconds = std::str::from_utf8(record.value().expect("a value")).expect("text");
    SECOND * seconds.parse::<u32>().expect("a number")
}

/// Starts an engine whose calls take as many seconds as their record's value says.
fn sleeping(builder: Builder) -> TestEngine {
    engine(builder.async_handler(|record: Record| tokio::time::sleep(call_time(&record))))
}

/// Starts an engine whose application holds the `Ack` of one record.
fn with_unacked(builder: Builder, is_ordered: bool) -> (TestEngine, impl Sized, Ack) {
    let (builder, mut records) = if is_ordered {
        builder.ordered_stream()
    } else {
        builder.stream()
    };
    let mut engine = engine(builder);
    engine.feed("t", 0, "k", "").run();
    let Poll::Ready(Some((_, ack))) = poll(&mut records) else {
        panic!("no record");
    };
    engine.advance(SECOND);
    (engine, records, ack)
}

fn time_to_revoke(engine: &mut TestEngine) -> Duration {
    let began = engine.run().now();
    engine.revoke("t", 0);
    assert!(!engine.is_assigned("t", 0));
    engine.now() - began
}

fn has_event(engine: &mut TestEngine, text: &str) -> bool {
    engine.answer("GET", "/status").body.contains(text)
}

fn stop_defers_leave(engine: &mut TestEngine) -> bool {
    let deadline = engine.run().now() + 8 * SECOND;
    engine.stop(8 * SECOND).expect("a graceful shutdown");
    assert!(engine.now() <= deadline);
    has_event(engine, "calls are abandoned")
}

#[test]
fn revoke_waits_for_slow_call() {
    for mode in [
        CommitMode::Periodic(SECOND),
        CommitMode::Transactional(SECOND),
    ] {
        let mut engine = sleeping(base_builder().commit_mode(mode).lease(30 * SECOND));
        engine.feed("t", 0, "k", "99");
        assert_eq!(time_to_revoke(&mut engine), 99 * SECOND);
        assert_eq!(committed_offset(&engine, 0), Some(1));
        assert!(!has_event(&mut engine, "lease_expired"));
    }
}

#[test]
fn revoke_ends_after_a_third_of_the_poll_interval() {
    for (interval, wait) in [("300000", 100), ("60000", 20), ("15000", 5)] {
        let mut engine = sleeping(base_builder().property("max.poll.interval.ms", interval));
        engine.feed("t", 0, "k", FOR_EVER);
        assert_eq!(time_to_revoke(&mut engine), wait * SECOND);
    }
}

#[test]
fn stuck_call_does_not_extend_revoke() {
    for (other_call, wait) in [("0", BASE_WAIT), ("30", 30 * SECOND + BASE_WAIT)] {
        let mut engine = sleeping(base_builder());
        engine
            .feed("t", 0, "stuck", FOR_EVER)
            .advance(MAX_WAIT + SECOND);
        engine.feed("t", 0, "other", other_call);
        assert_eq!(time_to_revoke(&mut engine), wait);
    }
}

#[test]
fn kept_partition_does_not_extend_revoke() {
    let mut engine = sleeping(base_builder());
    engine
        .feed("t", 0, "stuck", FOR_EVER)
        .advance(MAX_WAIT + SECOND);
    engine.feed("t", 1, "kept", "60");
    assert_eq!(time_to_revoke(&mut engine), BASE_WAIT);
}

#[test]
fn revoke_waits_for_batch_that_spans_partitions() {
    for first in [0, 1] {
        let handler = |_: Vec<Record>| tokio::time::sleep(40 * SECOND);
        let builder = base_builder().async_batch_handler(handler).batch_max(2);
        let mut engine = engine(builder.batch_wait(60 * SECOND));
        engine.feed("t", first, "a", "").run();
        engine.feed("t", 1 - first, "b", "").run();
        assert_eq!(engine.running(), 1);
        assert_eq!(time_to_revoke(&mut engine), 40 * SECOND);
    }
}

#[test]
fn final_commit_does_not_extend_revoke() {
    let mut engine = sleeping(base_builder());
    engine.feed("t", 0, "k", "0").run().hold_commits(true);
    assert_eq!(time_to_revoke(&mut engine), 2 * BASE_WAIT);
}

#[test]
fn unacknowledged_record_extends_revoke_and_keeps_lease() {
    for is_ordered in [false, true] {
        let builder = base_builder().lease(30 * SECOND);
        let (mut engine, _records, _ack) = with_unacked(builder, is_ordered);
        assert!(time_to_revoke(&mut engine) >= MAX_WAIT);
        assert!(!has_event(&mut engine, "lease_expired"), "{is_ordered}");
    }
}

#[test]
fn forgotten_ack_extends_neither_revoke_nor_stop() {
    for is_ordered in [false, true] {
        let forgotten = || {
            let (mut engine, records, ack) = with_unacked(base_builder(), is_ordered);
            // The time of an ordered stream's record begins at a periodic scan.
            engine.advance(MAX_WAIT).status();
            engine.advance(2 * MAX_WAIT);
            (engine, records, ack)
        };
        assert!(time_to_revoke(&mut forgotten().0) <= 2 * BASE_WAIT);
        assert!(!stop_defers_leave(&mut forgotten().0));
    }
}

#[test]
fn only_abandoned_call_defers_leave() {
    for (call, is_deferred) in [("7", false), ("20", true)] {
        let mut engine = sleeping(base_builder());
        engine.feed("t", 0, "a", "1").feed("t", 0, "b", call);
        assert_eq!(stop_defers_leave(&mut engine), is_deferred);
        let committed = if is_deferred { 1 } else { 2 };
        assert_eq!(committed_offset(&engine, 0), Some(committed));
    }
}

#[test]
fn unacknowledged_record_defers_leave() {
    for is_ordered in [false, true] {
        let (mut engine, _records, _ack) = with_unacked(base_builder(), is_ordered);
        assert!(stop_defers_leave(&mut engine), "{is_ordered}");
    }
}

#[test]
fn stuck_call_does_not_defer_leave() {
    let mut engine = sleeping(base_builder());
    engine
        .feed("t", 0, "k", FOR_EVER)
        .advance(MAX_WAIT + SECOND);
    assert!(!stop_defers_leave(&mut engine));
}

#[test]
fn call_of_lost_partition_does_not_defer_leave() {
    let mut engine = sleeping(base_builder());
    engine.feed("t", 0, "k", "20").run().lose("t", 0);
    assert!(!stop_defers_leave(&mut engine));
}

#[test]
fn static_member_does_not_defer_leave() {
    let mut engine = sleeping(base_builder().property("group.instance.id", "a"));
    engine.feed("t", 0, "k", "20");
    assert!(!stop_defers_leave(&mut engine));
}
