//! A member that can't reach its coordinator starts no record once another member has its partitions. These tests wait
//! for real sessions to expire.

use std::time::Duration;

use keyway::{CommitMode, NotReady};
use keyway_tests::command::Running;
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

/// Two thirds of these tests' session timeout, as the manual advises.
const LEASE: Duration = Duration::from_secs(4);

// check: guarantee
#[test]
fn disconnected_member_starts_nothing() {
    assert_disconnected_member_starts_nothing(CommitMode::default());
}

#[test]
fn disconnected_transactional_member_starts_nothing() {
    assert_disconnected_member_starts_nothing(CommitMode::Transactional(Duration::from_millis(
        100,
    )));
}

fn assert_disconnected_member_starts_nothing(mode: CommitMode) {
    const RECORDS: usize = 6_000;
    let world = World::new(1);
    world.fill(RECORDS, 20);
    world.work(Duration::from_millis(50));
    let proxy = Proxy::start(world.cluster);
    let first = world.member("first").short_session().with(move |builder| {
        let builder = builder.concurrency(2).commit_mode(mode);
        if Protocol::consumer_is_default() {
            builder.lease(LEASE)
        } else {
            builder
        }
    });
    let first = first
        .property("bootstrap.servers", &proxy.address())
        .start();
    first.until("a backlog and a commit", |status| {
        count::more_than(status.buffered, RECORDS / 2) && status.commits > 1
    });

    proxy.set_disconnected(true);
    let second = world.member("second").start();
    world.until("the takeover", |seen| {
        count::at_least(seen.finished_by("second"), 200)
    });
    world.seen(|seen| {
        let starts = seen.events().iter().filter(|it| it.kind == Kind::Start);
        let after_takeover = starts.skip_while(|start| start.member != "second");
        let late = after_takeover.filter(|start| start.member == "first");
        assert_eq!(late.count(), 0, "records that started after the takeover");
    });
    first.until("the member is not ready", |status| {
        let mut reasons = status.health.not_ready.iter();
        reasons.any(|why| matches!(why, NotReady::LeaseExpired { .. } | NotReady::Unassigned))
    });

    world.work(Duration::ZERO);
    world.until_finished(RECORDS);
    second.end();
    proxy.set_disconnected(false);
    world.fill(10, 10);
    world.until_finished(RECORDS + 10);
    first.end();
}

// check: guarantee
#[test]
fn expired_lease_resumes_by_itself() {
    let world = World::new(1);
    world.fill(2_000, 20);
    world.work(Duration::from_millis(50));
    let proxy = Proxy::start(world.cluster);
    let member = world.member("only").property("session.timeout.ms", "45000");
    let member = member.property("bootstrap.servers", &proxy.address());
    let member = member
        .with(|builder| builder.concurrency(2).lease(LEASE / 2))
        .start();
    member.until_completed(10);
    proxy.set_disconnected(true);
    member.until("the lease expires", |status| {
        let mut reasons = status.health.not_ready.iter();
        status.running == 0 && reasons.any(|why| matches!(why, NotReady::LeaseExpired { .. }))
    });
    world.work(Duration::ZERO);
    proxy.set_disconnected(false);
    world.until_finished(2_000);
    member.end();
    world.verify(&keyway_tests::world::CLEAN);
    assert_eq!(world.seen(|seen| seen.started_by("only").len()), 2_000);
}

#[test]
fn suspended_process_starts_nothing() {
    const CONCURRENCY: usize = 4;
    let world = World::new(1);
    world.fill(100, 20);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let events = folder.path().join("events");
    std::fs::write(&events, "").expect("a file");
    let timing = if Protocol::consumer_is_default() {
        "--lease 4s"
    } else {
        "-X session.timeout.ms=6000 -X heartbeat.interval.ms=300"
    };
    let line = format!(
        "run --brokers {} --group {} --topic {} --handler sleep:3s --concurrency {CONCURRENCY} {timing} --events",
        world.cluster.bootstrap(),
        world.group,
        world.topic,
    );
    let mut arguments: Vec<&str> = line.split(' ').collect();
    arguments.push(events.to_str().expect("UTF-8"));
    let process = Running::start(&arguments);
    let count = |kind| EventLog::read(&events).count(kind);
    // Wait until all workers are inside their handlers, so that none is between the lease check and the start.
    wait::until("busy workers", WAIT_TIMEOUT, || {
        count::exactly(count(Kind::Start), count(Kind::Done) + CONCURRENCY).then_some(())
    });
    process.pause();

    let second = world.member("second").start();
    world.until("the takeover", |seen| {
        count::at_least(seen.finished_by("second"), 50)
    });
    world.until_committed(50);
    let started = count(Kind::Start);
    process.resume();
    wait::until("the partition is lost", WAIT_TIMEOUT, || {
        (count(Kind::Lost) > 0).then_some(())
    });
    let log = EventLog::read(&events);
    let before_loss = log.events.iter().take_while(|it| it.kind != Kind::Lost);
    assert_eq!(
        before_loss.filter(|it| it.kind == Kind::Start).count(),
        started
    );
    process.kill();
    second.end();
}
