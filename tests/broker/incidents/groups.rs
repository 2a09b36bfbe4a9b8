//! The incidents of a whole group, on a real broker and the wall clock.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::command::run_json;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use serde_json::{Value, json};

use super::{Expected, assert_tools_agree, top};
use crate::group::{group, partitions};

/// A stall and a trend both take a minute to show.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(180);

fn serve(world: &World<'_>) -> HttpProcess {
    let brokers = world.cluster.bootstrap();
    HttpProcess::command(&[
        "group",
        "serve",
        "--brokers",
        brokers,
        "--every=2s",
        "--timeout=60s",
        "--group",
        &world.group,
    ])
}

/// Waits for a verdict with this cause, and returns it.
fn until_cause(served: &HttpProcess, cause: &str) -> Value {
    let mut verdict = Value::Null;
    let found = wait::try_until(VERDICT_TIMEOUT, || {
        verdict = served.status()["groups"][0]["verdict"].clone();
        (verdict["cause"] == cause).then_some(())
    });
    assert!(found.is_some(), "{verdict}");
    verdict
}

#[test]
#[ignore = "brokers"]
fn outage_is_red_and_offers_no_command() {
    let world = World::new(3);
    let member = world.member("only").start();
    world.fill(30, 30);
    world.until_committed(30);
    world.fail(|_, _| true);
    world.fill(300, 30);
    let served = serve(&world);
    let verdict = until_cause(&served, "no_progress");
    assert_eq!(served.sum("severity", &world.group), Some(2));
    let words = &["Nothing is being processed", "Remaining: 300 records"];
    let browser = assert_tools_agree(
        "group-outage",
        &served.url(),
        &verdict,
        &Expected {
            level: "bad",
            cause: "no_progress",
            words,
        },
    );
    assert_eq!(
        (browser.count("article"), browser.count(".command")),
        (1, 0)
    );
    member.end();
}

#[test]
#[ignore = "brokers"]
fn growing_backlog_shows_its_trend() {
    let world = World::new(1);
    world.work(Duration::from_millis(200));
    world.fill(2_000, 1);
    let member = world.member("only").start();
    let served = serve(&world);
    // Each time the member has finished 10 records, 40 more arrive.
    let mut batches = 0;
    let verdict = wait::until("a growing backlog", VERDICT_TIMEOUT, || {
        if world.seen(|seen| seen.finished()) >= 10 * batches {
            world.fill(40, 1);
            batches += 1;
        }
        Some(served.status()["groups"][0]["verdict"].clone())
            .filter(|verdict| verdict["cause"] == "falls_behind")
    });
    // The wording of the trend depends on whether records still arrive when the page is read.
    assert!(verdict.to_string().contains("grows by"), "{verdict}");
    assert!(verdict.to_string().contains("it would take"), "{verdict}");
    assert_tools_agree(
        "group-backlog",
        &served.url(),
        &verdict,
        &Expected {
            level: "warn",
            cause: "falls_behind",
            words: &["The backlog"],
        },
    );
    world.work(Duration::ZERO);
    member.end();
}

#[test]
#[ignore = "brokers"]
fn stuck_key_is_traced_to_its_member() {
    let world = World::new(6);
    world.fail(|partition, offset| (partition, offset) == (4, 5));
    let members =
        ["one", "two", "three"].map(|name| world.member(name).property("client.id", name).start());
    wait::until("two partitions each", WAIT_TIMEOUT, || {
        members
            .iter()
            .all(|member| world.seen(|seen| count::exactly(seen.held_by(member.name()).len(), 2)))
            .then_some(())
    });
    world.fill(600, 600);
    world.until_finished(599);
    let (owner, other): (Vec<_>, Vec<_>) = members
        .iter()
        .partition(|member| world.seen(|seen| seen.held_by(member.name()).contains(&4)));
    let owner = owner[0].name();

    let stuck = wait::until("one partition with trouble", WAIT_TIMEOUT, || {
        let inspected = group(&world, "inspect", &["--trouble"]);
        let [only] = &partitions(&inspected)[..] else {
            return None;
        };
        Some(only.clone()).filter(|only| only["remaining"] == 1)
    });
    assert_eq!(
        (&stuck["partition"], &stuck["member"]["client_id"]),
        (&json!(4), &json!(owner))
    );
    let host = stuck["member"]["host"].as_str().expect("a host");
    assert!(host.parse::<std::net::IpAddr>().is_ok(), "{host}");

    wait::until("the other member's share", WAIT_TIMEOUT, || {
        let status = other[0].answer("GET", "/status").body;
        status
            .contains("It has 2 of the group's 6 partitions")
            .then_some(())
    });
    let served = serve(&world);
    let verdict = until_cause(&served, "commit_stands");
    assert!(top(&served.url()).contains(&format!("on {owner} at {host}")));
    let browser = assert_tools_agree(
        "group-stuck-key",
        &served.url(),
        &verdict,
        &Expected {
            level: "warn",
            cause: "commit_stands",
            words: &["-4 at offset 5"],
        },
    );
    browser.until_shown("#troubles", &format!("{owner} at {host}"));
    assert_eq!(browser.count(".command"), 0);
    world.heal();
    for member in members {
        member.end();
    }
}

