//! The offsets that are left for a group, as `keyway group inspect`, `list`, `serve` and `keyway top` tell them.

use std::io::Write;
use std::process::{Command, Stdio};

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::command::answer;
use keyway_tests::served::Served;
use keyway_tests::wait;
use keyway_tests::world::World;
use serde_json::json;

use crate::SOON;
use crate::group::{group, partitions, stopped_with_holes_and_riders};

#[test]
fn what_is_left_for_a_live_and_a_stopped_group_is_what_then_runs() {
    let world = World::new(3);
    let served = Served::start(world.cluster.bootstrap(), &["--group", &world.group]);
    let sum = |name| served.sum(name, &world.group);
    // One key of a hundred is stuck from its first record on.
    world.fill(3_000, 300);
    world.fail(|partition, offset| (partition, offset) == (1, 5));
    let first = world.member("first").start();
    world.until_finished(2_990);
    served.until_left(&world, 10);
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
    // Two holes are deleted, and a new partition gets records without having a commit.
    world.cluster.delete_records(&world.topic, 1, 200);
    world.cluster.add_partitions(&world.topic, 4);
    world.fill(40, 40);
    served.until_left(&world, 48);
    assert_eq!(sum("members"), Some(0));
    assert_promtool_finds_nothing(&served.get("/metrics"));
    let top = answer(&[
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
    assert_eq!(answer(&["top", "--json", &served.address]).code, 0);

    let second = world.member("second").start();
    served.until_left(&world, 0);
    second.end();
    assert_eq!(world.seen(|seen| seen.started_by("second")).len(), 48);
    served.process.signal("TERM");
    assert!(served.process.join(SOON).success());
}

#[test]
fn inspecting_an_application_names_the_groups_of_its_stages() {
    let world = World::new(1);
    let named = |end| format!("{}{end}", world.group);
    let commit = |end| {
        let done = world
            .cluster
            .commit_as_other_program(&named(end), &world.topic, 0, 0, b"");
        done.expect("no members");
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

/// Has a cluster of its own, since it looks at all groups and stops the broker.
#[test]
fn all_groups_are_found_and_have_no_figures_while_the_broker_is_away() {
    const ODD: &str = "a \"b\" \\ <c>";
    let cluster = Cluster::with(Config::default());
    let served = Served::start(
        cluster.bootstrap(),
        &["--timeout", "2s", "--max-groups", "2"],
    );
    let world = World::on(&cluster, 1, &[]);
    world.fill(120, 1);
    let commit = |group, text| {
        cluster
            .commit_as_other_program(group, &world.topic, 0, 100, text)
            .expect("no members");
    };
    let until = |up, left| {
        wait::until("the figures", SOON, || {
            let found = (
                served.sum("up", "holes"),
                served.sum("remaining_offsets", "holes"),
            );
            (found == (Some(up), left)).then_some(())
        });
    };
    commit(ODD, b"");
    commit("holes", b"bAAK5gMA");
    let listed = answer(&["group", "list", "--brokers", cluster.bootstrap()]);
    let row = |group, left, maps| {
        json!({"group": group, "state": "empty", "members": 0, "topics": [world.topic], "remaining": left, "lag": 20,
            "hole_maps": maps})
    };
    assert_eq!(
        (listed.code, listed.json),
        (0, json!({"groups": [row(ODD, 20, 0), row("holes", 13, 1)]}))
    );
    until(1, Some(13));
    commit("another", b"");
    wait::until("word of the limit", SOON, || {
        let status = served.status();
        (status["error"].as_str()?.contains("2 of 3") && status["groups"][0]["group"] == ODD)
            .then_some(())
    });
    assert_promtool_finds_nothing(&served.get("/metrics"));
    cluster.pause_node(1);
    until(0, None);
    cluster.resume_node(1);
    until(1, Some(13));
}

#[test]
fn a_watch_shows_a_record_that_is_completed_by_its_name() {
    let world = stopped_with_holes_and_riders();
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let arguments = [
        "group",
        "inspect",
        "-b",
        world.cluster.bootstrap(),
        &world.group,
        "--watch",
        "0.1",
    ];
    let watch =
        keyway_tests::command::Running::logged(&arguments, log.reopen().expect("it is there"));
    let until = |left: &str| {
        wait::until(left, SOON, || {
            std::fs::read_to_string(log.path())
                .ok()?
                .contains(left)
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
    assert!(watch.join(SOON).success());
}

fn assert_promtool_finds_nothing(metrics: &str) {
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(Stdio::piped());
    let mut promtool = promtool
        .spawn()
        .expect("promtool, which comes with Prometheus, is on the PATH");
    promtool
        .stdin
        .take()
        .expect("a pipe")
        .write_all(metrics.as_bytes())
        .expect("it reads");
    assert!(
        promtool.wait().expect("it is our child").success(),
        "{metrics}"
    );
}
