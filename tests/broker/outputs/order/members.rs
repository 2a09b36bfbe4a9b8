//! Partitions change their owner while outputs are in flight, and others are being rejected.

use std::path::Path;

use keyway_tests::cluster::ADMIN;
use keyway_tests::command::Running;
use keyway_tests::event_log::{EventLog, Kind};
use keyway_tests::proxy::PRODUCE;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT};
use keyway_tests::{count, wait};

use super::scene::{INPUT_PARTITIONS, ROUND, Scene};
use super::{CLUSTER, for_each_case};

#[test]
#[ignore = "long"]
fn rebalances() {
    for_each_case(Protocol::ALL, |protocol| {
        let mut scene = Scene::new(*CLUSTER);
        let first = scene.member("first").protocol(protocol).start();
        scene.run_round();
        let second = scene.while_ahead(&first, |scene| {
            scene.member("second").protocol(protocol).start()
        });
        wait::until("outputs of the second member", WAIT_TIMEOUT, || {
            if scene.world.seen(|seen| seen.finished()) + ROUND / 2 > scene.records() {
                scene.feed();
            }
            (second.status().sent > 0).then_some(())
        });
        scene.while_ahead(&first, |_| first.stop(WAIT_TIMEOUT));
        first.join();
        scene.finish(second);
        scene.assert_only_bad_failed();
        assert_eq!(scene.count(Kind::Dead), 0);
    });
}

#[test]
#[ignore = "long"]
fn sigkills() {
    let mut scene = Scene::new(*CLUSTER);
    let folder = tempfile::tempdir().expect("a temporary directory");
    for run in 0..3 {
        let events = folder.path().join(run.to_string());
        let member = start_process(&scene, &events);
        scene.feed();
        until_committed(&scene);
        let starts = || EventLog::read(&events).count(Kind::Start);
        let (before, written) = (starts(), CLUSTER.end_offsets(&scene.out));
        scene.proxy.hold(Some(PRODUCE));
        scene.feed();
        wait::until("keys that run ahead", WAIT_TIMEOUT, || {
            count::at_least(starts(), before + ROUND).then_some(())
        });
        scene.proxy.hold(None);
        wait::until("their first outputs", WAIT_TIMEOUT, || {
            (CLUSTER.end_offsets(&scene.out) != written).then_some(())
        });
        member.kill();
    }
    let _last = start_process(&scene, &folder.path().join("last"));
    until_committed(&scene);
    let order = scene.assert_order(&scene.out);
    assert!(order.repeated > 0, "no kill hit uncommitted outputs");
}

/// Starts a member whose first output for a bad record is too large.
fn start_process(scene: &Scene<'_>, events: &Path) -> Running {
    let (group, topic) = (&scene.world.group, &scene.world.topic);
    let mut arguments = vec![
        format!("brokers={}", scene.proxy.address()),
        format!("group={group}"),
        format!("topic={topic}"),
        format!("pipelined={}", scene.out),
        format!("events={}", events.display()),
        format!("protocol={}", Protocol::selected()[0]),
        "work=0".to_owned(),
    ];
    arguments.extend(ADMIN.map(|(name, value)| format!("{name}={value}")));
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    Running::program(Path::new(env!("CARGO_BIN_EXE_fault-member")), &arguments)
}

fn until_committed(scene: &Scene<'_>) {
    let end = (scene.records() / INPUT_PARTITIONS) as i64;
    wait::until("a commit of all records", WAIT_TIMEOUT, || {
        let offsets = scene.world.committed().into_iter().map(|it| it.offset);
        count::each_exactly(offsets, &[end; INPUT_PARTITIONS]).then_some(())
    });
}
