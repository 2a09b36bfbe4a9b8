//! Health as probes see it (liveness, readiness with its reasons, stuck calls), and the replacement of stuck calls.
//!
//! Needs the wall clock: only real worker pools replace calls, and the other tests inject broker errors.
//! `engine/tests/behaviour/health.rs` tests consumer lag.

use std::time::Duration;

use keyway::testing::{MockFault, MockRequest};
use keyway::{DeniedWhat, Health, NotReady, Record, Route, TopicPartition};
use keyway_tests::listeners::take_down;
use keyway_tests::{count, wait};

use crate::world::{Event, Gate, OpenOnDrop, Run, WAIT_TIMEOUT, World};

/// The time after which a handler counts as stuck in these tests.
const STUCK_AFTER: Duration = Duration::from_millis(300);

#[track_caller]
pub(crate) fn until_health(run: &Run, what: &str, predicate: impl Fn(&Health) -> bool) {
    let met = wait::try_until(WAIT_TIMEOUT, || {
        predicate(&run.engine.health()).then_some(())
    });
    assert!(
        met.is_some(),
        "timed out waiting for {what}: {:?}",
        run.engine.health()
    );
}

fn not_ready_reasons(health: &Health) -> Vec<&'static str> {
    health.not_ready.iter().map(NotReady::name).collect()
}

#[test]
fn ready_from_restore_until_stop() {
    let (world, gate) = (World::filled(3), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    world
        .broker
        .fail_requests(MockRequest::ListOffsets, &[MockFault::Unknown; 8]);
    let run = world.start(|builder| builder.handler(move |_: &Record| handler_gate.pass()));
    let before = run.engine.health();
    assert!(before.alive && !before.is_ready(), "{before:?}");
    until_health(&run, "the restore", |health| {
        not_ready_reasons(health).contains(&"restoring") && !health.is_ready()
    });
    until_health(&run, "readiness", Health::is_ready);
    // The engine stays in the stopping state only while a handler runs.
    gate.until_blocking();
    run.engine.stop(WAIT_TIMEOUT);
    until_health(&run, "the stop", |health| {
        health.not_ready == [NotReady::Stopping]
    });
    gate.open();
    run.end().expect("a graceful shutdown");
    let after = run.engine.health();
    assert_eq!(
        (after.alive, not_ready_reasons(&after)),
        (false, vec!["ended"])
    );
}

#[test]
fn member_without_partitions_is_ready() {
    let world = World::filled(3).with_short_sessions();
    let runs = [(); 2].map(|()| world.start(|builder| builder.handler(|_: &Record| ())));
    wait::until("both ready, one without partitions", WAIT_TIMEOUT, || {
        let status = runs.each_ref().map(|run| run.status());
        let partitions = status.each_ref().map(|status| status.partitions.len());
        let ready = runs.iter().all(|run| run.engine.health().is_ready());
        (partitions.iter().sum::<usize>() == 1 && ready).then_some(())
    });
    for run in runs {
        run.stop();
    }
}

/// Regression test: if health came from the status alone, a stalled member thread would not update it, and the engine
/// would look alive.
#[test]
fn stalled_member_loop_is_not_alive() {
    let (world, gate) = (World::filled(3), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder.handler(|_: &Record| ()).lane_by(move |record| {
            handler_gate.pass();
            record.offset()
        })
    });
    gate.until_blocking();
    // The gate stays closed, so a call that waited for the member's thread would never return.
    let (health, run) = wait::until_returned("`health`", 2 * WAIT_TIMEOUT, move || {
        until_health(&run, "the stall to be detected", |health| !health.alive);
        (run.engine.health(), run)
    });
    assert!(
        !health.is_ready() && health.last_turn >= Duration::from_secs(10),
        "{health:?}"
    );
    gate.open();
    until_health(&run, "readiness", Health::is_ready);
    run.until_done(3);
    run.stop();
}

/// Regression test: if stuck calls were not detected or not replaced, only 3 of the other 19 records would complete.
#[test]
fn stuck_handler_is_reported_and_replaced() {
    let (world, gate) = (World::filled(20), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .concurrency(1)
            .stuck_after(STUCK_AFTER)
            .handler(move |record: &Record| {
                if record.offset() == 3 {
                    handler_gate.pass();
                }
            })
    });
    run.until_done(19);
    // The replacement starts before the status that reports it is published.
    run.until_status("the stuck call", |status| status.stuck > 0);
    let health = run.engine.health();
    let [stuck] = &health.stuck[..] else {
        panic!("{health:?}");
    };
    assert_eq!(
        (&stuck.partition, stuck.offset),
        (&TopicPartition::new("t", 0), 3)
    );
    assert!(
        stuck.lasting >= STUCK_AFTER && stuck.worker == Some(0),
        "{stuck}"
    );
    assert!(health.is_ready() && health.unreplaced == 0, "{health:?}");
    assert_eq!((run.status().stuck, run.status().replaced), (1, 1));
    assert!(run.status().oldest_running >= Some(STUCK_AFTER));
    gate.open();
    run.until_done(20);
    run.until_status("the replacement to be retired", |status| {
        (status.stuck, status.replaced) == (0, 0)
    });
    world.produce(20, 20);
    run.until_done(40);
    run.seen.assert_each_done_once(40);
    // Concurrency is 1 again: the calls of the second half don't overlap.
    run.stop();
}

