//! A member that starts from an isolated leader, whose logs lack the latest records. It must take their ends from the successor.

use std::ops::ControlFlow;
use std::sync::mpsc;

use keyway::{Keyway, Record, StartAt};
use keyway_tests::cluster::{self, Cluster};

use crate::fleet::WAIT_TIMEOUT;

/// They are read by several clients, each of which connects to a random node.
const PARTITIONS: i32 = 16;

#[test]
#[ignore = "long"]
fn restore_ignores_an_isolated_leader() {
    let cluster = Cluster::partitionable();
    let leader = cluster.other_nodes(cluster.until_settled())[0];
    let (topic, group) = (cluster.unique("state"), cluster.unique("group"));
    cluster.create_topic_led_by(&topic, &[leader; PARTITIONS as usize]);
    let produce = || cluster.produce(&topic, (0..PARTITIONS).map(|it| (Some(it), Some("k"), "")));
    produce();
    cluster.until_settled();
    cluster.isolate_node(leader);
    cluster.until_fenced();
    produce();
    let commits = Vec::from_iter((0..PARTITIONS).map(|partition| (partition, 2, &b""[..])));
    cluster
        .commit_all_as_other_program(&group, &topic, &commits)
        .expect("the group has no members");

    let address = cluster.bootstrap().split(',').nth(leader - 1);
    let (sender, restored) = mpsc::channel();
    let builder = Keyway::builder(cluster::client(address.expect("three addresses")))
        .group(&group)
        .topics([&topic])
        .start_at(StartAt::Earliest)
        .prepare(move |_, preparation| {
            let sender = sender.clone();
            preparation.spawn(move |preparation| {
                let mut records = 0;
                let count = |_: &Record| {
                    records += 1;
                    ControlFlow::Continue(())
                };
                let read = preparation.read(preparation.partition(), 0, count);
                read.map_err(|error| error.to_string())?;
                _ = sender.send((preparation.committed(), records));
                Ok(())
            });
        })
        .handler(|_: &Record| ());
    let _engine = builder.build().expect("valid").start().expect("it starts");
    for _ in 0..PARTITIONS {
        assert_eq!(restored.recv_timeout(WAIT_TIMEOUT), Ok((Some(2), 2)));
    }
}
