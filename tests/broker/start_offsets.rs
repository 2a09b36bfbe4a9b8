//! Start offsets, which are looked up on a real broker and committed immediately.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway::{CommitMode, StartAt};
use keyway_tests::cluster::Record;
use keyway_tests::command::run_json;
use keyway_tests::wait;
use keyway_tests::world::{CLEAN, WAIT_TIMEOUT, World};

fn until_committed(world: &World<'_>, offset: i64) {
    wait::until(&format!("{offset} is committed"), WAIT_TIMEOUT, || {
        world.has_committed(&[(offset, 0)]).then_some(())
    });
}

/// The assignment must schedule a commit of the start offset, 4. If the record at that offset counted as complete,
/// only 5 of 6 records would run.
#[test]
fn earliest_is_the_log_start_offset() {
    let world = World::new(1);
    world.fill(10, 10);
    world.cluster.delete_records(&world.topic, 0, 4);
    world.forget(|record| record.offset < 4);
    world.hold(|_, _| true);
    let member = world.member("m").start();
    until_committed(&world, 4);
    world.release();
    world.until_finished(6);
    member.end();
    world.verify(&CLEAN);
}

/// A group whose offsets have expired, or whose topic was recreated, has no commit either.
#[test]
fn default_reads_a_new_group_and_an_added_topic() {
    let (world, mut added) = (World::new(1), World::new(1));
    added.group.clone_from(&world.group);
    world.fill(10, 10);
    // A log of the last ten minutes would count as new, also with `Latest`.
    let an_hour_ago = UNIX_EPOCH.elapsed().expect("a time after 1970") - Duration::from_secs(3_600);
    added.produce((0..10).map(|_| Record {
        timestamp: i64::try_from(an_hour_ago.as_millis()).ok(),
        value: Some(b"value".to_vec()),
        ..Record::default()
    }));
    for (last, topics) in [
        (&world, vec![&*world.topic]),
        (&added, vec![&*world.topic, &*added.topic]),
    ] {
        let member = last.member("m").topics(&topics).start();
        until_committed(last, 10);
        assert_eq!(member.end().records, 10, "{topics:?}");
    }
}

#[test]
fn group_that_started_at_the_end_replays_nothing() {
    let interval = Duration::from_secs(3_600);
    for mode in [
        CommitMode::Periodic(interval),
        CommitMode::Synchronous,
        CommitMode::Transactional(interval),
    ] {
        let world = World::new(2);
        world.fill(10, 10);
        let idle = world
            .member("idle")
            .property("auto.offset.reset", "latest")
            .with(move |builder| builder.commit_mode(mode))
            .start();
        wait::until("a commit of both log ends", WAIT_TIMEOUT, || {
            world.has_committed(&[(5, 0), (5, 0)]).then_some(())
        });
        assert_eq!(idle.end().records, 0, "{mode:?}");
        let next = world.member("next").start();
        world.fill(2, 2);
        wait::until("a commit of the new records", WAIT_TIMEOUT, || {
            world.has_committed(&[(6, 0), (6, 0)]).then_some(())
        });
        assert_eq!(next.end().records, 2, "{mode:?}");
    }
}

/// The assignment must schedule a commit of the start offset, 10.
#[test]
fn latest_is_fixed_at_first_assignment() {
    let world = World::new(1);
    world.cluster.produce(
        &world.topic,
        (0..10).map(|_| (Some(0), Some("old"), "value")),
    );
    let first = world
        .member("first")
        .short_session()
        .with(|builder| builder.start_at(StartAt::Latest))
        .start();
    until_committed(&world, 10);
    first.kill();
    // Records produced now must not be skipped, although the group has never completed a record.
    world.fill(5, 5);
    let second = world
        .member("second")
        .with(|builder| builder.start_at(StartAt::Latest))
        .start();
    world.until_finished(5);
    second.end();
    assert_eq!(
        world.seen(|seen| seen.started().first().copied()),
        Some((0, 10))
    );
    world.verify(&CLEAN);
}

