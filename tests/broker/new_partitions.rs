//! New partitions and topics on a real broker, for a group that starts at the latest offset. A newly created partition
//! is read from its beginning. An old one that the group sees for the first time is not.

use std::time::{SystemTime, UNIX_EPOCH};

use keyway::{Builder, StartAt};
use keyway_tests::cluster::Record;
use keyway_tests::world::{CLEAN, Member, MemberBuilder, Protocol, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

/// The number of records in the new partitions or topic. All are produced before a member discovers them.
const NEW_RECORDS: usize = 100;

/// The age of old records. A topic that has them does not count as new.
const AN_HOUR_MILLIS: i64 = 3_600_000;

fn now_millis() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(since_epoch.expect("a time after 1970").as_millis())
        .expect("a time that fits i64")
}

/// Writes this many old records into each partition. No member should read them.
fn produce_old(world: &World<'_>, topic: &str, records: i32) {
    let partitions = world.cluster.partitions(topic);
    let record = |n: i32| Record {
        partition: Some(n % partitions),
        key: Some(b"old".to_vec()),
        value: Some(b"value".to_vec()),
        timestamp: Some(now_millis() - AN_HOUR_MILLIS),
        ..Record::default()
    };
    let records = (0..records * partitions).map(record);
    world.cluster.produce(topic, records);
}

/// Writes [`NEW_RECORDS`] records into the topic's partitions from number `from` on.
fn produce_new(world: &World<'_>, topic: &str, from: i32) {
    let new = world.cluster.partitions(topic) - from;
    let record = |n: i32| (Some(from + n % new), Some(format!("key-{n}")), "value");
    let records = (0..NEW_RECORDS as i32).map(record);
    let placed = world.cluster.produce(topic, records);
    if topic == world.topic {
        world.remember(&placed);
    }
}

fn starting_at_latest(member: MemberBuilder) -> MemberBuilder {
    member.with(|builder: Builder| builder.start_at(StartAt::Latest))
}

fn until_committed(world: &World<'_>, topic: &str, offsets: &[i64]) {
    wait::until("the start offsets are committed", WAIT_TIMEOUT, || {
        let committed = world.cluster.committed(&world.group, topic);
        count::each_exactly(committed.iter().map(|part| part.offset), offsets).then_some(())
    });
}

/// Asserts that only the new records ran.
fn assert_only_new_ran(world: &World<'_>, member: Member, records: usize) {
    world.until_finished(records);
    member.end();
    world.verify(&CLEAN);
    assert_eq!(world.seen(|seen| seen.started().len()), records);
}

/// If `start_at` applied to every partition without a commit, none of the new records would run.
#[test]
fn partition_added_while_running_is_read() {
    for protocol in Protocol::ALL {
        for start in [
            StartAt::Latest,
            StartAt::Timestamp(now_millis() + AN_HOUR_MILLIS),
        ] {
            let world = World::new(1);
            produce_old(&world, &world.topic, 10);
            let member = world.member("m").protocol(protocol);
            let member = member.with(move |builder| builder.start_at(start)).start();
            until_committed(&world, &world.topic, &[10]);
            world.cluster.add_partitions(&world.topic, 3);
            produce_new(&world, &world.topic, 1);
            assert_only_new_ran(&world, member, NEW_RECORDS);
        }
    }
}

/// The partition exists before the member starts, so only the other partitions' commits show that it is new. If
/// `start_at` applied to every partition without a commit, none of the new records would run.
#[test]
fn partition_added_while_stopped_is_read() {
    for protocol in Protocol::ALL {
        // The topic is empty at first. Its start offsets are committed anyway.
        let world = World::new(2);
        let first = starting_at_latest(world.member("first").protocol(protocol)).start();
        until_committed(&world, &world.topic, &[0, 0]);
        first.end();
        world.cluster.add_partitions(&world.topic, 3);
        produce_new(&world, &world.topic, 2);
        let second = starting_at_latest(world.member("second").protocol(protocol)).start();
        assert_only_new_ran(&world, second, NEW_RECORDS);
    }
}

/// A member must read the group's commits before it joins. At assignment they would already include the start offsets
/// of a member that joined a moment earlier.
#[test]
fn simultaneous_members_all_skip_old_records() {
    for protocol in Protocol::ALL {
        let world = World::new(8);
        produce_old(&world, &world.topic, 10);
        let start = |name| starting_at_latest(world.member(name).protocol(protocol)).start();
        let members = ["a", "b", "c"].map(start);
        until_committed(&world, &world.topic, &[10; 8]);
        produce_new(&world, &world.topic, 0);
        world.until_finished(NEW_RECORDS);
        for member in members {
            member.end();
        }
        world.verify(&CLEAN);
        assert_eq!(world.seen(|seen| seen.started().len()), NEW_RECORDS);
    }
}

/// If `start_at` applied to every partition without a commit, none of the new records would run.
#[test]
fn new_topic_matching_pattern_is_read() {
    for protocol in Protocol::ALL {
        let world = World::new(1);
        let pattern = format!("{}(-more)?", world.topic);
        let matching = move |builder: Builder| builder.topic_pattern(&pattern);
        let start = |name| {
            let member = starting_at_latest(world.member(name).protocol(protocol)).topics(&[]);
            member.with(matching.clone()).start()
        };
        let first = start("first");
        until_committed(&world, &world.topic, &[0]);
        let more = format!("{}-more", world.topic);
        world.cluster.create_topic(&more, 2, &[]);
        produce_new(&world, &more, 0);
        // This member discovers the topic at startup, and may be assigned it.
        let second = start("second");
        world.until_finished(NEW_RECORDS);
        first.end();
        second.end();
        assert_eq!(world.seen(|seen| seen.started().len()), NEW_RECORDS);
    }
}

/// Only topics created after the group's first start count as new. Topics that an earlier pattern excluded do not.
#[test]
fn widened_pattern_skips_old_records() {
    for protocol in [Protocol::Range, Protocol::Consumer] {
        let world = World::new(1);
        let old = format!("{}-old", world.topic);
        world.cluster.create_topic(&old, 2, &[]);
        produce_old(&world, &old, 50);
        let first = starting_at_latest(world.member("first").protocol(protocol)).start();
        until_committed(&world, &world.topic, &[0]);
        first.end();
        let pattern = format!("{}(-old)?", world.topic);
        let second = starting_at_latest(world.member("second").protocol(protocol)).topics(&[]);
        let second = second.with(move |builder| builder.topic_pattern(&pattern));
        let second = second.start();
        until_committed(&world, &old, &[50, 50]);
        produce_new(&world, &old, 0);
        world.until_finished(NEW_RECORDS);
        second.end();
        assert_eq!(world.seen(|seen| seen.started().len()), NEW_RECORDS);
    }
}

/// If `start_at` applied to every partition without a commit, none of the new records would run.
#[test]
fn topic_created_after_start_is_read() {
    for protocol in Protocol::ALL {
        let world = World::new(1);
        let later = world.cluster.unique("later");
        let topics = [&*world.topic, &*later];
        let start = |name| {
            let member = starting_at_latest(world.member(name).protocol(protocol));
            member.topics(&topics).start()
        };
        let first = start("first");
        until_committed(&world, &world.topic, &[0]);
        first.end();
        let second = start("second");
        second.until_assigned(1);
        world.cluster.create_topic(&later, 2, &[]);
        produce_new(&world, &later, 0);
        world.until_finished(NEW_RECORDS);
        second.end();
        assert_eq!(world.seen(|seen| seen.started().len()), NEW_RECORDS);
    }
}
