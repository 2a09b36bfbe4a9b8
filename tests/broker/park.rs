//! `keyway group park`, with real transactions: a plain consumer takes over without duplicates or losses.

use std::time::Duration;

use keyway::Output;
use keyway::group::{Group, OpenTransactions, Rewrite};
use keyway_tests::cluster::Record;
use keyway_tests::command::Running;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};

use crate::STEP_TIMEOUT;
use crate::group::{group, stopped_with_holes_and_riders};

pub(crate) fn retry_topic(world: &World<'_>, config: &[(&str, &str)]) -> String {
    let topic = format!("{}.retry", world.topic);
    world.cluster.create_topic(&topic, 1, config);
    topic
}

/// Joins the group as a plain consumer, and reads both topics to their ends. Returns the values in the order of arrival.
pub(crate) fn plain_consumer(world: &World<'_>, retry: &str) -> Vec<usize> {
    let consumer: BaseConsumer = world
        .client()
        .set("group.id", &world.group)
        .set("auto.offset.reset", "earliest")
        .set("enable.partition.eof", "true")
        .create()
        .expect("a consumer");
    consumer
        .subscribe(&[&world.topic, retry])
        .expect("valid topic names");
    let (mut open, mut values) = (world.cluster.partitions(&world.topic) + 1, Vec::new());
    wait::until("the ends of both topics", WAIT_TIMEOUT, || {
        while open > 0 {
            match consumer.poll(Duration::from_millis(100))? {
                Ok(record) => values.push(
                    String::from_utf8_lossy(record.payload()?)
                        .parse()
                        .expect("a number"),
                ),
                Err(KafkaError::PartitionEOF(_)) => open -= 1,
                Err(error) => panic!("{error}"),
            }
        }
        Some(())
    });
    values
}

/// Leaves offsets in an open transaction, like a park that is killed just before its commit.
fn leave_offsets_open(world: &World<'_>) -> Result<(), KafkaError> {
    let admin: BaseConsumer = world.client().set("group.id", &world.group).create()?;
    let producer: BaseProducer = world
        .client()
        .set("transactional.id", format!("keyway-park.{}", world.group))
        .set("transaction.timeout.ms", "600000")
        .create()?;
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(&world.topic, 0, Offset::Offset(5_000))?;
    producer.init_transactions(STEP_TIMEOUT)?;
    producer.begin_transaction()?;
    producer.send_offsets_to_transaction(
        &offsets,
        &admin.group_metadata().expect("group.id is set"),
        STEP_TIMEOUT,
    )
}

/// The parked copies must be part of the transaction, or there would be duplicates. A killed run's transaction must be
/// aborted, or this test would time out.
#[test]
fn killed_park_can_be_repeated() {
    let world = World::new(2);
    let retry = retry_topic(&world, &[]);
    // Two of the ten keys are stuck from their first records on.
    world.fill(10_000, 10);
    world.fail(|_, offset| offset == 0);
    let first = world.member("first").start();
    world.until_finished(8_000);
    first.end();
    world.produce((10_000..10_050).map(|n| (Some(n % 2), Some("later"), n.to_string())));

    let arguments = [
        "group",
        "park",
        "-b",
        world.cluster.bootstrap(),
        "-G",
        &world.group,
        "--to",
        &retry,
        "--yes",
    ];
    // The last batch is not full, so it lingers and the transaction stays open.
    let lingering = [
        "-Xbatch.num.messages=300",
        "-Xlinger.ms=200000",
        "-Xtransaction.timeout.ms=600000",
        "--timeout=5m",
    ];
    for round in 1..=2 {
        let park = Running::start(&[&arguments[..], &lingering].concat());
        wait::until("most of the copies", WAIT_TIMEOUT, || {
            count::at_least(world.cluster.end_offsets(&retry)[0], round * 1_800).then_some(())
        });
        park.kill();
        assert!(world.cluster.is_in_a_transaction(&retry));
        assert_eq!(world.committed_holes(), [(0, 1_000); 2]);
    }
    leave_offsets_open(&world).expect("the offsets are sent");
    for parked in [2_000, 0] {
        let done = group(&world, "park", &["--to", &retry, "--yes"]);
        assert_eq!(
            (done.code, done.json["parked"].as_u64()),
            (0, Some(parked)),
            "{done:?}"
        );
    }
    assert_eq!(world.committed_holes(), [(5_000, 0); 2]);
    let mut ran = plain_consumer(&world, &retry);
    assert!(
        ran.iter()
            .filter(|n| **n < 10_000 && *n % 10 == 0)
            .is_sorted()
    );
    ran.sort_unstable();
    assert_eq!(
        ran,
        (0..10_050)
            .filter(|n| n % 10 < 2 || *n >= 10_000)
            .collect::<Vec<_>>()
    );
}

