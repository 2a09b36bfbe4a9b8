//! A compact hole map whose commit has no leader epoch, as MirrorMaker 2 copies it if the offset stays the same.

use std::time::Duration;

use keyway::{Builder, CommitMode, StopReason};
use keyway_offsets::text::Alphabet;
use keyway_offsets::{HoleMap, Limits, Offset, OffsetRange};
use keyway_rider::{CommitMap, MapFormat, Offer, RiderBytes};
use keyway_tests::command::{JsonOutput, run_json};
use keyway_tests::wait;
use keyway_tests::world::{WAIT_TIMEOUT, World};

use crate::group::group;
use crate::park::retry_topic;

fn transactional(builder: Builder) -> Builder {
    builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
}

/// Returns ten records, and a commit of offset 0 with this metadata and no leader epoch.
fn without_epoch(metadata: &str) -> World<'static> {
    let world = World::new(1);
    world.fill(10, 10);
    let (group, topic) = (&world.group, &world.topic);
    let committed = world
        .cluster
        .commit_as_other_program(group, topic, 0, 0, metadata.as_bytes());
    committed.expect("the group has no members");
    world
}

/// Returns a map in which offsets 1 to 8 are complete.
fn map_in(format: MapFormat) -> String {
    let map = HoleMap::new(Offset::ZERO, 8, [OffsetRange::single(Offset::ZERO)]);
    let map = CommitMap::in_format(format, &map.expect("a map"), &Limits::default());
    map.with(&Offer::Nothing).text
}

/// Runs a member to the end of the log, and returns the number of its records.
fn run_to_end(world: &World<'_>, configure: fn(Builder) -> Builder) -> u64 {
    let member = world.member("last").with(configure).start();
    wait::until("a commit of the log end", WAIT_TIMEOUT, || {
        world.has_committed(&[(10, 0)]).then_some(())
    });
    member.end().records
}

fn run_command(world: &World<'_>, verb: &[&str], more: &[&str]) -> JsonOutput {
    let (group, topic) = (&*world.group, &*world.topic);
    let target = [
        "--brokers",
        world.cluster.bootstrap(),
        "--group",
        group,
        "--topic",
        topic,
    ];
    run_json(&[verb, &target, &["--handler", "noop"], more].concat())
}

#[test]
fn member_discards_a_copied_map() {
    let world = without_epoch(&map_in(MapFormat::Compact));
    assert_eq!(run_to_end(&world, |builder| builder), 10);
}

#[test]
fn command_discards_a_copied_map() {
    let world = without_epoch(&map_in(MapFormat::Compact));
    let checked = run_command(
        &world,
        &["config", "check"],
        &["--json", "--connect", "--exactly-once"],
    );
    assert!(
        checked.json.to_string().contains("no_leader_epoch"),
        "{checked:?}"
    );
    let ran = run_command(&world, &["run"], &["--json", "--until-end"]);
    assert_eq!(ran.json["records"], 10, "{ran:?}");
}

#[test]
fn transactions_stop_at_a_copied_map() {
    let world = without_epoch(&map_in(MapFormat::Compact));
    let stop = world.member("m").with(transactional).start().join_failed();
    let is_copy = matches!(
        stop,
        StopReason::BadMetadata {
            reason: "no_leader_epoch",
            ..
        }
    );
    assert!(is_copy, "{stop}");
}

#[test]
fn tools_leave_a_copied_map_alone() {
    let world = without_epoch(&map_in(MapFormat::Compact));
    let (before, retry) = (world.committed(), retry_topic(&world, &[]));
    let record = format!("{}/0/9", world.topic);
    for (verb, arguments) in [
        ("complete", &["--yes", "--record", &record][..]),
        ("park", &["--yes", "--to", &retry]),
        ("scrub", &["--yes"]),
    ] {
        let result = group(&world, verb, arguments);
        assert_eq!(result.code, 1, "{result:?}");
        assert!(
            result.json.to_string().contains("no_leader_epoch"),
            "{result:?}"
        );
        assert_eq!(world.committed(), before, "{verb}");
    }
    assert_eq!(group(&world, "scrub", &["--all", "--yes"]).code, 0);
    assert_eq!(run_to_end(&world, transactional), 10);
}

/// A partition's first commit has no leader epoch, and with a rider it is in the compact format.
#[test]
fn complete_adds_a_leader_epoch() {
    let rider = Offer::Rider(RiderBytes::new(b"rider".to_vec()).expect("a rider"));
    let caught_up = HoleMap::caught_up(Offset::ZERO);
    let first = CommitMap::compact(&caught_up, &Limits::default(), None);
    let world = without_epoch(&first.with(&rider).text);
    let record = format!("{}/0/5", world.topic);
    let completed = group(&world, "complete", &["--yes", "--record", &record]);
    assert_eq!(completed.code, 0, "{completed:?}");
    assert_eq!(world.committed()[0].leader_epoch, Some(0));
    assert_eq!(run_to_end(&world, transactional), 9);
}

/// The first member converts Java's map before it has read a record.
#[test]
fn converted_map_gets_a_leader_epoch() {
    let world = without_epoch(&map_in(MapFormat::Java));
    let first = world.member("first").with(|builder| {
        builder
            .rider(|_| Some(b"rider".to_vec()))
            .rider_refresh(Duration::from_millis(10))
            .prepare(|_, preparation| std::mem::forget(preparation))
    });
    let first = first.start();
    let converted = wait::until("a compact map", WAIT_TIMEOUT, || {
        let commit = world.committed().pop()?;
        (Alphabet::of(&commit.metadata) == Alphabet::Dense).then_some(commit)
    });
    assert_eq!(converted.leader_epoch, Some(0));
    assert_eq!(first.end().records, 0);
    assert_eq!(run_to_end(&world, transactional), 2);
}
