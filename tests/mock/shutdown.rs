//! Drain and stop while handlers are slow, hang, or wait for a distant retry.
//!
//! Needs the wall clock: handlers run on real threads while the shutdown proceeds.

use std::time::{Duration, Instant};

use keyway::{Failure, Outcome, Record};
use keyway_tests::{count, wait};

use crate::world::{AN_HOUR, Gate, OpenOnDrop, WAIT_TIMEOUT, World, without_timeouts};

/// Regression test: without a timeout, the stop would wait forever for the stuck handler.
#[test]
fn stop_abandons_and_reports_stuck_handler() {
    let (world, gate) = (World::filled(3), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        without_timeouts(builder).handler(move |record: &Record| {
            if record.offset() == 1 {
                handler_gate.pass();
            }
        })
    });
    run.until_done(2);
    gate.until_blocking();
    run.engine.stop(Duration::from_millis(500));
    let report = run.end().expect("a requested stop");
    assert_eq!(
        (report.left_running, report.left_open, report.records),
        (1, 1, 2)
    );
    let (offset, metadata) = world.committed(0).expect("a commit");
    assert!(
        offset == 1 && !metadata.is_empty(),
        "the other records are committed"
    );
}

/// Regression test: without a timeout, the stop would wait forever for the stuck future.
#[test]
fn stop_abandons_stuck_async_handler() {
    let world = World::filled(3);
    let run = world.start(|builder| {
        builder.async_handler(|record: Record| async move {
            if record.offset() == 1 {
                std::future::pending::<()>().await;
            }
        })
    });
    run.until_done(2);
    wait::until("the call that hangs", WAIT_TIMEOUT, || {
        run.seen.started().contains(&1).then_some(())
    });
    run.engine.stop(Duration::from_millis(300));
    let report = run.end().expect("a requested stop");
    assert_eq!(
        (report.left_running, report.left_open, report.records),
        (1, 1, 2)
    );
}

/// Regression test: if a stop didn't wait for running handlers, the two runs would process some records
/// twice. Without `Leases::set_stopping`, all 1,000 would start after the stop. Without the final commit, some would
/// stay uncommitted.
#[test]
fn stop_finishes_in_flight_and_starts_none() {
    let world = World::filled(1_000).with_short_sessions();
    let run = world.start(|builder| {
        builder
            .concurrency(4)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(20)))
    });
    run.until_done(20);
    run.engine.stop(Duration::from_secs(20));
    run.until_status("the stop", |status| status.stopping);
    let started = run.seen.started().len();
    let report = run.end().expect("a graceful shutdown");
    // Each thread may have taken a record that it has not reported yet.
    assert!(
        run.seen.started().len() <= started + 4,
        "{} records started in total, but only {started} before the stop",
        run.seen.started().len()
    );
    assert_eq!(report.left_running, 0);
    assert_eq!(
        run.seen.started().len(),
        run.seen.done().len(),
        "every started record finished"
    );
    assert!(report.all_committed);
    let again = world.start(|builder| builder.handler(|_: &Record| ()));
    again.until_done(1_000 - run.seen.done().len());
    let both = [run.seen.done_offsets(), again.seen.done_offsets()].concat();
    again.stop();
    assert_eq!(both.len(), 1_000, "each record ran once across both runs");
}

/// Regression test: if a drain didn't pause the partitions first, it would process 800 records. Without the final
/// commit, some would stay uncommitted.
#[test]
fn drain_finishes_buffer_and_fetches_no_more() {
    let world = World::filled(600);
    let run = world.start(|builder| {
        builder
            .concurrency(2)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(5)))
    });
    run.until_status("records in the buffers", |status| {
        count::more_than(status.buffered, 50)
    });
    let seen = run.seen.clone();
    run.engine.drain(Duration::from_secs(40));
    run.until_status("the drain", |status| status.stopping);
    world.produce(200, 200);
    let report = run.end().expect("a graceful shutdown");
    assert!(report.all_committed && report.left_open == 0, "{report:?}");
    assert!(report.records <= 600, "{report:?}");
    assert_eq!(report.records as usize, seen.done().len());
    assert_eq!(
        world.committed(0),
        Some((report.records as i64, String::new()))
    );
}

