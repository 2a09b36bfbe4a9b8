//! Brokers that go away, come back, or give the group to another coordinator.

use std::time::{Duration, Instant};

use keyway::Record;
use keyway::testing::{MockFault, MockRequest};
use keyway_tests::listeners::take_down;

use crate::world::{Door, OpenAtEnd, Run, World};

/// The time for which a broker is away: longer than a fetch, shorter than any timeout.
const OUTAGE: Duration = Duration::from_secs(1);

/// Fails with 317 of 4,000 done if the engine stops at a transient error of the client.
#[test]
fn a_broker_that_goes_and_comes_under_load_costs_nothing_but_time() {
    let world = World::of(4);
    world.produce(4_000, 100);
    let run = world.start(|builder| {
        builder
            // The session has to outlast the outage and the search for the coordinator.
            .property("session.timeout.ms", "60000")
            .concurrency(4)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(1)))
    });
    run.until_done(300);
    take_down(&world.broker);
    std::thread::sleep(OUTAGE);
    world.broker.broker_up(1).expect("a broker");
    run.until_done(4_000);
    // What came while nobody was there.
    world.produce(400, 100);
    run.until_done(4_400);
    let seen = run.seen.clone();
    let report = run.stop();
    assert!(report.all_committed);
    seen.assert_each_done_once(4_400);
    seen.assert_key_order();
}

#[test]
fn a_group_whose_coordinator_moves_goes_on() {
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

/// Starts an engine that has something to commit, and takes its broker away.
fn cut_off(world: &World, door: &Door) -> Run {
    let passed = door.clone();
    let run = world.start(|builder| {
        builder
            .commit_timeout(Duration::from_secs(1))
            .commit_interval(Duration::from_secs(3600))
            // A loss would end what is to be waited for.
            .property("session.timeout.ms", "60000")
            .concurrency(1)
            .handler(move |record: &Record| {
                if record.offset() > 4 {
                    passed.pass();
                }
            })
    });
    run.until_done(5);
    door.until_reached();
    run.until_status("all of the rest waits", |status| status.buffered == 5);
    take_down(&world.broker);
    run
}

/// The time that an end may take beyond its given bound, in seconds: for the last commit, leaving, ending the threads,
/// and a busy machine.
const BEYOND: Duration = Duration::from_secs(1 + 5 + 1 + 5);

/// Fails after a minute, when the session ends, if the last commit or leaving the group has no bound. Hangs if the stop
/// has no bound of its own. Reports that all is committed if an unanswered commit counts as stored (mutant
/// `AmbiguousIsStored`).
#[test]
fn a_stop_without_a_broker_returns_within_its_bound() {
    let (world, door) = (World::filled(10), Door::default());
    let run = cut_off(&world, &door);
    let _open = OpenAtEnd(door);
    let began = Instant::now();
    run.engine.stop(Duration::from_secs(1));
    let report = run.end().expect("an end that was asked for");
    assert!(
        began.elapsed() < Duration::from_secs(1) + BEYOND,
        "{:?}",
        began.elapsed()
    );
    assert!(!report.all_committed, "and says so");
    assert_eq!(report.left_running, 1);
}

/// Fails after a minute, when the session ends, if the last commit or leaving the group has no bound. Reports that all
/// is committed if an unanswered commit counts as stored (mutant `AmbiguousIsStored`).
#[test]
fn a_drain_without_a_broker_returns_within_its_bound() {
    let (world, door) = (World::filled(10), Door::default());
    let run = cut_off(&world, &door);
    // What is buffered has the time that it needs, on a busy machine too; a second drain makes the first one shorter.
    run.engine.drain(Duration::from_secs(3_600));
    door.open();
    run.until_done(10);
    let began = Instant::now();
    run.engine.drain(Duration::from_secs(2));
    let report = run.end().expect("an end that was asked for");
    assert!(
        began.elapsed() < Duration::from_secs(2) + BEYOND,
        "{:?}",
        began.elapsed()
    );
    assert_eq!(
        (report.records, report.left_open, report.all_committed),
        (10, 0, false)
    );
}

/// Fails after 17 s if the drop waits for the engine's end.
#[test]
fn dropping_the_engine_without_a_broker_does_not_wait() {
    let (world, door) = (World::filled(10), Door::default());
    let run = cut_off(&world, &door);
    let _open = OpenAtEnd(door);
    let began = Instant::now();
    drop(run.engine);
    assert!(
        began.elapsed() < Duration::from_secs(1),
        "{:?}",
        began.elapsed()
    );
}

/// Every answer is a refusal that asks for another try. Hangs if the last commit has no bound.
#[test]
fn a_stop_whose_commits_are_refused_returns_within_its_bound_and_says_so() {
    for fault in [
        MockFault::RebalanceInProgress,
        MockFault::NotCoordinator,
        MockFault::GroupDenied,
    ] {
        let world = World::filled(10);
        let run = world.start(|builder| {
            builder
                .commit_timeout(Duration::from_secs(1))
                .commit_interval(Duration::from_secs(3600))
                .handler(|_: &Record| ())
        });
        run.until_done(10);
        // More than can be asked for in that time.
        world
            .broker
            .fail_requests(MockRequest::OffsetCommit, &[fault; 1_000]);
        let began = Instant::now();
        run.engine.stop(Duration::from_secs(1));
        let report = run.end().expect("an end that was asked for");
        let took = began.elapsed();
        assert!(
            took < Duration::from_secs(1) + BEYOND,
            "{fault:?}: {took:?}"
        );
        assert_eq!(
            (report.left_running, report.all_committed),
            (0, false),
            "{fault:?}: {report:?}"
        );
        world.broker.clear_faults(MockRequest::OffsetCommit);
    }
}
