//! Hands a group over between Keyway and the real Java implementation. Each runs exactly the holes that the other left.

use std::collections::BTreeSet;

use keyway::MapFormat;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Encoding, Offset};
use keyway_tests::cluster::Committed;
use keyway_tests::count;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::peer::{Peer, Processed, Until};
use keyway_tests::world::{CLEAN, World};

use crate::{catch_up, group};

type RecordId = (i32, i64);

/// Records per partition.
const RECORDS: usize = 3_000;

/// Returns holes that select a different encoding in each partition: a few close together, two far apart, many
/// scattered, and none.
fn holes_for_every_encoding() -> BTreeSet<RecordId> {
    let close = [2_960, 2_963, 2_964, 2_970, 2_977, 2_981].map(|offset| (0, offset));
    let apart = [5, 2_900].map(|offset| (1, offset));
    let many = (0..150).map(|n: i64| (2, n * 19 + n * n % 17));
    close.into_iter().chain(apart).chain(many).collect()
}

const PARTITIONS: i32 = 4;

/// Creates a filled topic in which each record has its own key.
fn full_world(partitions: i32, records: usize) -> World<'static> {
    let world = World::new(partitions);
    let keys = records * partitions as usize;
    world.fill(keys, keys);
    world
}

fn java_peer(world: &World<'_>, held: &BTreeSet<RecordId>) -> Peer {
    let peer = Peer::new(world.cluster, &world.group, &world.topic).concurrency(256);
    held.iter().fold(peer, |peer, &(partition, offset)| {
        peer.hold(partition, offset)
    })
}

fn record_ids(processed: &[Processed]) -> Vec<RecordId> {
    let mut record_ids: Vec<_> = processed
        .iter()
        .map(|at| (at.partition, at.offset))
        .collect();
    record_ids.sort_unstable();
    record_ids
}

fn sorted(record_ids: &BTreeSet<RecordId>) -> Vec<RecordId> {
    record_ids.iter().copied().collect()
}

fn started_by(world: &World<'_>, member: &str) -> Vec<RecordId> {
    let mut started = world.seen(|seen| seen.started_by(member));
    started.sort_unstable();
    started
}

fn encoding(committed: &Committed) -> Encoding {
    let base = Offset::new(committed.offset).expect("committed offsets are not negative");
    let decoded = keyway_rider::read(base, &committed.metadata, DEFAULT_MAX_WINDOW).map;
    decoded
        .unwrap_or_else(|error| panic!("{committed:?}: {error}"))
        .encoding
}

fn encodings(world: &World<'_>) -> Vec<Encoding> {
    world.committed().iter().map(encoding).collect()
}

fn is_compressed(encoding: Encoding) -> bool {
    use Encoding::{
        BitSetCompressed, BitSetV2Compressed, RunLengthCompressed, RunLengthV2Compressed,
    };
    matches!(
        encoding,
        BitSetCompressed | BitSetV2Compressed | RunLengthCompressed | RunLengthV2Compressed
    )
}

#[test]
fn keyway_runs_exactly_javas_holes() {
    let world = full_world(PARTITIONS, RECORDS);
    let held = holes_for_every_encoding();
    let all = RECORDS * PARTITIONS as usize;
    let report = java_peer(&world, &held).run(Until::Processed(all - held.len()));
    assert_eq!(
        report.processed.len(),
        all - held.len(),
        "{}",
        report.output
    );
    let left = world.committed();
    let found_encodings = encodings(&world);
    assert!(
        is_compressed(found_encodings[2]) && found_encodings[3] == Encoding::None,
        "{found_encodings:?}"
    );
    assert_eq!(found_encodings[0], Encoding::BitSet);
    assert_eq!(found_encodings[1], Encoding::RunLength);
    // `keyway group serve` predicts how many records will run.
    HttpProcess::start(world.cluster.bootstrap(), &["--group", &world.group])
        .until_remaining(&world, held.len());

    let keyway = world.member("keyway").start();
    world.until_finished(held.len());
    keyway.end();
    assert_eq!(started_by(&world, "keyway"), sorted(&held));
    world.verify_after(&left, &CLEAN);
    assert_eq!(
        world.committed_holes(),
        vec![(RECORDS as i64, 0); PARTITIONS as usize]
    );
}