/// Regression test: if a running drain ignored the stop, it would take 500 s to finish all records, and time the test out.
#[test]
fn stop_interrupts_drain() {
    let world = World::filled(2_000);
    let run = world.start(|builder| {
        without_timeouts(builder)
            .concurrency(2)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(500)))
    });
    run.until_status("records in the buffers", |status| {
        count::more_than(status.buffered, 500)
    });
    run.engine.drain(AN_HOUR);
    run.until_status("the drain", |status| status.stopping);
    run.engine.stop(AN_HOUR);
    let report = run.end().expect("a graceful shutdown");
    assert!(report.all_committed && report.left_open > 500, "{report:?}");
}

/// Near its deadline a drain becomes a stop. Otherwise handlers would keep running while the drain commits, so there
/// would always be something new to commit: the drain would take 11 s and leave handlers running.
#[test]
#[ignore = "costs"]
fn drain_with_large_buffer_meets_deadline() {
    let world = World::filled(90_000);
    let run = world.start(|builder| {
        builder
            .concurrency(16)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(2)))
    });
    run.until_status("records in the buffers", |status| {
        count::more_than(status.buffered, 20_000)
    });
    // More records complete while a commit is in flight.
    let round_trip = Duration::from_millis(20);
    world
        .broker
        .set_round_trip(1, round_trip)
        .expect("a broker");
    let (began, seen) = (Instant::now(), run.seen.clone());
    run.engine.drain(Duration::from_secs(1));
    let report = run.end().expect("a graceful shutdown");
    assert!(
        began.elapsed() < Duration::from_secs(6),
        "{:?}",
        began.elapsed()
    );
    assert!(report.all_committed && report.left_open > 0, "{report:?}");
    assert_eq!(report.left_running, 0);
    assert_eq!(seen.started().len(), seen.done().len());
}

/// Regression test: if `is_drained` ignored pending retries, two records would be left incomplete.
#[test]
fn drain_waits_only_for_near_retries() {
    let world = World::filled(10);
    let run = world.start(|builder| {
        without_timeouts(builder).handler(|record: &Record| {
            match (record.offset(), record.attempt()) {
                (3, _) => Outcome::Failed(Failure::retry_after(Duration::from_secs(3600), "again")),
                (5, 1) => {
                    Outcome::Failed(Failure::retry_after(Duration::from_millis(800), "again"))
                }
                _ => Outcome::Done,
            }
        })
    });
    run.until_done(8);
    let seen = run.seen.clone();
    // Waiting for this deadline would time the test out.
    run.engine.drain(Duration::from_secs(1_800));
    let report = run.end().expect("a graceful shutdown");
    assert_eq!((report.records, report.left_open), (9, 1));
    assert!(seen.done_offsets().contains(&5));
    let (offset, metadata) = world.committed(0).expect("a commit");
    assert!(offset == 3 && !metadata.is_empty());
}

#[test]
fn record_limit_is_exact() {
    let world = World::of(4);
    world.produce(2_000, 100);
    let run = world.start(|builder| builder.record_limit(777).handler(|_: &Record| ()));
    let report = run.end().expect("a graceful shutdown");
    assert_eq!((report.records, run.seen.started().len()), (777, 777));
    assert!(report.all_committed);
}

/// The client outlives the engine until it has closed, and keeps trying to send what it has. If a stop waited until
/// the client gives up on leaving the group, the commit would never arrive.
#[test]
fn final_commit_may_arrive_late() {
    let world = World::filled(3);
    let run = world.start(|builder| {
        let builder = builder.commit_interval(Duration::from_secs(3_600));
        builder.handler(|_: &Record| ())
    });
    run.until_done(3);
    run.until_status("the first commit", |status| status.commits > 0);
    keyway_tests::listeners::take_down(&world.broker);
    run.engine.stop(Duration::ZERO);
    assert!(!run.end().expect("a requested stop").all_committed);
    world.broker.broker_up(1).expect("a broker 1");
    world.until_committed(3);
}
