//! A partition does not move while its calls run, at a rebalance or at a stop that abandons them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use keyway::{Builder, CommitMode};
use keyway_tests::command::{Running, run_json};
use keyway_tests::event_log::Kind;
use keyway_tests::world::{CLEAN, Member, MemberBuilder, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{cluster, count, http_service, wait};

const SECOND: Duration = Duration::from_secs(1);

/// Longer than a new member takes to get its partitions from a group that hands them over.
const HANDOVER_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
enum Handler {
    Threads,
    /// On the engine's own runtime.
    Async,
    Transactional,
}

const HANDLERS: [Handler; 3] = [Handler::Threads, Handler::Async, Handler::Transactional];

/// Runs `test` under all protocols with each of `cases`, in parallel.
fn in_parallel<C: Copy + Send + std::fmt::Debug>(cases: &[C], test: impl Fn(Protocol, C) + Sync) {
    thread::scope(|scope| {
        for protocol in Protocol::ALL {
            for &case in cases {
                let test = &test;
                thread::Builder::new()
                    .name(format!("{protocol}, {case:?}"))
                    .spawn_scoped(scope, move || test(protocol, case))
                    .expect("a thread");
            }
        }
    });
}

fn member(world: &World<'_>, name: &str, protocol: Protocol, handler: Handler) -> MemberBuilder {
    let member = world.member(name).protocol(protocol);
    match handler {
        Handler::Threads => member,
        Handler::Async => member.asynchronous(8),
        Handler::Transactional => {
            member.with(|it| it.commit_mode(CommitMode::Transactional(SECOND / 10)))
        }
    }
}

/// Starts a member, and holds its calls for the first of two records of one key in each of two partitions.
fn start_held(world: &World<'_>, member: MemberBuilder) -> Member {
    world.fill(4, 2);
    world.hold(|_, offset| offset == 0);
    let member = member.start();
    world.until("both calls", |seen| count::exactly(seen.started().len(), 2));
    member
}

#[track_caller]
fn assert_no_handover_for(world: &World<'_>, time: Duration) {
    let started = || world.seen(|seen| seen.started_by("second").first().copied());
    assert_eq!(wait::try_until(time, started), None, "the calls overlap");
}

/// Makes a deferred leave that waits for the whole session outlast the test's timeout.
fn with_long_session(member: MemberBuilder, protocol: Protocol) -> MemberBuilder {
    match protocol {
        Protocol::Consumer => member.with(|it| it.lease(200 * SECOND)),
        _ => member.property("session.timeout.ms", "300000"),
    }
}

fn revoke_with_calls_of(time: Duration, handlers: &[Handler]) {
    in_parallel(handlers, |protocol, handler| {
        let world = World::new(2);
        let first = start_held(&world, member(&world, "first", protocol, handler));
        let second = member(&world, "second", protocol, handler).start();
        world.until("the revoke", |seen| seen.count(Kind::Revoked, "first") > 0);
        assert_no_handover_for(&world, time);
        let status = first.answer("GET", "/status").body;
        assert!(!status.contains("lease_expired"), "{status}");
        world.release();
        second.until_assigned(1);
        world.until_committed(4);
        world.seen(|seen| assert_eq!((seen.starts(0, 0), seen.starts(1, 0)), (1, 1)));
        first.end();
        second.end();
        world.verify(&CLEAN);
    });
}

#[test]
fn revoke_waits_for_slow_call() {
    revoke_with_calls_of(
        10 * SECOND + HANDOVER_TIME,
        &[Handler::Threads, Handler::Transactional],
    );
}

#[test]
#[ignore = "brokers"]
fn revoke_outlasts_session_and_lease() {
    revoke_with_calls_of(50 * SECOND, &HANDLERS);
}

#[test]
fn stopped_member_leaves_when_its_calls_end() {
    in_parallel(&HANDLERS, |protocol, handler| {
        let world = World::new(2);
        let first = with_long_session(member(&world, "first", protocol, handler), protocol);
        let first = start_held(&world, first);
        first.stop(SECOND);
        assert_eq!(first.join().left_running, 2);
        let second = member(&world, "second", protocol, handler).start();
        assert_no_handover_for(&world, HANDOVER_TIME);
        world.release();
        second.until_completed(4);
        second.end();
    });
}

/// A rolling deploy starts the new member first.
#[test]
fn stop_during_revoke_keeps_the_partitions() {
    in_parallel(&[Handler::Threads], |protocol, handler| {
        let world = World::new(2);
        let first = with_long_session(member(&world, "first", protocol, handler), protocol);
        let first = start_held(&world, first);
        let second = member(&world, "second", protocol, handler).start();
        world.until("the revoke", |seen| seen.count(Kind::Revoked, "first") > 0);
        first.stop(SECOND);
        first.join();
        assert_no_handover_for(&world, HANDOVER_TIME);
        world.release();
        second.until_completed(4);
        second.end();
    });
}

#[test]
fn stopped_member_leaves_when_its_stream_is_acknowledged() {
    in_parallel(
        &[Builder::stream, Builder::ordered_stream],
        |protocol, stream| {
            let world = World::new(1);
            world.fill(1, 1);
            let (sender, streams) = mpsc::channel();
            let first = world.member("first").protocol(protocol).with(move |it| {
                let (builder, records) = stream(it);
                sender.send(records).expect("a receiver");
                builder
            });
            let first = with_long_session(first, protocol).start();
            let mut records = streams.recv().expect("a stream");
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            let next = runtime
                .block_on(async { tokio::time::timeout(WAIT_TIMEOUT, records.recv()).await });
            let (_, ack) = next.expect("in time").expect("a record");
            first.stop(SECOND);
            first.join();
            let second = world.member("second").protocol(protocol).start();
            assert_no_handover_for(&world, HANDOVER_TIME);
            ack.done();
            second.until_completed(1);
            second.end();
        },
    );
}

/// When `main` returns, its runtime drops the calls, but their requests may still arrive.
#[test]
fn stopped_member_leaves_a_session_later() {
    const SESSION: Duration = Duration::from_secs(6);
    in_parallel(&[false, true], |protocol, drops_runtime| {
        let world = World::new(2);
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let first = member(&world, "first", protocol, Handler::Async).short_session();
        let first = first.with(move |it| match protocol {
            Protocol::Consumer => it.lease(SESSION * 2 / 3),
            _ => it,
        });
        let first = {
            let _inside = runtime.enter();
            start_held(&world, first)
        };
        let stopped_at = Instant::now();
        first.stop(SECOND);
        first.join();
        let _runtime = (!drops_runtime).then_some(runtime);
        let second = world.member("second").protocol(protocol).start();
        second.until_assigned(2);
        assert!(stopped_at.elapsed() >= SESSION);
        world.release();
        second.end();
    });
}

#[test]
fn static_member_is_replaced_at_once() {
    in_parallel(&[Handler::Threads], |protocol, handler| {
        let world = World::new(2);
        let instance = |name| {
            let member = member(&world, name, protocol, handler);
            with_long_session(member, protocol).property("group.instance.id", "pod")
        };
        let first = start_held(&world, instance("first"));
        first.stop(SECOND);
        first.join();
        let second = instance("second").start();
        second.until_assigned(2);
        world.release();
        second.until_completed(4);
        second.end();
    });
}

/// The command kills its children before it exits, which must not count as the end of their calls.
#[test]
fn command_that_abandons_calls_stays_in_its_group() {
    in_parallel(&["http", "exec"], |protocol, kind| {
        let world = World::new(1);
        world.fill(1, 1);
        let folder = tempfile::tempdir().expect("a temporary directory");
        let called = folder.path().join("called");
        let (requests, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(())));
        let _closed = gate.lock();
        let url = http_service::start({
            let (requests, gate) = (Arc::clone(&requests), Arc::clone(&gate));
            move |_| {
                requests.fetch_add(1, Ordering::Relaxed);
                drop(gate.lock());
                "200 OK"
            }
        });
        let child = format!("exec:read -r _; touch {}; read -r _", called.display());
        let handler: &[&str] = match kind {
            "http" => &["--handler", &url, "--content-type", "text/plain"],
            _ => &["--handler", &child],
        };
        let property = match protocol {
            Protocol::Range => "-Xpartition.assignment.strategy=range",
            Protocol::Cooperative => "-Xpartition.assignment.strategy=cooperative-sticky",
            Protocol::Consumer => "-Xgroup.protocol=consumer",
        };
        cluster::use_default_group_timeouts(&world.client(), &world.group);
        let group = [
            "--brokers",
            world.cluster.bootstrap(),
            "--group",
            &world.group,
        ];
        let options = ["--topic", &world.topic, "--grace", "1s", property];
        let command = Running::start(&[&["run"], &group[..], &options, handler].concat());
        wait::until("the call", WAIT_TIMEOUT, || {
            (called.exists() || requests.load(Ordering::Relaxed) > 0).then_some(())
        });
        command.signal("TERM");
        assert_eq!(command.join(WAIT_TIMEOUT).code(), Some(1));
        let inspected = run_json(&[&["group", "inspect", "--json"], &group[..]].concat());
        assert_eq!(inspected.json["state"], "stable", "{inspected:?}");
    });
}
