//! Takeovers between the current and the last release, with pipelined outputs and a stuck key.

use std::collections::BTreeSet;

use keyway_tests::event_log::EventLog;
use keyway_tests::proxy::{PRODUCE, Proxy};
use keyway_tests::world::{WAIT_TIMEOUT, World, holes};
use keyway_tests::{command, count, released, wait};

use super::{
    KEYS, PIPELINED, STUCK_KEY_HANDLER, assert_each_finished_once, assert_each_forwarded_once,
    produce_numbered, run_until, started_offsets, until_holes,
};

#[test]
#[ignore = "upgrade"]
fn takeovers_repeat_no_output() {
    let (current, previous) = (command::keyway(), released::LAST.keyway());
    let world = World::new(1);
    let (cluster, out) = (world.cluster, world.cluster.unique("out"));
    cluster.create_topic(&out, 1, &[]);
    let proxy = Proxy::start(cluster);
    let (brokers, group, topic) = (proxy.address(), &world.group, &world.topic);
    let line = format!("run --brokers {brokers} --group {group} --topic {topic} --output {out}");
    let arguments = |program, handler| {
        let flag = (program == previous).then_some("--pipeline-outputs");
        Vec::from_iter(line.split(' ').chain(flag).chain(["--handler", handler]))
    };
    let mut logs = Vec::new();

    for program in [current, previous, current] {
        let first = world.produced().len();
        produce_numbered(&world);
        // The member gets as many records again.
        let end = 2 * world.produced().len() - first;
        let healthy = (first..end).filter(|offset| !offset.is_multiple_of(KEYS));
        let expected = BTreeSet::from_iter(healthy.chain([0]).map(|offset| offset as i64));

        let log = run_until(program, &arguments(program, STUCK_KEY_HANDLER), |events| {
            // Keys run ahead once their topic has acknowledged an output.
            until_holes(&world, world.produced().len() / KEYS);
            let written = cluster.end_offsets(&out);
            proxy.hold(Some(PRODUCE));
            produce_numbered(&world);
            wait::until("all starts before another ack", WAIT_TIMEOUT, || {
                let started = started_offsets(&EventLog::read(events));
                count::exactly(expected.difference(&started).count(), 0).then_some(())
            });
            assert_eq!(cluster.end_offsets(&out), written, "{program:?}");
            proxy.hold(None);
            until_holes(&world, end / KEYS);
        });
        assert_eq!(started_offsets(&log), expected, "{program:?}");
        assert_eq!(
            holes(&world.committed()[0]).len(),
            end / KEYS,
            "{program:?}"
        );
        logs.push(log);
    }

    logs.push(run_until(previous, &arguments(previous, "noop"), |_| {
        until_holes(&world, 0);
    }));
    assert_each_finished_once(&world, logs, &PIPELINED);
    assert_each_forwarded_once(&world, &out);
}
