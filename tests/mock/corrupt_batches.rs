//! Corrupt or unsupported record batches. Each blocks only its own partition, with a reason, until an operator
//! intervenes.
//!
//! Needs the wall clock: librdkafka decodes the batches.

use std::ops::ControlFlow;
use std::time::Duration;

use keyway::group::{Group, OpenTransactions};
use keyway::{ClientConfig, NotReady, Record, TopicPartition};
use keyway_tests::raw_produce::{Batch, append};
use keyway_tests::{count, wait};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use crate::world::{Run, WAIT_TIMEOUT, World};

/// One example of each way in which a batch can be unreadable.
const UNREADABLE_BATCHES: [Batch<'static>; 7] = {
    let batch = Batch {
        magic: 2,
        codec: 0,
        records: 1,
        payload: b"this is no compressed record",
        damaged: false,
    };
    [
        Batch { codec: 1, ..batch },
        Batch { codec: 2, ..batch },
        Batch { codec: 3, ..batch },
        Batch { codec: 4, ..batch },
        // Kafka defines no compression codec 5 yet.
        Batch { codec: 5, ..batch },
        Batch { magic: 3, ..batch },
        Batch {
            damaged: true,
            ..batch
        },
    ]
};

/// Returns the blocked partitions, with the offset and librdkafka's message.
fn blocked_partitions(run: &Run) -> Vec<(TopicPartition, i64, String)> {
    let status = run.status();
    let reasons = status.health.not_ready.iter();
    let mut blocked_partitions: Vec<_> = reasons
        .filter_map(|why| match why {
            NotReady::Unreadable {
                partition,
                offset,
                error,
                remedy,
                ..
            } => Some((partition.clone(), *offset, format!("{error}. {remedy}"))),
            _ => None,
        })
        .collect();
    blocked_partitions.sort();
    blocked_partitions
}

/// Regression test: an unknown codec is a `Fatal` error elsewhere, and treating it so here would stop the engine
/// immediately. If the partition were not blocked, a batch of an unknown format would be skipped and the records after
/// it would run.
#[test]
fn unreadable_batch_blocks_only_its_partition() {
    let partitions = UNREADABLE_BATCHES.len() as u32 + 1;
    let world = World::of(partitions);
    let good = |number: i64| {
        let keys = (0..partitions).map(move |partition| {
            let key = Some(partition.to_string());
            (partition as i32, key, number.to_string())
        });
        world.produce_to("t", keys);
    };
    (0..3).for_each(good);
    for (partition, batch) in (0..).zip(UNREADABLE_BATCHES) {
        append(&world.broker.bootstrap(), "t", partition, batch);
    }
    good(3);

    let run = world.start(|builder| {
        builder
            .property("check.crcs", "true")
            .handler(|_: &Record| ())
    });
    let held = UNREADABLE_BATCHES.len();
    wait::try_until(WAIT_TIMEOUT, || {
        count::exactly(blocked_partitions(&run).len(), held).then_some(())
    })
    .unwrap_or_else(|| {
        panic!("{:#?} {:?}", run.engine.health(), run.engine.ended());
    });
    for ((partition, offset, why), number) in blocked_partitions(&run).into_iter().zip(0..) {
        let here = (TopicPartition::new("t", number), 3);
        assert_eq!((partition, offset), here, "{why}");
    }
    let (_, _, of_checksum) = &blocked_partitions(&run)[held - 1];
    for remedy in ["`check.crcs=false`", "`keyway group complete`"] {
        assert!(of_checksum.contains(remedy), "{of_checksum}");
    }
    // Wait for all records before the bad batches, and for all records of the healthy partition.
    run.until_done(3 * held + 4);
    good(4);
    run.until_done(3 * held + 5);
    // The fetch is retried periodically, with the same result.
    run.until_status("partitions blocked for six seconds", |status| {
        let mut reasons = status.health.not_ready.iter();
        reasons.any(|why| matches!(why, NotReady::Unreadable { lasting, .. } if *lasting > Duration::from_secs(6)))
    });
    assert!(run.engine.ended().is_none());
    assert_eq!(blocked_partitions(&run).len(), held, "{:#?}", run.status());
    let done = run.seen.done();
    assert!(
        done.iter()
            .all(|id| id.offset < 3 || id.partition == held as i32),
        "records after a bad batch ran: {done:?}"
    );
    run.stop();

    // The documented remedy: committing past the bad batches unblocks the partitions. Uses a separate group, since the
    // mock broker is slow to notice that a member has left.
    for partition in 0..held as i32 {
        assert_eq!(world.committed(partition), Some((3, String::new())));
        world.commit_as_non_member("behind", partition, 4, "");
    }
    let run = world.start(|builder| builder.group("behind").handler(|_: &Record| ()));
    run.until_done(2 * held + 5);
    run.until_status("readiness", |status| status.health.is_ready());
    run.stop();
}

