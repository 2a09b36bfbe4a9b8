//! Shutdown (drain, stop, and stops that the engine initiates) and the restart after it.

use std::sync::atomic::{AtomicU32, Ordering as Atomic};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::{Failure, Observer, Outcome, Record, StopReason, TopicPartition};

use super::world::{
    EitherHandler, Gate, SECOND, attempted_offsets, base_builder, committed_offset, engine,
    with_handler,
};

#[test]
fn crash_repeats_only_uncommitted_records() {
    let builder = base_builder().commit_interval(10 * SECOND);
    let mut engine = engine(
        builder.either_handler(|record: &Record| match record.key() {
            Some(b"stuck") => Outcome::Failed(Failure::retry_after(3_600 * SECOND, "stuck")),
            _ => Outcome::Done,
        }),
    );
    engine.feed_all("t", 0, [("stuck", ""), ("a", ""), ("b", "")]);
    engine.advance(11 * SECOND);
    engine.feed_all("t", 0, [("c", ""), ("d", "")]).run();
    let before = engine.attempts().len();
    engine.crash().run();
    assert_eq!(attempted_offsets(&engine, before), [0, 3, 4]);
}

#[cfg(not(on_broker))] // In-memory only: the test inspects pending async handlers.
#[test]
fn crash_cancels_running_handlers() {
    let gate = Gate::default();
    let mut engine = engine(gate.builder());
    engine.feed("t", 0, "k", "v").run();
    engine.crash();
    assert_eq!((engine.running(), engine.outcomes().len()), (0, 0));
    engine.run();
    assert_eq!(attempted_offsets(&engine, 0), [0, 0]);
    assert_eq!(engine.attempts()[0].outcome, None);
}

#[cfg(not(on_broker))] // In-memory only: the test inspects pending async handlers.
#[test]
fn stop_finishes_in_flight_and_commits() {
    let gate = Gate::default();
    let mut engine = engine(gate.builder().concurrency(1));
    engine.feed_all("t", 0, [("a", ""), ("b", "")]).run();
    gate.open_once();
    let report = engine.stop(5 * SECOND).expect("a graceful shutdown");
    assert_eq!(
        (report.records, report.left_open, report.left_running),
        (1, 1, 0)
    );
    assert!(report.all_committed);
    assert_eq!(committed_offset(&engine, 0), Some(1));
    engine.feed("t", 0, "c", "").advance(10 * SECOND);
    assert_eq!(attempted_offsets(&engine, 0), [0], "the engine has stopped");
    engine.restart().run();
    assert_eq!(attempted_offsets(&engine, 1), [1]);
}

