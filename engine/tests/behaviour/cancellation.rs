//! What a call costs its records if it ends because of a stop or a revoke. `lease.rs` covers an expired lease.

use keyway::{Builder, DeadLetters, Exhausted, Failure, Outcome, Record, Retry};

use super::cluster::TestEngine;
use super::world::{SECOND, base_builder, committed_offset, engine};

/// Each cancels the calls of partition 0, and then gets the partition back.
const CANCELLATIONS: [fn(&mut TestEngine); 2] = [
    |engine| {
        engine.stop(10 * SECOND).expect("a graceful shutdown");
        engine.restart();
    },
    |engine| {
        engine.revoke("t", 0).assign("t", 0);
    },
];

fn with_attempts(attempts: u32) -> Builder {
    base_builder()
        .retry(Retry::every(SECOND).attempts(attempts, Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers("dead"))
}

/// Works for 8 s, unless one of the records is cancelled.
async fn work(records: Vec<Record>, if_cancelled: fn() -> Outcome) -> Outcome {
    for _ in 0..8 {
        if records.iter().any(Record::cancelled) {
            return if_cancelled();
        }
        tokio::time::sleep(SECOND).await;
    }
    Outcome::Done
}

fn failed() -> Outcome {
    Outcome::Failed("cancelled".into())
}

fn retry() -> Outcome {
    Outcome::Failed(Failure::retry_after(SECOND, "cancelled"))
}

#[test]
fn plain_failure_uses_no_attempt() {
    for cancel in CANCELLATIONS {
        let cases = [
            (with_attempts(1), failed as fn() -> Outcome),
            (with_attempts(1), retry),
            (with_attempts(3).remember_failures(), failed),
        ];
        for (builder, outcome) in cases {
            let mut engine =
                engine(builder.async_handler(move |record| work(vec![record], outcome)));
            engine.feed_all("t", 0, [("k", ""); 2]);
            (0..3).for_each(|_| cancel(engine.advance(3 * SECOND)));
            engine.advance(30 * SECOND);
            let calls =
                Vec::from_iter(engine.attempts().iter().map(|it| (it.id.offset, it.number)));
            assert_eq!(calls, [(0, 1), (0, 1), (0, 1), (0, 1), (1, 1)]);
            assert_eq!(
                (engine.dead_letters().len(), committed_offset(&engine, 0)),
                (0, Some(2))
            );
        }
    }
}

#[test]
fn timeouts_panics_and_give_ups_count() {
    let ending_with = |outcome: fn() -> Outcome| {
        with_attempts(1).async_handler(move |record| work(vec![record], outcome))
    };
    for cancel in CANCELLATIONS {
        let builders = [
            ending_with(|| panic!("a bug")),
            ending_with(|| Outcome::Failed(Failure::give_up("malformed"))),
            with_attempts(1)
                .async_handler(|_| std::future::pending::<()>())
                .timeout(5 * SECOND),
        ];
        for builder in builders {
            let mut engine = engine(builder);
            cancel(engine.feed("t", 0, "k", "").advance(3 * SECOND));
            assert_eq!(
                (engine.run().attempts().len(), engine.dead_letters().len()),
                (1, 1)
            );
        }
    }
}

fn strict() -> Builder {
    with_attempts(1).retry(
        Retry::every(SECOND)
            .attempts(1, Exhausted::DeadLetter)
            .strict(),
    )
}

/// Fails after 8 s, and never checks for its cancellation.
async fn fail_late() -> Outcome {
    tokio::time::sleep(8 * SECOND).await;
    failed()
}

#[test]
fn strict_spares_only_a_handler_that_saw_it() {
    for cancel in CANCELLATIONS {
        let waits = |record: Record| async move {
            record.clone().until_cancelled().await;
            failed()
        };
        let cases = [
            (strict().async_handler(|_| fail_late()), 1),
            (strict().async_batch_handler(|_| fail_late()), 1),
            (
                strict().async_handler(|record| work(vec![record], failed)),
                0,
            ),
            (
                strict().async_batch_handler(|records| work(records, failed)),
                0,
            ),
            (strict().async_handler(waits), 0),
            (with_attempts(1).async_handler(|_| fail_late()), 0),
        ];
        for (number, (builder, dead_letters)) in cases.into_iter().enumerate() {
            let mut engine = engine(builder);
            cancel(engine.feed("t", 0, "k", "").advance(3 * SECOND));
            engine.advance(SECOND);
            assert_eq!(
                (engine.dead_letters().len(), engine.attempts().len()),
                (dead_letters, 2 - dead_letters),
                "case {number}"
            );
        }
    }
}

#[test]
fn strict_charges_no_whole_batch() {
    for cancel in CANCELLATIONS {
        let builder = strict().batch_wait(SECOND).async_batch_handler(|_| async {
            tokio::time::sleep(8 * SECOND).await;
            Err::<(), _>(keyway::Failure::from("one is bad"))
        });
        let mut engine = engine(builder.concurrency(1));
        cancel(
            engine
                .feed_all("t", 0, [("a", ""), ("b", "")])
                .advance(3 * SECOND),
        );
        assert_eq!(engine.run().dead_letters().len(), 0);
    }
}

#[test]
fn batch_spares_the_partitions_that_stay() {
    for outcome in [failed, retry] {
        let builder = with_attempts(1).concurrency(1).batch_wait(SECOND);
        let mut engine = engine(builder.async_batch_handler(move |records| work(records, outcome)));
        engine
            .feed("t", 0, "a", "")
            .feed("t", 1, "b", "")
            .advance(3 * SECOND);
        engine.revoke("t", 0).advance(30 * SECOND);
        assert_eq!(
            (engine.attempts().len(), engine.dead_letters().len()),
            (3, 0)
        );
        assert_eq!(committed_offset(&engine, 1), Some(1));
    }
}

#[test]
fn later_success_of_the_key_runs_again() {
    for cancel in CANCELLATIONS {
        let builder = with_attempts(1).batch_same_lane(true).batch_wait(SECOND);
        let mut engine = engine(builder.async_batch_handler(|records| async {
            vec![work(records, failed).await, Outcome::Done]
        }));
        cancel(engine.feed_all("t", 0, [("k", ""); 2]).advance(3 * SECOND));
        engine.advance(30 * SECOND);
        let offsets = Vec::from_iter(engine.attempts().iter().map(|it| it.id.offset));
        assert_eq!(
            (offsets, engine.dead_letters().len()),
            (vec![0, 1, 0, 1], 0)
        );
    }
}

#[test]
fn until_cancelled_wakes_at_each_cause() {
    /// An event, and the second in which it cancels the call.
    type Case = (fn(&mut TestEngine), Option<u64>);
    let cases: [Case; 6] = [
        (|engine| _ = engine.revoke("t", 0), Some(0)),
        (|engine| _ = engine.lose("t", 0).run(), Some(0)),
        (|engine| _ = engine.stop(10 * SECOND), Some(0)),
        (|engine| _ = engine.drain(10 * SECOND), None),
        (
            |engine| _ = engine.hold_commits(true).advance(40 * SECOND),
            Some(30),
        ),
        (
            |engine| _ = engine.assign("t", 1).revoke("t", 1).advance(40 * SECOND),
            None,
        ),
    ];
    for (number, (cancel, expected)) in cases.into_iter().enumerate() {
        let (sender, waits) = std::sync::mpsc::channel();
        let builder = base_builder().lease(30 * SECOND).async_handler_with(
            sender,
            |sender, record| async move {
                let start = tokio::time::Instant::now();
                record.until_cancelled().await;
                sender.send(start.elapsed().as_secs())
            },
        );
        let mut engine = engine(builder);
        cancel(engine.feed("t", 0, "k", "").run());
        assert_eq!(waits.try_recv().ok(), expected, "case {number}");
    }
}
