//! Which members can join a live group, and whether `keyway config check --connect` predicts it.

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::world::Protocol::{self, Consumer, Cooperative, Range};
use keyway_tests::world::{CLEAN, Member, World};

use crate::config_check::failures;

fn check(world: &World<'_>, protocol: Protocol) -> String {
    let property = match protocol {
        Range => "-Xgroup.protocol=classic",
        Cooperative => {
            "-Xpartition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor"
        }
        Consumer => "-Xgroup.protocol=consumer",
    };
    failures(world, &[property])
}

/// Returns a group that has rebalanced, with its two members.
fn live_group(protocol: Protocol) -> (World<'static>, [Member; 2]) {
    let world = World::new(6);
    let members = [("first", 6), ("second", 3)].map(|(name, partitions)| {
        let member = world.member(name).protocol(protocol).start();
        member.until_assigned(partitions);
        member
    });
    members[0].until_assigned(3);
    (world, members)
}

fn assert_joins(group: Protocol, member: Protocol) {
    let (world, _members) = live_group(group);
    assert_eq!(check(&world, member), "");
    world
        .member("new")
        .protocol(member)
        .start()
        .until_assigned(2);
}

/// Asserts that the check and the member both fail with `remedy`, until the group has stopped.
fn assert_needs_stop(group: Protocol, member: Protocol, remedy: &str) {
    let (world, members) = live_group(group);
    world.fill(30, 30);
    world.until_committed(30);
    let start = |name| world.member(name).protocol(member).start();
    for error in [
        start("rejected").join_failed().to_string(),
        check(&world, member),
    ] {
        assert!(error.contains(remedy), "{error}");
    }
    assert_eq!(check(&world, group), "");

    for member in members {
        member.end();
    }
    assert_eq!(check(&world, member), "");
    world.fill(30, 30);
    let new = start("new");
    world.until_finished(60);
    new.end();
    assert_eq!(world.verify(&CLEAN).repeated, 0);
}

#[test]
fn eager_to_cooperative_needs_a_stop() {
    assert_needs_stop(Range, Cooperative, "partition.assignment.strategy");
}

#[test]
fn cooperative_to_eager_needs_a_stop() {
    assert_needs_stop(Cooperative, Range, "partition.assignment.strategy");
}

#[test]
fn cooperative_to_consumer_needs_a_stop() {
    assert_needs_stop(Cooperative, Consumer, "stop all members");
}

#[test]
fn consumer_joins_eager_group() {
    assert_joins(Range, Consumer);
}

#[test]
fn eager_joins_consumer_group() {
    assert_joins(Consumer, Range);
}

#[test]
#[ignore = "brokers"]
fn classic_only_broker_names_the_remedy() {
    let properties = &[("group.coordinator.rebalance.protocols", "classic")];
    let cluster = Cluster::with(Config {
        properties,
        ..Config::default()
    });
    let world = World::on(&cluster, 1, &[]);
    let error = world
        .member("new")
        .protocol(Consumer)
        .start()
        .join_failed()
        .to_string();
    assert!(error.contains("Kafka 4.0"), "{error}");
}
