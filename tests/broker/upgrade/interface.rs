//! Runs earlier commands and the current one against the same group. The current one must keep the exit codes, JSON
//! fields, metric names and HTTP routes.

use std::collections::BTreeSet;
use std::path::Path;

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::command::{self, run_json_with};
use keyway_tests::http_process::HttpProcess;
use keyway_tests::released::{self, Release};
use keyway_tests::wait;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use serde_json::Value;

use super::{KEYS, STUCK_KEY_HANDLER, run_arguments, run_stuck};

/// Returns the path of each field, and its type unless it is null.
fn field_paths(path: &str, value: &Value) -> BTreeSet<String> {
    let typed = |kind| BTreeSet::from([format!("{path}: {kind}")]);
    let mut found = match value {
        Value::Object(object) => object
            .iter()
            .flat_map(|(name, value)| field_paths(&format!("{path}.{name}"), value))
            .collect(),
        Value::Array(array) => array
            .iter()
            .flat_map(|value| field_paths(&format!("{path}[]"), value))
            .collect(),
        Value::Null => BTreeSet::new(),
        Value::Bool(_) => typed("bool"),
        Value::Number(_) => typed("number"),
        Value::String(_) => typed("string"),
    };
    found.insert(path.to_owned());
    found
}

#[track_caller]
fn assert_backward_compatible(releases: &[&Release], describe: impl Fn(&Path) -> BTreeSet<String>) {
    let earlier = Vec::from_iter(releases.iter().map(|it| (it, describe(it.keyway()))));
    let after = describe(command::keyway());
    for (release, before) in earlier {
        assert!(before.len() > 5, "{release:?}: {before:?}");
        assert_eq!(&before - &after, BTreeSet::new(), "{release:?}");
    }
}

#[test]
#[ignore = "upgrade"]
fn tools_keep_their_json_and_metrics() {
    assert_tools_are_compatible(&[&released::LAST]);
}

/// Uses its own cluster, since `group list` shows every group. The first release writes the commits and dead letters.
fn assert_tools_are_compatible(releases: &[&Release]) {
    let cluster = Cluster::with(Config::default());
    let world = World::on(&cluster, 1, &[]);
    world.fill(10 * KEYS, KEYS);
    run_stuck(&world, releases[0].keyway());

    let (brokers, group, topic) = (cluster.bootstrap(), &world.group, &world.topic);
    for name in ["parked", "dead"] {
        cluster.create_topic(name, 1, &[]);
    }
    let failing = "--handler fail:1 --retry 1 --dead-letter dead --records 3";
    let failing = format!("run --brokers {brokers} --group other --topic {topic} {failing}");
    run_json_with(releases[0].keyway(), &Vec::from_iter(failing.split(' ')));

    // Without `--yes` these change nothing.
    for line in [
        "group list".to_owned(),
        format!("group inspect --group {group}"),
        format!("group reset --group {group} --to-latest"),
        format!("group scrub --group {group}"),
        format!("group complete --group {group} --record {topic}/0/0"),
        format!("group park --group {group} --to parked"),
        "dead-letters list --topic dead --summary".to_owned(),
        format!("config check --connect --group {group} --topic {topic} --handler noop"),
        format!("top --once --group {group}"),
    ] {
        let line = format!("{line} --json --brokers {brokers}");
        assert_backward_compatible(releases, |program| {
            let result = run_json_with(program, &Vec::from_iter(line.split(' ')));
            assert_eq!(result.code, 0, "{program:?} {line}: {result:?}");
            field_paths(&line, &result.json)
        });
    }

    assert_backward_compatible(releases, |program| {
        let serve = ["group", "serve", "--brokers", brokers, "--group", group];
        let served = HttpProcess::program(program, &serve);
        wait::until("the server is ready", WAIT_TIMEOUT, || {
            (status_of(&served, minreq::Method::Get, "/ready") == 200).then_some(())
        });
        let metrics = served.get("/metrics");
        let types = metrics.lines().filter(|line| line.starts_with("# TYPE"));
        let mut names = field_paths("/status", &served.status());
        names.extend(types.map(str::to_owned));
        names
    });
}

fn status_of(served: &HttpProcess, method: minreq::Method, path: &str) -> u16 {
    let request = minreq::Request::new(method, served.url() + path)
        .with_header("Authorization", format!("Bearer {TOKEN}"))
        .with_timeout(WAIT_TIMEOUT.as_secs());
    request.send().expect("a response").status_code
}

const TOKEN: &str = "a-token-only-for-this-test";

#[test]
#[ignore = "upgrade"]
fn member_keeps_its_routes() {
    assert_routes_are_compatible(&[&released::LAST]);
}

fn assert_routes_are_compatible(releases: &[&Release]) {
    let token = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&token, TOKEN).expect("a writable file");
    let token = token.path().to_str().expect("a UTF-8 path");
    assert_backward_compatible(releases, |program| {
        let world = World::new(1);
        world.fill(KEYS, KEYS);
        let options = [
            "--handler",
            STUCK_KEY_HANDLER,
            "--retry",
            "1h,1,1h,0",
            "--http-admin",
            token,
        ];
        let served = HttpProcess::program(program, &run_arguments(&world, &options));
        super::until_holes(&world, 1);
        wait::until("a ready member", WAIT_TIMEOUT, || {
            (status_of(&served, minreq::Method::Get, "/ready") == 200).then_some(())
        });
        let read = ["/", "/live", "/status", "/metrics", "/advice", "/nothing"];
        let change = [
            "/retry/TOPIC/0/1",
            "/give-up/TOPIC/7/0",
            "/pause?partition=TOPIC-0",
            "/resume",
            "/limits?concurrency=8&rate=50/s",
            "/stop",
        ];
        let read = read.map(|path| (minreq::Method::Get, path));
        let change = change.map(|path| (minreq::Method::Post, path));
        let outcome = |(method, path): (minreq::Method, &str)| {
            let status = status_of(&served, method, &path.replace("TOPIC", &world.topic));
            format!("{path} {status}")
        };
        read.into_iter().chain(change).map(outcome).collect()
    });
}
