//! `keyway group` against a real coordinator: it inspects any group, and rewrites the commits of a stopped one.

use std::time::Duration;

use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset, OffsetRange, encode, text};
use keyway_rider::Rider;
use keyway_tests::cluster::{Cluster, Committed, set_session_timeout};
use keyway_tests::command::{self, JsonOutput, run_json};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::member_process::MemberProcess;
use keyway_tests::world::{CLEAN, Member, Protocol, WAIT_TIMEOUT, World, holes};
use keyway_tests::{count, wait};
use serde_json::{Value, json};

use crate::STEP_TIMEOUT;

const RIDER: &[u8] = b"the application's own";

/// Returns the rider in hex.
fn rider_hex() -> String {
    RIDER.iter().map(|byte| format!("{byte:02x}")).collect()
}

const RECORDS: usize = 200;

/// Runs `keyway group <verb>` for this world's group.
pub(crate) fn group(world: &World<'_>, verb: &str, more: &[&str]) -> JsonOutput {
    group_of(world.cluster, &world.group, verb, more)
}

pub(crate) fn group_of(cluster: &Cluster, group: &str, verb: &str, more: &[&str]) -> JsonOutput {
    let mut arguments = vec!["group", verb, "--brokers", cluster.bootstrap()];
    arguments.extend(["--group", group]);
    arguments.extend(more);
    if !more.contains(&"--timeout") {
        // The default of 10 s is too short for a broker that all tests share.
        arguments.extend(["--timeout", "60s"]);
    }
    run_json(&arguments)
}

/// Builds the binary up front, so that the build does not use up a timeout.
pub(crate) fn prebuild_binary() {
    command::keyway();
}

pub(crate) fn partitions(result: &JsonOutput) -> &Vec<Value> {
    result.json["partitions"]
        .as_array()
        .unwrap_or_else(|| panic!("{result:?}"))
}

fn metadata_chars(committed: &Committed) -> usize {
    String::from_utf8_lossy(&committed.metadata).chars().count()
}

fn rider_of(committed: &Committed) -> Rider {
    let base = Offset::new(committed.offset).expect("committed offsets are not negative");
    keyway_rider::read(base, &committed.metadata, DEFAULT_MAX_WINDOW).rider
}

/// Runs and stops an engine that writes riders. Two records of each of two partitions stay incomplete.
pub(crate) fn stopped_with_holes_and_riders() -> World<'static> {
    stopped_under_protocol(Protocol::Range)
}

fn stopped_under_protocol(protocol: Protocol) -> World<'static> {
    let world = World::new(2);
    world.fill(RECORDS, RECORDS);
    world.fail(|_, offset| is_stuck(offset));
    let first = world
        .member("first")
        .protocol(protocol)
        .with(|builder| builder.rider(|_| Some(RIDER.to_vec())))
        .start();
    world.until_finished(RECORDS - 4);
    first.end();
    world.heal();
    for committed in world.committed() {
        assert_eq!(rider_of(&committed), Rider::Present(RIDER.to_vec()));
    }
    assert_eq!(world.committed_holes(), [(13, 2), (13, 2)]);
    world
}

fn is_stuck(offset: i64) -> bool {
    matches!(offset, 13 | 57)
}

/// Asserts that the next engine, which has no rider support configured, runs exactly the holes.
fn assert_only_holes_run(world: &World<'_>) {
    let second = world.member("second").start();
    world.until_finished(RECORDS);
    second.end();
    let mut ran = world.seen(|seen| seen.started_by("second"));
    ran.sort_unstable();
    assert_eq!(ran, [(0, 13), (0, 57), (1, 13), (1, 57)]);
    world.verify(&CLEAN);
}

#[test]
fn inspect_shows_holes_and_rider() {
    let world = stopped_with_holes_and_riders();
    let committed = world.committed();
    let shown = group(&world, "inspect", &[]);
    assert_eq!(shown.code, 0, "{shown:?}");
    let head = &shown.json;
    assert_eq!(
        (
            &head["group"],
            &head["state"],
            &head["members"],
            &head["live"]
        ),
        (
            &json!(world.group),
            &json!("empty"),
            &json!(0),
            &json!(false)
        )
    );
    assert_eq!(partitions(&shown).len(), 2, "{shown:?}");
    for (partition, committed) in partitions(&shown).iter().zip(&committed) {
        assert_eq!(
            partition,
            &json!({
                "topic": world.topic, "partition": committed.partition, "committed": 13, "leader_epoch": 0,
                "log_end": 100, "lag": 87, "remaining": 2, "holes": 2, "incomplete": [[13, 13], [57, 57]], "highest_seen": 99,
                "encoding": "Compact", "text_format": "dense",
                "chars": metadata_chars(committed), "limit": 4096,
                "rider": {"state": "present", "bytes": RIDER.len(), "hex": rider_hex()},
            })
        );
    }
}

