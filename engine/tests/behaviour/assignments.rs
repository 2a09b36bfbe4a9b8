//! Commits, assignments and revokes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering as Atomic};
use std::time::Duration;

use keyway::{CommitMode, Failure, Ordering, Outcome, Record, StartAt};

use super::cluster::TestRecord;
use super::world::{
    EitherHandler, Gate, SECOND, attempted_offsets, base_builder, committed_offset, engine,
    with_handler,
};

// ---- commits ----

#[test]
fn periodic_commit_includes_hole_map() {
    let is_healthy = Arc::new(AtomicBool::new(false));
    let healthy = Arc::clone(&is_healthy);
    let mut engine = with_handler(move |record: &Record| {
        if record.offset() == 1 && !healthy.load(Atomic::Relaxed) {
            Outcome::Failed(Failure::retry_after(SECOND, "not yet"))
        } else {
            Outcome::Done
        }
    });
    engine.feed_all("t", 0, [("a", ""), ("b", ""), ("c", ""), ("d", "")]);
    engine.advance(SECOND);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!((commit.offset, commit.map.highest_complete()), (1, 3));
    assert!(!commit.metadata.is_empty());
    is_healthy.store(true, Atomic::Relaxed);
    engine.advance(2 * SECOND);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!((commit.offset, commit.metadata.as_str()), (4, ""));
}

#[cfg(not(on_broker))] // Test clock only: the test asserts exact times.
#[test]
fn synchronous_commit_is_immediate() {
    let mut engine = engine(
        base_builder()
            .commit_mode(CommitMode::Synchronous)
            .either_handler(|_: &Record| ()),
    );
    engine.feed("t", 0, "k", "v").run();
    assert_eq!(
        (committed_offset(&engine, 0), engine.now()),
        (Some(1), Duration::ZERO)
    );
}

#[cfg(not(on_broker))] // Not run on a real broker, where thousands of failing attempts take minutes.
#[test]
fn oversized_hole_map_blocks_later_records() {
    let recovered = Arc::new(AtomicU32::new(0));
    let recovered_flag = Arc::clone(&recovered);
    let builder = base_builder()
        .ordering(Ordering::Unordered)
        .metadata_limit(24)
        .concurrency(1);
    let mut engine = engine(builder.either_handler(move |record: &Record| {
        if record.offset() % 2 == 0 && recovered_flag.load(Atomic::Relaxed) == 0 {
            Err("records at even offsets are stuck")
        } else {
            Ok(())
        }
    }));
    engine.feed_all("t", 0, (0..4000).map(|_| ("k", "v")));
    engine.advance(10 * SECOND);
    let highest = engine
        .committed("t", 0)
        .expect("a commit")
        .map
        .highest_complete();
    assert!(highest < 4000, "not blocked: {highest}");
    assert!(
        engine
            .committed("t", 0)
            .expect("a commit")
            .metadata
            .chars()
            .count()
            <= 24
    );
    recovered.store(1, Atomic::Relaxed);
    engine.advance(100 * SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(4000));
}

