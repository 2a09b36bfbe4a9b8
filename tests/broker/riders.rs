//! Riders stored on a real broker: what a restart reads, and suppliers that fail without blocking commits.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::{Assigned, Builder, Rider, RiderReason, metrics};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::read;
use keyway_tests::cluster::Committed;
use keyway_tests::world::{CLEAN, World};
use keyway_tests::{count, telemetry};

use crate::STEP_TIMEOUT;

fn rider(committed: &Committed) -> Rider {
    let base = Offset::new(committed.offset).expect("a valid offset");
    read(base, &committed.metadata, DEFAULT_MAX_WINDOW).rider
}

/// Collects each assignment, with its rider.
fn collect_assignments(
    assignments: &Arc<Mutex<Vec<Assigned>>>,
) -> impl FnOnce(Builder) -> Builder + 'static {
    let sink = Arc::clone(assignments);
    move |builder| {
        builder.on_assigned(move |assigned| {
            sink.lock()
                .expect("an unpoisoned lock")
                .push(assigned.clone());
        })
    }
}

#[test]
fn final_commit_stores_rider_and_holes() {
    const RECORDS: usize = 400;
    let world = World::new(2);
    world.fill(RECORDS, RECORDS);
    world.hold(|_, offset| offset % 50 == 7);
    let first = world.member("first").with(|builder| {
        builder
            .concurrency(64)
            .commit_interval(Duration::from_secs(3_600))
            .rider(|context| Some(format!("{:?} {}", context.reason, context.offset).into_bytes()))
    });
    let first = first.start();
    first.until_completed(RECORDS - 8);
    // The blocked records now fail, so they stay incomplete when the member stops.
    world.fail(|_, offset| offset % 50 == 7);
    world.release();
    first.end();
    let committed = world.committed();
    let at_shutdown = Rider::Present(format!("{:?} 7", RiderReason::Shutdown).into_bytes());
    for partition in &committed {
        assert_eq!(rider(partition), at_shutdown, "{partition:?}");
    }
    assert_eq!(world.committed_holes(), [(7, 4), (7, 4)]);

    world.heal();
    let assignments = Arc::default();
    let second = world
        .member("second")
        .with(collect_assignments(&assignments))
        .start();
    world.until_finished(RECORDS);
    second.end();
    let assignments = assignments.lock().expect("an unpoisoned lock").clone();
    assert_eq!(assignments.len(), 2);
    for assigned in assignments {
        assert_eq!((assigned.offset, assigned.rider), (7, at_shutdown.clone()));
    }
    world.verify(&CLEAN);
    // The second member had no supplier, so its commits mark the rider as dropped.
    for partition in world.committed() {
        assert_eq!(rider(&partition), Rider::Dropped);
    }
}

#[test]
fn failing_suppliers_do_not_block_commits() {
    telemetry::keep();
    for (reason, round) in [("panicked", 0), ("timed_out", 1), ("oversized", 2)] {
        const RECORDS: usize = 600;
        let world = World::new(3);
        world.fill(RECORDS, RECORDS);
        let before = telemetry::counted(metrics::RIDER_SUPPLIER_FAILURES, reason);
        let calls = Arc::new(AtomicUsize::new(0));
        let called = Arc::clone(&calls);
        let member = world.member("member").with(move |builder| {
            builder
                .commit_interval(Duration::from_millis(50))
                // A panic is slow if it prints a backtrace. Only the sleeping supplier should time out.
                .supplier_timeout(match round {
                    1 => Duration::from_millis(150),
                    _ => STEP_TIMEOUT,
                })
                .rider(move |context| {
                    let first = called.fetch_add(1, Ordering::SeqCst) == 0;
                    match round {
                        0 => panic!("simulated supplier panic"),
                        // Sleeps for longer than this test runs. The engine does not wait for this supplier call.
                        1 if first => std::thread::sleep(Duration::from_secs(60)),
                        _ => {}
                    }
                    Some(vec![1; context.max_bytes + 1])
                })
        });
        let member = member.start();
        world.until_finished(RECORDS);
        member.until("commits of every partition", |status| {
            count::exactly(status.partitions.len(), 3)
                && status.partitions.iter().all(|part| !part.uncommitted)
        });
        member.end();
        world.verify(&CLEAN);
        for partition in world.committed() {
            assert_eq!(
                (partition.offset, rider(&partition)),
                (200, Rider::Dropped),
                "{reason}"
            );
        }
        assert!(
            telemetry::counted(metrics::RIDER_SUPPLIER_FAILURES, reason) > before,
            "{reason}"
        );
        assert!(
            telemetry::counted(metrics::RIDER_DROPPED, reason) > 0,
            "{reason}"
        );
    }
}