#[test]
fn scrub_removes_rider_and_keeps_holes() {
    for protocol in [Protocol::Range, Protocol::Consumer] {
        let world = stopped_under_protocol(protocol);
        let before = world.committed();

        let dry = group(&world, "scrub", &[]);
        assert_eq!(dry.code, 0, "{dry:?}");
        assert_eq!(
            (&dry.json["dry_run"], &dry.json["changed"]),
            (&json!(true), &json!(0))
        );
        assert_eq!(world.committed(), before, "a dry run changes nothing");

        let done = group(&world, "scrub", &["--yes"]);
        assert_eq!(done.code, 0, "{done:?}");
        assert_eq!(
            (&done.json["dry_run"], &done.json["changed"]),
            (&json!(false), &json!(2))
        );
        assert_eq!(
            partitions(&done),
            partitions(&dry),
            "the dry run predicted the result"
        );
        let after = world.committed();
        for ((partition, before), after) in partitions(&done).iter().zip(&before).zip(&after) {
            assert_eq!(
                partition,
                &json!({
                    "topic": world.topic, "partition": before.partition, "committed": 13, "action": "drop_rider",
                    "chars_before": metadata_chars(before), "chars_after": after.metadata.len(),
                    "rider": {"state": "present", "bytes": RIDER.len(), "hex": rider_hex()}, "repeated": 0,
                })
            );
            assert_eq!(rider_of(after), Rider::None);
            assert!(after.metadata.is_ascii(), "converted to Java's format");
            assert_eq!(holes(after), holes(before));
            assert_eq!(
                (after.offset, after.leader_epoch),
                (before.offset, before.leader_epoch)
            );
        }
        let again = group(&world, "scrub", &["--yes"]);
        assert_eq!(
            (again.code, &again.json["changed"]),
            (0, &json!(0)),
            "{again:?}"
        );

        assert_only_holes_run(&world);
    }
}

#[test]
fn scrub_of_one_partition_keeps_the_other_riders() {
    let world = stopped_under_protocol(Protocol::Range);
    let before = world.committed();
    let scrub = |partitions| {
        let scope = format!("{}:{partitions}", world.topic);
        group(&world, "scrub", &["--topic", &scope, "--yes"])
    };

    let missing = scrub("1,7");
    assert_eq!(missing.code, 1, "{missing:?}");
    assert_eq!(world.committed(), before);

    let done = scrub("1");
    assert_eq!((done.code, &done.json["changed"]), (0, &json!(1)));
    let after = world.committed();
    assert_eq!(after[0], before[0]);
    assert_eq!(rider_of(&after[1]), Rider::None);
}

#[test]
fn scrub_all_clears_metadata_and_counts_repeats() {
    let world = stopped_with_holes_and_riders();
    let before = world.committed();
    let dry = group(&world, "scrub", &["--all"]);
    assert_eq!((dry.code, world.committed()), (0, before));
    for partition in partitions(&dry) {
        assert_eq!(
            (
                &partition["action"],
                &partition["repeated"],
                &partition["chars_after"]
            ),
            (&json!("clear"), &json!(85), &json!(0))
        );
    }
    let done = group(&world, "scrub", &["--all", "--yes"]);
    assert_eq!(
        (done.code, &done.json["changed"]),
        (0, &json!(2)),
        "{done:?}"
    );
    for committed in world.committed() {
        assert_eq!((committed.offset, committed.leader_epoch), (13, Some(0)));
        assert_eq!(committed.metadata, b"");
    }
}

/// Creates a stopped group with one partition, a rider, and holes at offsets 13 and 57.
fn stopped_with_two_holes() -> World<'static> {
    let world = World::new(1);
    world.fill(100, 100);
    world.fail(|_, offset| is_stuck(offset));
    let first = world
        .member("first")
        .with(|builder| builder.rider(|_| Some(RIDER.to_vec())))
        .start();
    world.until_finished(98);
    first.end();
    assert_eq!(world.committed_holes(), [(13, 2)]);
    world
}

