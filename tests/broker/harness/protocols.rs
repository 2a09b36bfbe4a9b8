//! `KEYWAY_GROUP_PROTOCOL` applies to every kind of member. Only a real broker reports the protocol in use.

use std::env;

use keyway::{Keyway, Record, StartAt};
use keyway_tests::command::Running;
use keyway_tests::member_process::MemberProcess;
use keyway_tests::wait;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};

fn world_with_one_record() -> World<'static> {
    let world = World::new(1);
    world.fill(1, 1);
    world
}

/// Returns the group's protocol once a member has committed.
fn protocol_in_use(world: &World<'_>) -> String {
    wait::until("a commit", WAIT_TIMEOUT, || world.committed().pop());
    let used = world.cluster.group_type(&world.group);
    used.expect("a group with a commit exists")
}

/// Reads the variable independently of the code under test.
fn expected_protocol() -> String {
    let value = env::var("KEYWAY_GROUP_PROTOCOL").ok();
    let value = value.filter(|value| !value.is_empty());
    value.unwrap_or_else(|| "classic".to_owned())
}

#[test]
fn world_member_uses_the_default() {
    let world = world_with_one_record();
    let member = world.member("m").property("session.timeout.ms", "20000");
    let _member = member.start();
    assert_eq!(protocol_in_use(&world), expected_protocol());
}

#[test]
fn plain_builder_uses_the_default() {
    let world = world_with_one_record();
    let builder = Keyway::builder(world.cluster.client())
        .group(&world.group)
        .topics([&world.topic])
        .start_at(StartAt::Earliest)
        .handler(|_: &Record| ());
    let _engine = builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    assert_eq!(protocol_in_use(&world), expected_protocol());
}

#[test]
fn command_uses_the_default() {
    let world = world_with_one_record();
    let arguments = [
        &[
            "run",
            "--handler=noop",
            "--brokers",
            world.cluster.bootstrap(),
        ][..],
        &["--group", &world.group, "--topic", &world.topic],
        &[
            "-X",
            "session.timeout.ms=20000",
            "-Xheartbeat.interval.ms=500",
        ],
    ];
    let _running = Running::start(&arguments.concat());
    assert_eq!(protocol_in_use(&world), expected_protocol());
}

#[test]
fn member_process_uses_the_default() {
    let world = world_with_one_record();
    let _member = MemberProcess::start(&[
        format!("brokers={}", world.cluster.bootstrap()),
        format!("group={}", world.group),
        format!("topic={}", world.topic),
    ]);
    assert_eq!(protocol_in_use(&world), expected_protocol());
}

#[test]
fn explicit_protocol_wins() {
    for (protocol, name) in [
        (Protocol::Cooperative, "classic"),
        (Protocol::Consumer, "consumer"),
    ] {
        let world = world_with_one_record();
        let _member = world.member("m").protocol(protocol).start();
        assert_eq!(protocol_in_use(&world), name);
    }
}
