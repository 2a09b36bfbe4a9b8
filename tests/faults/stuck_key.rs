//! The README's scenario: an async handler with 1,000 records in flight, key isolation, one key that keeps failing, a
//! rider, a SIGKILL, and partitions that are added meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::member_process::MemberProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World, progress};
use keyway_tests::{count, wait};

const KEYS: usize = 1_000;
const STUCK_KEY: &str = "key-0";

/// The number of records per key produced before the first member starts.
const RECORDS_PER_KEY: usize = 8;

/// A partition and an offset.
type RecordId = (i32, i64);

fn start(world: &World<'_>, events: &Path) -> MemberProcess {
    MemberProcess::start(&[
        format!("brokers={}", world.cluster.bootstrap()),
        format!("group={}", world.group),
        format!("topic={}", world.topic),
        format!("events={}", events.display()),
        format!("concurrency={KEYS}"),
        format!("poison={STUCK_KEY}"),
        "work=5000".to_owned(),
        "defer=1".to_owned(),
        "budget=32".to_owned(),
        "count=1".to_owned(),
        "property.topic.metadata.refresh.interval.ms=500".to_owned(),
    ])
}

fn produced_records(world: &World<'_>) -> BTreeSet<RecordId> {
    let records = world.produced().into_iter();
    records
        .map(|record| (record.partition, record.offset))
        .collect()
}

/// Returns the records that the broker's commits mark as complete.
fn committed_records(world: &World<'_>, stuck: &BTreeSet<RecordId>) -> BTreeSet<RecordId> {
    let commits = world.committed();
    let commits = BTreeMap::from_iter(commits.iter().map(|it| (it.partition, progress(it))));
    let mut records = produced_records(world);
    records.retain(|record @ (partition, offset)| {
        let offset = Offset::new(*offset).expect("a valid offset");
        let key = stuck.contains(record).then_some(STUCK_KEY.as_bytes());
        let commit = commits.get(partition);
        commit.is_some_and(|progress| progress.is_complete(offset, key))
    });
    records
}

/// Waits until exactly these records are not committed.
fn until_incomplete(world: &World<'_>, stuck: &BTreeSet<RecordId>) {
    let expected = &produced_records(world) - stuck;
    wait::until("the other records are committed", WAIT_TIMEOUT, || {
        let wrong = &committed_records(world, stuck) ^ &expected;
        count::exactly(wrong.len(), 0).then_some(())
    });
}

/// Returns the sum of the riders, each of which counts its partition's completed records.
fn counted_records(world: &World<'_>) -> usize {
    let counts = world.committed().into_iter().map(|commit| {
        let offset = Offset::new(commit.offset).expect("a valid offset");
        let rider = keyway_rider::read(offset, &commit.metadata, DEFAULT_MAX_WINDOW).rider;
        u64::from_be_bytes(
            rider
                .bytes()
                .expect("a rider")
                .try_into()
                .expect("eight bytes"),
        ) as usize
    });
    counts.sum()
}

/// Adds a partition while records are in flight, and waits until all but the stuck ones are committed.
fn add_partition(world: &World<'_>, stuck: &mut BTreeSet<RecordId>) {
    stuck.extend(fill(world, 2));
    world
        .cluster
        .add_partitions(&world.topic, world.cluster.partitions(&world.topic) + 1);
    stuck.extend(fill(world, 2));
    until_incomplete(world, stuck);
}

/// Produces records of each key, and returns those of the stuck one.
fn fill(world: &World<'_>, records_per_key: usize) -> impl Iterator<Item = RecordId> {
    let produced = world.fill(records_per_key * KEYS, KEYS).into_iter();
    produced.step_by(KEYS).map(|it| (it.partition, it.offset))
}

/// Returns the records with an event of `kind`, asserting that each lane's events are in offset order.
fn logged_records(events: &Path, kind: Kind) -> BTreeSet<RecordId> {
    let (mut last, mut records) = (BTreeMap::new(), BTreeSet::new());
    for event in EventLog::read(events).events {
        if let Some(offset) = event.offset.filter(|_| event.kind == kind) {
            assert!(
                last.insert((event.partition, event.key.clone()), offset) <= Some(offset),
                "{event:?}"
            );
            records.insert((event.partition, offset.get()));
        }
    }
    records
}

#[test]
fn sigkill_loses_and_repeats_nothing_committed() {
    run_through_sigkill(0);
}

#[test]
#[ignore = "faults"]
fn sigkill_with_a_deferred_key_repeats_nothing() {
    run_through_sigkill(1_000);
}

/// The stuck key has a `backlog` of large records. A thousand of them exceed the buffer.
fn run_through_sigkill(backlog: usize) {
    let world = World::new(2);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let [before, after] = ["before", "after"].map(|name| folder.path().join(name));
    let large = world.produce((0..backlog).map(|_| (Some(0), Some(STUCK_KEY), "x".repeat(8_000))));
    let mut stuck = BTreeSet::from_iter(large.iter().map(|it| (it.partition, it.offset)));
    stuck.extend(fill(&world, RECORDS_PER_KEY));
    let mut first = start(&world, &before);
    until_incomplete(&world, &stuck);
    // Without a backlog, the timing of the run decides whether the key is deferred.
    if backlog > 0 {
        assert_eq!(progress(&world.committed()[0]).key_offsets().len(), 1);
    }
    add_partition(&world, &mut stuck);

    // Handlers now take an hour, so every other key has a record in flight at the kill.
    first.send_command("work 3600000000");
    first.status();
    stuck.extend(fill(&world, 2));
    first.until("a record of each key in flight", WAIT_TIMEOUT, |status| {
        count::exactly(&status["running"], KEYS)
    });
    first.kill();
    let stored = committed_records(&world, &stuck);
    assert_eq!(stored, logged_records(&before, Kind::Done));
    assert_eq!(counted_records(&world), stored.len());

    // The key is still stuck, and the others overtake it again.
    let mut second = start(&world, &after);
    add_partition(&world, &mut stuck);
    second.send_command("heal");
    wait::until("all records are committed", WAIT_TIMEOUT, || {
        let missing = &produced_records(&world) - &committed_records(&world, &stuck);
        count::exactly(missing.len(), 0).then_some(())
    });
    second.stop();
    assert_eq!(counted_records(&world), world.produced().len());

    let open = &produced_records(&world) - &stored;
    assert_eq!(
        logged_records(&after, Kind::Start),
        open,
        "no committed record ran again"
    );
    assert_eq!(
        logged_records(&after, Kind::Done),
        open,
        "no record was lost"
    );
}
