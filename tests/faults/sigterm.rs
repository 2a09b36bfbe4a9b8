//! SIGTERM followed by SIGKILL, as a platform treats a process that shuts down slowly.

use std::time::{Duration, Instant};

use keyway_tests::checker::{Evidence, verify};
use keyway_tests::cluster::Cluster;
use keyway_tests::command::Running;
use keyway_tests::event_log::{EventLog, Kind, record_kill};
use keyway_tests::exec_child;
use keyway_tests::world::CLEAN;
use keyway_tests::{count, wait};

const RECORDS: usize = 100;

/// The number of records in flight. Two full rounds of that many finish within the 8 s grace period.
const CONCURRENCY: usize = 20;

/// A handler that takes 3 s for each record of the first two rounds, and blocks on later records until its stdin
/// closes. However late the kill comes, every finished record is then already committed.
const HANDLER: &str = r#"while read -r line; do
    case $line in
        *'"offset":'[0-9],* | *'"offset":'[1-3][0-9],*) sleep 3; respond done;;
        *) read -r never;;
    esac
done"#;

/// The time between SIGTERM and SIGKILL on many platforms.
const GRACE_PERIOD: Duration = Duration::from_secs(8);

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// A drain must keep committing. Otherwise all records that it finished before the kill would be repeated.
#[test]
#[ignore = "faults"]
fn kill_during_drain_repeats_only_in_flight() {
    let cluster = Cluster::start();
    let (group, topic) = (cluster.unique("group"), cluster.unique("topic"));
    cluster.create_topic(&topic, 1, &[]);
    let record = |n: usize| (Some(0), Some(format!("key-{n}")), n.to_string());
    let produced = cluster.produce(&topic, (0..RECORDS).map(record));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let events = directory.path().join("events");
    let start = |handler: &str| {
        Running::start(&[
            "run",
            "--brokers",
            cluster.bootstrap(),
            "--group",
            &group,
            "--topic",
            &topic,
            "--handler",
            handler,
            "--concurrency",
            &CONCURRENCY.to_string(),
            "--commit-interval",
            "200ms",
            "--drain",
            "--grace",
            "1h",
            "--handler-timeout",
            "1h",
            "--events",
            events.to_str().expect("a UTF-8 path"),
            "-X",
            "session.timeout.ms=6000",
            "-X",
            "heartbeat.interval.ms=500",
        ])
    };
    let count = |kind| EventLog::read(&events).count(kind);

    let mut slow = start(&exec_child::handler(HANDLER));
    wait::until("handlers", WAIT_TIMEOUT, || {
        count::at_least(count(Kind::Start), CONCURRENCY).then_some(())
    });
    slow.signal("TERM");
    let kill_at = Instant::now() + GRACE_PERIOD;
    wait::until("the end of the grace period", WAIT_TIMEOUT, || {
        (Instant::now() >= kill_at).then_some(())
    });
    wait::until(
        "two rounds are committed and the third is in flight",
        WAIT_TIMEOUT,
        || {
            let committed = cluster.committed(&group, &topic).pop()?.offset;
            (count::exactly(committed, 2 * CONCURRENCY as i64)
                && count::exactly(count(Kind::Start), 3 * CONCURRENCY))
            .then_some(())
        },
    );
    assert_eq!(slow.ended(), None, "the drain is still running");
    slow.kill();
    record_kill(&events);
    let (started, done) = (count(Kind::Start), count(Kind::Done));
    assert!(
        done >= 2 * CONCURRENCY && started > done,
        "{started} started and {done} done"
    );

    let fast = start("noop");
    wait::until("the remaining records", WAIT_TIMEOUT, || {
        count::at_least(count(Kind::Done), RECORDS).then_some(())
    });
    fast.signal("TERM");
    let end = fast.join(WAIT_TIMEOUT);
    assert!(end.success(), "the second run failed: {end}");
    assert_eq!(
        count(Kind::Start) - started,
        RECORDS - done,
        "exactly the unfinished records run again"
    );
    let evidence = Evidence::of([EventLog::read(&events)], &topic, &produced)
        .after(&topic, &cluster.committed(&group, &topic));
    let stats = verify(&evidence, &CLEAN).unwrap_or_else(|violations| panic!("{violations}"));
    assert_eq!((stats.repeated, stats.kills), (0, 1), "{stats:?}");
}
