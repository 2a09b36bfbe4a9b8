//! Explicit and synchronous commits, and the leader epoch that a real broker stores with them.

mod copied_maps;

use std::time::Duration;

use keyway::{CommitMode, MapsWithoutEpoch};
use keyway_offsets::{HoleMap, Offset, OffsetRange};
use keyway_tests::cluster::Committed;
use keyway_tests::world::{CLEAN, World};

use crate::STEP_TIMEOUT;

#[test]
fn explicit_commit_is_stored_on_return() {
    let world = World::new(1);
    world.fill(100, 100);
    world.hold(|_, offset| offset == 40);
    let hourly = CommitMode::Periodic(Duration::from_secs(3_600));
    let member = world
        .member("m")
        .with(move |builder| builder.commit_mode(hourly))
        .start();
    member.until_completed(99);
    keyway_tests::wait::until("the initial commit", STEP_TIMEOUT, || {
        world.committed().pop()
    });
    assert_eq!(
        world.committed_holes(),
        [(0, 0)],
        "only the start offset is committed"
    );
    member.commit(STEP_TIMEOUT).expect("the commit succeeds");
    assert_eq!(world.committed_holes(), [(40, 1)]);
    world.release();
    member.until_completed(100);
    member.commit(STEP_TIMEOUT).expect("the commit succeeds");
    assert_eq!(world.committed_holes(), [(100, 0)]);
    member
        .commit(STEP_TIMEOUT)
        .expect("an empty commit succeeds");
    member.end();
    world.verify(&CLEAN);
}

#[test]
fn synchronous_mode_commits_each_completion() {
    let world = World::new(1);
    world.fill(10, 10);
    let synchronous = CommitMode::Synchronous;
    world.hold(|_, offset| offset >= 5);
    let member = world
        .member("m")
        .short_session()
        .with(move |builder| builder.commit_mode(synchronous))
        .start();
    world.until_finished(5);
    keyway_tests::wait::until("a commit of the first five records", STEP_TIMEOUT, || {
        world.has_committed(&[(5, 0)]).then_some(())
    });
    member.kill();
    world.release();
    let next = world.member("next").start();
    world.until_finished(10);
    next.end();
    assert_eq!(world.verify(&CLEAN).repeated, 0);
}

/// The leader epoch shows that a hole map is safe to use: tools that copy offsets to another cluster can't copy the
/// epoch.
#[test]
fn commits_have_a_leader_epoch() {
    let world = World::new(1);
    world.fill(10, 10);
    world.fail(|_, offset| offset == 3);
    let member = world.member("m").start();
    world.until_finished(9);
    member.end();
    let committed = world.committed();
    assert_eq!(
        (committed[0].offset, committed[0].leader_epoch),
        (3, Some(0))
    );

    let Committed {
        offset, metadata, ..
    } = &committed[0];
    world
        .cluster
        .commit_as_other_program(&world.group, &world.topic, 0, *offset, metadata)
        .expect("the group has no members");
    assert_eq!(world.committed()[0].leader_epoch, None);
}

/// If the leader epoch were ignored, only 2 of the 8 records would run.
#[test]
fn map_without_epoch_follows_policy() {
    let base = World::new(1);
    base.fill(10, 10);
    let at = |offset| Offset::new(offset).expect("a valid offset");
    let map = HoleMap::new(at(2), 8, [OffsetRange::single(at(2))]).expect("a valid hole map");
    let text = keyway_offsets::encode(&map).text;
    for (policy, runs) in [
        (MapsWithoutEpoch::Accept, 2),
        (MapsWithoutEpoch::Discard, 8),
    ] {
        let world = base.another_group();
        world.forget(|record| record.offset < 2);
        world
            .cluster
            .commit_as_other_program(&world.group, &world.topic, 0, 2, text.as_bytes())
            .expect("the group has no members");
        let member = world
            .member("m")
            .with(move |builder| builder.maps_without_epoch(policy))
            .start();
        world.until_finished(runs);
        member.end();
        assert_eq!(world.seen(|seen| seen.started().len()), runs, "{policy:?}");
        assert_eq!(world.committed_holes(), [(10, 0)]);
    }
}
