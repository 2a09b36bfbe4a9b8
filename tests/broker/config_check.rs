//! `keyway config check --connect`, in a cluster whose clients have to log in.

use keyway_tests::cluster::{READER, Resource};
use keyway_tests::command::answer;
use keyway_tests::wait;
use keyway_tests::world::PATIENCE;

use crate::rights::cluster;

/// Returns the exit code, and the results in their order.
fn check(options: &str) -> (i32, String) {
    let user = READER
        .map(|(name, value)| format!("-X{name}={value}"))
        .join(" ");
    let line = format!(
        "config check --connect --json --brokers {} {user} {options}",
        cluster().bootstrap()
    );
    let answered = answer(&line.split(' ').collect::<Vec<_>>());
    eprintln!("{}", answered.json);
    let checks = answered.json["checks"].as_array().expect("checks").iter();
    let results: Vec<_> = checks
        .filter_map(|check| check["result"].as_str())
        .collect();
    (answered.code, results.join(" "))
}

fn topic(max_message_bytes: &str) -> String {
    let topic = cluster().unique("checked");
    cluster().create_topic(&topic, 1, &[("max.message.bytes", max_message_bytes)]);
    topic
}

#[test]
fn credentials_and_each_right_are_checked() {
    let (orders, dead, group) = (topic("1000"), topic("1000"), cluster().unique("checked"));
    let run = format!("--group {group} --topic {orders} --dead-letter {dead}");
    assert_eq!(
        check(&format!("{run} -Xsasl.password=wrong")),
        (1, "ok failed".into())
    );
    assert_eq!(check(&run), (1, "ok ok failed failed failed".into()));
    for resource in [
        Resource::Topic(&orders),
        Resource::Topic(&dead),
        Resource::Group(&group),
    ] {
        cluster().grant(resource);
    }
    // The reader may still not write dead letters, nor see the settings of topics.
    wait::until("the rights", PATIENCE, || {
        (check(&run) == (1, "ok ok ok failed unsure ok".into())).then_some(())
    });
}

#[test]
fn missing_topics_and_a_small_one_for_dead_letters_are_found() {
    let (small, large, missing) = (topic("1000"), topic("2000"), cluster().unique("missing"));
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
        // The check before has not created it.
        (format!("-t ^{missing}"), 1, "ok ok failed ok"),
    ] {
        let checked = check(&format!("-Xsasl.username=admin --group checked {options}"));
        assert_eq!(checked, (code, results.into()), "{options}");
    }
}
