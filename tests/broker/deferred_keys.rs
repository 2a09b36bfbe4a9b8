//! Key isolation on a real broker: the catch-up consumer, retention, the group commands, and other consumers.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use keyway::hooks::Stored;
use keyway::{Observer, TroubleKind};
use keyway_offsets::Progress;
use keyway_tests::cluster::{Cluster, Produced, RESTARTABLE, Record};
use keyway_tests::command::run_json;
use keyway_tests::proxy::Proxy;
use keyway_tests::world::{CLEAN, Member, MemberBuilder, Protocol, WAIT_TIMEOUT, World, progress};
use keyway_tests::{count, wait};

use crate::group::group;
use crate::park::{plain_consumer, retry_topic};
use crate::retention::until_trouble;

const RECORDS: usize = 3_000;
/// Every third record has the key `bad`.
const BAD_RECORDS: usize = RECORDS / 3;

fn is_bad(offset: i64) -> bool {
    offset % 3 == 0
}

fn key(n: usize) -> String {
    if is_bad(n as i64) {
        "bad".to_owned()
    } else {
        format!("key-{}", n % 100)
    }
}

/// Returns the record for offset `n` of a log without gaps.
fn record(n: usize) -> Record {
    (Some(0), Some(key(n)), n.to_string()).into()
}

fn deferring(world: &World<'_>, name: &str) -> MemberBuilder {
    world
        .member(name)
        .with(|builder| builder.defer_keys(true).partition_buffer(200))
}

/// Waits until the commit defers one key, and completes the records of all others.
#[track_caller]
fn until_deferred(world: &World<'_>) -> Progress {
    let end = world.produced().iter().map(|record| record.offset).max();
    wait::until("a commit with a deferred key", WAIT_TIMEOUT, || {
        let progress = progress(&world.committed().pop()?);
        (count::more_than(progress.map().base().get(), end) && progress.key_offsets().len() == 1)
            .then_some(progress)
    })
}

/// Returns a stopped group whose key `bad` is deferred at offset 0.
fn stopped_with_deferred_key() -> World<'static> {
    let world = World::new(1);
    world.produce((0..RECORDS).map(record));
    world.fail(|_, offset| is_bad(offset));
    let member = deferring(&world, "first").start();
    until_deferred(&world);
    member.end();
    world
}

#[track_caller]
fn until_caught_up(world: &World<'_>) {
    let end = world.cluster.end_offsets(&world.topic)[0];
    wait::until("a commit of the whole log", WAIT_TIMEOUT, || {
        count::exactly(world.committed().pop()?.offset, end).then_some(())
    });
}

fn metric(member: &Member, name: &str) -> Option<f64> {
    let text = member.answer("GET", "/metrics").body;
    let line = text.lines().find(|line| line.starts_with(name))?;
    line.rsplit_once(' ')?.1.parse().ok()
}

/// Whether the last commit completes the last record of the key `bad`, and the last record of all.
#[derive(Clone, Default)]
struct LastRecords(Arc<Mutex<[bool; 2]>>);

impl Observer for LastRecords {
    fn stored(&self, commit: &Stored<'_>) {
        *self.0.lock().expect("not poisoned") = [RECORDS - 3, RECORDS - 1]
            .map(|n| commit.is_complete_for(n as i64, Some(key(n).as_bytes())));
    }
}

#[test]
fn stuck_key_is_isolated_beside_an_observer() {
    let (world, last) = (World::new(1), LastRecords::default());
    world.produce((0..RECORDS).map(record));
    world.fail(|_, offset| is_bad(offset));
    let observer = last.clone();
    let member = world
        .member("only")
        .with(|builder| builder.add_observer(observer).partition_buffer(200))
        .start();
    let until_complete = |expected| {
        wait::until("the observer sees the commit", WAIT_TIMEOUT, || {
            (*last.0.lock().expect("not poisoned") == expected).then_some(())
        });
    };
    until_deferred(&world);
    until_complete([false, true]);
    world.heal();
    until_complete([true, true]);
    member.end();
    assert_eq!(world.verify(&CLEAN).repeated, 0);
}

