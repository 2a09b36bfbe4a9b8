//! A member crashes or leaves, and another one takes over its partitions.
//!
//! Needs the wall clock: librdkafka and the mock coordinator drive the rebalances.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway::{Failure, Outcome, Record, StopReason};
use keyway_tests::{count, wait};

use crate::world::{WAIT_TIMEOUT, World};

#[test]
fn successor_runs_only_uncommitted_records() {
    let world = World::of(2).with_short_sessions();
    world.produce(1_000, 100);
    let first = world.start(|builder| {
        builder.handler(|record: &Record| match record.key() {
            Some(b"7" | b"12" | b"33") => {
                Outcome::Failed(Failure::retry_after(Duration::from_secs(3600), "again"))
            }
            _ => Outcome::Done,
        })
    });
    first.until_done(970);
    first.until_status("everything committed", |status| {
        count::exactly(status.completed, 970)
            && status
                .partitions
                .iter()
                .all(|partition| !partition.uncommitted)
    });
    first.engine.abandon();
    assert_eq!(first.end(), Err(StopReason::Abandoned));
    let second = world.start(|builder| builder.handler(|_: &Record| ()));
    second.until_done(30);
    let seen = second.seen.clone();
    second.stop();
    let done: BTreeSet<_> = first.seen.done().into_iter().collect();
    let again: BTreeSet<_> = seen.done().into_iter().collect();
    assert_eq!(
        (done.len(), again.len(), seen.started().len()),
        (970, 30, 30)
    );
    assert!(
        done.is_disjoint(&again),
        "nothing that was committed runs again"
    );
}

#[test]
fn second_member_joins_and_leaves() {
    let world = World::of(4).with_short_sessions();
    let member = || {
        world.start(|builder| {
            // After waiting `revoke_wait` for handlers, a revoke waits that long again for its commit, which the mock
            // broker rejects during a rebalance.
            builder
                .revoke_wait(Duration::from_millis(500))
                .handler(|_: &Record| std::thread::sleep(Duration::from_micros(500)))
        })
    };
    let first = member();
    first.until_assigned(4);
    world.produce(2_000, 200);
    first.until_done(200);
    let second = member();
    second.until_assigned(2);
    first.until_assigned(2);
    world.produce(2_000, 200);
    second.until_done(200);
    let share = second.seen.clone();
    second.stop();
    first.until_assigned(4);
    world.produce(1_000, 200);
    // Some records run again, since the mock broker rejects commits during a rebalance.
    wait::until("all records done", WAIT_TIMEOUT, || {
        let both = [first.seen.done(), share.done()].concat();
        count::exactly(both.into_iter().collect::<BTreeSet<_>>().len(), 5_000).then_some(())
    });
    let seen = first.seen.clone();
    assert!(first.stop().all_committed);
    for partition in 0..4 {
        assert_eq!(world.committed(partition), Some((1_250, String::new())));
    }
    assert!(share.done().len() >= 200 && seen.done().len() >= 200);
}
