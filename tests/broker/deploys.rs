//! Rolling updates: a real process with a backlog gets SIGTERM, and its replacement starts.

use std::time::Instant;

use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_tests::checker::{Evidence, verify};
use keyway_tests::cluster::Authority;
use keyway_tests::command::Running;
use keyway_tests::container::{Image, report_skipped};
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::exec_child;
use keyway_tests::world::{CLEAN, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use serde_json::Value;

/// A handler that takes half a second per record, and delays the first record of one key by an hour.
const HANDLER: &str = r#"while read -r line; do
    case "$line" in
        *'"key":"key-0"'*) respond retry '"after":"1h"';;
        *) sleep 0.5; respond done;;
    esac
done"#;

/// SIGTERM must stop the member without draining its backlog or waiting for delayed retries. The member must also leave
/// the group, or its replacement would wait ten minutes for the session to expire.
#[test]
fn deploy_hands_over_without_duplicates() {
    let world = World::new(4);
    world.fill(20_000, 1_000);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let [first, next] = ["first", "next"].map(|name| folder.path().join(name));
    let run = |events: &std::path::Path, more: &[&str]| {
        let member = [
            &["run", "--brokers", world.cluster.bootstrap()][..],
            &["--group", &world.group, "--topic", &world.topic],
            &["--events", events.to_str().expect("a UTF-8 path")],
            &["-Xsession.timeout.ms=600000"],
            &["-Xmax.poll.interval.ms=600000"],
            more,
        ];
        Running::start(&member.concat())
    };
    let member = run(
        &first,
        &["--grace", "1h", "--handler", &exec_child::handler(HANDLER)],
    );
    wait::until(
        "some records are done and one is delayed",
        WAIT_TIMEOUT,
        || {
            let log = EventLog::read(&first);
            (count::at_least(log.count(Kind::Done), 32) && log.count(Kind::Failed) == 1)
                .then_some(())
        },
    );
    let began = Instant::now();
    member.signal("TERM");
    let status = member.join(WAIT_TIMEOUT);
    eprintln!("exited {:?} after SIGTERM", began.elapsed());
    assert_eq!(status.code(), Some(0));

    let log = EventLog::read(&first);
    let started = log.count(Kind::Start);
    assert!(started < 10_000, "{started} of 20,000 records started");
    assert_eq!(log.count(Kind::Start), log.count(Kind::Done) + 1);

    let began = Instant::now();
    let remaining = (world.produced().len() - log.count(Kind::Done)).to_string();
    let status = run(&next, &["--handler=noop", "--records", &remaining]).join(WAIT_TIMEOUT);
    eprintln!("the replacement finished after {:?}", began.elapsed());
    assert_eq!(status.code(), Some(0));
    let logs = [log, EventLog::read(&next)];
    let evidence = Evidence::of(logs, &world.topic, &world.produced());
    let evidence = evidence.after(&world.topic, &world.committed());
    verify(&evidence, &CLEAN).unwrap_or_else(|violations| panic!("{violations}"));
}

/// Returns how many records the group's commits mark as complete.
fn committed_records(world: &World<'_>) -> u64 {
    let of = |committed: keyway_tests::cluster::Committed| {
        let base = Offset::new(committed.offset).unwrap_or(Offset::ZERO);
        let metadata = keyway_rider::read(base, &committed.metadata, DEFAULT_MAX_WINDOW);
        let map = metadata.map.expect("a valid hole map").map;
        map.base().get() as u64 + map.span() - map.hole_count()
    };
    world.committed().into_iter().map(of).sum()
}

/// If SIGTERM started a drain, Docker would kill the container after ten seconds (exit code 137).
#[test]
fn docker_stop_commits_in_flight_records() {
    let image = match Image::trusting(Authority::new().pem()) {
        Ok(image) => image,
        Err(missing) => {
            return report_skipped("the command in a container is not tested", &missing);
        }
    };
    let world = World::new(4);
    world.fill(2_000, 1_000);
    let running = image.start(&[
        "run",
        "--brokers",
        world.cluster.bootstrap(),
        "--group",
        &world.group,
        "--topic",
        &world.topic,
        "--handler",
        "sleep:5s",
    ]);
    wait::until("the first records are committed", WAIT_TIMEOUT, || {
        count::at_least(committed_records(&world), 16).then_some(())
    });
    let began = Instant::now();
    let (status, stdout) = running.docker_stop();
    eprintln!("stopped after {:?}", began.elapsed());
    assert_eq!(status.code(), Some(0), "{stdout}");
    let summary: Value = serde_json::from_str(&stdout).expect("a JSON summary");
    let records = summary["records"].as_u64();
    assert!(
        records >= Some(32),
        "in-flight records were finished: {stdout}"
    );
    assert_eq!(records, Some(committed_records(&world)));
}
