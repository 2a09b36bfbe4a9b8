//! The admin client, which does not join the group.

use super::*;
use crate::kafka::{AdminClient, CommitOffset, Committed, Polled};

fn admin(config: &ClientConfig) -> AdminClient {
    AdminClient::open(config, true)
        .expect("valid properties")
        .expect("librdkafka accepts them")
}

#[test]
fn mock_broker_has_no_topic_settings() {
    let broker = broker(1);
    let admin = admin(&properties(&broker));
    admin.partitions(WAIT_TIMEOUT).expect("a response");
    let settings = admin.topic_settings(TOPIC, WAIT_TIMEOUT);
    assert!(settings.expect("a response").is_empty());
}

#[test]
fn lists_and_commits_without_joining() {
    let broker = broker(3);
    broker.create_topic("another", 1).expect("created");
    broker.produce_numbered(TOPIC, 1, 0, 12).expect("produced");
    let admin = admin(&properties(&broker));
    let partitions = admin.partitions(WAIT_TIMEOUT).expect("a response");
    assert_eq!(
        partitions,
        [TopicPartition::new("another", 0), tp(0), tp(1), tp(2)]
    );
    let offsets = [CommitOffset {
        tp: tp(1),
        offset: 5,
        leader_epoch: None,
        metadata: "text",
    }];
    assert_eq!(admin.commit(&offsets, WAIT_TIMEOUT), Ok(Some(Ok(()))));
    let committed = admin
        .committed(&[tp(0), tp(1)], WAIT_TIMEOUT)
        .expect("a response");
    let of = |offset, metadata: &[u8]| {
        Ok(Committed {
            offset,
            // The mock broker always returns leader epoch 0, whatever was committed.
            leader_epoch: Some(0),
            metadata: metadata.to_vec(),
        })
    };
    assert_eq!(
        committed,
        [(tp(0), of(None, b"")), (tp(1), of(Some(5), b"text"))]
    );
    let ends = admin.log_ends(&[tp(1)], WAIT_TIMEOUT).expect("a response");
    let offsets: Vec<_> = ends
        .into_iter()
        .map(|(tp, end)| (tp, end.map(|(offset, _)| offset)))
        .collect();
    assert_eq!(offsets, [(tp(1), Ok(12))]);
}

#[test]
fn leaderless_partition_fails_alone() {
    let cluster = rdkafka::mocking::MockCluster::new(1).expect("a mock cluster");
    cluster.create_topic(TOPIC, 2, 1).expect("created");
    cluster.partition_leader(TOPIC, 0, None).expect("no leader");
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", cluster.bootstrap_servers())
        .set("group.id", "g");
    let logs = admin(&config).available_log_ranges(&[tp(0), tp(1)], WAIT_TIMEOUT);
    let ends = logs
        .expect("a response")
        .into_iter()
        .map(|(_, log)| log.ok().map(|log| log.end));
    assert_eq!(Vec::from_iter(ends), [None, Some(0)]);
}

/// If EOF were handled first, records that arrived together with it would be lost.
#[test]
fn reads_records_that_arrive_with_eof() {
    const ROUNDS: usize = 20;
    const PARTITIONS: i32 = 4;
    const COUNT: u64 = 10;
    let broker = broker(PARTITIONS);
    for number in 0..COUNT {
        // Records are written one by one, so that they are fetched one by one, and some EOFs precede the records of
        // other partitions.
        for partition in 0..PARTITIONS {
            broker
                .produce_numbered(TOPIC, partition, number, 1)
                .expect("produced");
        }
    }
    let partitions: Vec<_> = (0..PARTITIONS).map(tp).collect();
    for round in 0..ROUNDS {
        let admin = admin(&properties(&broker));
        let ranges = admin
            .log_ranges(&partitions, WAIT_TIMEOUT)
            .expect("a response");
        let ranges: Vec<_> = ranges
            .into_iter()
            .map(|(tp, range)| (tp, range.expect("a range")))
            .collect();
        let mut reading = admin.read(&ranges, WAIT_TIMEOUT).expect("the scan starts");
        let mut read = 0;
        while let Polled::Records(records) = reading.next(WAIT_TIMEOUT).expect("records") {
            read += records.len() as u64;
        }
        assert_eq!(read, COUNT * PARTITIONS as u64, "round {round}");
    }
}

#[test]
fn unsupported_describe_is_an_error() {
    let broker = broker(1);
    let described = admin(&properties(&broker)).describe(WAIT_TIMEOUT);
    assert!(described.is_err(), "{described:?}");
}

#[test]
fn drop_does_not_block() {
    let broker = unreachable_broker();
    let admin = admin(&properties(&broker));
    let started = Instant::now();
    // A request may time out before librdkafka's thread has tried to connect.
    let last_error_text = loop {
        assert!(admin.partitions(Duration::from_millis(200)).is_err());
        if let Some(last_error_text) = admin.last_error() {
            break last_error_text;
        }
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "the connection was never refused"
        );
    };
    assert!(
        last_error_text.contains("Connection refused"),
        "{last_error_text}"
    );
    drop(admin);
    assert!(started.elapsed() < WAIT_TIMEOUT, "{:?}", started.elapsed());
}

/// The mock's controller does not exist. While the first metadata is slow, only the bootstrap connection responds.
#[test]
fn topic_id_arrives_after_a_slow_bootstrap() {
    for millis in [600, 1_100] {
        let broker = broker(1);
        broker
            .set_round_trip(1, Duration::from_millis(millis))
            .expect("set");
        let ids = admin(&properties(&broker))
            .group()
            .topic_ids(&[TOPIC.into()], WAIT_TIMEOUT);
        assert!(
            matches!(ids.as_deref(), Ok([(_, Ok(Some(_)))])),
            "{millis} ms: {ids:?}"
        );
    }
}