#[test]
#[ignore = "brokers"]
fn records_within_the_delay_are_not_due() {
    let world = World::new(1);
    let reset = group(
        &world,
        "reset",
        &["--topic", &world.topic, "--to-earliest", "--yes"],
    );
    assert_eq!(reset.code, 0, "{reset:?}");
    world.fill(50, 10);
    for (delay, level) in [
        (format!("{}=1h", world.group), "good"),
        ("other=1h".to_owned(), "warn"),
        ("1ms".to_owned(), "warn"),
    ] {
        let brokers = world.cluster.bootstrap();
        let served = HttpProcess::command(&[
            "group",
            "serve",
            "--brokers",
            brokers,
            "--timeout=60s",
            "--group",
            &world.group,
            "--delay",
            &delay,
        ]);
        assert_eq!(until_cause(&served, "stopped")["level"], level, "{delay}");
    }
}

#[test]
#[ignore = "brokers"]
fn left_topic_is_not_counted() {
    let world = World::new(1);
    let (cluster, left) = (world.cluster, world.cluster.unique("left"));
    cluster.create_topic(&left, 1, &[]);
    cluster.produce(&left, vec![(None, Some("key"), "value"); 50]);
    let reset = group(
        &world,
        "reset",
        &["--topic", &left, "--to-earliest", "--yes"],
    );
    assert_eq!(reset.code, 0, "{reset:?}");
    let served = serve(&world);
    served.until_remaining(&world, 50);

    let member = world.member("only").start();
    world.fill(10, 10);
    world.until_committed(10);
    served.until_remaining(&world, 0);
    assert_eq!(
        group(&world, "inspect", &[]).json["left_topics"],
        json!([left])
    );

    // An autoscaler that has scaled to zero must not see the topic again.
    member.end();
    assert_eq!(until_cause(&served, "stopped")["level"], "good");
}

#[test]
#[ignore = "brokers"]
fn tools_read_the_file_of_the_service() {
    let world = World::new(1);
    let dead = world.cluster.unique("dead");
    world.cluster.create_topic(&dead, 1, &[]);
    world.fill(3, 3);
    let file = tempfile::NamedTempFile::new().expect("a file");
    let (brokers, group, topic) = (world.cluster.bootstrap(), &world.group, &world.topic);
    let text = format!(
        "brokers = {brokers:?}\ngroup = {group:?}\ntopics = [{topic:?}]\nhandler = 'fail:1'\nretry = '1'\ndead-letter = {dead:?}\n"
    );
    fs::write(&file, text).expect("the file is writable");
    let run = |line: &str| {
        let arguments = line
            .split(' ')
            .chain(["--file", file.path().to_str().expect("text")]);
        let output = run_json(&Vec::from_iter(arguments));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.json
    };
    run("run --records 3");
    assert_eq!(run("group inspect")["group"], *group);
    assert_eq!(run("top --json")["sources"][0]["status"]["group"], *group);
    assert_eq!(
        run("dead-letters list")["letters"].as_array().map(Vec::len),
        Some(3)
    );
    assert_eq!(
        run("dead-letters replay")["group"],
        format!("keyway-replay.{dead}")
    );
}

/// Returns the bytes that `group serve` exchanges with the brokers in one poll of one group, on average. The start is
/// left out: each client lists the cluster once, to find its coordinator.
fn bytes_per_poll(cluster: &Cluster, groups: usize) -> usize {
    let program = keyway_tests::command::keyway().to_str().expect("text");
    let arguments = [
        "RUST_LOG=debug",
        program,
        "group",
        "serve",
        "--brokers",
        cluster.bootstrap(),
        "--every=1s",
        "--timeout=60s",
        "-Xdebug=protocol",
    ];
    let served = HttpProcess::program(Path::new("env"), &arguments);
    wait::until("the first poll of each group", VERDICT_TIMEOUT, || {
        (served.status()["ready"] == true).then_some(())
    });
    let start = served.log().len();
    // Each poll lists offsets twice: the log starts and the log ends.
    let (steady, polls) = wait::until("three more polls of each group", VERDICT_TIMEOUT, || {
        let steady = served.log().split_off(start);
        let polls = steady.matches("Received ListOffsetsResponse").count() / 2;
        count::at_least(polls, 3 * groups).then_some((steady, polls))
    });
    let size = |line: &str| {
        line.split_once(" bytes")?
            .0
            .rsplit(' ')
            .next()?
            .parse::<usize>()
            .ok()
    };
    steady.lines().filter_map(size).sum::<usize>() / polls
}

/// `KEYWAY_SERVE_SCALE=100` gives 100 groups and 5,000 other partitions.
#[test]
#[ignore = "brokers"]
fn cost_of_serve_follows_the_groups_partitions() {
    let groups = env::var("KEYWAY_SERVE_SCALE").map_or(4, |scale| scale.parse().expect("a number"));
    let cluster = Cluster::with(Config::default());
    cluster.create_topic("own", 2, &[]);
    for number in 0..groups {
        let reset = crate::group::group_of(
            &cluster,
            &format!("group-{number}"),
            "reset",
            &["--topic=own", "--to-earliest", "--yes"],
        );
        assert_eq!(reset.code, 0, "{reset:?}");
    }
    let before = bytes_per_poll(&cluster, groups);
    for number in 0..groups {
        cluster.create_topic(&format!("other-{number}"), 50, &[]);
    }
    let after = bytes_per_poll(&cluster, groups);
    println!(
        "{groups} groups: {before} bytes per poll, and {after} beside {} other partitions",
        50 * groups
    );
    assert!(
        before > 0 && after < before * 3 / 2,
        "{before} bytes, then {after}"
    );
}
