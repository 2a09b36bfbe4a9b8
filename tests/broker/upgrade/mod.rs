//! Upgrades and rollbacks between the current command and the real binaries of the last release.

mod breaks;
mod interface;
// check: consumer-protocol
mod lineages;
// check: consumer-protocol
mod pipelining;
// check: consumer-protocol
mod rollout;
// check: builds
mod rust_code;
// check: consumer-protocol
mod tenants;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use keyway_tests::checker::{Evidence, Ordering, Rules, verify};
use keyway_tests::cluster::{Produced, Received};
use keyway_tests::command::{self, Running, run_json_with};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::released::files_below;
use keyway_tests::world::{CLEAN, WAIT_TIMEOUT, World, progress};
use keyway_tests::{count, released, wait};

const KEYS: usize = 20;
/// Enough for the stuck key to fill half of the smallest buffer, with values of 8 kB.
const RECORDS_PER_TAKEOVER: usize = 10_000;
const RIDER: &str = "7269646572";

/// A pipelined record is `done` only at its output's ack, so a lane's records overlap in the event log. Their
/// order is checked in the output topic instead.
const PIPELINED: Rules = Rules {
    ordering: Ordering::Unordered,
    ..CLEAN
};

/// A handler that fails every attempt for one key.
const STUCK_KEY_HANDLER: &str = r#"exec:while read -r line; do
    case $line in *'"key":"key-0"'*) outcome=retry;; *) outcome=done;; esac
    offset=${line#*'"offset":'}
    echo "{\"offset\":${offset%%,*},\"outcome\":\"$outcome\"}"; done"#;

/// `./check` runs this first, so that the binaries are built while cargo's lock is free.
// check: builds
#[test]
#[ignore = "upgrade"]
fn last_release_builds() {
    let decode = ["metadata", "decode", "--committed", "100", "bAAK5gMA"];
    let decoded = run_json_with(released::LAST.keyway(), &decode);
    assert_eq!(decoded.json["highest_seen"], 109, "{decoded:?}");
    assert!(released::LAST.fault_member().exists());
    assert!(released::LAST.rollout_member().exists());
}

/// Returns the arguments of `keyway run` for the world's group, with default options and a rider.
fn run_arguments<'w>(world: &'w World<'_>, more: &[&'w str]) -> Vec<&'w str> {
    let member = [
        &["run", "--brokers", world.cluster.bootstrap()][..],
        &["--group", &world.group, "--topic", &world.topic],
        &["--rider-hex", RIDER],
        more,
    ];
    member.concat()
}

/// Waits until the only partition's commit has this many holes, from offset 0 on.
fn until_holes(world: &World<'_>, holes: usize) {
    wait::until("a commit of all other keys", WAIT_TIMEOUT, || {
        let committed = world.committed().pop()?;
        let end = world.produced().len() as i64;
        let base = keyway_offsets::Offset::new(committed.offset)?;
        let window = keyway_offsets::DEFAULT_MAX_WINDOW;
        let map = keyway_rider::read(base, &committed.metadata, window).map;
        let map = map.expect("a valid hole map").map;
        let offsets = (0..end).filter_map(keyway_offsets::Offset::new);
        count::exactly(
            offsets.filter(|&offset| !map.is_complete(offset)).count(),
            holes,
        )
        .then_some(())
    });
}

/// Runs a member until `wait` returns, and stops it. `wait` gets the path of the member's event log.
fn run_until(program: &Path, arguments: &[&str], wait: impl FnOnce(&Path)) -> EventLog {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let events = folder.path().join("events");
    let path = events.to_str().expect("a UTF-8 path");
    let member = Running::program(program, &[arguments, &["--events", path]].concat());
    wait(&events);
    member.signal("TERM");
    assert_eq!(member.join(WAIT_TIMEOUT).code(), Some(0), "{program:?}");
    EventLog::read(&events)
}

/// Runs a member until it has committed all records except the stuck key's, then stops it.
fn run_stuck(world: &World<'_>, program: &Path) -> EventLog {
    let arguments = run_arguments(world, &["--handler", STUCK_KEY_HANDLER]);
    run_until(program, &arguments, |_| {
        until_holes(world, world.produced().len() / KEYS);
    })
}

/// Produces ten more records for each key. A record's value is its offset, so that an output names its input.
fn produce_numbered(world: &World<'_>) {
    let first = world.produced().len();
    let record = |n: usize| (Some(0), Some(format!("key-{}", n % KEYS)), n.to_string());
    world.produce((first..first + 10 * KEYS).map(record));
}

/// Returns the offset of the record from [`produce_numbered`] that this output is a copy of.
fn input_of(output: &Received) -> i64 {
    let value = String::from_utf8_lossy(output.value.as_deref().expect("a value"));
    value.parse().expect("a number")
}

/// Asserts that the topic has one copy of each record from [`produce_numbered`], in order for each key.
fn assert_each_forwarded_once(world: &World<'_>, topic: &str) {
    let mut found = Vec::from_iter(world.cluster.read(topic).iter().map(input_of));
    let mut expected = Vec::from_iter(0..world.produced().len() as i64);
    for offsets in [&mut found, &mut expected] {
        offsets.sort_by_key(|offset| offset % KEYS as i64);
    }
    assert_eq!(found, expected);
}

