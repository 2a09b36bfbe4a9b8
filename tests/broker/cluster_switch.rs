//! The bootstrap address moves to a mirror with the same records and committed offsets.

use std::time::Duration;

use keyway::CommitMode;
use keyway_tests::cluster::Cluster;
use keyway_tests::proxy::simulated::SimulatedCluster;
use keyway_tests::wait;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};

const RECORDS: usize = 20;

fn switch(protocol: Protocol, is_transactional: bool) {
    let (world, mirror) = (World::new(1), Cluster::strict());
    mirror.create_topic(&world.topic, 1, &[]);
    let fill_mirror = || {
        mirror.produce(
            &world.topic,
            (0..RECORDS).map(|_| (Some(0), Some("k"), "v")),
        )
    };
    fill_mirror();
    mirror
        .commit_as_other_program(&world.group, &world.topic, 0, RECORDS as i64, b"")
        .expect("the group is empty");
    let address = SimulatedCluster::start(world.cluster, 1);
    let start = |name| {
        let member = world.member(name).protocol(protocol);
        let member = member.property("bootstrap.servers", &address.address());
        let mode = CommitMode::Transactional(Duration::from_millis(100));
        member
            .with(move |it| {
                if is_transactional {
                    it.commit_mode(mode)
                } else {
                    it
                }
            })
            .start()
    };
    let member = start("before");
    world.fill(RECORDS / 2, 1);
    world.until_committed(RECORDS / 2);
    // A reconnect to the same cluster stops nothing.
    address.switch_to(world.cluster);
    world.fill(RECORDS / 2, 1);
    world.until_committed(RECORDS);
    member.until("a topic id", |status| {
        status.partitions.iter().any(|part| part.identified)
    });
    let starts = || world.seen(|seen| seen.started_by("before").len());
    let before = starts();

    address.switch_to(mirror);
    let ended = wait::until("the member stops", WAIT_TIMEOUT, || {
        let ended = member.ended();
        assert_eq!(starts(), before, "{protocol}: committed records ran again");
        ended
    });
    let reason = ended.expect_err("a stop reason").to_string();
    // A heartbeat can reach the mirror before the first Metadata request.
    let is_unknown_group =
        protocol == Protocol::Consumer && reason.contains("group id does not exist");
    assert!(
        is_unknown_group || reason.contains("cluster id has changed"),
        "{reason}"
    );

    fill_mirror();
    let member = start("after");
    world.until_finished(2 * RECORDS);
    member.end();
    let started = world.seen(|seen| seen.started_by("after"));
    assert_eq!(started.iter().min(), Some(&(0, RECORDS as i64)));
}

#[test]
#[ignore = "brokers"]
fn switch_to_mirror_repeats_nothing() {
    std::thread::scope(|scope| {
        for protocol in Protocol::ALL {
            for is_transactional in [false, true] {
                scope.spawn(move || switch(protocol, is_transactional));
            }
        }
    });
}

/// The protocol allows that, and librdkafka's `DescribeCluster` crashes on it.
#[test]
fn null_cluster_id_stops_nothing() {
    crate::in_parallel(crate::COMMIT_MODES, |mode| {
        let world = World::new(1);
        let address = SimulatedCluster::start(world.cluster, 1);
        address.omit_cluster_id();
        world.fill(RECORDS, 1);
        let member = world
            .member("member")
            .property("bootstrap.servers", &address.address());
        let member = member.with(move |it| it.commit_mode(mode)).start();
        world.until_committed(RECORDS);
        member.end();
    });
}
