//! Failed attempts: retries, panics, timeouts and exhausted retries.

use std::sync::atomic::{AtomicUsize, Ordering as Atomic};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::testing::AttemptOutcome;
use keyway::{
    BatchOutcome, BuildError, Exhausted, Failure, Ordering, Outcome, Record, Retry, StopReason,
};

use super::cluster::TestEngine;
use super::world::{
    EitherHandler, SECOND, attempted_offsets, base_builder, committed_offset, engine, with_handler,
};

/// The maximum delay, ten years. Longer delays are clamped to it.
const MAX_DELAY: Duration = Duration::from_secs(10 * 366 * 24 * 3_600);

// ---- failures ----

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn retry_runs_when_due_and_blocks_its_key() {
    let mut engine = engine(base_builder().retry_delay(5 * SECOND).either_handler(
        |record: &Record| match (record.offset(), record.attempt()) {
            (0, 1 | 2) => Err("not yet"),
            _ => Ok(()),
        },
    ));
    engine.feed_all("t", 0, [("k", "a"), ("k", "b"), ("other", "c")]);
    engine.run();
    assert_eq!(
        (engine.order_of("k"), engine.order_of("other")),
        (vec![0], vec![2])
    );
    engine.advance(5 * SECOND - Duration::from_millis(1));
    assert_eq!(engine.order_of("k"), [0], "not a millisecond early");
    engine.advance(Duration::from_millis(1));
    assert_eq!(engine.order_of("k"), [0, 0]);
    engine.advance(5 * SECOND);
    assert_eq!(engine.order_of("k"), [0, 0, 0, 1]);
    let third = &engine.attempts()[3];
    assert_eq!((third.number, third.began), (3, 10 * SECOND));
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn handler_can_choose_retry_delay() {
    // On another thread, so that the test fails if the test clock waits for the hour to pass.
    let (finished, end) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut engine = with_handler(|record: &Record| match record.attempt() {
            1 => Outcome::Failed(Failure::retry_after(Duration::from_secs(3600), "again")),
            _ => Outcome::Done,
        });
        engine.feed("t", 0, "k", "v");
        engine.advance(Duration::from_secs(3599));
        assert_eq!(engine.order_of("k"), [0]);
        engine.advance(SECOND);
        assert_eq!(engine.order_of("k"), [0, 0]);
        finished.send(())
    });
    end.recv_timeout(60 * SECOND)
        .expect("the retry runs without an hour of real time");
}

/// Regression test: without clamping, the retry would never be due, and the record would count as on hold.
#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn huge_retry_delay_is_clamped() {
    let max_delay = |record: &Record| match record.attempt() {
        1 => Err(Failure::retry_after(Duration::MAX, "see you")),
        _ => Ok(()),
    };
    let outcome = |record: &Record| match record.attempt() {
        1 => Outcome::Failed(Failure::retry_after(Duration::MAX, "see you")),
        _ => Outcome::Done,
    };
    for (name, builder) in [
        ("a failure", base_builder().either_handler(max_delay)),
        ("an outcome", base_builder().either_handler(outcome)),
        (
            "a batch failure",
            base_builder()
                .ordering(Ordering::Unordered)
                .batch_max(2)
                .batch_handler(move |records: Vec<Record>| max_delay(&records[0])),
        ),
    ] {
        let mut engine = engine(builder);
        engine.feed_all("t", 0, [("k", "a"), ("l", "b")]).run();
        assert_eq!(engine.order_of("k"), [0], "{name}");
        engine.advance(MAX_DELAY);
        assert_eq!(engine.order_of("k"), [0, 0], "{name}");
    }
}

/// Regression test: the engine must catch a handler's panic.
#[test]
fn panic_is_a_failed_attempt() {
    let mut engine = with_handler(|record: &Record| assert!(record.attempt() > 1, "first"));
    engine.feed("t", 0, "k", "v");
    engine.advance(2 * SECOND);
    let outcomes: Vec<_> = engine
        .outcomes()
        .into_iter()
        .map(|(_, outcome)| outcome)
        .collect();
    assert_eq!(
        outcomes,
        [
            AttemptOutcome::Failed("panicked: first".into()),
            AttemptOutcome::Done
        ]
    );
}

