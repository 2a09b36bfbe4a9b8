//! The engine's producer: it writes the given bytes, and each message has a delivery report.

use super::*;
use crate::kafka::{ClientError, DeliveryReport, Outgoing, Producer};
use crate::testing::mock::{MockFault, MockRequest};

fn producer(broker: &MockBroker) -> Producer {
    Producer::open(&properties(broker), false).expect("a producer")
}

/// Waits for this number of delivery reports.
fn reports(producer: &Producer, count: usize) -> Vec<(u64, Result<(), ClientError>)> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut reports = Vec::new();
    while reports.len() < count {
        assert!(Instant::now() < deadline, "received only {reports:?}");
        let accepted = producer.poll(Duration::from_millis(50));
        let to_pair = |report: DeliveryReport| {
            (
                report.number,
                report.result.map_err(|failure| failure.error),
            )
        };
        reports.extend(accepted.into_iter().map(to_pair));
    }
    reports
}

fn message<'m>(value: Option<&'m [u8]>, headers: &'m [NamedValue<'m>]) -> Outgoing<'m> {
    Outgoing {
        topic: TOPIC,
        partition: None,
        key: None,
        value,
        headers,
        timestamp: None,
    }
}

#[test]
fn binary_headers_and_nulls_round_trip() {
    let broker = broker(1);
    let producer = producer(&broker);
    let headers: [NamedValue<'_>; 5] = [
        (b"b", Some(b"1")),
        (b"\xff", Some(b"no text")),
        (b"b", None),
        (b"", Some(b"")),
        (b"b", Some(b"\x00")),
    ];
    let written = Outgoing {
        key: Some(b""),
        ..message(None, &headers)
    };
    producer.produce(&written, 7).expect("accepted");
    producer
        .produce(&message(Some(b""), &[]), u64::MAX)
        .expect("accepted");
    let mut reported: Vec<_> = reports(&producer, 2)
        .into_iter()
        .map(|(number, result)| (number, result.is_ok()))
        .collect();
    reported.sort_unstable();
    assert_eq!(reported, [(7, true), (u64::MAX, true)]);
    let mut member = Consumer::reading(&broker);
    member.until_records(2);
    let of = |record: &NativeRecord| {
        (
            record.key().map(<[u8]>::to_vec),
            record.value().map(<[u8]>::to_vec),
        )
    };
    let read: Vec<_> = member.records.iter().map(of).collect();
    assert!(read.contains(&(Some(Vec::new()), None)), "{read:?}");
    assert!(read.contains(&(None, Some(Vec::new()))), "{read:?}");
    let with_headers = member
        .records
        .iter()
        .find(|record| record.key().is_some())
        .expect("the record with headers was read");
    assert_eq!(self::headers(with_headers), headers);
}

/// librdkafka's parsed list has names without a length, so the part after a NUL is lost. The list is needed only for records
/// without a value.
#[test]
fn nul_truncates_header_name_without_value() {
    let broker = broker(1);
    let producer = producer(&broker);
    let headers: [NamedValue<'_>; 2] = [(b"a\0b", Some(b"1")), (b"\0", None)];
    for value in [&b""[..], b"v"] {
        producer
            .produce(&message(Some(value), &headers), 7)
            .expect("accepted");
        assert!(reports(&producer, 1)[0].1.is_ok());
    }
    let mut member = Consumer::reading(&broker);
    member.until_records(2);
    let truncated = [(&b"a"[..], Some(&b"1"[..])), (b"", None)];
    assert_eq!(self::headers(&member.records[0]), truncated);
    assert_eq!(self::headers(&member.records[1]), headers);
}

#[test]
fn rejected_message_does_not_fail_the_next() {
    let broker = broker(1);
    let producer = producer(&broker);
    broker.fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge]);
    producer
        .produce(&message(Some(b"1"), &[]), 1)
        .expect("accepted");
    let rejected = reports(&producer, 1);
    let (1, Err(error)) = &rejected[0] else {
        panic!("{rejected:?}");
    };
    assert_eq!(
        error.code().map(|code| code.name.as_str()),
        Some("MSG_SIZE_TOO_LARGE")
    );
    producer
        .produce(&message(Some(b"2"), &[]), 2)
        .expect("accepted");
    assert!(matches!(reports(&producer, 1)[..], [(2, Ok(()))]));
    assert!(producer.fatal().is_none());
}

