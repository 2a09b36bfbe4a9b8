//! Single-record handlers of every kind, with every outcome that they can return.
//!
//! Needs the wall clock: the test kit has no worker threads.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use keyway::hooks::Stored;
use keyway::{
    Builder, Failure, Observer, Outcome, Record, Retry, Route, StopReason, TopicPartition,
};

use crate::world::{Event, Gate, World};

/// Sets one kind of handler on a builder.
type SetHandler = fn(Builder, Duration) -> Builder;

#[test]
fn all_handlers_run_each_record_once_in_order() {
    let delay = Duration::from_micros(200);
    let kinds: [(&str, SetHandler); 4] = [
        ("one tokio task", |builder, delay| {
            builder
                .async_handler(move |_: Record| tokio::time::sleep(delay))
                .single_task()
        }),
        ("threads", |builder, delay| {
            builder.handler(move |_: &Record| std::thread::sleep(delay))
        }),
        ("rayon", |builder, delay| {
            builder.cpu_handler(move |_: &Record| std::thread::sleep(delay))
        }),
        ("tokio", |builder, delay| {
            builder.async_handler(move |_: Record| tokio::time::sleep(delay))
        }),
    ];
    for (kind, configure) in kinds {
        let world = World::of(4);
        world.produce(3_000, 50);
        let run = world.start(|builder| configure(builder, delay));
        run.until_done(3_000);
        let seen = run.seen.clone();
        let report = run.stop();
        assert_eq!((report.records, report.left_open), (3_000, 0), "{kind}");
        assert!(report.all_committed, "{kind}");
        seen.assert_each_done_once(3_000);
        seen.assert_key_order();
        for partition in 0..4 {
            let (_, metadata) = world.committed(partition).expect("a commit");
            assert_eq!(metadata, "", "{kind}: no hole is left");
        }
    }
}

#[test]
fn each_topic_has_its_own_route() {
    let world = World::of(1);
    world.broker.create_topic("own", 1).expect("a topic");
    world.produce(50, 50);
    world.produce_to(
        "own",
        (0..50).map(|n| (0, Some("k".to_owned()), n.to_string())),
    );
    let run = world.start(|builder| {
        let own = Route::async_handler(|record: Record| async move {
            match record.offset() {
                7 if record.attempt() == 1 => {
                    Outcome::Failed(Failure::retry_after(Duration::ZERO, "again"))
                }
                8 => Outcome::Skip,
                _ => Outcome::Done,
            }
        });
        builder.handler(|_: &Record| ()).topic("own", own)
    });
    run.until_done(100);
    let seen = run.seen.clone();
    assert_eq!(run.stop().failed, 1);
    seen.assert_each_done_once(100);
    seen.assert_key_order();
}

#[test]
fn retry_blocks_only_its_key() {
    let world = World::of(1);
    world.produce(300, 10);
    let run = world.start(|builder| {
        builder
            .retry_delay(Duration::from_millis(300))
            .handler(|record: &Record| match (record.key(), record.attempt()) {
                (Some(b"3"), 1 | 2) if record.offset() == 3 => Err("not yet"),
                _ => Ok(()),
            })
    });
    run.until_done(300);
    let seen = run.seen.clone();
    assert_eq!(run.stop().failed, 2);
    seen.assert_each_done_once(300);
    seen.assert_key_order();
    let done = seen.done_offsets();
    let done_index = done.iter().position(|offset| *offset == 3).expect("done");
    assert_eq!(
        done_index, 270,
        "all records of the other nine keys overtook the retry"
    );
}

/// An observer that keeps the member's thread busy while an attempt fails.
struct SlowObserver(Gate);

const RETRY_DELAY: Duration = Duration::from_millis(400);

impl Observer for SlowObserver {
    fn stored(&self, commit: &Stored<'_>) {
        if commit.offset() == 1 {
            std::thread::sleep(RETRY_DELAY);
            self.0.open();
            std::thread::sleep(RETRY_DELAY / 4);
        }
    }
}

