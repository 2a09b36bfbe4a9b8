//! Stop and drop: their deadlines when a handler or the broker hangs, and that they never block the calling thread. These tests
//! need real time for librdkafka's own threads.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use keyway::{Builder, CommitError};
use keyway_tests::cluster::{Cluster, RESTARTABLE};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::{CLEAN, Member, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;

/// The deadline given to a stop. The final commit, leaving the group and joining threads may come on top.
const DEADLINE: Duration = Duration::from_secs(2);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps an engine that owns it from ending, until the channel's sender is dropped.
struct BlockOnDrop(Mutex<mpsc::Receiver<()>>);

impl Drop for BlockOnDrop {
    fn drop(&mut self) {
        let _ = self.0.get_mut().expect("an unpoisoned lock").recv();
    }
}

#[test]
fn drop_does_not_block() {
    let world = World::new(1);
    world.fill(100, 100);
    world.hold(|_, offset| offset == 50);
    // An engine that has just started has no handler to wait for.
    let (release, released) = mpsc::channel();
    let blocker = BlockOnDrop(Mutex::new(released));
    let with_blocker = |builder: Builder| {
        builder.lane_by(move |record| {
            let _owned = &blocker;
            record.offset()
        })
    };
    let early = world
        .member("early")
        .short_session()
        .with(with_blocker)
        .start();
    wait::until_returned("the early drop", WAIT_TIMEOUT, move || drop(early));
    drop(release);

    let stuck = world.member("stuck").start();
    world.until_finished(99);
    world.until("the blocked record starts", |seen| seen.starts(0, 50) > 0);
    drop_before_end(stuck);
    wait::until("the dropped engine commits", WAIT_TIMEOUT, || {
        world.has_committed(&[(50, 1)]).then_some(())
    });
    // A drop requests a stop, which waits for the handler, commits its record and leaves the group.
    world.release();
    let next = world.member("next").start();
    next.until_assigned(1);
    assert_eq!(world.committed_holes(), [(100, 0)]);
    next.end();
    world.verify(&CLEAN);
}

/// Drops a member whose stop is blocked, and asserts that the drop returns before that stop times out.
#[track_caller]
fn drop_before_end(member: Member) {
    let limits = member.limits();
    let change = wait::until_returned("the drop", WAIT_TIMEOUT, move || {
        drop(member);
        limits.set_rate(None)
    });
    assert_eq!(change, Ok(()), "the engine is still stopping");
}

/// Tests stop, drain and drop together, so that the broker is killed only once.
#[test]
fn shutdown_is_bounded_without_a_broker() {
    let cluster = Cluster::with(RESTARTABLE);
    let world = World::on(&cluster, 1, &[]);
    world.fill(100, 100);
    let proxy = Proxy::start(&cluster);
    let member = |world: &World<'_>, name: &str| {
        let bounded = |builder: Builder| builder.commit_timeout(COMMIT_TIMEOUT);
        let one_hour = Duration::from_secs(3_600);
        world
            .member(name)
            .property("bootstrap.servers", &proxy.address())
            .short_session()
            .with(bounded)
            .with(move |builder| builder.commit_interval(one_hour))
    };
    // An expired session would end a shutdown too. Only under the classic protocol does the client have a timer for it.
    let start_without_expiry =
        |world: &World<'_>, name: &str| match world.client().get("group.protocol") {
            Some("consumer") => member(world, name).start(),
            _ => member(world, name)
                .property("session.timeout.ms", "300000")
                .start(),
        };
    let others: Vec<_> = (0..3).map(|_| world.another_group()).collect();
    let replaced = member(&world, "replaced").start();
    let stopped = start_without_expiry(&others[0], "stopped");
    let drained = start_without_expiry(&others[1], "drained");
    let dropped = start_without_expiry(&others[2], "dropped");
    for world in others.iter().chain([&world]) {
        world.until_finished(100);
    }
    cluster.kill_node(1);

    drop_before_end(dropped);
    replaced.stop(DEADLINE);
    stopped.stop(DEADLINE);
    drained.drain(DEADLINE);
    assert_eq!(
        stopped.commit(Duration::from_millis(100)),
        Err(CommitError::TimedOut)
    );
    for member in [replaced, stopped, drained] {
        let report = member.join();
        assert_eq!((report.records, report.all_committed), (100, false));
    }

    // A client that is still closing would deliver its final commit, as `mock::shutdown::final_commit_may_arrive_late`
    // shows. Without that, all records run again.
    proxy.set_disconnected(true);
    cluster.start_node(1);
    let next = world.member("next").start();
    world.until("all records run again", |seen| {
        (0..100).all(|offset| count::exactly(seen.starts(0, offset), 2))
    });
    next.end();
    world.verify(&CLEAN);
}

/// Makes the usual engine calls on a single-threaded runtime that has other work. If `start` made a broker request, the
/// runtime would stall for 3 s.
#[test]
#[ignore = "costs"]
fn engine_calls_do_not_block_the_runtime() {
    let world = World::new(1);
    world.fill(200, 200);
    // Accepts connections and never responds. Kept open, so that no other test's broker gets the port.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let unresponsive = silent.local_addr().expect("a bound listener").to_string();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a single-threaded runtime");
    // Under the consumer protocol the harness configures the group, and blocks, when it builds the first member.
    drop(world.member("setup").build());
    // The same ticker on an idle runtime measures how long the machine itself stalls.
    let idle = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()
        .expect("a second runtime");
    let control = idle.block_on(async { Ticker::start() });

    let max_gap = runtime.block_on(async {
        let ticker = Ticker::start();
        let member = world.member("m").asynchronous(16).start();
        while world.seen(|seen| seen.finished()) < 200 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        member.stop(STEP_TIMEOUT);
        let report = member.finished().await.expect("a graceful shutdown");
        assert!(report.all_committed);

        let lost = world
            .member("lost")
            .property("bootstrap.servers", &unresponsive)
            .start();
        tokio::time::sleep(Duration::from_millis(500)).await;
        lost.stop(DEADLINE);
        lost.finished().await.expect("a graceful shutdown");
        drop(lost);
        drop(
            world
                .member("dropped")
                .property("bootstrap.servers", &unresponsive)
                .start(),
        );
        drop(world.member("dropped, too").start());
        tokio::time::sleep(Duration::from_millis(500)).await;
        ticker.max_gap()
    });
    let machine = control.max_gap();
    assert!(
        max_gap < machine + Duration::from_millis(500),
        "the runtime stalled for {max_gap:?}, an idle one for {machine:?}"
    );
    assert_eq!(world.committed_holes(), [(200, 0)]);
}

/// Ticks every 5 ms, and records the longest gap between two ticks.
struct Ticker(Arc<AtomicU64>);

impl Ticker {
    fn start() -> Self {
        let max_gap: Arc<AtomicU64> = Arc::default();
        let shared = Arc::clone(&max_gap);
        let mut last = Instant::now();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(5)).await;
                let gap = u64::try_from(last.elapsed().as_micros()).unwrap_or(u64::MAX);
                shared.fetch_max(gap, Ordering::Relaxed);
                last = Instant::now();
            }
        });
        Ticker(max_gap)
    }

    fn max_gap(&self) -> Duration {
        let max_gap = Duration::from_micros(self.0.load(Ordering::Relaxed));
        assert!(!max_gap.is_zero(), "the ticker ran");
        max_gap
    }
}