// ---- assignments ----

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn revoke_commits_and_reassignment_resumes() {
    let mut engine = engine(base_builder().commit_interval(60 * SECOND).either_handler(
        |record: &Record| match (record.offset(), record.attempt()) {
            (1, 1) => Err("once"),
            _ => Ok(()),
        },
    ));
    engine
        .feed_all("t", 0, [("a", ""), ("b", ""), ("c", "")])
        .run();
    engine.revoke("t", 0);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!((commit.offset, commit.map.hole_count()), (1, 1));
    assert!(!engine.is_assigned("t", 0));
    engine.advance(10 * SECOND);
    assert_eq!(
        attempted_offsets(&engine, 0),
        [0, 1, 2],
        "a revoked partition must not run"
    );
    engine.assign("t", 0).run();
    assert_eq!(attempted_offsets(&engine, 3), [1]);
    assert_eq!(engine.attempts()[3].number, 2, "the attempt count is kept");
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn revoke_waits_up_to_revoke_wait() {
    let builder = base_builder().revoke_wait(4 * SECOND);
    let mut engine = engine(builder.async_handler(|record: Record| async move {
        tokio::time::sleep(Duration::from_secs(if record.partition() == 0 {
            3
        } else {
            60
        }))
        .await;
    }));
    engine.feed("t", 0, "k", "v").feed("t", 1, "k", "v").run();
    engine.revoke("t", 0);
    assert_eq!(
        (engine.now(), committed_offset(&engine, 0)),
        (3 * SECOND, Some(1))
    );
    engine.revoke("t", 1);
    assert_eq!(engine.now(), 7 * SECOND, "bounded");
    engine.advance(60 * SECOND);
    assert_eq!(
        engine.outcomes().len(),
        2,
        "the handler still ran to completion"
    );
    assert_eq!(
        committed_offset(&engine, 1),
        Some(0),
        "the late result is ignored"
    );
}

/// While a rebalance is in progress a client fetches nothing, not even for the partitions that it keeps.
#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn no_delivery_while_revoke_waits() {
    let builder = base_builder().revoke_wait(4 * SECOND);
    let mut engine = engine(builder.async_handler(|record: Record| async move {
        if record.partition() == 0 {
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
    }));
    engine.feed("t", 0, "k", "v").feed("t", 1, "k", "v").run();
    // Feed more records than one poll returns.
    engine.feed_all("t", 1, (0..3_000).map(|_| ("k", "v")));
    engine.revoke("t", 0).run();
    let attempts = engine.attempts();
    let last = attempts.last().expect("an attempt");
    assert_eq!((last.id.offset, last.began), (3_000, 3 * SECOND));
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn revoke_cancels_running_handler() {
    let seen = Arc::new(AtomicU32::new(0));
    let sink = Arc::clone(&seen);
    let mut engine = engine(base_builder().revoke_wait(4 * SECOND).async_handler(
        move |record: Record| {
            let sink = Arc::clone(&sink);
            async move {
                while !record.cancelled() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                sink.fetch_add(1, Atomic::Relaxed);
            }
        },
    ));
    engine.feed("t", 0, "k", "v").run();
    engine.revoke("t", 0);
    assert_eq!(seen.load(Atomic::Relaxed), 1);
    assert!(engine.now() < 2 * SECOND);
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn reassigned_key_waits_for_old_attempt() {
    let gate = Gate::default();
    let mut engine = engine(gate.builder());
    engine.feed("t", 0, "k", "v").run();
    engine.lose("t", 0).assign("t", 0).run();
    assert_eq!(
        attempted_offsets(&engine, 0),
        [0],
        "the old attempt still runs"
    );
    gate.open_once();
    engine.run();
    assert_eq!(
        attempted_offsets(&engine, 0),
        [0, 0],
        "the old attempt's result is ignored"
    );
    gate.open_once();
    engine.advance(SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(1));
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn lost_partition_is_not_committed() {
    let mut engine = engine(
        base_builder()
            .commit_interval(60 * SECOND)
            .either_handler(|_: &Record| ()),
    );
    engine.feed("t", 0, "k", "v").run();
    let before = engine.committed("t", 0);
    engine.lose("t", 0).advance(120 * SECOND);
    assert_eq!(engine.committed("t", 0), before);
    engine.assign("t", 0).run();
    assert_eq!(attempted_offsets(&engine, 0), [0, 0]);
}

#[cfg(not(on_broker))] // In-memory only: the test revokes or loses partitions on demand.
#[test]
fn start_at_applies_without_commit() {
    for (start, expected) in [
        (StartAt::Earliest, vec![0, 1, 2]),
        (StartAt::Latest, vec![2]),
        (StartAt::Timestamp(20), vec![1, 2]),
    ] {
        let mut engine = engine(
            base_builder()
                .start_at(start)
                .either_handler(|_: &Record| ()),
        );
        engine.assign("t", 0);
        engine.lose("t", 0);
        for time in [10, 20] {
            engine.feed_record(TestRecord::new("t", 0).timestamp(time));
        }
        engine.assign("t", 0);
        engine.feed_record(TestRecord::new("t", 0).timestamp(30));
        engine.run();
        assert_eq!(attempted_offsets(&engine, 0), expected, "{start:?}");
    }
}
