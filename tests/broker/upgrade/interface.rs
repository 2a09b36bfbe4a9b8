//! Compares the last release's flags, metrics, JSON fields and HTTP routes with today's.
//!
//! Most come from running both commands. The complete lists of a member's metrics and status fields come from the two manuals,
//! which other tests compare with the sources.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::command::{self, run_json_with};
use keyway_tests::http_process::HttpProcess;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{released, wait};
use serde_json::Value;

use super::breaks::{Kind, assert_accepted};
use super::{KEYS, STUCK_KEY_HANDLER, read, run_arguments, run_stuck};

const TOKEN: &str = "a-token-only-for-this-test";

/// The last release, or today's workspace.
#[derive(Clone, Copy)]
struct Build<'b> {
    keyway: &'b Path,
    tree: &'b Path,
}

/// Returns the names that the last release has, and today's build lacks.
#[track_caller]
fn removed(names: impl Fn(Build<'_>) -> BTreeSet<String>) -> BTreeSet<String> {
    let before = names(Build {
        keyway: released::LAST.keyway(),
        tree: &released::LAST.tree(),
    });
    assert!(before.len() > 5, "{before:?}");
    let today = names(Build {
        keyway: command::keyway(),
        tree: released::workspace(),
    });
    &before - &today
}

fn status_of(served: &HttpProcess, method: minreq::Method, path: &str) -> u16 {
    let request = minreq::Request::new(method, served.url() + path)
        .with_header("Authorization", format!("Bearer {TOKEN}"))
        .with_timeout(WAIT_TIMEOUT.as_secs());
    request.send().expect("a response").status_code
}

fn until_ready(served: &HttpProcess) {
    wait::until("the process is ready", WAIT_TIMEOUT, || {
        (status_of(served, minreq::Method::Get, "/ready") == 200).then_some(())
    });
}

/// Starts `group serve` for the world's group.
fn serve(keyway: &Path, world: &World<'_>) -> HttpProcess {
    let brokers = world.cluster.bootstrap();
    let served = HttpProcess::program(
        keyway,
        &[
            "group",
            "serve",
            "--brokers",
            brokers,
            "--group",
            &world.group,
        ],
    );
    until_ready(&served);
    served
}

// ---- flags ----

/// Returns a command with its subcommands, their flags and the flags' possible values, as `--help` lists them.
fn flags(keyway: &Path, command: &str) -> BTreeSet<String> {
    let output = Command::new(keyway)
        .args(command.split(' ').skip(1))
        .arg("--help")
        .output();
    let help = String::from_utf8(output.expect("the binary was built").stdout).expect("text");
    let mut names = BTreeSet::from([command.to_owned()]);
    let (mut heading, mut flag) = ("", String::new());
    for line in help.lines() {
        let text = line.trim_start();
        let first = text.split([' ', ':']).next().unwrap_or_default();
        match line.len() - text.len() {
            0 if !text.is_empty() => heading = text,
            2 if heading == "Commands:" && first != "help" => {
                names.extend(flags(keyway, &format!("{command} {first}")));
            }
            // A description has a deeper indent.
            2 | 6 if text.starts_with('-') => {
                for name in text
                    .split([' ', ',', '['])
                    .take_while(|it| it.is_empty() || it.starts_with('-'))
                {
                    if !name.is_empty() {
                        flag = format!("{command} {}", name.trim_end_matches('.'));
                        names.insert(flag.clone());
                    }
                }
            }
            _ => {}
        }
        let listed = text
            .split_once("[possible values: ")
            .and_then(|(_, it)| it.split_once(']'));
        let described = text.strip_prefix("- ").and_then(|it| it.split_once(':'));
        if let Some((values, _)) = listed.or(described) {
            names.extend(values.split(", ").map(|value| format!("{flag} {value}")));
        }
    }
    names
}

#[test]
#[ignore = "upgrade"]
fn flags_are_kept() {
    let removed = removed(|build| {
        let flags = flags(build.keyway, "keyway");
        for known in [
            "keyway run --brokers",
            "keyway group inspect --json",
            "keyway run --ordering key",
        ] {
            assert!(
                flags.contains(known),
                "the layout of --help has changed: {flags:#?}"
            );
        }
        flags
    });
    assert_accepted(Kind::Flag, &removed);
}

// ---- metrics ----

/// Returns each metric of the manual's tables with its type, its labels and their listed values.
fn documented_metrics(tree: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for row in read(&tree.join("docs/metrics.md")).lines() {
        if let ["", name, kind, labels, ..] = Vec::from_iter(row.split('|').map(str::trim))[..]
            && name.starts_with('`')
        {
            let name = name.trim_matches('`');
            let labels = labels
                .split([' ', ',', ':', '`'])
                .filter(|it| !it.is_empty());
            names.extend(labels.chain([kind]).map(|word| format!("{name} {word}")));
        }
    }
    names
}

/// Returns each served metric with its type, and the values of the labels that alerts select by.
fn served_metrics(served: &HttpProcess) -> BTreeSet<String> {
    let name = |line: &str| {
        if let Some(typed) = line.strip_prefix("# TYPE ") {
            return Some(typed.to_owned());
        }
        let (name, labels) = line.split_once('}')?.0.split_once('{')?;
        let mut labels = labels.split(',');
        let label = labels.find(|it| it.starts_with("kind=") || it.starts_with("reason="))?;
        Some(format!("{name} {label}"))
    };
    served.get("/metrics").lines().filter_map(name).collect()
}

#[test]
#[ignore = "upgrade"]
fn metrics_are_kept() {
    let served = removed(|Build { keyway, .. }| {
        let world = World::new(1);
        world.fill(KEYS, KEYS);
        let member = HttpProcess::program(
            keyway,
            &run_arguments(&world, &["--handler", STUCK_KEY_HANDLER]),
        );
        super::until_holes(&world, 1);
        until_ready(&member);
        let mut labels = served_metrics(&member);
        // Some of a member's metrics appear later than others. The manual has them all.
        labels.retain(|name| name.contains('='));
        &labels | &served_metrics(&serve(keyway, &world))
    });
    assert_accepted(
        Kind::Metric,
        &(&served | &removed(|build| documented_metrics(build.tree))),
    );
}

// ---- JSON ----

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

/// Returns the fields of the manual's example of `/status`.
fn status_fields(tree: &Path) -> BTreeSet<String> {
    let page = read(&tree.join("docs/status.md"));
    let example = page
        .split("```")
        .find_map(|block| block.strip_prefix("json"));
    field_paths(
        "/status ",
        &example.expect("an example").parse().expect("JSON"),
    )
}

/// Returns the fields of a run's summary line and of its event log.
fn run_fields(keyway: &Path) -> BTreeSet<String> {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let events = folder.path().join("events");
    let line = "run --brokers mock --generate 50,5,30 --records 50 --handler fail:0.5 --retry 1ms,1,1ms,0 --events";
    let arguments = line.split(' ').chain(events.to_str());
    let summary = run_json_with(keyway, &Vec::from_iter(arguments));
    assert_eq!(summary.code, 0, "{summary:?}");
    let mut fields = field_paths("run ", &summary.json);
    for line in read(&events).lines() {
        let event: Value = line.parse().expect("JSON");
        let name = event["event"].as_str().expect("a name");
        fields.extend(field_paths(&format!("event {name} "), &event));
    }
    fields
}

/// Uses its own cluster, since `group list` shows every group. The last release writes the commits and dead letters.
#[test]
#[ignore = "upgrade"]
fn json_fields_are_kept() {
    let cluster = Cluster::with(Config::default());
    let world = World::on(&cluster, 1, &[]);
    world.fill(10 * KEYS, KEYS);
    run_stuck(&world, released::LAST.keyway());

    let (brokers, group, topic) = (cluster.bootstrap(), &world.group, &world.topic);
    for name in ["parked", "dead"] {
        cluster.create_topic(name, 1, &[]);
    }
    let failing = "--handler fail:1 --retry 1 --dead-letter dead --records 3";
    let failing = format!("run --brokers {brokers} --group other --topic {topic} {failing}");
    run_json_with(released::LAST.keyway(), &Vec::from_iter(failing.split(' ')));

    let mut fields =
        &removed(|build| status_fields(build.tree)) | &removed(|build| run_fields(build.keyway));
    fields.extend(removed(|build| {
        field_paths("group serve ", &serve(build.keyway, &world).status())
    }));
    // Without `--yes` these change nothing.
    for (name, options) in [
        ("group list", String::new()),
        ("group inspect", format!("--group {group}")),
        ("group reset", format!("--group {group} --to-latest")),
        ("group scrub", format!("--group {group}")),
        (
            "group complete",
            format!("--group {group} --record {topic}/0/0"),
        ),
        ("group park", format!("--group {group} --to parked")),
        ("dead-letters list", "--topic dead --summary".to_owned()),
        (
            "config check",
            format!("--connect --group {group} --topic {topic} --handler noop"),
        ),
        ("top", format!("--once --group {group}")),
    ] {
        let line = format!("{name} {options} --json --brokers {brokers}");
        fields.extend(removed(|Build { keyway, .. }| {
            let result = run_json_with(keyway, &Vec::from_iter(line.split_whitespace()));
            assert_eq!(result.code, 0, "{keyway:?} {line}: {result:?}");
            field_paths(&format!("{name} "), &result.json)
        }));
    }
    assert_accepted(Kind::Json, &fields);
}

// ---- routes ----

#[test]
#[ignore = "upgrade"]
fn routes_are_kept() {
    let token = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&token, TOKEN).expect("a writable file");
    let token = token.path().to_str().expect("a UTF-8 path");
    let routes = removed(
        |Build {
             keyway: program, ..
         }| {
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
            until_ready(&served);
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
        },
    );
    assert_accepted(Kind::Route, &routes);
}
