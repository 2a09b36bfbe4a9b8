//! Causal delivery of a backlog, whose records are fetched thousands at a time and long before their causes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use keyway::causality::{Causes, Channel, HEADER, Position};
use keyway::{Causal, Record};
use keyway_tests::cluster::Record as Written;
use keyway_tests::world::{CLEAN, World};

/// The records of each of the two partitions.
const RECORDS: i64 = 3_000;

/// Writes both partitions. `cause` gives the offset in the other partition that a record names.
fn backlog(cause: impl Fn(i32, i64) -> Option<i64>) -> World<'static> {
    let world = World::new(2);
    let id = world.cluster.topic_id(&world.topic);
    let record = |(partition, offset): (i32, i64)| {
        let other = Channel::new(id, 1 - partition as u32).expect("a partition");
        let named = cause(partition, offset).and_then(Position::new);
        let causes: Causes = named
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

/// Records are missing if the core hears of a log's end before its early records.
#[test]
fn partitions_that_name_each_other_lose_nothing_and_keep_their_order() {
    const BEHIND: i64 = 200;
    let first = backlog(|_, offset| Some(offset - BEHIND));
    for buffer in [100_000, 1_100] {
        let world = first.another_group();
        let order = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&order);
        let note = move |record: &Record| {
            noted
                .lock()
                .expect("no panic")
                .push((record.partition() as usize, record.offset()));
        };
        let member = world.member("only").with(move |builder| {
            builder
                .causal(Causal::default())
                .partition_buffer(buffer)
                .handler(note)
        });
        let member = member.start();
        member.until_completed(2 * RECORDS as usize);
        member.end();
        let mut left = [(); 2].map(|()| (0..RECORDS).collect::<BTreeSet<_>>());
        for (partition, offset) in order.lock().expect("no panic").drain(..) {
            let cause = left[1 - partition].first();
            assert!(
                cause.is_none_or(|cause| *cause > offset - BEHIND),
                "{offset} before {cause:?}"
            );
            assert!(left[partition].remove(&offset), "{offset} twice");
        }
    }
}

/// Times out if early records wait for as long as one before them does.
#[test]
fn unrelated_records_run_behind_a_backlog_that_waits() {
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
    world.judge(&CLEAN);
}

/// Records are missing if the core hears of the end of the log behind records that were given back.
#[test]
fn early_records_without_room_are_fetched_again() {
    let world = backlog(|partition, _| (partition == 0).then_some(0));
    world.fail(|partition, offset| (partition, offset) == (1, 0));
    let member = world
        .member("only")
        .with(|builder| builder.causal(Causal::default()).partition_buffer(1_500))
        .start();
    member.until("a full partition that waits", |status| {
        status
            .causal
            .as_ref()
            .is_some_and(|causal| causal.held == 1_500)
    });
    world.heal();
    world.until_finished(2 * RECORDS as usize);
    member.end();
    world.judge(&CLEAN);
}
