//! `keyway config check --connect` against a real cluster with authentication and ACLs.

use keyway_tests::cluster::{READER, Resource};
use keyway_tests::command::run_json;
use keyway_tests::wait;
use keyway_tests::world::WAIT_TIMEOUT;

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