#[test]
fn failed_batch_is_split_to_isolate_bad_record() {
    let mut engine = engine(
        base_builder()
            .ordering(Ordering::Unordered)
            .batch_max(8)
            .batch_handler(|records: Vec<Record>| {
                if records.iter().any(|record| record.offset() == 5) {
                    Err("five is among them")
                } else {
                    Ok(())
                }
            }),
    );
    engine.feed_all("t", 0, (0..8).map(|_| ("k", "v")));
    engine.advance(10 * SECOND);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!(
        (commit.offset, commit.map.hole_count()),
        (5, 1),
        "all records but the bad one are complete"
    );
}

#[test]
fn batch_outcomes_map_to_records() {
    let base_builder = base_builder().retry_delay(Duration::from_secs(3_600));
    let mut engine = engine(base_builder.ordering(Ordering::Unordered).batch_handler(
        |records: Vec<Record>| -> BatchOutcome {
            let outcome = |record: &Record| match record.offset() {
                1 => Outcome::Skip,
                2 => Outcome::Failed("two".into()),
                _ => Outcome::Done,
            };
            records.iter().map(outcome).collect::<Vec<_>>().into()
        },
    ));
    engine.feed_all("t", 0, (0..4).map(|_| ("k", "v"))).run();
    let mut outcomes: Vec<_> = engine
        .outcomes()
        .into_iter()
        .map(|(id, outcome)| (id.offset, outcome))
        .collect();
    outcomes.sort_by_key(|(offset, _)| *offset);
    assert_eq!(
        outcomes
            .into_iter()
            .map(|(_, outcome)| outcome)
            .collect::<Vec<_>>(),
        [
            AttemptOutcome::Done,
            AttemptOutcome::Skipped,
            AttemptOutcome::Failed("two".into()),
            AttemptOutcome::Done
        ]
    );
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn batch_waits_for_batch_wait() {
    let sizes: Arc<Mutex<Vec<usize>>> = Arc::default();
    let sink = Arc::clone(&sizes);
    let builder = base_builder()
        .ordering(Ordering::Unordered)
        .batch_max(3)
        .batch_wait(SECOND);
    let mut engine = engine(builder.batch_handler(move |records: Vec<Record>| {
        sink.lock().expect("lock").push(records.len());
    }));
    engine.feed_all("t", 0, (0..4).map(|_| ("k", "v"))).run();
    assert_eq!(
        *sizes.lock().expect("lock"),
        [3],
        "a full batch starts immediately"
    );
    engine.advance(Duration::from_millis(999));
    assert_eq!(sizes.lock().expect("lock").len(), 1);
    engine.advance(Duration::from_millis(1));
    assert_eq!(*sizes.lock().expect("lock"), [3, 1]);
}

#[cfg(not(on_broker))] // In-memory only: the test would never finish on a real broker.
#[test]
#[should_panic(expected = "there is always more to run")]
fn endless_immediate_retry_panics() {
    let again = Outcome::Failed(Failure::retry_after(Duration::ZERO, "again"));
    with_handler(move |_: &Record| again.clone())
        .feed("t", 0, "k", "v")
        .run();
}

// ---- exhausted retries ----

fn with_retry(exhausted: Exhausted) -> TestEngine {
    engine(
        base_builder()
            .retry(Retry::every(SECOND).attempts(3, exhausted))
            .either_handler(|record: &Record| match record.key() {
                Some(b"bad") => Outcome::Failed("bad".into()),
                _ => Outcome::Done,
            }),
    )
}

#[test]
fn exhausted_record_is_skipped() {
    let mut engine = with_retry(Exhausted::Skip);
    engine.feed("t", 0, "bad", "v").feed("t", 0, "good", "v");
    engine.run().advance(10 * SECOND);
    assert_eq!(attempted_offsets(&engine, 0), [0, 1, 0, 0]);
    assert_eq!(committed_offset(&engine, 0), Some(2));
    // Three failures, then the final outcome.
    let outcomes = engine.outcomes();
    let of_bad: Vec<_> = outcomes.iter().filter(|(id, _)| id.offset == 0).collect();
    assert_eq!(of_bad.last().expect("outcomes").1, AttemptOutcome::Skipped);
}

/// Regression test: if a record on hold were retried, there would be one attempt per second.
#[test]
fn exhausted_record_is_held_until_reassigned() {
    let mut engine = with_retry(Exhausted::Hold);
    engine.feed("t", 0, "bad", "v").feed("t", 0, "good", "v");
    engine.run().advance(100 * SECOND);
    assert_eq!(attempted_offsets(&engine, 0), [0, 1, 0, 0]);
    assert_eq!(committed_offset(&engine, 0), Some(0));
    let count_before = engine.attempts().len();
    engine.restart().run().advance(100 * SECOND);
    assert_eq!(
        attempted_offsets(&engine, count_before),
        [0, 0, 0],
        "attempts count from 1 again"
    );
}

#[test]
fn exhausted_record_can_stop_engine() {
    let mut engine = with_retry(Exhausted::Stop);
    engine.feed("t", 0, "bad", "v").run().advance(10 * SECOND);
    let reason = engine.ended().expect("ended").expect_err("a reason");
    assert!(
        matches!(
            reason,
            StopReason::Exhausted {
                offset: 0,
                attempts: 3,
                ..
            }
        ),
        "{reason}"
    );
    assert_eq!(committed_offset(&engine, 0), Some(0));
}

#[cfg(not(on_broker))] // Needs no broker: the test only validates settings.
#[test]
fn invalid_retry_policies_are_rejected() {
    for retry in [
        Retry::every(SECOND).attempts(0, Exhausted::Skip),
        Retry::exponential(SECOND).factor(0.5),
        Retry::exponential(SECOND).factor(f64::NAN),
        Retry::exponential(SECOND).jitter(1.5),
        Retry::exponential(SECOND).up_to(Duration::from_millis(1)),
    ] {
        let rejected = base_builder()
            .retry(retry)
            .either_handler(|_: &Record| ())
            .build();
        assert!(
            matches!(rejected, Err(BuildError::OutOfRange { .. })),
            "{retry:?}"
        );
    }
    let longer = Retry::exponential(Duration::from_secs(3_600));
    assert!(TestEngine::new(base_builder().retry(longer).either_handler(|_: &Record| ())).is_ok());
}

/// Regression test: without an enforced timeout, the slow record's first attempt would keep running.
#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn async_timeout_fails_and_drops_future() {
    let dropped = Arc::new(AtomicUsize::new(0));
    struct DropCounter(Arc<AtomicUsize>);
    impl Drop for DropCounter {
        fn drop(&mut self) {
            self.0.fetch_add(1, Atomic::SeqCst);
        }
    }
    let counter = Arc::clone(&dropped);
    let mut engine = engine(
        base_builder()
            .timeout(5 * SECOND)
            .retry(Retry::every(SECOND).attempts(2, Exhausted::Skip))
            .async_handler(move |record: Record| {
                let counted = DropCounter(Arc::clone(&counter));
                async move {
                    let _counted = counted;
                    let takes = if record.key() == Some(b"slow") { 60 } else { 4 };
                    tokio::time::sleep(takes * SECOND).await;
                }
            }),
    );
    engine.feed("t", 0, "slow", "v").feed("t", 0, "quick", "v");
    engine.run().advance(4 * SECOND);
    assert_eq!(
        dropped.load(Atomic::SeqCst),
        1,
        "the quick record's future is finished"
    );
    engine.advance(SECOND);
    assert_eq!((dropped.load(Atomic::SeqCst), engine.running()), (2, 0));
    let outcomes = engine.outcomes();
    let failed = AttemptOutcome::Failed("took longer than 5s".to_owned());
    assert!(
        outcomes
            .iter()
            .any(|(id, outcome)| id.offset == 0 && *outcome == failed),
        "{outcomes:?}"
    );
    engine.advance(10 * SECOND);
    assert_eq!(
        committed_offset(&engine, 0),
        Some(2),
        "given up after two attempts"
    );
    let threads = base_builder()
        .timeout(SECOND)
        .handler(|_: &Record| ())
        .build();
    assert_eq!(threads.expect_err("rejected"), BuildError::TimeoutOfThread);
}