// check: consumer-protocol
#[test]
fn next_member_catches_up() {
    let world = stopped_with_deferred_key();
    let member = deferring(&world, "second").start();
    member.until("the key fails again", |status| status.failed > 1);
    world.heal();
    until_caught_up(&world);
    assert_eq!(member.end().records, BAD_RECORDS as u64);
    assert_eq!(world.verify(&CLEAN).repeated, 0);
}

#[test]
fn catch_up_waits_at_a_wrong_checksum() {
    let world = stopped_with_deferred_key();
    world.heal();
    let proxy = Proxy::start(world.cluster);
    proxy.damage(Some("key-1"));
    let member = deferring(&world, "second")
        .property("bootstrap.servers", &proxy.address())
        .start();
    let error = until_trouble(&member, "catch_up_fails").error;
    assert!(
        error
            .as_ref()
            .is_some_and(|it| it.contains("`check.crcs=false`")),
        "{error:?}"
    );
    assert_eq!(world.seen(|seen| seen.started_by("second")), []);
    proxy.damage(None);
    until_caught_up(&world);
    assert_eq!(member.end().records, BAD_RECORDS as u64);
}

#[test]
fn complete_reads_past_a_wrong_checksum() {
    let world = stopped_with_deferred_key();
    let proxy = Proxy::start(world.cluster);
    proxy.damage(Some("key-1"));
    let brokers = proxy.address();
    // The first is at the key offset. Only the second makes the command read the log.
    for offset in [0, 3] {
        let record = format!("{}/0/{offset}", world.topic);
        let arguments = [
            &["group", "complete", "--record", &record, "--yes"][..],
            &["--brokers", &brokers, "--group", &world.group],
            &["-X", "check.crcs=true", "--timeout", "60s"],
        ];
        let completed = run_json(&arguments.concat());
        assert_eq!(completed.json["completed"], 1, "{completed:?}");
    }
}

#[test]
fn same_lane_batches_catch_up() {
    let world = stopped_with_deferred_key();
    let (sender, batches) = std::sync::mpsc::channel();
    let handler = move |records: Vec<keyway::Record>| {
        let offsets = Vec::from_iter(records.iter().map(keyway::Record::offset));
        sender.send(offsets).expect("the test is running");
    };
    let member = world
        .member("second")
        .with(|builder| builder.batch_handler(handler).batch_same_lane(true))
        .start();
    until_caught_up(&world);
    member.end();
    let batches = Vec::from_iter(batches.try_iter());
    let bad = (0..RECORDS as i64).filter(|offset| is_bad(*offset));
    assert_eq!(batches.concat(), Vec::from_iter(bad));
    assert!(batches.iter().any(|batch| batch.len() > 1));
}

/// The group consumer sees the topic missing, and forgets its leader epoch. The idle catch-up consumer does not.
#[test]
#[ignore = "brokers"]
fn catch_up_follows_recreated_topic() {
    let cluster = Cluster::with(RESTARTABLE);
    let world = World::on(&cluster, 1, &[]);
    cluster.restart_node(1);
    let member = deferring(&world, "only")
        .protocol(Protocol::Range)
        .property("topic.metadata.refresh.interval.ms", "300000")
        .property("topic.metadata.propagation.max.ms", "0")
        .start();
    let defer_and_catch_up = || {
        world.fail(|_, offset| is_bad(offset));
        world.produce((0..RECORDS).map(record));
        until_deferred(&world);
        world.heal();
        until_caught_up(&world);
    };
    defer_and_catch_up();
    cluster.delete_topic(&world.topic);
    member.until_assigned(0);
    cluster.create_topic(&world.topic, 1, &[]);
    defer_and_catch_up();
    assert_eq!(member.end().records, 2 * RECORDS as u64);
}

