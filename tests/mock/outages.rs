//! Broker outages and coordinator changes.
//!
//! Needs the wall clock: librdkafka reconnects and times out in real time.

use std::time::Duration;

use keyway::Record;
use keyway::testing::{MockFault, MockRequest};
use keyway_tests::listeners::take_down;
use keyway_tests::{count, wait};

use crate::world::{Gate, OpenOnDrop, Run, WAIT_TIMEOUT, World, without_timeouts};

/// The length of an outage: longer than a fetch, shorter than any timeout.
const OUTAGE: Duration = Duration::from_secs(1);

/// Regression test: if the engine stopped on a transient client error, only some records would complete.
#[test]
fn outage_under_load_loses_nothing() {
    let world = World::of(4);
    world.produce(4_000, 100);
    let run = world.start(|builder| {
        builder
            .concurrency(4)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(1)))
    });
    run.until_done(300);
    take_down(&world.broker);
    std::thread::sleep(OUTAGE);
    world.broker.broker_up(1).expect("a broker");
    run.until_done(4_000);
    // Records produced after the outage are fetched too.
    world.produce(400, 100);
    run.until_done(4_400);
    let seen = run.seen.clone();
    let report = run.stop();
    assert!(report.all_committed);
    seen.assert_each_done_once(4_400);
    seen.assert_key_order();
}

#[test]
fn survives_coordinator_change() {
    let world = World::with_brokers(3, 4);
    world.broker.set_coordinator("g", 1).expect("a broker");
    world.produce(3_000, 100);
    let run = world.start(|builder| {
        builder
            .concurrency(4)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(1)))
    });
    for (broker, done) in [(2, 500), (3, 1_500)] {
        run.until_done(done);
        world.broker.set_coordinator("g", broker).expect("a broker");
    }
    run.until_done(3_000);
    let seen = run.seen.clone();
    let report = run.stop();
    assert!(report.all_committed);
    seen.assert_each_done_once(3_000);
    for partition in 0..4 {
        assert_eq!(world.committed(partition).expect("a commit").1, "");
    }
}

/// Starts an engine that has something to commit, and takes its broker down.
fn start_and_take_broker_down(world: &World, gate: &Gate) -> Run {
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        without_timeouts(builder)
            // A commit that times out is retried, so this ends no shutdown.
            .commit_timeout(Duration::from_secs(1))
            .commit_interval(Duration::from_secs(3600))
            .concurrency(1)
            .handler(move |record: &Record| {
                if record.offset() > 4 {
                    handler_gate.pass();
                }
            })
    });
    run.until_done(5);
    gate.until_blocking();
    run.until_status("the remaining records to be buffered", |status| {
        count::exactly(status.buffered, 5)
    });
    take_down(&world.broker);
    run
}

/// Regression test: the handler stays blocked and the broker down, so a stop that waited for either would time the test
/// out. If an unacknowledged commit counted as stored, the report would claim that everything is committed (mutant
/// `AmbiguousIsStored`).
#[test]
fn stop_without_broker_is_bounded() {
    let (world, gate) = (World::filled(10), Gate::default());
    let run = start_and_take_broker_down(&world, &gate);
    let _open = OpenOnDrop(gate);
    run.engine.stop(Duration::from_secs(1));
    let report = run.end().expect("a requested stop");
    assert!(!report.all_committed, "the report shows the failed commit");
    assert_eq!(report.left_running, 1);
}

/// Regression test: the broker stays down, so a drain that waited for its final commit would time the test out. If an
/// unacknowledged commit counted as stored, the report would claim that everything is committed (mutant
/// `AmbiguousIsStored`).
#[test]
fn drain_without_broker_is_bounded() {
    let (world, gate) = (World::filled(10), Gate::default());
    let run = start_and_take_broker_down(&world, &gate);
    // Gives the buffered records enough time even on a busy machine. The second drain then shortens the deadline.
    run.engine.drain(Duration::from_secs(3_600));
    gate.open();
    run.until_done(10);
    run.engine.drain(Duration::from_secs(2));
    let report = run.end().expect("a requested stop");
    assert_eq!(
        (report.records, report.left_open, report.all_committed),
        (10, 0, false)
    );
}

/// Regression test: if dropping the engine waited for it to stop, the engine would have ended when the drop returns.
#[test]
fn drop_without_broker_does_not_block() {
    let (world, gate) = (World::filled(10), Gate::default());
    let run = start_and_take_broker_down(&world, &gate);
    let _open = OpenOnDrop(gate);
    let limits = run.engine.limits();
    let change = wait::until_returned("the drop", WAIT_TIMEOUT, move || {
        drop(run.engine);
        limits.set_rate(None)
    });
    assert_eq!(change, Ok(()), "the engine is still stopping");
}

/// Every commit response is a retriable error, so the stop would hang if the final commit had no timeout.
#[test]
fn stop_with_rejected_commits_is_bounded() {
    for fault in [
        MockFault::RebalanceInProgress,
        MockFault::NotCoordinator,
        MockFault::GroupDenied,
    ] {
        let world = World::filled(10);
        let run = world.start(|builder| {
            without_timeouts(builder)
                // A commit that times out is retried, so this ends no shutdown.
                .commit_timeout(Duration::from_secs(1))
                .commit_interval(Duration::from_secs(3600))
                .handler(|_: &Record| ())
        });
        run.until_done(10);
        // Inject more errors than the engine has time to retry.
        world
            .broker
            .fail_requests(MockRequest::OffsetCommit, &[fault; 1_000]);
        run.engine.stop(Duration::from_secs(1));
        let report = run.end().expect("a requested stop");
        assert_eq!(
            (report.left_running, report.all_committed),
            (0, false),
            "{fault:?}: {report:?}"
        );
        world.broker.clear_faults(MockRequest::OffsetCommit);
    }
}
