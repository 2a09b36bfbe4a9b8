//! Holes are committed to a real broker, and the next member runs exactly those records.

use keyway_tests::world::{CLEAN, World};

use crate::STEP_TIMEOUT;

// check: guarantee
#[test]
fn only_holes_run_after_crash() {
    const RECORDS: usize = 4_000;
    let world = World::new(2);
    let produced = world.fill(RECORDS, RECORDS);
    world.hold(|_, offset| offset % 97 == 13);
    let held: Vec<_> = produced
        .iter()
        .map(|at| (at.partition, at.offset))
        .filter(|(_, offset)| offset % 97 == 13)
        .collect();

    let first = world
        .member("first")
        .short_session()
        .with(|builder| builder.concurrency(64))
        .start();
    first.until_completed(RECORDS - held.len());
    first.commit(STEP_TIMEOUT).expect("the commit succeeds");
    first.kill();
    assert!(
        world
            .committed_holes()
            .iter()
            .all(|&(base, open)| base == 13 && open >= 20)
    );

    world.release();
    let second = world.member("second").start();
    world.until_finished(RECORDS);
    second.end();
    let mut ran = world.seen(|seen| seen.started_by("second"));
    ran.sort_unstable();
    let mut held = held;
    held.sort_unstable();
    assert_eq!(ran, held);
    let stats = world.verify(&CLEAN);
    assert!(stats.kills == 1 && stats.maps > 0, "{stats:?}");
    assert_eq!(world.committed_holes(), [(2_000, 0), (2_000, 0)]);
}

// check: guarantee
#[test]
fn only_stuck_key_runs_after_stop() {
    const RECORDS: usize = 2_000;
    let world = World::new(1);
    world.fill(RECORDS, 100);
    // Key 7's second record fails, so its 18 later records wait.
    world.fail(|_, offset| offset == 107);
    let first = world.member("first").start();
    world.until_finished(RECORDS - 19);
    let report = first.end();
    assert_eq!(report.left_open, 19);
    assert_eq!(world.committed_holes(), [(107, 19)]);

    world.heal();
    let second = world.member("second").start();
    world.until_finished(RECORDS);
    second.end();
    let of_the_key: Vec<_> = (1..20).map(|n| (0, n * 100 + 7)).collect();
    assert_eq!(
        world.seen(|seen| seen.started_by("second")),
        of_the_key,
        "the key's records run in order"
    );
    world.verify(&CLEAN);
    assert_eq!(world.committed_holes(), [(2_000, 0)]);
}

#[test]
fn failed_record_blocks_only_its_key() {
    let world = World::new(1);
    world.fill(300, 3);
    world.fail(|_, offset| offset == 3);
    let member = world.member("m").start();
    world.until_finished(201);
    world.heal();
    world.until_finished(300);
    member.end();
    world.verify(&CLEAN);
}