#[test]
fn java_runs_exactly_keyways_holes() {
    let world = full_world(PARTITIONS, RECORDS);
    let failing = holes_for_every_encoding();
    let fails = failing.clone();
    world.fail(move |partition, offset| fails.contains(&(partition, offset)));
    let keyway = world.member("keyway").start();
    world.until_finished(RECORDS * PARTITIONS as usize - failing.len());
    keyway.end();
    assert_eq!(encodings(&world)[..3], [Encoding::Compact; 3]);
    let scrubbed = group(&world, "scrub", &["--yes"]);
    assert_eq!(
        (scrubbed.code, &scrubbed.json["changed"]),
        (0, &3.into()),
        "{scrubbed:?}"
    );
    let found_encodings = encodings(&world);
    assert!(
        is_compressed(found_encodings[2]) && found_encodings[3] == Encoding::None,
        "{found_encodings:?}"
    );
    assert!(
        found_encodings[0] == Encoding::BitSet && found_encodings[1] == Encoding::RunLength,
        "{found_encodings:?}"
    );

    let peer = java_peer(&world, &BTreeSet::new());
    let report = catch_up(&peer, world.cluster, &world.group, &world.topic);
    assert_eq!(
        record_ids(&report.processed),
        sorted(&failing),
        "{}",
        report.output
    );
    assert_eq!(
        world.committed_holes(),
        vec![(RECORDS as i64, 0); PARTITIONS as usize]
    );
}

#[test]
fn java_loses_nothing_without_a_scrub() {
    let world = full_world(1, 10);
    world.fail(|_, offset| offset == 3);
    let keyway = world.member("keyway").start();
    world.until_finished(9);
    keyway.end();

    let peer = java_peer(&world, &BTreeSet::new());
    let report = catch_up(&peer, world.cluster, &world.group, &world.topic);
    let from_the_hole: Vec<RecordId> = (3..10).map(|offset| (0, offset)).collect();
    assert_eq!(
        record_ids(&report.processed),
        from_the_hole,
        "{}",
        report.output
    );
}

#[test]
fn many_partitions_move_to_keyway_and_back() {
    const MANY_PARTITIONS: i32 = 24;
    let world = full_world(MANY_PARTITIONS, 50);
    let all = 50 * MANY_PARTITIONS as usize;
    // Java leaves four holes per partition, and Keyway leaves two of those.
    let left = |by: i64| -> BTreeSet<RecordId> {
        let of = |partition| (0..50).map(move |offset| (partition, offset));
        let record_ids = (0..MANY_PARTITIONS).flat_map(of);
        record_ids
            .filter(|(partition, offset)| (i64::from(*partition) + offset) % by == 3)
            .collect()
    };
    let (by_java, by_keyway) = (left(13), left(26));
    assert!(by_keyway.is_subset(&by_java) && by_keyway.len() < by_java.len());

    let report = java_peer(&world, &by_java).run(Until::Processed(all - by_java.len()));
    assert_eq!(
        report.processed.len(),
        all - by_java.len(),
        "{}",
        report.output
    );

    let before = world.committed();
    let fails = by_keyway.clone();
    world.fail(move |partition, offset| fails.contains(&(partition, offset)));
    // With Java's format, moving back needs no scrub.
    let keyway = world.member("keyway");
    let keyway = keyway
        .with(|builder| builder.map_format(MapFormat::Java))
        .start();
    world.until_finished(by_java.len() - by_keyway.len());
    world.until("the failing records have started too", |seen| {
        count::at_least(seen.started().len(), by_java.len())
    });
    keyway.end();
    let mut ran = started_by(&world, "keyway");
    ran.dedup();
    assert_eq!(
        ran,
        sorted(&by_java),
        "Keyway started all of Java's holes, including the failing ones"
    );
    world.verify_after(
        &before,
        &keyway_tests::checker::Rules {
            finished: false,
            ..CLEAN
        },
    );

    let peer = java_peer(&world, &BTreeSet::new());
    let report = catch_up(&peer, world.cluster, &world.group, &world.topic);
    assert_eq!(
        record_ids(&report.processed),
        sorted(&by_keyway),
        "{}",
        report.output
    );
    assert_eq!(
        world.committed_holes(),
        vec![(50, 0); MANY_PARTITIONS as usize]
    );
}