/// The assignment must schedule a commit of the start offset, even if it is 0.
#[test]
fn timestamp_finds_first_record_at_or_after() {
    let base = World::new(1);
    // Only an hour ago, since records older than a week may be deleted.
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time after 1970");
    let begin = i64::try_from(since_epoch.as_millis()).expect("a time that fits i64") - 3_600_000;
    let record = |n: i64| Record {
        partition: Some(0),
        timestamp: Some(begin + n * 1_000),
        value: Some(b"value".to_vec()),
        ..Record::default()
    };
    base.produce((0..10).map(record));
    for (time, first) in [(0, 0), (begin + 4_500, 5), (begin + 5_000, 5)] {
        let world = base.another_group();
        world.hold(|_, _| true);
        let start = StartAt::Timestamp(time);
        let member = world
            .member("m")
            .with(move |builder| builder.start_at(start))
            .start();
        until_committed(&world, first);
        world.release();
        world.forget(|record| record.offset < first);
        world.until_finished(10 - first as usize);
        member.end();
        world.verify(&CLEAN);
    }
    let world = base.another_group();
    let after = StartAt::Timestamp(begin + 9_001);
    let member = world
        .member("m")
        .with(move |builder| builder.start_at(after))
        .start();
    until_committed(&world, 10);
    member.end();
    assert_eq!(world.seen(|seen| seen.started().len()), 0);
}

/// Tests `--start` with a relative time and with epoch seconds, which are parsed differently. Partitions with a commit
/// ignore it.
#[test]
fn start_time_applies_only_without_commit() {
    let base = World::new(1);
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time after 1970");
    let hours_ago = |hours: u64| since_epoch.as_secs() - hours * 3_600;
    let record = |hours: u64| Record {
        partition: Some(0),
        timestamp: i64::try_from(hours_ago(hours) * 1_000).ok(),
        value: Some(b"value".to_vec()),
        ..Record::default()
    };
    base.produce((1..=10).rev().map(record));
    let run = |world: &World<'_>, start: &str| {
        let run = run_json(&[
            "run",
            "--handler=noop",
            "--json",
            "--brokers",
            world.cluster.bootstrap(),
            "--group",
            &world.group,
            "--topic",
            &world.topic,
            // Not `--records`: the number of records is the result.
            "--until-idle",
            "1s",
            "--start",
            start,
        ]);
        assert_eq!(run.code, 0, "{start}: {}", run.stderr);
        (run.json["records"].as_u64(), run.stderr)
    };
    for start in ["-4h30m", &(hours_ago(4) - 1_800).to_string()] {
        let world = base.another_group();
        let (records, stderr) = run(&world, start);
        assert_eq!(records, Some(4), "{start}: {stderr}");
        assert!(
            stderr.contains("start at their first record from 2"),
            "{stderr}"
        );
        assert_eq!(
            run(&world, "-9h30m").0,
            Some(0),
            "the commit takes precedence"
        );
    }
}

/// If librdkafka applied `latest` itself, it would skip the 150 remaining records. If reading resumed at the committed
/// offset, none would run.
#[test]
fn out_of_range_commit_resumes_at_log_start() {
    let world = World::new(1);
    world.fill(200, 200);
    world
        .cluster
        .commit_as_other_program(&world.group, &world.topic, 0, 10, b"")
        .expect("the group has no members");
    world.cluster.delete_records(&world.topic, 0, 50);
    world.forget(|record| record.offset < 50);
    let member = world
        .member("m")
        .with(|builder| builder.start_at(StartAt::Latest))
        .start();
    world.until_finished(150);
    member.end();
    assert_eq!(
        world.seen(|seen| seen.started().first().copied()),
        Some((0, 50))
    );
    world.verify(&CLEAN);
    assert_eq!(world.committed_holes(), [(200, 0)]);
}