/// Runs `keyway group complete` for this world's first partition.
fn run_complete(world: &World<'_>, offset: &str, more: &[&str]) -> JsonOutput {
    let place = ["--topic", &world.topic, "--partition", "0"];
    let arguments = [&place[..], &["--offset", offset], more].concat();
    group(world, "complete", &arguments)
}

/// Returns the offsets of all events of `kind`.
fn offsets_of(log: &EventLog, kind: Kind) -> Vec<i64> {
    let events = log.events.iter().filter(|event| event.kind == kind);
    events
        .filter_map(|event| Some(event.offset?.get()))
        .collect()
}

/// A record crashes two processes in a row. Once `keyway group complete --yes` has marked it complete, the third
/// process skips it.
#[test]
fn complete_skips_a_poison_pill() {
    prebuild_binary();
    let world = stopped_with_two_holes();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let start_process = |name: &str, session: Duration| {
        if Protocol::consumer_is_default() {
            set_session_timeout(&world.client(), &world.group, session);
        }
        let events = folder.path().join(name);
        let member = MemberProcess::start(&[
            format!("brokers={}", world.cluster.bootstrap()),
            format!("group={}", world.group),
            format!("topic={}", world.topic),
            format!("events={}", events.display()),
            "concurrency=1".to_owned(),
            "abort=key-13".to_owned(),
            format!("property.session.timeout.ms={}", session.as_millis()),
        ]);
        (member, events)
    };
    // On a busy machine, the second process's session must last until the `complete` command below has started.
    for (name, seconds) in [("first", 3), ("second", 15)] {
        let (member, events) = start_process(name, Duration::from_secs(seconds));
        let status = member.wait_for_exit(WAIT_TIMEOUT);
        assert!(!status.success(), "{status}");
        let log = EventLog::read(&events);
        assert_eq!(
            (offsets_of(&log, Kind::Start), offsets_of(&log, Kind::Done)),
            (vec![13], vec![]),
            "the event log identifies the poison pill"
        );
    }
    let before = world.committed();
    assert_eq!(
        run_complete(&world, "13", &["--yes"]).json["error"]["name"],
        "group_live",
        "a crashed member counts until its session expires"
    );
    wait::until("the session expires", WAIT_TIMEOUT, || {
        let shown = group(&world, "inspect", &[]);
        let lowest = &partitions(&shown)[0]["incomplete"][0];
        assert_eq!(lowest, &json!([13, 13]), "{shown:?}");
        (shown.json["live"] == json!(false)).then_some(())
    });

    let dry = run_complete(&world, "13", &[]);
    assert_eq!((dry.code, &dry.json["changed"]), (0, &json!(0)), "{dry:?}");
    assert_eq!(world.committed(), before, "a dry run changes nothing");
    let done = run_complete(&world, "13", &["--yes"]);
    assert_eq!(
        (done.code, &done.json),
        (
            0,
            &json!({
                "group": world.group, "dry_run": false, "topic": world.topic, "partition": 0, "offsets": [13, 13],
                "committed": 13, "committed_after": 57, "completed": 1, "chars_before": metadata_chars(&before[0]),
                "chars_after": metadata_chars(&world.committed()[0]),
                "rider": {"state": "present", "bytes": RIDER.len(), "hex": rider_hex()}, "changed": 1,
            })
        ),
        "{done:?}"
    );
    assert_eq!(world.committed_holes(), [(57, 1)]);
    assert_eq!(
        rider_of(&world.committed()[0]),
        Rider::Present(RIDER.to_vec())
    );

    let (mut member, events) = start_process("third", STEP_TIMEOUT);
    member.until("the other hole is committed", WAIT_TIMEOUT, |status| {
        status["completed"] == 1 && status["uncommitted"] == 0
    });
    member.stop();
    let log = EventLog::read(&events);
    assert_eq!(
        (offsets_of(&log, Kind::Start), offsets_of(&log, Kind::Done)),
        (vec![57], vec![57]),
        "nothing else runs"
    );
    assert_eq!(world.committed_holes(), [(100, 0)]);
}

