//! A log that has lost records which the group had read. Other records have their offsets by the time that a member
//! looks.

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::world::{CLEAN, World};

use crate::SOON;

/// Fails with 51 of 100 if leader epochs are not compared. The loss is then not noticed: records below the committed
/// offset are never read, and those that the map calls complete are skipped.
#[test]
fn records_at_offsets_that_were_lost_are_read() {
    let cluster = Cluster::with(Config::default());
    let world = World::on(&cluster, 1, &[]);
    world.fill(50, 50);
    world.hold(|_, offset| offset == 30);
    let first = world.member("first").start();
    first.until_completed(49);
    first.commit(SOON).expect("a commit");
    assert_eq!(world.committed_holes(), [(30, 1)]);
    first.kill();
    world.release();

    cluster.kill_node_with_log(1, &world.topic, 0);
    cluster.start_node(1);
    assert_eq!(cluster.end_offsets(&world.topic), [0]);

    // The same group with a log of its own: the judge would take the new records for the lost ones.
    let mut after = world.another_group();
    after.group.clone_from(&world.group);
    after.forget(|_| true);
    after.fill(100, 10);
    let second = after.member("second").start();
    after.until_finished(100);
    second.end();
    assert_eq!(after.committed_holes(), [(100, 0)]);
    after.judge(&CLEAN);
}
