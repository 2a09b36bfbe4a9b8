//! Partitions that are revoked and reassigned while handlers run.
//!
//! Needs the wall clock: librdkafka drives the rebalance while real threads block.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU32, Ordering as Atomic};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use keyway::testing::{MockFault, MockRequest};
use keyway::{Builder, Record};
use keyway_tests::{count, wait};

use crate::world::{Gate, OpenOnDrop, Run, WAIT_TIMEOUT, World};

/// Makes the member rejoin, so that its partitions are revoked and assigned again.
fn rebalance(world: &World, run: &Run) {
    let (revoked, assigned) = (run.seen.revoked(), run.seen.assigned());
    world
        .broker
        .fail_requests(MockRequest::Heartbeat, &[MockFault::RebalanceInProgress]);
    wait::until("the revoke", WAIT_TIMEOUT, || {
        (run.seen.revoked() > revoked).then_some(())
    });
    wait::until("the assignment", WAIT_TIMEOUT, || {
        (run.seen.assigned() > assigned).then_some(())
    });
}

fn attempts_of_first_record(run: &Run) -> usize {
    run.seen
        .started()
        .iter()
        .filter(|offset| **offset == 0)
        .count()
}

fn with_short_revoke_wait(builder: Builder) -> Builder {
    builder.revoke_wait(Duration::from_millis(300))
}

/// Regression test: without a timeout on the revoke's wait, the reassignment would never happen. If the late result
/// counted, a counter would underflow (mutant `LateResultCounts`). If the late result didn't free its lane, the record
/// would never run again.
#[test]
fn revoke_times_out_and_ignores_late_result() {
    let (world, gate) = (World::filled(2).with_short_sessions(), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        with_short_revoke_wait(builder).handler(move |record: &Record| {
            if record.offset() == 0 {
                handler_gate.pass();
            }
        })
    });
    run.until_done(1);
    gate.until_blocking();
    // The gate stays closed until the partition is assigned again.
    rebalance(&world, &run);
    run.until_status("a lane that waits for the old attempt", |status| {
        status
            .partitions
            .iter()
            .any(|partition| partition.stale_lanes == 1)
    });
    assert_eq!(
        attempts_of_first_record(&run),
        1,
        "the key runs nowhere else meanwhile"
    );
    assert_eq!(world.committed(0).expect("a commit").0, 0);
    gate.open();
    run.until_done(3);
    // The other record is done twice if the revoke has not committed it.
    world.until_committed(2);
    assert_eq!(
        attempts_of_first_record(&run),
        2,
        "the late result was ignored"
    );
    run.stop();
}

/// Regression test: offset 1 would never be committed if a revoke didn't wait for the handler, didn't commit
/// afterwards, or ignored results that arrive meanwhile (mutant `RevokeDropsCompletions`).
#[test]
fn revoke_commits_handler_that_finishes() {
    let world = World::filled(1).with_short_sessions();
    let run = world.start(|builder| {
        builder
            .revoke_wait(Duration::from_secs(20))
            .commit_interval(Duration::from_secs(3600))
            .handler(|record: &Record| {
                // Runs until cancelled, and a little longer.
                let deadline = Instant::now() + WAIT_TIMEOUT;
                while !record.cancelled() && Instant::now() < deadline {
                    std::thread::sleep(Duration::from_millis(5));
                }
                std::thread::sleep(Duration::from_millis(100));
            })
    });
    wait::until("the handler to start", WAIT_TIMEOUT, || {
        (run.seen.started() == [0]).then_some(())
    });
    rebalance(&world, &run);
    world.until_committed(1);
    assert_eq!(run.seen.started(), [0], "the record doesn't run again");
    run.stop();
}

/// Regression test: if fetching resumed at the last fetched offset instead of the first incomplete offset, only some
/// records would complete.
#[test]
fn queued_records_run_after_reassignment() {
    let world = World::of(2).with_short_sessions();
    world.produce(400, 40);
    let run = world.start(|builder| {
        with_short_revoke_wait(builder)
            .concurrency(2)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(3)))
    });
    run.until_done(20);
    rebalance(&world, &run);
    run.until_status("all complete", |status| {
        !status.partitions.is_empty()
            && status
                .partitions
                .iter()
                .all(|partition| count::exactly(partition.base, 200))
    });
    let seen = run.seen.clone();
    assert!(run.stop().all_committed);
    let distinct: HashSet<_> = seen.done().into_iter().collect();
    assert_eq!(distinct.len(), 400);
}

/// Regression test: if lanes were not carried over between assignments, attempts would overlap with others of
/// their key (mutant `StaleLaneIgnored`).
#[test]
fn key_never_overlaps_across_rebalances() {
    let (world, gate) = (World::of(2).with_short_sessions(), Gate::default());
    world.produce(200, 8);
    let _open = OpenOnDrop(gate.clone());
    gate.open();
    type Lane = (i32, Vec<u8>);
    let in_flight: Arc<Mutex<HashSet<Lane>>> = Arc::default();
    let overlaps = Arc::new(AtomicU32::new(0));
    let (held, counted) = (Arc::clone(&in_flight), Arc::clone(&overlaps));
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .revoke_wait(Duration::from_millis(20))
            .handler(move |record: &Record| {
                let lane = (record.partition(), record.key().expect("a key").to_vec());
                if !held.lock().expect("no panic").insert(lane.clone()) {
                    counted.fetch_add(1, Atomic::Relaxed);
                }
                std::thread::sleep(Duration::from_millis(20));
                handler_gate.pass();
                held.lock().expect("no panic").remove(&lane);
            })
    });
    for round in 1..=3 {
        run.until_done(10 * round);
        gate.close();
        // After a slow reassignment, all calls may have finished before the gate closed.
        wait::until("a call that outlasts the revoke", WAIT_TIMEOUT, || {
            gate.is_blocking().then_some(())
        });
        // Waits until the partitions, and so their keys, are reassigned.
        rebalance(&world, &run);
        run.until_status("lanes that wait for the old attempts", |status| {
            let waiting: usize = status.partitions.iter().map(|part| part.stale_lanes).sum();
            waiting > 0 || overlaps.load(Atomic::Relaxed) > 0
        });
        gate.open();
    }
    run.until_status("all complete", |status| {
        count::exactly(status.partitions.len(), 2)
            && status
                .partitions
                .iter()
                .all(|partition| count::exactly(partition.base, 100))
    });
    run.stop();
    assert_eq!(overlaps.load(Atomic::Relaxed), 0);
}

#[test]
fn loss_reruns_uncommitted_records() {
    let world = World::filled(20).with_short_sessions();
    let run = world.start(|builder| {
        builder
            .commit_interval(Duration::from_secs(3600))
            .handler(|_: &Record| ())
    });
    run.until_done(20);
    world
        .broker
        .fail_requests(MockRequest::Heartbeat, &[MockFault::UnknownMember]);
    wait::until("the partition loss", WAIT_TIMEOUT, || {
        (run.seen.lost() == 1).then_some(())
    });
    run.until_done(40);
    let seen = run.seen.clone();
    assert!(run.stop().all_committed);
    assert_eq!(seen.done().len(), 40, "a loss commits nothing");
    world.until_committed(20);
}
