//! The connections and requests with which an idle member loads its cluster.

use std::time::Duration;

use keyway::rdkafka::consumer::{BaseConsumer, Consumer};
use keyway_tests::cluster::Cluster;
use keyway_tests::proxy::METADATA;
use keyway_tests::proxy::simulated::{CONSUMER_GROUP_DESCRIBE, SimulatedCluster};
use keyway_tests::world::{MemberBuilder, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

const BROKERS: u8 = 30;
const PARTITIONS: usize = 10;

fn member_of(world: &World<'_>, brokers: &SimulatedCluster) -> MemberBuilder {
    world
        .member("m")
        .property("bootstrap.servers", &brokers.address())
        .property("topic.metadata.refresh.interval.ms", "300000")
}

/// Returns the connections of a plain consumer that has read a record of each partition.
fn plain_connections(world: &World<'_>, protocol: Protocol) -> usize {
    let brokers = SimulatedCluster::start(world.cluster, BROKERS);
    let mut client = world.client();
    protocol.set(&mut client);
    client
        .set("bootstrap.servers", brokers.address())
        .set("group.id", world.cluster.unique("plain"))
        .set("auto.offset.reset", "earliest");
    let consumer: BaseConsumer = client.create().expect("a consumer");
    consumer.subscribe(&[&world.topic]).expect("a valid topic");
    for _ in 0..PARTITIONS {
        wait::until("a record", WAIT_TIMEOUT, || {
            consumer.poll(Duration::ZERO)?.ok()
        });
    }
    brokers.usage().open
}

fn until_metadata_requests(brokers: &SimulatedCluster, more: usize) {
    let requests = || brokers.usage().requests_of(METADATA);
    let expected = requests() + more;
    wait::until("topic refreshes", WAIT_TIMEOUT, || {
        count::at_least(requests(), expected).then_some(())
    });
}

fn settle(protocol: Protocol) {
    let world = World::new(PARTITIONS as i32);
    world.fill(PARTITIONS, PARTITIONS);
    let max = plain_connections(&world, protocol) + 4;
    let brokers = SimulatedCluster::start(world.cluster, BROKERS);
    let member = member_of(&world, &brokers).protocol(protocol).start();
    member.until("the audit", |status| status.idle_for.is_some());
    let settled = wait::until("few connections", Duration::from_secs(120), || {
        Some(brokers.usage()).filter(|usage| usage.open <= max)
    });
    let descriptions = || {
        brokers.usage().requests_of(CONSUMER_GROUP_DESCRIBE)
            - settled.requests_of(CONSUMER_GROUP_DESCRIBE)
    };
    until_metadata_requests(&brokers, 3);
    assert_eq!(
        (brokers.usage().opened, descriptions()),
        (settled.opened, 0)
    );

    // New partitions are an event, and its audit needs no broadcast.
    world
        .cluster
        .add_partitions(&world.topic, PARTITIONS as i32 + 1);
    member.until("the next audit", |status| {
        count::more_than(status.partitions.len(), PARTITIONS) && status.idle_for.is_some()
    });
    assert!(
        (1..usize::from(BROKERS) / 2).contains(&descriptions()),
        "{}",
        descriptions()
    );
    member.end();
}

#[test]
#[ignore = "brokers, large"]
fn settled_member_has_few_connections() {
    std::thread::scope(|scope| {
        for protocol in [Protocol::Range, Protocol::Consumer] {
            scope.spawn(move || settle(protocol));
        }
    });
}

#[test]
#[ignore = "brokers"]
fn misspelt_topic_stops_listing_the_cluster() {
    let run = |has_pattern: bool| {
        let [world, meant] = [(); 2].map(|()| World::on(Cluster::strict(), 1, &[]));
        let brokers = SimulatedCluster::start(world.cluster, 1);
        let (misspelt, pattern) = (format!("x{}", meant.topic), format!("^{}$", world.topic));
        let existing = if has_pattern { &pattern } else { &world.topic };
        let member = member_of(&world, &brokers)
            .topics(&[existing, &misspelt])
            .start();
        let until_missing_for = |seconds| {
            member.until("a suggestion", |status| {
                status.health.not_ready.iter().any(|why| {
                    matches!(why, keyway::NotReady::Denied { lasting, .. } if lasting.as_secs() >= seconds)
                        && why.to_string().contains("meant?")
                })
            });
            brokers.listings(&meant.topic)
        };
        member.until("the audit", |status| status.idle_for.is_some());
        assert_eq!(until_missing_for(25), until_missing_for(40));
        world.cluster.create_topic(&misspelt, 1, &[]);
        member.until_assigned(2);
        member.end();
    };
    std::thread::scope(|scope| {
        for has_pattern in [false, true] {
            scope.spawn(move || run(has_pattern));
        }
    });
}
