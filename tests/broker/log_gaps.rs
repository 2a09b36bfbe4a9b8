//! Logs with compaction gaps, transaction markers, aborted records or deleted records, which only a real broker
//! produces.

use keyway_tests::cluster::Produced;
use keyway_tests::world::{CLEAN, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;

const SEGMENT_ROLL_KEY: &[u8] = b"roll";

/// If the offset tracker did not skip gaps, they would remain as holes.
#[test]
fn compacted_offsets_count_as_complete() {
    let world = World::with_topic(
        1,
        &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("min.cleanable.dirty.ratio", "0.01"),
        ],
    );
    let record = |n: i32| (Some(0), Some(format!("key-{}", n % 20)), format!("{n}"));
    world.cluster.produce(&world.topic, (0..400).map(record));
    let remaining = wait::until("compaction", WAIT_TIMEOUT, || {
        // The active segment is never compacted. Each of these records may roll a new one.
        world
            .cluster
            .produce(&world.topic, [(Some(0), Some(SEGMENT_ROLL_KEY), "")]);
        let remaining = world.cluster.read(&world.topic);
        count::exactly(
            remaining
                .iter()
                .filter(|record| record.key.as_deref() != Some(SEGMENT_ROLL_KEY))
                .count(),
            20,
        )
        .then_some(remaining)
    });
    // The records that roll the segments may still be compacted away.
    let kept: Vec<_> = remaining
        .iter()
        .filter(|record| record.key.as_deref() != Some(SEGMENT_ROLL_KEY))
        .map(|record| Produced {
            partition: record.partition,
            offset: record.offset,
        })
        .collect();
    assert_eq!(
        kept[0].offset, 380,
        "the log begins with a gap of 380 offsets"
    );
    let last = world
        .cluster
        .produce(&world.topic, [(Some(0), Some("last"), "")]);
    world.remember(&kept);

    world.hold(|_, offset| offset == 385);
    let first = world.member("first").short_session().start();
    // Wait for the last record, since each log segment arrives in a separate fetch.
    first.until("the last record", |status| {
        status
            .partitions
            .iter()
            .any(|at| count::at_least(at.highest_complete, last[0].offset))
    });
    first.until("all records but one are complete", |status| {
        status.buffered == 1 && status.running == 1 && status.partitions[0].holes == 1
    });
    first.commit(STEP_TIMEOUT).expect("the commit succeeds");
    assert_eq!(world.committed_holes(), [(385, 1)], "gaps are not holes");
    first.kill();
    world.release();
    let second = world.member("second").start();
    world.until_finished(world.seen(|seen| seen.started().len()));
    world.until("the hole runs", |seen| {
        count::exactly(seen.starts(0, 385), 2)
    });
    second.end();
    assert_eq!(world.seen(|seen| seen.started_by("second")), [(0, 385)]);
    world.verify(&CLEAN);
}

/// If the offset tracker did not skip gaps, there would be 8 holes at offset 2. If partition EOF did not advance the
/// position, the log end offset would never be committed.
#[test]
fn markers_and_aborted_records_are_not_holes() {
    let world = World::new(1);
    for (transaction, commit) in [true, false, true, false].into_iter().enumerate() {
        let record = |n| (Some(0), Some(format!("key-{transaction}-{n}")), "value");
        let records = (0..5).map(record);
        let placed = world
            .cluster
            .produce_transaction(&world.topic, records, commit);
        if commit {
            world.remember(&placed);
        }
    }
    let end = world.cluster.end_offsets(&world.topic);
    assert_eq!(end, [24]);

    world.hold(|_, offset| offset == 2);
    let first = world.member("first").short_session().start();
    first.until_completed(9);
    first.commit(STEP_TIMEOUT).expect("the commit succeeds");
    first.kill();
    assert_eq!(
        world.committed_holes(),
        [(2, 1)],
        "neither markers nor aborted records are holes"
    );
    world.release();
    let second = world.member("second").start();
    wait::until("the end of the log is committed", WAIT_TIMEOUT, || {
        world.has_committed(&[(24, 0)]).then_some(())
    });
    second.end();
    assert_eq!(world.seen(|seen| seen.started_by("second")), [(0, 2)]);
    world.verify(&CLEAN);
}

#[test]
fn deletion_below_commit_changes_nothing() {
    assert_runs_after_deletion(5, &[(0, 10), (0, 30)]);
}

/// If the member resumed at the committed offset, or with the old hole map, the remaining records would never be
/// committed.
#[test]
fn deletion_above_commit_skips_holes() {
    assert_runs_after_deletion(20, &[(0, 30)]);
}

/// If the member resumed at the committed offset, or with the old hole map, the log end offset would never be
/// committed.
#[test]
fn deletion_to_log_end_leaves_no_holes() {
    assert_runs_after_deletion(50, &[]);
}

fn assert_runs_after_deletion(start: i64, run: &[(i32, i64)]) {
    let world = World::new(1);
    world.fill(50, 50);
    world.fail(|_, offset| matches!(offset, 10 | 30));
    let first = world.member("first").start();
    world.until_finished(48);
    first.end();
    assert_eq!(world.committed_holes(), [(10, 2)]);

    world.cluster.delete_records(&world.topic, 0, start);
    world.forget(|record| record.offset < start);
    world.heal();
    let second = world.member("second").start();
    wait::until("all remaining records are committed", WAIT_TIMEOUT, || {
        world.has_committed(&[(50, 0)]).then_some(())
    });
    second.end();
    let mut ran = world.seen(|seen| seen.started_by("second"));
    ran.sort_unstable();
    assert_eq!(ran, run);
    // The other guarantees hold too. Deleted records are no longer expected.
    world.verify(&CLEAN);
}

/// When unread records are deleted, the partition must be restored again. Otherwise processing would stall after 99
/// records.
#[test]
fn deletion_while_running_skips_records() {
    const RECORDS: i64 = 2_000;
    let world = World::new(1);
    let big = |n: i64| (Some(0), Some(format!("key-{n}")), vec![b'x'; 10_000]);
    world.produce((0..RECORDS).map(big));
    world.hold(|_, offset| offset == 0);
    let member = world
        .member("m")
        .property("fetch.message.max.bytes", "100000")
        .property("queued.max.messages.kbytes", "200")
        .property("queued.min.messages", "10")
        .with(|builder| builder.concurrency(1).partition_buffer(10))
        .start();
    member.until("a full buffer", |status| {
        status.partitions.iter().any(|at| at.paused)
    });
    world.cluster.delete_records(&world.topic, 0, RECORDS - 100);
    world.release();
    world.until("the remaining records", |seen| {
        let started = (RECORDS - 100..RECORDS).filter(|&offset| seen.starts(0, offset) > 0);
        count::exactly(started.count(), 100)
    });
    member.end();
    assert_eq!(world.committed_holes(), [(RECORDS, 0)]);
    let ran = world.seen(|seen| seen.started().len());
    assert!(
        ran < 1_000,
        "most records should be deleted before they are fetched, but {ran} ran"
    );
    world.forget(|record| record.offset < RECORDS - 100);
    world.verify(&CLEAN);
}
