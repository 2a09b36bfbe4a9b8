//! `keyway config check --connect` against a real cluster with authentication and ACLs.

use std::time::Duration;

use keyway::CommitMode;
use keyway_tests::cluster::{READER, Resource};
use keyway_tests::command::run_json;
use keyway_tests::wait;
use keyway_tests::world::{WAIT_TIMEOUT, World};

use crate::acls::cluster;

/// Returns the exit code and each check's result, in order.
fn run_config_check(options: &str) -> (i32, String) {
    let user = READER
        .map(|(name, value)| format!("-X{name}={value}"))
        .join(" ");
    let line = format!(
        "config check --connect --json --handler noop --brokers {} {user} {options}",
        cluster().bootstrap()
    );
    let result = run_json(&line.split(' ').collect::<Vec<_>>());
    eprintln!("{}", result.json);
    let checks = result.json["checks"].as_array().expect("checks").iter();
    let results: Vec<_> = checks
        .filter_map(|check| check["result"].as_str())
        .collect();
    (result.code, results.join(" "))
}

/// Returns the details of the checks that fail for a member of the world's group.
pub(crate) fn failures(world: &World<'_>, options: &[&str]) -> String {
    let line = format!(
        "config check --connect --json --timeout 60s --handler noop --brokers {} --group {} --topic {}",
        world.cluster.bootstrap(),
        world.group,
        world.topic
    );
    let result = run_json(&[&Vec::from_iter(line.split(' ')), options].concat());
    let checks = result.json["checks"].as_array().expect("checks").iter();
    let failed = checks.filter(|check| check["result"] == "failed");
    let details = String::from_iter(failed.filter_map(|check| check["detail"].as_str()));
    assert_eq!(result.code, i32::from(!details.is_empty()), "{result:?}");
    details
}

fn create_topic(max_message_bytes: &str) -> String {
    let topic = cluster().unique("checked");
    cluster().create_topic(&topic, 1, &[("max.message.bytes", max_message_bytes)]);
    topic
}

#[test]
fn checks_credentials_and_each_acl() {
    let (orders, dead, group) = (
        create_topic("1000"),
        create_topic("1000"),
        cluster().unique("checked"),
    );
    let run = format!("--group {group} --topic {orders} --dead-letter {dead}");
    assert_eq!(
        run_config_check(&format!("{run} -Xsasl.password=wrong")),
        (1, "ok failed".into())
    );
    assert_eq!(
        run_config_check(&run),
        (1, "ok ok failed failed failed".into())
    );
    for resource in [
        Resource::Topic(&orders),
        Resource::Topic(&dead),
        Resource::Group(&group),
    ] {
        cluster().grant(resource);
    }
    // The reader still can't write dead letters, or describe topic configs for their size and for key isolation.
    wait::until("the ACLs take effect", WAIT_TIMEOUT, || {
        (run_config_check(&run) == (1, "ok ok ok failed unsure unsure ok".into())).then_some(())
    });
}

#[test]
fn finds_missing_topics_and_small_dlq() {
    let (small, large, missing) = (
        create_topic("1000"),
        create_topic("2000"),
        cluster().unique("missing"),
    );
    for (options, code, results) in [
        (
            format!("-t ^{small}$ --dead-letter {large}"),
            0,
            "ok ok ok ok ok ok",
        ),
        (
            format!("-t {large} --dead-letter {small}"),
            1,
            "ok ok ok ok failed ok",
        ),
        (
            format!("-t {small} --output {missing}"),
            1,
            "ok ok ok failed ok",
        ),
        // Three more checks: the transactional id, fencing, and offset metadata.
        (
            format!("-t {small} --exactly-once"),
            0,
            "ok ok ok ok unsure ok unsure",
        ),
        // The earlier check must not have created the topic.
        (format!("-t ^{missing}"), 1, "ok ok failed ok"),
    ] {
        let checked = run_config_check(&format!(
            "-Xsasl.username=admin --timeout 60s --group checked {options}"
        ));
        assert_eq!(checked, (code, results.into()), "{options}");
    }
}

#[test]
fn finds_metadata_that_stops_exactly_once() {
    // franz-go commits its member id. The other commit is past the log end.
    for (offset, metadata) in [(3, "kgo-5f0c1b9e-7d52-4c1a-9a55-0e6f3b1d2c47"), (99, "")] {
        let world = World::new(2);
        world.fill(20, 20);
        world
            .cluster
            .commit_as_other_program(&world.group, &world.topic, 1, offset, metadata.as_bytes())
            .expect("the group has no members");
        let failed = failures(&world, &["--exactly-once"]);
        assert!(failed.contains("keyway group scrub --all"), "{failed}");
        assert_eq!(failed.contains("keyway group reset"), metadata.is_empty());
        assert_eq!(failures(&world, &[]), "");
        let mut other_topic = World::new(1);
        other_topic.group.clone_from(&world.group);
        assert_eq!(failures(&other_topic, &["--exactly-once"]), "");

        let mode = CommitMode::Transactional(Duration::from_millis(100));
        let member = world
            .member("m")
            .with(move |builder| builder.commit_mode(mode));
        let reason = member.start().join_failed().to_string();
        assert!(failed.contains(&reason), "{failed}\n{reason}");
    }
}

#[test]
fn own_hole_map_passes() {
    let world = World::new(1);
    world.fill(10, 10);
    world.fail(|_, offset| offset == 3);
    let _member = world.member("m").start();
    world.until_committed(9);
    assert_eq!(failures(&world, &["--exactly-once"]), "");
}
