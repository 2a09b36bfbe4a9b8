//! A batch of which one bit has changed. The proxy damages each response that holds it.

use std::ops::{ControlFlow, Range};

use keyway::group::{Group, OpenTransactions};
use keyway::{NotReady, TopicPartition};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::{CLEAN, World};

use crate::STEP_TIMEOUT;

/// Returns three batches of one record, and a proxy that damages the second.
fn damaged_log() -> (World<'static>, Proxy) {
    let world = World::new(1);
    for value in ["first", "second value", "third"] {
        world.produce([(Some(0), Some(value.len().to_string()), value)]);
    }
    let proxy = Proxy::start(world.cluster);
    proxy.damage(Some("second value"));
    (world, proxy)
}

#[test]
fn member_waits_at_a_damaged_batch() {
    let (world, proxy) = damaged_log();
    let member = world
        .member("m")
        .property("bootstrap.servers", &proxy.address())
        .start();
    member.until("offset 1 is unreadable", |status| {
        let mut reasons = status.health.not_ready.iter();
        reasons.any(|why| matches!(why, NotReady::Unreadable { offset: 1, .. }))
    });
    world.until_committed(1);
    assert_eq!(world.seen(|seen| seen.started()), [(0, 0)]);
    assert_eq!(world.committed_holes(), [(1, 0)]);
    proxy.damage(None);
    world.until_finished(3);
    member.end();
    world.verify(&CLEAN);
}

#[test]
fn read_ends_at_a_damaged_batch() {
    let (world, proxy) = damaged_log();
    let mut client = world.client();
    client
        .set("bootstrap.servers", proxy.address())
        .set("group.id", &world.group);
    let group = Group::open(&client, STEP_TIMEOUT, OpenTransactions::WaitFor).expect("a client");
    let read = |range: Range<i64>| {
        let mut offsets = Vec::new();
        let partition = TopicPartition::new(&*world.topic, 0);
        let result = group.read_ranges(&[(partition, range)], |record| {
            offsets.push(record.offset());
            ControlFlow::Continue(())
        });
        (result.map_err(|error| error.to_string()), offsets)
    };
    let (result, offsets) = read(0..3);
    let error = result.expect_err("a wrong checksum");
    assert!(error.contains("`check.crcs=false`"), "{error}");
    assert!(!error.contains("mock"), "{error}");
    assert_eq!(offsets, [0]);
    assert_eq!(read(0..1), (Ok(()), vec![0]));
    assert_eq!(read(2..3), (Ok(()), vec![2]));
}
