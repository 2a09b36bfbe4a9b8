//! The broker's limit for offset metadata (`offset.metadata.max.bytes`), 4,096 characters by default.

use keyway::MapFormat;
use keyway_tests::checker::Rules;
use keyway_tests::cluster::Cluster;
use keyway_tests::count;
use keyway_tests::world::{CLEAN, Seen, World, holes};

use crate::{STEP_TIMEOUT, pseudo_random_bit};

/// The hole map length at which back-pressure starts: 75 % of the limit.
const THRESHOLD_CHARS: usize = 3_072;

/// A hole map that reaches the threshold must pause its partition. Otherwise the map would outgrow the metadata limit.
#[test]
fn full_hole_map_applies_back_pressure() {
    const RECORDS: usize = 40_000;
    /// Higher than the number of holes in a full hole map, so that only the map's size limits the records in flight.
    const CONCURRENCY: usize = 13_000;
    let world = World::new(1);
    world.fill(RECORDS, RECORDS);
    world.hold(|_, offset| pseudo_random_bit(offset));
    // Filling a compact map would take 2.5 times as many records.
    let member = world
        .member("m")
        .with(|builder| builder.map_format(MapFormat::Java));
    let member = member.asynchronous(CONCURRENCY as u32).start();

    let started_and_not_held = |highest| {
        (0..=highest)
            .filter(|&offset| !pseudo_random_bit(offset))
            .count()
    };
    member.until("the hole map blocks the partition", |status| {
        let blocked = status
            .partitions
            .first()
            .is_some_and(|at| at.blocked_by_map);
        let all_ran = |seen: &Seen| {
            let highest = seen.highest_started(0).unwrap_or(-1);
            // Records dispatched before the partition was blocked still start.
            let dispatched = status.completed as usize + status.running;
            let is_current = seen.finished() == status.completed as usize;
            is_current
                && count::exactly(seen.finished(), started_and_not_held(highest))
                && seen.started().len() == dispatched
        };
        blocked && world.seen(all_ran)
    });
    member
        .commit(STEP_TIMEOUT)
        .expect("the metadata is within the limit");
    let highest = world
        .seen(|seen| seen.highest_started(0))
        .expect("records were started");
    let status = member.status();
    assert!(
        status.running < CONCURRENCY,
        "concurrency, not the map, was the limit: {}",
        status.running
    );
    member.until("more records are buffered", |status| {
        status.buffered > status.running
    });

    let committed = world.committed();
    let chars = committed[0].metadata.len();
    assert!(
        (THRESHOLD_CHARS..=4_096).contains(&chars),
        "{chars} characters"
    );
    let hole_count: u64 = holes(&committed[0]).iter().map(|range| range.len()).sum();
    let complete = world.seen(|seen| seen.finished());
    let base = usize::try_from(committed[0].offset).expect("a valid offset");
    assert!(
        hole_count > 5_000 && hole_count as usize + complete >= base,
        "{hole_count} holes up to offset {highest}"
    );

    member
        .commit(STEP_TIMEOUT)
        .expect("the metadata is within the limit");
    assert_eq!(
        world.seen(|seen| seen.highest_started(0)),
        Some(highest),
        "no higher offset started meanwhile"
    );

    // Enough to bring even a map of the max length below the threshold.
    world.hold(|_, offset| offset >= 8_000 && pseudo_random_bit(offset));
    world.until("higher offsets start", |seen| {
        seen.highest_started(0) > Some(highest)
    });
    world.release();
    world.until_finished(RECORDS);
    member.end();

    world.verify(&CLEAN);
    assert_eq!(world.committed_holes(), [(RECORDS as i64, 0)]);
    let longest = world.seen(|seen| seen.commit_metadata().map(str::len).max());
    assert!(longest <= Some(4_096), "{longest:?}");
}

/// The engine must lower its metadata limit after the broker rejects a commit (mutant `LearnedCapIgnored`).
#[test]
fn lower_broker_limit_is_learned() {
    const RECORDS: usize = 12_000;
    let cluster = Cluster::strict();
    let world = World::on(cluster, 1, &[]);
    world.fill(RECORDS, RECORDS);
    world.hold(|_, offset| pseudo_random_bit(offset));
    let first = world
        .member("first")
        .short_session()
        .asynchronous(8_000)
        .start();
    first.until("a lower metadata limit", |status| {
        (1..4_096).contains(&status.metadata_limit)
    });

    // The committed offset keeps advancing. The hole map is left out for as long as it does not fit.
    for below in [3_000, 6_000, 9_000, 10_500] {
        world.hold(move |_, offset| offset >= below && pseudo_random_bit(offset));
        first.until("the released records are complete", |status| {
            count::at_least(status.partitions[0].base, below)
        });
        first
            .commit(STEP_TIMEOUT)
            .expect("commits succeed under the lower limit");
        assert!(
            world.committed()[0].offset >= below,
            "{:?}",
            world.committed_holes()
        );
    }
    world.until("all unblocked records", |seen| {
        let held = (10_500..RECORDS as i64)
            .filter(|&offset| pseudo_random_bit(offset))
            .count();
        count::exactly(seen.finished(), RECORDS - held)
    });
    first.until_completed(world.seen(|seen| seen.finished()));
    first
        .commit(STEP_TIMEOUT)
        .expect("commits succeed under the lower limit");
    let committed = world.committed();
    // A bitmap of 188 bytes, in whichever format the member uses after the rejections.
    let chars = String::from_utf8_lossy(&committed[0].metadata)
        .chars()
        .count();
    assert!(
        (100..=512).contains(&chars),
        "a map of 1,500 offsets fits: {chars} characters"
    );
    first.kill();

    world.release();
    let second = world.member("second").asynchronous(100).start();
    world.until_finished(RECORDS);
    second.end();
    let mut ran = world.seen(|seen| seen.started_by("second"));
    ran.sort_unstable();
    let held = (10_500..RECORDS as i64).filter(|&offset| pseudo_random_bit(offset));
    assert_eq!(ran, held.map(|offset| (0, offset)).collect::<Vec<_>>());

    let rules = Rules {
        maps_may_be_lost: true,
        ..CLEAN
    };
    world.verify(&rules);
    assert_eq!(world.committed_holes(), [(RECORDS as i64, 0)]);
    let longest = world.seen(|seen| {
        seen.commit_metadata()
            .map(|text| text.chars().count())
            .max()
    });
    assert!(
        longest <= Some(512),
        "the longest stored metadata: {longest:?}"
    );
}
