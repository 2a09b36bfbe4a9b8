//! A broker that responds to everything, but late.

use std::time::Duration;

use keyway::{Status, TopicPartition, TroubleKind};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::World;

/// More than the timeout of a query to a prompt broker.
const RESPONSE_TIME: Duration = Duration::from_secs(3);

/// Only a probe confirms a quiet partition, or finds the end of a paused one.
#[test]
fn late_probe_is_no_missing_leader() {
    let world = World::new(2);
    let proxy = Proxy::start(world.cluster);
    let member = world
        .member("m")
        .property("bootstrap.servers", &proxy.address())
        .property("socket.timeout.ms", "60000")
        .property("api.version.request.timeout.ms", "60000")
        // Requests must not arrive faster than the broker serves them.
        .property("topic.metadata.refresh.interval.ms", "300000")
        .property("heartbeat.interval.ms", "10000")
        .start();
    member.until("the audit", |status| status.idle_for.is_some());
    member.pause(&[TopicPartition::new(&*world.topic, 1)]);
    member.until("the pause", |status| {
        status.partitions.iter().any(|part| part.paused_by_user)
    });
    proxy.delay_responses(usize::MAX, RESPONSE_TIME);
    // The fetch in flight may still include the paused partition.
    world.produce([(Some(0), Some("k"), "v")]);
    world.until_finished(1);

    world.produce([(Some(1), Some("k"), "v")]);
    member.until("the paused partition's lag", |status: &Status| {
        let mut kinds = status.troubles.iter().map(|trouble| trouble.kind);
        assert!(kinds.all(|kind| kind != TroubleKind::NotFetched));
        let mut parts = status.partitions.iter();
        parts.any(|part| part.paused_by_user && part.lag() == Some(1))
    });
    proxy.delay_responses(0, Duration::ZERO);
}