/// The range of a deferred key has aborted records of that key, and ends with transaction markers.
#[test]
fn catch_up_skips_aborted_records() {
    let world = World::new(1);
    let mut bad = BTreeSet::new();
    for commits in [true, false, true, false] {
        let produced =
            world
                .cluster
                .produce_transaction(&world.topic, (0..RECORDS / 2).map(record), commits);
        if commits {
            world.remember(&produced);
            bad.extend(produced.iter().step_by(3).map(|record| record.offset));
        }
    }
    world.fail(move |_, offset| bad.contains(&offset));
    let first = deferring(&world, "first").start();
    until_deferred(&world);
    first.end();

    world.heal();
    let second = deferring(&world, "second").start();
    until_caught_up(&world);
    assert_eq!(second.end().records, BAD_RECORDS as u64);
    assert_eq!(world.verify(&CLEAN).finished, RECORDS);
}

#[test]
fn retention_is_reported_before_and_after() {
    const HOUR_MILLIS: i64 = 3_600_000;
    let world = World::with_topic(1, &[("retention.ms", &(10 * HOUR_MILLIS).to_string())]);
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    let timestamp = Some(now.as_millis() as i64 - 6 * HOUR_MILLIS);
    world.produce((0..RECORDS).map(|n| Record {
        timestamp,
        ..record(n)
    }));
    world.fail(|_, offset| is_bad(offset));
    let member = deferring(&world, "only").start();
    until_deferred(&world);
    member.until("retention is at risk", |status| {
        status
            .troubles
            .iter()
            .any(|trouble| trouble.kind == TroubleKind::RetentionAtRisk)
    });
    let used = metric(&member, "keyway_deferred_retention_used_ratio").expect("the gauge");
    assert!((0.6..0.65).contains(&used), "{used}");
    // A key counts as stuck after 5 s, and then keeps only its first record.
    member.until("one buffered record", |status| status.buffered == 1);
    assert_eq!(metric(&member, "keyway_offsets_deleted_total"), Some(0.0));

    world.cluster.delete_records(&world.topic, 0, 1_500);
    wait::until("the counter", WAIT_TIMEOUT, || {
        metric(&member, "keyway_offsets_deleted_total").filter(|deleted| *deleted > 0.0)
    });
    // The counter rises at once, and the event appears with the next status snapshot.
    wait::until("the event", WAIT_TIMEOUT, || {
        member
            .answer("GET", "/status")
            .body
            .contains("records_deleted")
            .then_some(())
    });

    world.forget(|record: &Produced| is_bad(record.offset) && (1..1_500).contains(&record.offset));
    world.heal();
    until_caught_up(&world);
    until_counted_as_deleted(&member, 499);
    member.end();
    world.verify(&CLEAN);
}

#[track_caller]
fn until_counted_as_deleted(member: &Member, records: usize) {
    wait::until("the counter", WAIT_TIMEOUT, || {
        let deleted = metric(member, "keyway_offsets_deleted_total")?;
        assert!(deleted <= records as f64, "{deleted} of {records}");
        count::exactly(deleted as usize, records).then_some(())
    });
}

/// An estimate from the offsets would be too low for a key that comes early, and too high for one that comes late.
#[test]
fn deleted_records_of_an_uneven_key_are_counted() {
    let early: fn(usize) -> bool = |n| n < 1_000 || n % 50 == 0;
    let late: fn(usize) -> bool = |n| n > 2_000 || n % 50 == 0;
    for (has_bad_key, restarts) in [(early, false), (early, true), (late, false), (late, true)] {
        let world = World::new(1);
        world.produce((0..RECORDS).map(|n| record(if has_bad_key(n) { 0 } else { 3 * n + 1 })));
        world.fail(move |_, offset| has_bad_key(offset as usize));
        let mut member = deferring(&world, "first").start();
        until_deferred(&world);
        member.until("one buffered record", |status| status.buffered == 1);
        if restarts {
            member.end();
            world.cluster.delete_records(&world.topic, 0, 1_500);
            member = deferring(&world, "second").start();
        } else {
            world.cluster.delete_records(&world.topic, 0, 1_500);
        }
        until_trouble(&member, "records_deleted");
        world.heal();
        until_caught_up(&world);
        let deleted = (0..1_500).filter(|n| has_bad_key(*n)).count();
        until_counted_as_deleted(&member, deleted - usize::from(!restarts));
        member.end();
    }
}

