//! What each implementation commits besides the offset and its metadata. The setting `maps_without_epoch`
//! relies on these facts, so a test fails if one changes.

use std::time::Duration;

use keyway_tests::cluster::set_leader_epoch;
use keyway_tests::peer::{Peer, Until};
use keyway_tests::wait;
use keyway_tests::world::World;
use rdkafka::Message as _;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::{Offset, TopicPartitionList};

const STEP_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn java_commits_have_no_leader_epoch() {
    for mode in ["PERIODIC_CONSUMER_SYNC", "PERIODIC_CONSUMER_ASYNCHRONOUS"] {
        let world = World::new(1);
        world.fill(10, 10);
        let peer = Peer::new(world.cluster, &world.group, &world.topic).commit_mode(mode);
        peer.hold(0, 3).run(Until::Processed(9));
        let committed = world.committed();
        assert_eq!(
            (committed[0].offset, committed[0].leader_epoch),
            (3, None),
            "{mode}"
        );
    }
}

#[test]
fn keyway_commits_have_a_leader_epoch() {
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
}

#[test]
fn transactional_commit_keeps_metadata_and_epoch() {
    for epoch in [None, Some(0)] {
        let world = World::new(1);
        world.fill(10, 10);
        commit_in_transaction(&world, epoch);
        let committed = world.committed();
        assert_eq!(
            (committed[0].offset, &committed[0].metadata[..]),
            (1, &b"text"[..])
        );
        assert_eq!(committed[0].leader_epoch, epoch);
    }
}

/// Joins the group and commits offset 1 with metadata through a transactional producer.
fn commit_in_transaction(world: &World<'_>, epoch: Option<i32>) {
    let consumer: BaseConsumer = world
        .client()
        .set("group.id", &world.group)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()
        .expect("a consumer");
    consumer
        .subscribe(&[&world.topic])
        .expect("a valid topic name");
    let first = wait::until("the first record", STEP_TIMEOUT, || {
        consumer
            .poll(Duration::from_millis(100))
            .and_then(Result::ok)
    });
    assert_eq!(first.offset(), 0);
    let producer: BaseProducer = world
        .client()
        .set("transactional.id", world.cluster.unique("carried"))
        .create()
        .expect("a producer");
    producer
        .init_transactions(STEP_TIMEOUT)
        .expect("transactions are initialized");
    producer.begin_transaction().expect("a transaction begins");
    let mut list = TopicPartitionList::new();
    let mut entry = list.add_partition(&world.topic, 0);
    entry.set_offset(Offset::Offset(1)).expect("a valid offset");
    entry.set_metadata("text");
    if let Some(epoch) = epoch {
        set_leader_epoch(&mut list, epoch);
    }
    let group = consumer.group_metadata().expect("the consumer has joined");
    producer
        .send_offsets_to_transaction(&list, &group, STEP_TIMEOUT)
        .expect("the offsets are sent");
    producer
        .commit_transaction(STEP_TIMEOUT)
        .expect("the transaction commits");
}