/// Regression test: for a delivery report, `rd_kafka_message_errstr` would return the message's value as the error
/// text.
#[test]
fn delivery_error_omits_payload() {
    let broker = broker(1);
    let producer = producer(&broker);
    broker.fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge]);
    let rejected = Outgoing {
        key: Some(b"marked key"),
        ..message(Some(b"marked value"), &[(b"marked", Some(b"header"))])
    };
    producer.produce(&rejected, 1).expect("accepted");
    let reported = reports(&producer, 1);
    let [(1, Err(error))] = &reported[..] else {
        panic!("{reported:?}");
    };
    let message = format!("{error} {error:?}");
    assert!(!message.contains("marked"), "{message}");
    assert!(message.contains("Message size too large"), "{message}");
}

/// The output waits an hour for its broker, so a close that waited for it would time the test out.
#[test]
fn close_returns_without_broker() {
    let broker = broker(1);
    let mut config = properties(&broker);
    config.set("message.timeout.ms", "3600000");
    let producer = Producer::open(&config, false).expect("a producer");
    producer
        .produce(&message(Some(b"1"), &[]), 1)
        .expect("accepted");
    reports(&producer, 1);
    broker.broker_down(1).expect("a broker");
    producer
        .produce(&message(Some(b"2"), &[]), 2)
        .expect("accepted");
    until_returned("the close", WAIT_TIMEOUT, move || producer.close());
}

#[test]
fn producer_config_derives_from_member() {
    let mut member = ClientConfig::new();
    for (property, value) in [
        ("bootstrap.servers", "b:9092"),
        ("security.protocol", "ssl"),
        ("ssl.ca.location", "/ca"),
        ("client.id", "billing"),
        ("compression.codec", "zstd"),
        ("partitioner", "consistent"),
        ("group.id", "g"),
        ("session.timeout.ms", "6000"),
        ("fetch.queue.backoff.ms", "0"),
        ("enable.partition.eof", "true"),
        ("acks", "0"),
        ("transactional.id", "x"),
    ] {
        member.set(property, value);
    }
    let config = crate::kafka::config::producer_config(&member);
    for (property, value) in [
        ("bootstrap.servers", Some("b:9092")),
        ("security.protocol", Some("ssl")),
        ("ssl.ca.location", Some("/ca")),
        ("client.id", Some("billing")),
        ("compression.codec", Some("zstd")),
        ("partitioner", Some("consistent")),
        ("enable.idempotence", Some("true")),
        ("message.timeout.ms", Some("30000")),
        ("group.id", None),
        ("session.timeout.ms", None),
        ("fetch.queue.backoff.ms", None),
        ("enable.partition.eof", None),
        ("acks", None),
        ("transactional.id", None),
    ] {
        assert_eq!(config.get(property), value, "{property}");
    }
}

#[test]
fn writer_applies_the_batching_properties_itself() {
    let batching = |property, value| {
        let (member, batching) =
            crate::kafka::writer_config(ClientConfig::new().set(property, value));
        let config = crate::kafka::config::producer_config(&member);
        let names = [
            "message.timeout.ms",
            "linger.ms",
            "delivery.timeout.ms",
            "queue.buffering.max.ms",
        ];
        assert_eq!(
            names.map(|name| config.get(name)),
            [Some("0"), Some("0"), None, None],
            "{property}"
        );
        let (linger, overdue_after) = (
            batching.linger.as_millis(),
            batching.overdue_after.as_secs(),
        );
        (
            linger,
            batching.max_messages,
            batching.max_bytes,
            overdue_after,
        )
    };
    for (property, value, expected) in [
        ("client.id", "c", (1, 10_000, 999_488, 30)),
        (
            "queue.buffering.max.ms",
            "40000",
            (40_000, 10_000, 999_488, 70),
        ),
        ("delivery.timeout.ms", "40000", (1, 10_000, 999_488, 40)),
        ("message.timeout.ms", "0", (1, 10_000, 999_488, 30)),
        ("batch.num.messages", "5", (1, 5, 999_488, 30)),
        ("batch.size", "16384", (1, 10_000, 15_872, 30)),
        ("message.max.bytes", "1000", (1, 10_000, 488, 30)),
    ] {
        assert_eq!(batching(property, value), expected, "{property}");
    }
}
