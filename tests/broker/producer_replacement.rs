//! When an aborted transaction replaces the producer, and when it must not. Each new producer requests a producer id.

use std::sync::mpsc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::{CommitMode, Output, Record};
use keyway_tests::cluster::Cluster;
use keyway_tests::count;
use keyway_tests::event_log::Kind;
use keyway_tests::proxy::{INIT_PRODUCER_ID, Proxy};
use keyway_tests::world::{MemberBuilder, Protocol, WAIT_TIMEOUT, World};

fn transactional_member(world: &World<'_>, proxy: &Proxy) -> MemberBuilder {
    let mode = CommitMode::Transactional(Duration::from_millis(50));
    let member = world.member("first");
    member
        .property("bootstrap.servers", &proxy.address())
        .with(move |builder| builder.commit_mode(mode))
}

/// A new producer would hold each transaction open until it has found out again that the topic is missing.
#[test]
fn rejection_before_enqueue_keeps_producer() {
    let world = World::on(Cluster::strict(), 1, &[]);
    let proxy = Proxy::start(world.cluster);
    let topics = ["missing", "absent", "out"].map(|name| world.cluster.unique(name));
    world.cluster.create_topic(&topics[2], 1, &[]);
    world.fill(3, 3);
    let to = topics.clone();
    let handler = move |record: &Record| match record.offset() as usize {
        2 => Output::to(to[2].as_str()).value(vec![0; 5_000]),
        offset => Output::to(to[offset.min(2)].as_str()).value("small"),
    };
    let member = transactional_member(&world, &proxy)
        .property("message.max.bytes", "2000")
        .with(|builder| builder.handler(handler))
        .start();
    member.until("a retry of each record", |status| {
        count::at_least(status.failed, 9)
    });
    world.produce([(Some(0), Some("good"), "value")]);
    member.until_completed(1);
    let (requests, failed) = (proxy.responses(INIT_PRODUCER_ID), member.status().failed);
    // Most retries fail without a transaction, during the backoff of their topic.
    member.until("more retries", |status| {
        count::at_least(status.failed, failed + 200)
    });
    assert_eq!(proxy.responses(INIT_PRODUCER_ID), requests);

    for topic in &topics[..2] {
        world.cluster.create_topic(topic, 1, &[]);
    }
    member.until_completed(3);
}

/// A successor may have the same transactional id, and would be fenced.
#[test]
fn former_owner_does_not_initialize_id() {
    let world = World::new(1);
    let proxy = Proxy::start(world.cluster);
    // The supplier holds the first transaction back, after it was planned and before its producer exists.
    let (entered, has_entered) = mpsc::channel();
    let gate = Arc::new(Mutex::new(()));
    let closed = gate.lock().expect("an uncontended lock");
    let supplier_gate = Arc::clone(&gate);
    let first = transactional_member(&world, &proxy)
        .short_session()
        .with(move |builder| {
            builder
                .revoke_wait(WAIT_TIMEOUT * 3 / 2)
                .supplier_timeout(WAIT_TIMEOUT)
                .rider(move |_| {
                    let _ = entered.send(());
                    drop(supplier_gate.lock());
                    None
                })
        })
        .start();
    world.fill(1, 1);
    has_entered.recv_timeout(WAIT_TIMEOUT).expect("a commit");
    assert_eq!(proxy.responses(INIT_PRODUCER_ID), [0]);
    proxy.set_disconnected(true);
    let second = world.member("second").start();
    second.until_completed(1);
    if Protocol::consumer_is_default() {
        // Only the coordinator's response ends the session, and the partition stays with its new owner.
        proxy.set_disconnected(false);
    }
    world.until("the loss", |seen| seen.count(Kind::Lost, "first") > 0);
    first.stop(WAIT_TIMEOUT);
    proxy.set_disconnected(false);
    drop(closed);
    first.join();
    assert_eq!(proxy.responses(INIT_PRODUCER_ID), [0]);
}