/// Regression test: the retry delay must not count from the start of the loop iteration in which the failure is
/// reported.
#[test]
fn slow_loop_does_not_shorten_retry_delay() {
    let (world, gate) = (World::of(1), Gate::default());
    world.produce(2, 2);
    let (ended, ends) = mpsc::channel();
    let run = world.start(|builder| {
        builder
            .retry(Retry::every(RETRY_DELAY))
            .add_observer(SlowObserver(gate.clone()))
            .handler(move |record: &Record| {
                if record.offset() == 1 {
                    gate.pass();
                    ended.send(Instant::now()).expect("the receiver is alive");
                }
                match (record.offset(), record.attempt()) {
                    (1, 1) => Err("not yet"),
                    _ => Ok(()),
                }
            })
    });
    run.until_done(2);
    let ends = Vec::from_iter(ends.try_iter());
    assert!(ends[1] - ends[0] >= RETRY_DELAY, "{:?}", ends[1] - ends[0]);
}

/// Regression test: without `catch_unwind` around the handler, each panic would kill a worker and none of the five
/// records would complete.
#[test]
fn panic_fails_attempt_on_all_workers() {
    let kinds: [fn(Builder) -> Builder; 3] = [
        |builder| builder.handler(|record: &Record| assert!(record.attempt() > 1, "first")),
        |builder| builder.cpu_handler(|record: &Record| assert!(record.attempt() > 1, "first")),
        |builder| {
            builder.async_handler(|record: Record| async move {
                assert!(record.attempt() > 1, "first");
            })
        },
    ];
    for configure in kinds {
        let world = World::filled(5);
        let run = world.start(|builder| configure(builder.retry_delay(Duration::from_millis(20))));
        run.until_done(5);
        let seen = run.seen.clone();
        assert_eq!(run.stop().failed, 5);
        assert!(seen.failures().iter().all(|text| text == "panicked: first"));
    }
}

#[test]
fn handler_stop_leaves_record_uncommitted() {
    let world = World::of(1).with_short_sessions();
    world.produce(20, 1);
    let run = world.start(|builder| {
        builder.handler(|record: &Record| match record.offset() {
            11 => Outcome::Failed(Failure::stop("the disk is full")),
            _ => Outcome::Done,
        })
    });
    let reason = run.end().expect_err("an unrequested stop");
    let expected = StopReason::Handler {
        partition: TopicPartition::new("t", 0),
        offset: 11,
        reason: "the disk is full".into(),
    };
    assert_eq!(reason, expected);
    assert_eq!(run.seen.done_offsets(), (0..11).collect::<Vec<_>>());
    assert_eq!(world.committed(0), Some((11, String::new())));
    let again = world.start(|builder| builder.handler(|_: &Record| ()));
    again.until_done(9);
    let seen = again.seen.clone();
    again.stop();
    assert_eq!(seen.started(), (11..20).collect::<Vec<_>>());
}

#[test]
fn lane_function_panic_loses_nothing() {
    let world = World::filled(20).with_short_sessions();
    let run = world.start(|builder| {
        builder.handler(|_: &Record| ()).lane_by(|record: &Record| {
            assert!(record.offset() != 11, "no lane");
            record.offset()
        })
    });
    let reason = run.end().expect_err("an unrequested stop");
    let StopReason::LaneFunction { offset, panic, .. } = reason else {
        panic!("unexpected stop reason: {reason}");
    };
    assert_eq!((offset, panic.as_str()), (11, "no lane"));
    assert!(run.seen.done_offsets().iter().all(|offset| *offset < 11));
    let again = world.start(|builder| builder.handler(|_: &Record| ()));
    let left = 20 - run.seen.done().len();
    again.until_done(left);
    let committed = |event: &Event| matches!(event, Event::Committed(..));
    assert!(
        run.seen.count(committed) > 0,
        "the done records were committed"
    );
    again.stop();
    world.until_committed(20);
}