/// Regression test: without the replacement limit all three stuck calls would be replaced, and without stuck-call
/// detection none would be reported.
#[test]
fn replacements_are_limited() {
    let (world, gate) = (World::filled(20), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .concurrency(2)
            .stuck_after(STUCK_AFTER)
            .replace_stuck(1)
            .handler(move |record: &Record| {
                if (20..23).contains(&record.offset()) {
                    handler_gate.pass();
                }
            })
    });
    run.until_done(20);
    world.produce(3, 3);
    until_health(&run, "three stuck calls", |health| health.stuck.len() == 3);
    until_health(&run, "the replacement limit", |health| {
        health.unreplaced == 2
    });
    world.produce(5, 5);
    // Two workers plus one replacement are stuck. With another replacement these records would run.
    run.until_status("the new records to be buffered", |status| {
        count::exactly(status.buffered, 8)
    });
    run.until_status("time for another replacement to pass", |status| {
        status.oldest_running > Some(4 * STUCK_AFTER)
    });
    assert_eq!((run.status().running, run.seen.done().len()), (3, 20));
    gate.open();
    run.until_done(28);
    run.until_status("the replacement to be retired", |status| {
        status.replaced == 0
    });
    run.seen.assert_each_done_once(28);
    run.stop();
}

/// Regression test: if a stuck future were not replaced, only 2 of the other 9 records would complete.
#[test]
fn stuck_future_is_replaced() {
    let world = World::filled(10);
    let run = world.start(|builder| {
        builder
            .concurrency(1)
            .stuck_after(STUCK_AFTER)
            .async_handler(|record: Record| async move {
                if record.offset() == 2 {
                    std::future::pending::<()>().await;
                }
            })
    });
    run.until_done(9);
    let health = run.engine.health();
    assert!(
        matches!(&health.stuck[..], [stuck] if stuck.offset == 2),
        "{health:?}"
    );
    run.engine.stop(Duration::from_millis(300));
    assert_eq!(run.end().expect("the engine has stopped").left_running, 1);
}

/// Regression test: without stuck-call detection on the CPU pool, the status would show no problem.
#[test]
fn stuck_cpu_handler_is_not_replaced() {
    let (world, gate) = (World::filled(10), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let computes = Route::cpu_handler(move |record: &Record| {
        if record.offset() == 2 {
            handler_gate.pass();
        }
    });
    let run =
        world.start(|builder| builder.route(computes.concurrency(1).stuck_after(STUCK_AFTER)));
    until_health(&run, "a call that hangs", |health| {
        matches!(&health.stuck[..], [stuck] if stuck.offset == 2) && health.unreplaced == 1
    });
    assert_eq!(run.seen.started().len(), 3);
    gate.open();
    run.until_done(10);
    run.stop();
}

/// While the record hangs, its partition is lost and reassigned, and its call is replaced. Its late result is ignored.
/// With the mutant `StaleLaneIgnored` the record runs twice concurrently.
#[test]
fn stuck_record_never_runs_concurrently() {
    let (world, gate) = (World::filled(10).with_short_sessions(), Gate::default());
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .concurrency(1)
            .stuck_after(STUCK_AFTER)
            .handler(move |record: &Record| {
                if record.offset() == 4 {
                    handler_gate.pass();
                }
            })
    });
    run.until_done(9);
    world
        .broker
        .fail_requests(MockRequest::Heartbeat, &[MockFault::UnknownMember]);
    wait::until("the reassignment", WAIT_TIMEOUT, || {
        count::exactly(run.seen.assigned(), 2).then_some(())
    });
    run.until_status("a lane that waits for the stuck call", |status| {
        status.partitions.iter().any(|part| part.stale_lanes == 1) && status.replaced == 1
    });
    world.produce(5, 5);
    run.until_done(9 + 4);
    // One entry per event of the record: true for a start, false for a finish.
    let attempts = || {
        let events = run.seen.events().into_iter();
        let of_it = events.filter_map(|event| match event {
            Event::Started(id, ..) => Some((id.offset, true)),
            Event::Done(id) => Some((id.offset, false)),
            _ => None,
        });
        let starts_and_finishes: Vec<bool> = of_it
            .filter_map(|(offset, begins)| (offset == 4).then_some(begins))
            .collect();
        starts_and_finishes
    };
    assert_eq!(attempts(), [true]);
    gate.open();
    world.until_committed(15);
    assert_eq!(
        attempts(),
        [true, false, true, false],
        "the two attempts must not overlap"
    );
    run.stop();
}

