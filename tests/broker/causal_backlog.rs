//! Causal delivery of a backlog. A real broker delivers thousands of records per fetch, long before their causes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use keyway::causality::{Causes, Channel, HEADER, Position};
use keyway::{Causal, Record};
use keyway_tests::cluster::Record as Written;
use keyway_tests::count;
use keyway_tests::world::{CLEAN, World};

/// The number of records in each of the two partitions.
const RECORDS: i64 = 3_000;

/// Fills both partitions. `cause` returns the offset in the other partition that a record depends on.
fn backlog(cause: impl Fn(i32, i64) -> Option<i64>) -> World<'static> {
    let world = World::new(2);
    let id = world.cluster.topic_id(&world.topic);
    let record = |(partition, offset): (i32, i64)| {
        let other = Channel::new(id, 1 - partition as u32).expect("a valid partition");
        let cause_at = cause(partition, offset).and_then(Position::new);
        let causes: Causes = cause_at
            .map(|position| (other, position))
            .into_iter()
            .collect();
        Written::from((Some(partition), Some(offset.to_string()), "v"))
            .header(HEADER, Some(&causes.encode()))
    };
    let places = (0..2).flat_map(|partition| (0..RECORDS).map(move |offset| (partition, offset)));
    world.produce(places.map(record));
    world
}

/// The core must get the records that wait for their causes before it gets their partition's EOF. Otherwise those
/// records would be lost.
#[test]
fn interdependent_partitions_keep_causal_order() {
    const CAUSE_DISTANCE: i64 = 200;
    let first = backlog(|_, offset| Some(offset - CAUSE_DISTANCE));
    for buffer in [100_000, 1_100] {
        let world = first.another_group();
        let order = Arc::new(Mutex::new(Vec::new()));
        let handled = Arc::clone(&order);
        let handler = move |record: &Record| {
            handled
                .lock()
                .expect("an unpoisoned lock")
                .push((record.partition() as usize, record.offset()));
        };
        let member = world.member("only").with(move |builder| {
            builder
                .causal(Causal::default())
                .partition_buffer(buffer)
                .handler(handler)
        });
        let member = member.start();
        member.until_completed(2 * RECORDS as usize);
        member.end();
        let mut remaining = [(); 2].map(|()| (0..RECORDS).collect::<BTreeSet<_>>());
        for (partition, offset) in order.lock().expect("an unpoisoned lock").drain(..) {
            let cause = remaining[1 - partition].first();
            assert!(
                cause.is_none_or(|cause| *cause > offset - CAUSE_DISTANCE),
                "{offset} ran before its cause {cause:?}"
            );
            assert!(remaining[partition].remove(&offset), "{offset} ran twice");
        }
    }
}

/// A record that waits for its causes must not block the unrelated records behind it.
#[test]
fn unrelated_records_overtake_held_backlog() {
    let world =
        backlog(|partition, offset| (partition == 0 && offset < RECORDS - 100).then_some(0));
    world.fail(|partition, offset| (partition, offset) == (1, 0));
    let member = world
        .member("only")
        .with(|builder| builder.causal(Causal::default()))
        .start();
    world.until_finished(RECORDS as usize - 1 + 100);
    world.heal();
    world.until_finished(2 * RECORDS as usize);
    member.end();
    world.verify(&CLEAN);
}

/// The core must not get a partition EOF that lies past records which were dropped to be fetched again. Otherwise those
/// records would be lost.
#[test]
fn held_records_over_capacity_are_refetched() {
    let world = backlog(|partition, _| (partition == 0).then_some(0));
    world.fail(|partition, offset| (partition, offset) == (1, 0));
    let member = world
        .member("only")
        .with(|builder| builder.causal(Causal::default()).partition_buffer(1_500))
        .start();
    member.until("a full buffer of held records", |status| {
        status
            .causal
            .as_ref()
            .is_some_and(|causal| count::exactly(causal.held, 1_500))
    });
    world.heal();
    world.until_finished(2 * RECORDS as usize);
    member.end();
    world.verify(&CLEAN);
}
