//! Metadata responses that list no broker. librdkafka then drops all of them, and only a race makes it bootstrap again.

use std::time::{Duration, Instant};

use keyway_tests::proxy::simulated::SimulatedCluster;
use keyway_tests::world::{CLEAN, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

use crate::in_parallel;

/// A client gets its bootstrap servers after a minute, and its member may have to join again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// While librdkafka wins the race, it connects again within a second or two.
const SILENCE: Duration = Duration::from_secs(5);

/// Waits until the clients have got a response without brokers, and open no further connection.
fn until_silent(cluster: &SimulatedCluster) {
    let mut latest = (0, Instant::now());
    wait::until("the clients stop connecting", WAIT_TIMEOUT, || {
        let opened = cluster.usage().opened;
        if opened != latest.0 || cluster.empty_lists() == 0 {
            latest = (opened, Instant::now());
        }
        (latest.1.elapsed() >= SILENCE).then_some(())
    });
}

#[test]
#[ignore = "brokers"]
fn members_reconnect() {
    in_parallel(Protocol::ALL, |protocol| {
        let world = World::new(3);
        let cluster = SimulatedCluster::start(world.cluster, 3);
        let member = world
            .member("member")
            .protocol(protocol)
            .property("bootstrap.servers", &cluster.address())
            .property("topic.metadata.refresh.interval.ms", "500")
            .start();
        member.until_assigned(3);
        cluster.hide_brokers(true);
        until_silent(&cluster);
        cluster.hide_brokers(false);
        world.fill(9, 9);
        wait::until("the records are committed", RECOVERY_TIMEOUT, || {
            let committed = world.committed().iter().map(|it| it.offset).sum::<i64>();
            count::exactly(committed, 9).then_some(())
        });
        member.end();
        world.verify(&CLEAN);
    });
}
