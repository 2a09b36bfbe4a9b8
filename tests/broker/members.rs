//! Members that join and leave a real group under load, with each rebalance protocol.

use std::time::Duration;

use keyway_tests::event_log::Kind;
use keyway_tests::world::{CLEAN, Protocol, Seen, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

#[test]
fn range() {
    rebalance_under_load(Protocol::Range);
}

#[test]
fn cooperative() {
    rebalance_under_load(Protocol::Cooperative);
}

#[test]
fn consumer_protocol() {
    rebalance_under_load(Protocol::Consumer);
}

/// The group grows from one member to three; then one leaves, one crashes and one joins. Every record runs, each key in
/// order and one record at a time, and no record runs again once it is committed.
///
/// Fetching must resume at the lowest incomplete offset, and not where the consumer last fetched. Otherwise a member
/// that gets a partition back would run none of its records.
fn rebalance_under_load(protocol: Protocol) {
    const PARTITIONS: usize = 6;
    let world = World::new(PARTITIONS as i32);
    world.work(Duration::from_millis(20));
    let produce_more = || drop(world.fill(2_400, 120));
    let start = |name| world.member(name).protocol(protocol).start();
    let until_all_progress = |names: &[&str]| {
        produce_more();
        let before: Vec<_> = names
            .iter()
            .map(|name| world.seen(|seen| seen.finished_by(name)))
            .collect();
        let what = format!("each of {names:?} has partitions and makes progress");
        let all_progress = |seen: &Seen| {
            let baselines = names.iter().zip(&before);
            let held: usize = names.iter().map(|name| seen.held_by(name).len()).sum();
            held == PARTITIONS
                && baselines.into_iter().all(|(name, &before)| {
                    !seen.held_by(name).is_empty()
                        && count::more_than(seen.finished_by(name), before + 50)
                })
        };
        let met = wait::try_until(WAIT_TIMEOUT, || {
            // The existing members may finish all records before a new member has its partitions.
            if world.seen(Seen::finished) == world.produced().len() {
                produce_more();
            }
            world.seen(all_progress).then_some(())
        });
        world.seen(|seen| assert!(met.is_some(), "timed out waiting for: {what}\n{seen}"));
    };

    let a = start("a");
    until_all_progress(&["a"]);
    let b = start("b");
    until_all_progress(&["a", "b"]);
    let c = world.member("c").protocol(protocol).short_session().start();
    until_all_progress(&["a", "b", "c"]);
    a.end();
    until_all_progress(&["b", "c"]);
    c.kill();
    let d = start("d");
    until_all_progress(&["b", "d"]);
    world.until_finished(world.produced().len());
    b.end();
    d.end();

    let stats = world.verify(&CLEAN);
    assert!(
        stats.kills == 1 && stats.assignments > PARTITIONS * 2,
        "{stats:?}"
    );
    assert_eq!(world.seen(|seen| seen.count(Kind::Lost, "b")), 0);
    let ends = world.cluster.end_offsets(&world.topic);
    let committed: Vec<_> = world.committed().into_iter().map(|at| at.offset).collect();
    assert_eq!(committed, ends);
}

/// The other member gets the partition only after its in-flight records are finished and committed, so nothing runs
/// twice.
#[test]
fn revoke_waits_for_in_flight_records() {
    for protocol in Protocol::ALL {
        let world = World::new(2);
        world.fill(20, 20);
        world.hold(|_, offset| offset == 0);
        let a = world.member("a").protocol(protocol).start();
        a.until_completed(18);
        let b = world.member("b").protocol(protocol).start();
        world.until("a revoke", |seen| seen.count(Kind::Revoked, "a") > 0);
        assert!(
            world.seen(|seen| seen.held_by("b").is_empty()),
            "{protocol:?}"
        );
        world.release();
        b.until_assigned(1);
        world.until_finished(20);
        a.end();
        b.end();
        let starts = world.seen(|seen| [seen.starts(0, 0), seen.starts(1, 0)]);
        assert_eq!(starts, [1, 1], "{protocol:?}");
        world.verify(&CLEAN);
    }
}