#[test]
fn complete_rejects_offsets_out_of_range() {
    let world = stopped_with_two_holes();
    let before = world.committed();
    for offsets in ["12", "0-57", "100", "57-100"] {
        let rejected = run_complete(&world, offsets, &["--yes"]);
        assert_eq!(
            (rejected.code, &rejected.json["error"]["name"]),
            (2, &json!("offset_outside")),
            "{offsets}: {rejected:?}"
        );
    }
    let again = run_complete(&world, "14-56", &["--yes"]);
    assert_eq!(
        (again.code, &again.json["completed"], &again.json["changed"]),
        (0, &json!(0), &json!(0)),
        "these offsets are already complete: {again:?}"
    );
    assert_eq!(world.committed(), before, "nothing was written");
    let other_partition = ["--topic", &world.topic, "--partition", "7", "--offset", "0"];
    let rejected = group(&world, "complete", &other_partition);
    assert_eq!(
        (rejected.code, &rejected.json["error"]["name"]),
        (1, &json!("nothing_committed")),
        "{rejected:?}"
    );

    let upper = run_complete(&world, "57-99", &["--yes"]);
    assert_eq!((upper.code, &upper.json["completed"]), (0, &json!(1)));
    assert_eq!(
        world.committed_holes(),
        [(13, 1)],
        "the committed offset is unchanged"
    );
    let all = run_complete(&world, "13", &["--yes"]);
    assert_eq!((all.code, &all.json["committed_after"]), (0, &json!(100)));
    assert_eq!(world.committed_holes(), [(100, 0)]);
    assert_eq!(
        rider_of(&world.committed()[0]),
        Rider::Present(RIDER.to_vec())
    );
}

/// Starts a member with this protocol. One of its records is stuck, so its commit has a hole.
pub(crate) fn live_with_a_hole(protocol: Protocol) -> (World<'static>, Member) {
    let world = World::new(1);
    world.fill(10, 10);
    world.fail(|_, offset| offset == 3);
    let member = world
        .member("m")
        .protocol(protocol)
        .with(|builder| builder.rider(|_| Some(RIDER.to_vec())))
        .start();
    // An earlier commit has the same hole in a shorter map.
    world.until_committed(9);
    wait::until("a commit with a hole", STEP_TIMEOUT, || {
        world.has_committed(&[(3, 1)]).then_some(())
    });
    (world, member)
}

#[test]
fn live_group_is_not_rewritten() {
    for protocol in Protocol::ALL {
        let (world, member) = live_with_a_hole(protocol);
        let before = world.committed();

        let shown = group(&world, "inspect", &[]);
        assert_eq!(
            (shown.code, &shown.json["live"], &shown.json["members"]),
            (0, &json!(true), &json!(1)),
            "{protocol:?}: {shown:?}"
        );
        assert_eq!(partitions(&shown)[0]["holes"], 1);
        let scrubs =
            [&["--yes"][..], &["--all", "--yes"], &[]].map(|more| group(&world, "scrub", more));
        let completed = run_complete(&world, "3", &["--yes"]);
        for rejected in scrubs.into_iter().chain([completed]) {
            assert_eq!(rejected.code, 1, "{protocol:?}: {rejected:?}");
            assert_eq!(rejected.json["error"]["name"], "group_live");
            assert!(
                rejected.stderr.contains("stop all of them first"),
                "{rejected:?}"
            );
        }
        assert_eq!(world.committed(), before, "{protocol:?}");
        world.heal();
        world.until_finished(10);
        member.end();
        let stopped = group(&world, "inspect", &[]);
        assert_eq!(
            stopped.json["live"],
            json!(false),
            "{protocol:?}: {stopped:?}"
        );
    }
}

#[test]
fn crashed_member_is_live_until_session_expires() {
    prebuild_binary();
    let world = World::new(1);
    world.fill(10, 10);
    let member = world
        .member("m")
        // A session timeout longer than a busy machine takes to start the command.
        .property("session.timeout.ms", "20000")
        .with(|builder| builder.rider(|_| Some(RIDER.to_vec())))
        .start();
    world.until_finished(10);
    wait::until("a commit with a rider", STEP_TIMEOUT, || {
        let committed = world.committed();
        let rider = committed.first().map(rider_of)?;
        (count::exactly(committed[0].offset, 10) && rider != Rider::None).then_some(())
    });
    member.kill();
    let rejected = group(&world, "scrub", &["--yes"]);
    assert_eq!(rejected.json["error"]["name"], "group_live", "{rejected:?}");
    wait::until("the session expires", WAIT_TIMEOUT, || {
        let shown = group(&world, "inspect", &[]);
        (shown.json["live"] == json!(false)).then_some(())
    });
    let done = group(&world, "scrub", &["--yes"]);
    assert_eq!(
        (done.code, &done.json["changed"]),
        (0, &json!(1)),
        "{done:?}"
    );
}