#[test]
fn park_copies_whole_records_atomically() {
    let world = World::new(1);
    let record = |n| match n {
        103 => Record::default(),
        _ => Record::from((Some(0), Some("k"), vec![b'v'; 2_000]))
            .header("h", None)
            .header("h", Some(b"\xff")),
    };
    world.produce((0..110).map(record));
    let cluster = world.cluster;
    cluster
        .commit_as_other_program(&world.group, &world.topic, 0, 100, b"bAAK5gMA")
        .expect("the group has no members");
    let (small, to) = (
        retry_topic(&world, &[("max.message.bytes", "100")]),
        cluster.unique("parked"),
    );
    for (to, name) in [
        (&small, "not_written"),
        (&to, "no_such_topic"),
        (&world.topic, "bad_input"),
    ] {
        let rejected = group(&world, "park", &["--to", to, "--yes"]);
        assert_eq!(rejected.json["error"]["name"], name, "{rejected:?}");
    }
    cluster.create_topic(&to, 1, &[]);
    let dry = group(&world, "park", &["--to", &to]);
    assert_eq!(
        [
            &dry.json["partitions"][0]["holes"],
            &dry.json["partitions"][0]["spared"]
        ],
        [3, 7]
    );
    assert_eq!(
        (world.committed_holes(), cluster.read(&small)),
        (vec![(100, 3)], vec![])
    );

    assert_eq!(group(&world, "park", &["--to", &to, "--yes"]).code, 0);
    let mut expected = cluster.read(&world.topic);
    expected.retain(|record| [100, 103, 104].contains(&record.offset));
    for (offset, record) in (0..).zip(&mut expected) {
        let from = format!("{}/0/{}", world.topic, record.offset);
        record
            .headers
            .push(("keyway.parked.from".to_owned(), Some(from.into_bytes())));
        record.offset = offset;
    }

    assert_eq!(cluster.read(&to), expected);
}

/// The command must check for members after it has sent the offsets, since the coordinator accepts them even if the
/// group has a member.
#[test]
fn joining_member_aborts_the_park() {
    let world = stopped_with_holes_and_riders();
    let retry = retry_topic(&world, &[]);
    let admin = Group::open(
        world.client().set("group.id", &world.group),
        STEP_TIMEOUT,
        OpenTransactions::WaitFor,
    )
    .expect("a client");
    let (partition, seen) = admin.commits().expect("the group's commits").remove(0);
    let change = [Rewrite {
        offset: 99,
        ..Rewrite::text(partition, seen.expect("a commit"), String::new())
    }];
    let park = || {
        let mut transaction = admin.transaction(&world.group)?;
        transaction.send(&Output::to(&*retry).value("copy"))?;
        transaction.commit(&change)
    };
    let second = world.member("second").start();
    second.until_completed(4);
    assert_eq!(park().map_err(|error| error.name()), Err("group_live"));
    second.end();
    assert_eq!(park().map_err(|error| error.name()), Err("commit_moved"));
    assert_eq!(world.committed_holes(), [(100, 0); 2]);
    assert_eq!(world.cluster.read(&retry), []);
}

#[test]
fn park_rejects_a_compacted_topic() {
    let world = World::new(1);
    world.fill(10, 1);
    let cluster = world.cluster;
    cluster
        .commit_as_other_program(&world.group, &world.topic, 0, 0, b"bAAK5gMA")
        .expect("the group has no members");
    for policy in ["compact", "delete,compact"] {
        let to = cluster.unique("compacted");
        cluster.create_topic(&to, 1, &[("cleanup.policy", policy)]);
        for options in [&["--to", &to][..], &["--to", &to, "--yes"]] {
            let rejected = group(&world, "park", options);
            assert_eq!(
                rejected.json["error"]["name"], "compacted_topic",
                "{rejected:?}"
            );
        }
        assert_eq!(
            (world.committed_holes(), cluster.read(&to)),
            (vec![(0, 3)], vec![])
        );
    }
}

#[test]
fn expiring_copy_gets_the_current_time() {
    const IN_2020: i64 = 1_577_836_800_000;
    let world = World::new(1);
    world.produce((0..10).map(|n| Record {
        timestamp: (n == 0).then_some(IN_2020),
        ..Record::default()
    }));
    let cluster = world.cluster;
    cluster
        .commit_as_other_program(&world.group, &world.topic, 0, 0, b"bAAK5gMA")
        .expect("the group has no members");
    let retry = retry_topic(&world, &[("retention.ms", "604800000")]);
    assert_eq!(group(&world, "park", &["--to", &retry, "--yes"]).code, 0);
    let (originals, copies) = (cluster.read(&world.topic), cluster.read(&retry));
    assert!(copies[0].timestamp >= originals[9].timestamp, "{copies:?}");
    assert_eq!(copies[1].timestamp, originals[3].timestamp);
}
