//! `keyway group reset`: the next member runs what the command has announced.

use keyway_tests::cluster::Record;
use keyway_tests::wait;
use keyway_tests::world::World;

use crate::SOON;
use crate::group::{group, partitions, stopped_with_holes_and_riders};

#[test]
fn a_map_stays_with_its_offset_and_what_runs_again_is_announced() {
    let world = stopped_with_holes_and_riders();
    let before = world.committed();
    for options in [
        &["--to-current", "--yes"][..],
        &["--to-offset", "13", "--yes"],
        &["--to-earliest"],
    ] {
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
    wait::until("the end", SOON, || {
        (world.committed_holes() == [(100, 0); 2]).then_some(())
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
fn a_new_group_is_placed_by_time_offset_or_either_end() {
    /// 2020-01-01T00:00:00Z.
    const BEGUN: i64 = 1_577_836_800_000;
    let world = World::with_topic(1, &[("retention.ms", "-1")]);
    world.produce((0..10).map(|minute| Record {
        timestamp: Some(BEGUN + minute * 60_000),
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
        let refused = group(&world, "reset", &["--to-latest", "--yes", option]);
        assert_eq!(refused.json["error"]["name"], name);
    }
    for (place, offset) in [
        ("--to-time=2020-01-01T00:04:30", 5),
        ("--to-latest", 10),
        ("--to-earliest", 2),
        ("--to-time=-1h", 10),
        ("--to-offset=0", 2),
    ] {
        let done = group(&world, "reset", &[place, "--topic", &world.topic, "--yes"]);
        assert_eq!(
            (done.code, world.committed_holes()),
            (0, vec![(offset, 0)]),
            "{done:?}"
        );
    }
}
