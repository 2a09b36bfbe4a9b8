//! Consumer lag and remaining records, as `keyway group inspect`, `list`, `serve` and `keyway top` report them for real
//! groups.

use std::io::Write;
use std::process::{Command, Stdio};

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::command::run_json;
use keyway_tests::http_process::HttpProcess;
use keyway_tests::proxy::simulated::SimulatedCluster;
use keyway_tests::wait;
use keyway_tests::world::World;
use serde_json::json;

use crate::STEP_TIMEOUT;
use crate::group::{group, partitions, stopped_with_holes_and_riders};

#[test]
fn remaining_matches_what_runs_next() {
    let world = World::new(3);
    let served = HttpProcess::start(world.cluster.bootstrap(), &["--group", &world.group]);
    let sum = |name| served.sum(name, &world.group);
    // One of the partition's hundred keys is stuck from its first record on.
    world.fill(3_000, 300);
    world.fail(|partition, offset| (partition, offset) == (1, 5));
    let first = world.member("first").start();
    world.until_finished(2_990);
    served.until_remaining(&world, 10);
    assert_eq!(
        (sum("committed_lag_offsets"), sum("members")),
        (Some(995), Some(1))
    );
    let troubled = group(&world, "inspect", &["--trouble", "--topic", &world.topic]);
    let [only] = &partitions(&troubled)[..] else {
        panic!("{troubled:?}")
    };
    assert_eq!(
        [&only["partition"], &only["remaining"], &only["lag"]],
        [1, 10, 995]
    );

    first.end();
    world.heal();
    // Delete two of the holes, and fill a new partition that has no commit.
    world.cluster.delete_records(&world.topic, 1, 200);
    world.cluster.add_partitions(&world.topic, 4);
    world.fill(40, 40);
    served.until_remaining(&world, 48);
    assert_eq!(sum("members"), Some(0));
    assert_valid_metrics(&served.get("/metrics"));
    let top = run_json(&[
        "top",
        "--json",
        "-b",
        world.cluster.bootstrap(),
        "-G",
        &world.group,
    ]);
    assert_eq!(
        top.json["sources"][0]["status"]["totals"]["remaining"], 48,
        "{top:?}"
    );
    assert_eq!(run_json(&["top", "--json", &served.address]).code, 0);

    let second = world.member("second").start();
    served.until_remaining(&world, 0);
    second.end();
    assert_eq!(world.seen(|seen| seen.started_by("second")).len(), 48);
    served.process.signal("TERM");
    assert!(served.process.join(STEP_TIMEOUT).success());
}

#[test]
fn inspect_lists_an_applications_stages() {
    let world = World::new(1);
    let named = |end| format!("{}{end}", world.group);
    let commit = |end| {
        let done = world
            .cluster
            .commit_as_other_program(&named(end), &world.topic, 0, 0, b"");
        done.expect("the group has no members");
    };
    [".totals", ".answers", ".eu.totals", "s.totals"]
        .into_iter()
        .for_each(commit);
    assert_eq!(
        group(&world, "inspect", &[]).json["stages"],
        json!([{"stage": "answers", "group": named(".answers")}, {"stage": "totals", "group": named(".totals")}])
    );
    commit("");
    assert_eq!(group(&world, "inspect", &[]).json.get("stages"), None);
}

/// This test uses its own cluster, since it lists all groups and pauses the broker.
#[test]
fn serve_finds_groups_and_survives_outage() {
    const ODD: &str = "a \"b\" \\ <c>";
    let cluster = Cluster::with(Config::default());
    let served = HttpProcess::start(
        cluster.bootstrap(),
        &["--timeout", "2s", "--max-groups", "2"],
    );
    let world = World::on(&cluster, 1, &[]);
    world.fill(120, 1);
    let commit = |group, text| {
        cluster
            .commit_as_other_program(group, &world.topic, 0, 100, text)
            .expect("the group has no members");
    };
    let until = |up, remaining| {
        wait::until(
            &format!("up = {up} and remaining_offsets = {remaining:?}"),
            STEP_TIMEOUT,
            || {
                let found = (
                    served.sum("up", "holes"),
                    served.sum("remaining_offsets", "holes"),
                );
                (found == (Some(up), remaining)).then_some(())
            },
        );
    };
    commit(ODD, b"");
    commit("holes", b"bAAK5gMA");
    let listed = run_json(&["group", "list", "--brokers", cluster.bootstrap()]);
    let row = |group, remaining, maps| {
        json!({"group": group, "state": "empty", "members": 0, "topics": [world.topic], "remaining": remaining, "lag": 20,
            "hole_maps": maps})
    };
    assert_eq!(
        (listed.code, listed.json),
        (0, json!({"groups": [row(ODD, 20, 0), row("holes", 13, 1)]}))
    );
    until(1, Some(13));
    commit("another", b"");
    wait::until("the --max-groups error", STEP_TIMEOUT, || {
        let status = served.status();
        (status["error"].as_str()?.contains("2 of 3") && status["groups"][0]["group"] == ODD)
            .then_some(())
    });
    assert_valid_metrics(&served.get("/metrics"));
    cluster.pause_node(1);
    until(0, None);
    cluster.resume_node(1);
    until(1, Some(13));
}

#[test]
fn list_reads_all_groups_with_one_client() {
    let world = stopped_with_holes_and_riders();
    let others = Vec::from_iter((0..20).map(|number| format!("{}-{number}", world.group)));
    for name in &others {
        let done = world
            .cluster
            .commit_as_other_program(name, &world.topic, 0, 1, b"\0\xff");
        done.expect("the group has no members");
    }
    let network = SimulatedCluster::start(world.cluster, 1);
    let listed = run_json(&["group", "list", "--brokers", &network.address()]);
    let rows = listed.json["groups"].as_array().expect("a list");
    for name in [&world.group, &others[0], &others[19]] {
        let row = rows
            .iter()
            .find(|row| row["group"] == **name)
            .expect("listed");
        let inspected = run_json(&[
            "group",
            "inspect",
            "-b",
            world.cluster.bootstrap(),
            "-G",
            name,
        ]);
        for field in ["remaining", "lag"] {
            assert_eq!(row[field], inspected.json[field], "{row}");
        }
    }
    assert!(network.usage().opened <= 4, "{:?}", network.usage());
}

#[test]
fn watch_shows_completed_record() {
    let world = stopped_with_holes_and_riders();
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let arguments = [
        "group",
        "inspect",
        "-b",
        world.cluster.bootstrap(),
        "--group",
        &world.group,
        "--watch",
        "0.1",
    ];
    let watch = keyway_tests::command::Running::logged(
        &arguments,
        log.reopen().expect("the log file reopens"),
    );
    let until = |remaining: &str| {
        wait::until(remaining, STEP_TIMEOUT, || {
            std::fs::read_to_string(log.path())
                .ok()?
                .contains(remaining)
                .then_some(())
        });
    };
    until(r#""remaining":4,"lag":174"#);
    group(
        &world,
        "complete",
        &["--record", &format!("{}/1/57", world.topic), "--yes"],
    );
    until(r#""remaining":3,"lag":174"#);
    watch.signal("INT");
    assert!(watch.join(STEP_TIMEOUT).success());
}

fn assert_valid_metrics(metrics: &str) {
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(Stdio::piped());
    let mut promtool = promtool
        .spawn()
        .expect("promtool (from Prometheus) is on the PATH");
    promtool
        .stdin
        .take()
        .expect("stdin is piped")
        .write_all(metrics.as_bytes())
        .expect("promtool reads its input");
    assert!(
        promtool.wait().expect("promtool exits").success(),
        "{metrics}"
    );
}