#[test]
fn read_outside_the_group_stops_at_a_wrong_checksum() {
    // A length of 6, then no attributes, deltas, key, value or headers.
    const EMPTY_RECORD: &[u8] = &[12, 0, 0, 0, 1, 1, 0];
    let world = World::filled(3);
    let damaged = Batch {
        payload: EMPTY_RECORD,
        damaged: true,
        ..Batch::default()
    };
    append(&world.broker.bootstrap(), "t", 0, damaged);
    world.produce(1, 1);
    let read = |client: &ClientConfig| {
        let group = Group::open(client, WAIT_TIMEOUT, OpenTransactions::WaitFor).expect("a client");
        let mut offsets = Vec::new();
        let result = group.read(&[(TopicPartition::new("t", 0), 0)], |record| {
            offsets.push(record.offset());
            ControlFlow::Continue(())
        });
        (result.map_err(|error| error.to_string()), offsets)
    };
    let mut client = world.client();
    let (result, offsets) = read(client.set("group.id", "reader").set("check.crcs", "true"));
    assert!(offsets.iter().all(|offset| *offset < 3), "{offsets:?}");
    let error = result.expect_err("a wrong checksum");
    assert!(error.contains("`check.crcs=false`"), "{error}");
    let unchecked = read(client.set("check.crcs", "false"));
    assert_eq!(unchecked, (Ok(()), vec![0, 1, 2, 3, 4]));
}

/// Writes two transactions of one record to `t`, and returns how many records a reader with default settings finds.
fn read_transactions(bootstrap: &str) -> Result<usize, String> {
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", bootstrap);
    let producer: BaseProducer = client
        .clone()
        .set("transactional.id", "p")
        .create()
        .expect("a producer");
    producer
        .init_transactions(WAIT_TIMEOUT)
        .expect("a producer id");
    for _ in 0..2 {
        producer.begin_transaction().expect("a transaction");
        let record = BaseRecord::<(), _>::to("t").payload("value");
        producer.send(record).expect("capacity");
        producer.commit_transaction(WAIT_TIMEOUT).expect("a commit");
    }
    client.set("group.id", "reader");
    let group = Group::open(&client, WAIT_TIMEOUT, OpenTransactions::WaitFor).expect("a client");
    let mut records = 0;
    let read = group.read(&[(TopicPartition::new("t", 0), 0)], |_| {
        records += 1;
        ControlFlow::Continue(())
    });
    read.map(|()| records).map_err(|error| error.to_string())
}

#[test]
fn only_keyways_mock_turns_the_check_off() {
    let world = World::of(1);
    assert_eq!(read_transactions(&world.broker.bootstrap()), Ok(2));

    let other = MockCluster::new(1).expect("a mock broker");
    other.create_topic("t", 1, 1).expect("a topic");
    let error =
        read_transactions(&other.bootstrap_servers()).expect_err("a marker without a checksum");
    for part in ["mock broker", "`check.crcs=false`"] {
        assert!(error.contains(part), "{error}");
    }
}