#[test]
fn restart_repeats_only_incomplete_records() {
    let builder = base_builder().commit_interval(60 * SECOND);
    let mut engine = engine(
        builder.either_handler(|record: &Record| match record.offset() {
            1 => Outcome::Failed(Failure::retry_after(600 * SECOND, "later")),
            _ => Outcome::Done,
        }),
    );
    engine
        .feed_all("t", 0, [("a", ""), ("b", ""), ("c", "")])
        .run();
    let report = engine.stop(10 * SECOND).expect("a graceful shutdown");
    assert_eq!(
        (report.records, report.left_open, report.all_committed),
        (2, 1, true)
    );
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!((commit.offset, commit.map.highest_complete()), (1, 2));
    engine.restart().run();
    assert_eq!(attempted_offsets(&engine, 3), [1]);
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn stop_respects_its_timeout() {
    let mut engine = engine(Gate::default().builder());
    engine.feed("t", 0, "k", "v").run();
    let report = engine.stop(5 * SECOND).expect("the engine has stopped");
    assert_eq!((report.left_running, engine.now()), (1, 5 * SECOND));
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn drain_finishes_buffer_but_not_late_retry() {
    let mut engine =
        engine(base_builder().concurrency(1).either_handler(
            |record: &Record| match record.offset() {
                0 => Outcome::Failed(Failure::retry_after(Duration::from_secs(600), "again")),
                3 if record.attempt() == 1 => {
                    Outcome::Failed(Failure::retry_after(SECOND, "again"))
                }
                _ => Outcome::Done,
            },
        ));
    engine
        .feed_all("t", 0, [("a", ""), ("b", ""), ("c", ""), ("d", "")])
        .run();
    let report = engine.drain(60 * SECOND).expect("a graceful shutdown");
    assert_eq!((report.records, report.left_open), (3, 1));
    assert_eq!(
        engine.now(),
        SECOND,
        "the drain lasts until the early retry"
    );
}

/// Regression test: if a drain kept starting records right up to its deadline, a 61st record would still be running at
/// the end.
#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn drain_starts_nothing_near_deadline() {
    let mut engine = engine(
        base_builder()
            .concurrency(1)
            .async_handler(|_: Record| async {
                tokio::time::sleep(Duration::from_millis(995)).await;
            }),
    );
    engine.feed_all("t", 0, (0..100).map(|_| ("k", ""))).run();
    let report = engine.drain(60 * SECOND).expect("a graceful shutdown");
    assert_eq!((report.records, report.left_running), (60, 0), "{report:?}");
    assert!(engine.now() < 60 * SECOND, "{:?}", engine.now());
}

#[test]
fn handler_stop_leaves_record_uncommitted() {
    let recovered = Arc::new(AtomicU32::new(0));
    let recovered_flag = Arc::clone(&recovered);
    let mut engine = with_handler(move |record: &Record| match record.offset() {
        1 if recovered_flag.load(Atomic::Relaxed) == 0 => {
            Outcome::Failed(Failure::stop("the disk is full"))
        }
        _ => Outcome::Done,
    });
    engine
        .feed_all("t", 0, [("k", ""), ("k", ""), ("k", "")])
        .run();
    let reason = engine
        .ended()
        .expect("ended")
        .expect_err("an unrequested stop");
    assert_eq!(
        reason,
        StopReason::Handler {
            partition: TopicPartition::new("t", 0),
            offset: 1,
            reason: "the disk is full".into()
        }
    );
    assert_eq!(committed_offset(&engine, 0), Some(1));
    recovered.store(1, Atomic::Relaxed);
    engine.restart().run();
    assert_eq!(attempted_offsets(&engine, 2), [1, 2]);
}

#[test]
fn lane_function_panic_stops_engine() {
    let mut engine = engine(base_builder().either_handler(|_: &Record| ()).lane_by(
        |record: &Record| {
            assert!(record.offset() != 1, "no lane");
        },
    ));
    engine.feed_all("t", 0, [("k", ""), ("k", "")]).run();
    let reason = engine
        .ended()
        .expect("ended")
        .expect_err("an unrequested stop");
    assert!(
        matches!(reason, StopReason::LaneFunction { offset: 1, .. }),
        "{reason}"
    );
}

#[test]
fn record_limit_stops_engine() {
    let mut engine = engine(
        base_builder()
            .record_limit(3)
            .either_handler(|_: &Record| ()),
    );
    engine
        .feed_all("t", 0, (0..10).map(|n| (n.to_string(), "")))
        .run();
    let report = engine.ended().expect("ended").expect("a graceful shutdown");
    assert_eq!((report.records, committed_offset(&engine, 0)), (3, Some(3)));
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn observer_receives_events() {
    #[derive(Clone, Default)]
    struct EventLog(Arc<Mutex<Vec<String>>>);
    impl EventLog {
        fn push_line(&self, what: String) {
            self.0.lock().expect("lock").push(what);
        }
    }
    impl Observer for EventLog {
        fn started(&self, record: &Record) {
            self.push_line(format!("started {}", record.offset()));
        }
        fn done(&self, record: &Record) {
            self.push_line(format!("done {}", record.offset()));
        }
        fn restored(&self, partition: &TopicPartition, committed: Option<i64>) {
            self.push_line(format!("restored {partition} from {committed:?}"));
        }
        fn assigned(&self, partition: &TopicPartition) {
            self.push_line(format!("assigned {partition}"));
        }
        fn revoked(&self, partition: &TopicPartition) {
            self.push_line(format!("revoked {partition}"));
        }
        fn committed(&self, _: &TopicPartition, offset: i64, _: &str) {
            self.push_line(format!("committed {offset}"));
        }
    }
    let log = EventLog::default();
    let mut engine = engine(
        base_builder()
            .observer(log.clone())
            .either_handler(|_: &Record| ()),
    );
    engine.feed("t", 0, "k", "v").run();
    engine.revoke("t", 0);
    let log = log.0.lock().expect("lock").clone();
    let ends = ["revoked t-0", "committed 1"];
    assert_eq!(log[log.len() - 2..], ends);
    for words in [
        "restored t-0 from None",
        "assigned t-0",
        "started 0",
        "done 0",
    ] {
        assert!(log.iter().any(|log| log == words), "{words}: {log:?}");
    }
}