/// Regression test: an idle partition must be fetched again from its current offset. Otherwise nothing would show that
/// it is readable, and the authorization error would never clear.
#[test]
fn fetch_acl_error_clears_without_records() {
    let world = World::filled(5);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_done(5);
    until_health(&run, "readiness", Health::is_ready);
    world
        .broker
        .fail_requests(MockRequest::Fetch, &[MockFault::TopicDenied; 1_000]);
    until_health(&run, "the authorization error", |health| {
        matches!(&health.not_ready[..], [NotReady::Denied { error, .. }]
            if error.to_string().contains("TOPIC_AUTHORIZATION_FAILED"))
    });
    assert!(run.engine.health().alive && run.engine.ended().is_none());
    world.broker.clear_faults(MockRequest::Fetch);
    until_health(&run, "readiness", Health::is_ready);
    world.produce(5, 5);
    run.until_done(10);
    run.seen.assert_each_done_once(10);
    run.stop();
}

/// Regression test: if authorization errors were not recorded, the status would show no problem.
#[test]
fn group_acl_error_shows_until_granted() {
    let world = World::filled(5);
    world
        .broker
        .fail_requests(MockRequest::JoinGroup, &[MockFault::GroupDenied; 1_000]);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    until_health(&run, "the authorization error", |health| {
        let denied = |why: &NotReady| {
            matches!(why, NotReady::Denied { error, .. }
            if matches!(error, keyway::ClientError::Denied { what: DeniedWhat::Group, .. }))
        };
        health.not_ready.iter().any(denied)
    });
    world.broker.clear_faults(MockRequest::JoinGroup);
    run.until_done(5);
    until_health(&run, "readiness", Health::is_ready);
    run.stop();
}

/// Regression test: if client errors were not recorded, the status would not show the outage. If broker connectivity
/// were never rechecked, the status would show the outage forever.
#[test]
fn broker_outage_shows_until_recovery() {
    let world = World::filled(5);
    let run = world.start(|builder| builder.handler(|_: &Record| ()));
    run.until_done(5);
    world.until_committed(5);
    take_down(&world.broker);
    until_health(&run, "the outage", |health| {
        not_ready_reasons(health).contains(&"brokers_down")
    });
    world.broker.broker_up(1).expect("a broker");
    // Readiness must return even though there is nothing to fetch or commit.
    until_health(&run, "readiness", Health::is_ready);
    run.stop();
}

/// Regression test: if a stop waited until the last commit is stored, it would time out. In this test a revoke never
/// lasts longer than the session. `broker/topics.rs` tests longer revokes, with a topic that is deleted and recreated.
#[test]
fn commit_acl_error_delays_no_stop_or_revoke() {
    for revoke in [false, true] {
        let (world, gate) = (World::filled(10).with_short_sessions(), Gate::default());
        let handler_gate = gate.clone();
        let run = world.start(|builder| {
            // Waiting for one of these would time the test out.
            builder
                .commit_timeout(5 * WAIT_TIMEOUT)
                .revoke_wait(2 * WAIT_TIMEOUT)
                .handler(move |_: &Record| handler_gate.pass())
        });
        wait::until("the first commit", WAIT_TIMEOUT, || world.committed(0));
        world
            .broker
            .fail_requests(MockRequest::OffsetCommit, &[MockFault::TopicDenied; 1_000]);
        gate.open();
        until_health(&run, "the authorization error", |health| {
            health.not_ready
                == [NotReady::CommitDenied {
                    partitions: vec![TopicPartition::new("t", 0)],
                }]
        });
        if revoke {
            let other = world.start(|builder| builder.handler(|_: &Record| ()));
            wait::until("the revoke", WAIT_TIMEOUT, || {
                (run.seen.revoked() == 1).then_some(())
            });
            wait::until("the next assignment", WAIT_TIMEOUT, || {
                count::exactly(run.seen.assigned() + other.seen.assigned(), 2).then_some(())
            });
            let (offset, _) = wait::until("the commit", WAIT_TIMEOUT, || world.committed(0));
            assert_eq!(offset, 0, "commits are still denied");
            drop(other);
        } else {
            run.engine.stop(5 * WAIT_TIMEOUT);
            let report = run.end().expect("a graceful shutdown");
            assert!(!report.all_committed, "{report:?}");
        }
    }
}
