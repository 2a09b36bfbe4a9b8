//! Log truncation: a real broker loses records that the group has read, and new records reuse their offsets before a
//! member notices.

use keyway_tests::cluster::{Cluster, RESTARTABLE};
use keyway_tests::world::{CLEAN, World};

use crate::STEP_TIMEOUT;

/// Unless leader epochs are compared, the truncation goes unnoticed and only some records run: those below the
/// committed offset are never read, and those that the hole map marks complete are skipped.
#[test]
fn reused_offsets_are_processed() {
    truncate_log(0);
}

#[test]
#[ignore = "brokers"]
fn reused_offsets_are_processed_after_leader_change() {
    truncate_log(1);
}

fn truncate_log(earlier_restarts: usize) {
    let cluster = Cluster::with(RESTARTABLE);
    let world = World::on(&cluster, 1, &[]);
    (0..earlier_restarts).for_each(|_| cluster.restart_node(1));
    world.fill(50, 50);
    world.hold(|_, offset| offset == 30);
    let first = world.member("first").short_session().start();
    first.until_completed(49);
    first.commit(STEP_TIMEOUT).expect("the commit succeeds");
    assert_eq!(world.committed_holes(), [(30, 1)]);
    first.kill();
    world.release();

    cluster.kill_node_with_log(1, &world.topic, 0);
    cluster.start_node(1);
    assert_eq!(cluster.end_offsets(&world.topic), [0]);

    // The same group with a new event log, since the checker would mistake the new records for the lost ones.
    let mut after = world.another_group();
    after.group.clone_from(&world.group);
    after.forget(|_| true);
    after.fill(100, 10);
    let (sender, truncated) = std::sync::mpsc::channel();
    let second = after
        .member("second")
        .with(|builder| builder.on_assigned(move |it| _ = sender.send(it.log_truncated)))
        .start();
    after.until_finished(100);
    second.end();
    assert_eq!(truncated.try_iter().last(), Some(true));
    assert_eq!(after.committed_holes(), [(100, 0)]);
    after.verify(&CLEAN);
}
