//! `keyway group reset` on a real group: the next member runs exactly what the command predicted.

use keyway_tests::cluster::Record;
use keyway_tests::wait;
use keyway_tests::world::World;

use crate::STEP_TIMEOUT;
use crate::group::{group, partitions, stopped_with_holes_and_riders};

#[test]
fn reset_predicts_repeats_and_keeps_other_maps() {
    let world = stopped_with_holes_and_riders();
    let before = world.committed();
    for options in [&["--to-current", "--yes"][..], &["--to-earliest"]] {
        let done = group(&world, "reset", options);
        assert_eq!((done.code, &world.committed()), (0, &before), "{done:?}");
    }
    let scope = format!("{}:1", world.topic);
    let done = group(
        &world,
        "reset",
        &["--to-offset", "50", "--topic", &scope, "--yes"],
    );
    let [moved] = &partitions(&done)[..] else {
        panic!("{done:?}")
    };
    assert_eq!(
        [&moved["repeated"], &moved["skipped"], &moved["remaining"]],
        [49, 1, 50]
    );
    assert_eq!([&moved["map"], &moved["rider"]], ["removed"; 2]);

    let second = world.member("second").start();
    wait::until("all records are committed", STEP_TIMEOUT, || {
        world.has_committed(&[(100, 0); 2]).then_some(())
    });
    let live = group(&world, "reset", &["--to-earliest", "--yes"]);
    assert_eq!(live.json["error"]["name"], "group_live");
    second.end();
    let mut ran = world.seen(|seen| seen.started_by("second"));
    ran.sort_unstable();
    let expected = [(0, 13), (0, 57)]
        .into_iter()
        .chain((50..100).map(|offset| (1, offset)));
    assert_eq!(ran, expected.collect::<Vec<_>>());
}

#[test]
fn reset_to_the_committed_offset_replays_all() {
    let world = World::new(1);
    world.fill(10, 10);
    for target in ["--to-time=1h ago", "--to-earliest", "--to-offset=0"] {
        // Of offsets 0 to 9, only 0, 3 and 4 are incomplete.
        world
            .cluster
            .commit_as_other_program(&world.group, &world.topic, 0, 0, b"bAAK5gMA")
            .expect("the group has no members");
        let done = group(&world, "reset", &[target, "--yes"]);
        assert_eq!(partitions(&done)[0]["repeated"], 7, "{done:?}");
        assert_eq!(world.committed_holes(), [(0, 0)], "{target}");
    }
}

#[test]
fn reset_positions_a_new_group() {
    /// 2020-01-01T00:00:00Z.
    const FIRST_TIMESTAMP: i64 = 1_577_836_800_000;
    let world = World::with_topic(1, &[("retention.ms", "-1")]);
    world.produce((0..10).map(|minute| Record {
        timestamp: Some(FIRST_TIMESTAMP + minute * 60_000),
        ..Record::default()
    }));
    world.cluster.delete_records(&world.topic, 0, 2);
    let (missing, beyond) = (
        format!("--topic={}.no", world.topic),
        format!("--topic={}:1", world.topic),
    );
    for (option, name) in [
        ("--json", "nothing_committed"),
        (&missing, "no_such_topic"),
        (&beyond, "no_such_partition"),
    ] {
        let rejected = group(&world, "reset", &["--to-latest", "--yes", option]);
        assert_eq!(rejected.json["error"]["name"], name);
    }
    for (target, offset) in [
        ("--to-time=2020-01-01T00:04:30", 5),
        ("--to-latest", 10),
        ("--to-earliest", 2),
        ("--to-time=-1h", 10),
        ("--to-offset=0", 2),
    ] {
        let done = group(&world, "reset", &[target, "--topic", &world.topic, "--yes"]);
        assert_eq!(
            (done.code, world.committed_holes()),
            (0, vec![(offset, 0)]),
            "{done:?}"
        );
    }
}