#[test]
fn tombstone_retention_counts_from_the_first_failure() {
    let config = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "12000"),
    ];
    let world = World::with_topic(1, &config);
    // A compacted topic keeps old records, so their age is no risk.
    let timestamp = Some(1_600_000_000_000);
    world.produce((0..RECORDS).map(|n| Record {
        timestamp,
        ..record(n)
    }));
    world.fail(|_, offset| is_bad(offset));
    let member = deferring(&world, "only").start();
    until_trouble(&member, "retention_at_risk");
    let used = metric(&member, "keyway_deferred_retention_used_ratio").expect("the gauge");
    assert!((0.5..10.0).contains(&used), "{used}");
    wait::until("the warning", WAIT_TIMEOUT, || {
        let status = member.answer("GET", "/status").body;
        status.contains("tombstones_at_risk").then_some(())
    });
    member.end();
}

#[test]
fn deletion_while_stopped_is_reported() {
    let world = stopped_with_deferred_key();
    world.cluster.delete_records(&world.topic, 0, 1_500);
    world.heal();
    let member = deferring(&world, "second").start();
    until_caught_up(&world);
    until_counted_as_deleted(&member, 500);
    assert_eq!(member.end().records, 500);
}

#[test]
fn plain_consumer_takes_over_without_loss() {
    let world = stopped_with_deferred_key();
    let values = plain_consumer(&world, &retry_topic(&world, &[]));
    assert_eq!(values, Vec::from_iter(0..RECORDS));
}

#[test]
fn park_moves_the_records_of_deferred_keys() {
    let world = stopped_with_deferred_key();
    let shown = group(&world, "inspect", &[]).json;
    assert_eq!(
        (shown["remaining"].as_u64(), shown["lag"].as_u64()),
        (Some(1_000), Some(3_000)),
        "{shown}"
    );
    let scrubbed = group(&world, "scrub", &["--yes"]);
    assert_eq!(
        (scrubbed.code, scrubbed.json["changed"].as_u64()),
        (1, Some(0)),
        "{scrubbed:?}"
    );

    let retry = retry_topic(&world, &[]);
    let parked = group(&world, "park", &["--to", &retry, "--yes"]);
    assert_eq!(parked.json["parked"], BAD_RECORDS, "{parked:?}");
    assert_eq!(
        plain_consumer(&world, &retry),
        Vec::from_iter((0..RECORDS).step_by(3))
    );
}

#[test]
fn complete_follows_the_order_of_a_deferred_key() {
    let world = stopped_with_deferred_key();
    let complete = |offset: i64| {
        group(
            &world,
            "complete",
            &["--record", &format!("{}/0/{offset}", world.topic), "--yes"],
        )
    };
    let rejected = complete(6);
    assert_eq!(
        (rejected.code, rejected.json["error"]["name"].as_str()),
        (1, Some("deferred_key")),
        "{rejected:?}"
    );
    assert_eq!(complete(7).json["completed"], 0, "a record of another key");
    // After the first, the key offset is below the key's next record.
    for offset in [0, 3, 6] {
        assert_eq!(complete(offset).json["completed"], 1, "{offset}");
    }

    world.heal();
    let member = deferring(&world, "second").start();
    until_caught_up(&world);
    assert_eq!(member.end().records, BAD_RECORDS as u64 - 3);
}