#[test]
fn undecodable_metadata_is_reported_and_kept() {
    let world = World::new(5);
    world.fill(50, 50);
    let base = Offset::new(3).expect("a valid offset");
    let map = HoleMap::new(base, 8, [OffsetRange::single(base)]).expect("a valid hole map");
    let texts = [
        text::write(b"X\x00\x05abc"),
        text::write(b"X\x00\x01an\xff\xff"),
        "not base64!".to_owned(),
        encode(&map).text,
        String::new(),
    ];
    let commits: Vec<_> = (0..)
        .zip(&texts)
        .map(|(partition, text)| (partition, 3, text.as_bytes()))
        .collect();
    world
        .cluster
        .commit_all_as_other_program(&world.group, &world.topic, &commits)
        .expect("the group has no members");

    let shown = group(&world, "inspect", &[]);
    let errors: Vec<_> = partitions(&shown)
        .iter()
        .map(|partition| partition["error"]["name"].as_str().unwrap_or("none"))
        .collect();
    assert_eq!(shown.code, 1, "{shown:?}");
    assert_eq!(
        errors,
        ["bad_envelope", "bad_run", "bad_text", "none", "none"]
    );

    let done = group(&world, "scrub", &["--yes"]);
    let actions: Vec<_> = partitions(&done)
        .iter()
        .map(|partition| &partition["action"])
        .collect();
    assert_eq!(
        actions,
        ["unreadable", "drop_rider", "none", "none", "none"]
    );
    assert_eq!(
        (done.code, &done.json["changed"]),
        (1, &json!(1)),
        "{done:?}"
    );
    let now = |world: &World<'_>| -> Vec<_> {
        let texts = world.committed().into_iter();
        texts
            .map(|committed| String::from_utf8(committed.metadata).expect("valid UTF-8"))
            .collect()
    };
    let mut expected = texts.clone();
    expected[1] = text::write(b"n\xff\xff");
    assert_eq!(now(&world), expected);

    let cleared = group(
        &world,
        "scrub",
        &["--all", "--yes", "--topic", &world.topic],
    );
    assert_eq!(
        (cleared.code, &cleared.json["changed"]),
        (0, &json!(4)),
        "{cleared:?}"
    );
    assert_eq!(now(&world), ["", "", "", "", ""]);
}

#[test]
fn missing_group_exits_with_1() {
    let cluster = Cluster::start();
    let unknown = cluster.unique("nobody");
    let shown = group_of(cluster, &unknown, "inspect", &[]);
    assert_eq!(shown.code, 1, "{shown:?}");
    assert_eq!(
        (
            &shown.json["state"],
            &shown.json["live"],
            &shown.json["partitions"]
        ),
        (&json!("dead"), &json!(false), &json!([]))
    );
    let rejected = group_of(cluster, &unknown, "scrub", &["--yes"]);
    assert_eq!(rejected.code, 1, "{rejected:?}");
    assert_eq!(rejected.json["error"]["name"], "nothing_committed");
}

#[test]
fn scrub_splits_large_rewrites() {
    const PARTITIONS: i32 = 600;
    let world = World::new(PARTITIONS);
    let texts: Vec<_> = (0..PARTITIONS)
        .map(|partition| {
            let mut bytes = b"X\x00\x02ab".to_vec();
            // A byte-per-offset map close to the broker's metadata limit.
            bytes.push(b'L');
            bytes.extend((0..2_900).map(|at| u8::from(at % 7 == partition % 7)));
            text::write(&bytes)
        })
        .collect();
    for some in (0..PARTITIONS).collect::<Vec<_>>().chunks(50) {
        let commits: Vec<_> = some
            .iter()
            .map(|&partition| (partition, 3, texts[partition as usize].as_bytes()))
            .collect();
        world
            .cluster
            .commit_all_as_other_program(&world.group, &world.topic, &commits)
            .expect("the group has no members");
    }
    let done = group(&world, "scrub", &["--yes"]);
    assert_eq!((done.code, &done.json["changed"]), (0, &json!(PARTITIONS)));
    assert!(
        world
            .committed()
            .iter()
            .all(|at| rider_of(at) == Rider::None)
    );
}