fn started_offsets(log: &EventLog) -> BTreeSet<i64> {
    let starts = log.events.iter().filter(|event| event.kind == Kind::Start);
    starts
        .filter_map(|event| Some(event.offset?.get()))
        .collect()
}

/// The last release takes over and hands back, with a stuck key and a rider.
// check: consumer-protocol
#[test]
#[ignore = "upgrade"]
fn takeovers_replay_nothing() {
    let (current, previous) = (command::keyway(), released::LAST.keyway());
    let world = World::new(1);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let is_stuck = |record: &Produced| record.offset % KEYS as i64 == 0;
    let mut logs = Vec::new();

    for (program, next) in [
        (current, previous),
        (previous, current),
        (current, previous),
    ] {
        let new = world.fill(10 * KEYS, KEYS);
        let log = run_stuck(&world, program);
        let runnable = new.iter().filter(|record| !is_stuck(record));
        let expected = runnable.map(|record| record.offset).chain([0]).collect();
        assert_eq!(started_offsets(&log), expected, "{program:?}");
        logs.push(log);

        let brokers = world.cluster.bootstrap();
        let inspect = [
            "group",
            "inspect",
            "--json",
            "--brokers",
            brokers,
            "--group",
            &world.group,
        ];
        let shown = run_json_with(next, &inspect);
        assert_eq!(
            shown.json["partitions"][0]["rider"]["hex"], RIDER,
            "{shown:?}"
        );
    }

    assert_only_stuck_records_remain(&world, previous, logs, &folder.path().join("last"));
}

/// Runs a member for which the key has recovered, and checks its events after the earlier `logs`.
fn assert_only_stuck_records_remain(
    world: &World<'_>,
    program: &Path,
    mut logs: Vec<EventLog>,
    events: &Path,
) {
    let remaining = (world.produced().len() / KEYS).to_string();
    let path = events.to_str().expect("a UTF-8 path");
    let last = run_arguments(
        world,
        &[
            "--handler",
            "noop",
            "--records",
            &remaining,
            "--events",
            path,
        ],
    );
    assert!(
        Running::program(program, &last)
            .join(WAIT_TIMEOUT)
            .success()
    );
    logs.push(EventLog::read(events));
    assert_each_finished_once(world, logs, &CLEAN);
}

fn assert_each_finished_once(world: &World<'_>, logs: Vec<EventLog>, rules: &Rules) {
    let records = world.produced().len();
    let evidence = Evidence::of(logs, &world.topic, &world.produced());
    let evidence = evidence.after(&world.topic, &world.committed());
    let stats = verify(&evidence, rules).unwrap_or_else(|violations| panic!("{violations}"));
    assert_eq!((stats.finished, stats.repeated), (records, 0));
}

// check: consumer-protocol
#[test]
#[ignore = "upgrade"]
fn takeovers_share_deferred_keys() {
    let (current, previous) = (command::keyway(), released::LAST.keyway());
    let world = World::new(1);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let events = |step: usize| folder.path().join(step.to_string());
    // A small buffer, so that the stuck key is deferred.
    let deferring = ["--defer-keys", "--memory-budget", "16MiB"];
    let mut logs = Vec::new();

    for program in [current, previous, current] {
        let record = |n: usize| {
            let value = if n.is_multiple_of(KEYS) {
                "x".repeat(8_000)
            } else {
                String::new()
            };
            (Some(0), Some(format!("key-{}", n % KEYS)), value)
        };
        let new = world.produce((0..RECORDS_PER_TAKEOVER).map(record));
        let path = events(logs.len());
        let path = path.to_str().expect("a UTF-8 path");
        let options = [
            &["--handler", STUCK_KEY_HANDLER, "--events", path][..],
            &deferring,
        ];
        let member = Running::program(program, &run_arguments(&world, &options.concat()));
        wait::until("a commit with a key offset", WAIT_TIMEOUT, || {
            let progress = progress(&world.committed().pop()?);
            let is_at_end = count::more_than(progress.map().base().get(), new.last()?.offset);
            (progress.key_offsets().len() == 1 && is_at_end).then_some(())
        });
        member.signal("TERM");
        assert_eq!(member.join(WAIT_TIMEOUT).code(), Some(0), "{program:?}");
        let log = EventLog::read(Path::new(path));
        let mut started = started_offsets(&log);
        started.remove(&0);
        let offsets = new.iter().map(|record| record.offset);
        let expected = offsets.filter(|offset| offset % KEYS as i64 != 0).collect();
        assert_eq!(started, expected, "{program:?}");
        logs.push(log);
    }

    assert_only_stuck_records_remain(&world, previous, logs, &events(3));
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// A release's stored bytes are evidence, so a failing test must not be fixed by changing them.
#[test]
#[ignore = "upgrade"]
fn stored_files_are_unchanged() {
    let tree = released::LAST.tree();
    let mut files = files_below(&tree.join("compat/stored"));
    // Command lines are no stored data.
    files.retain(|file| file.extension().is_none_or(|it| it != "txt"));
    assert!(!files.is_empty());
    for file in files {
        let name = file.strip_prefix(&tree).expect("a file of the release");
        // If a file is missing, the test that opens it fails.
        if let Ok(today) = fs::read(released::workspace().join(name)) {
            assert!(
                today == fs::read(&file).expect("a file"),
                "{name:?} has changed"
            );
        }
    }
}
