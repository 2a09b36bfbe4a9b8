//! Topic ids on the mock broker, whose controller does not exist.

use std::time::{Duration, Instant};

use crate::kafka::tests::{TOPIC, WAIT_TIMEOUT, broker, properties};
use crate::testing::mock::{MockBroker, MockRequest};
use crate::{ClientConfig, Keyway, Record, StartAt, TopicId, fetch_topic_id};

/// Returns the topic id that a new member's first record has.
fn first_topic_id(broker: &MockBroker, client: ClientConfig) -> Option<TopicId> {
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    let (sender, ids) = crossbeam_channel::unbounded();
    let _engine = Keyway::builder(client)
        .topics([TOPIC])
        .start_at(StartAt::Earliest)
        .handler(move |record: &Record| sender.send(record.topic_id()).expect("a receiver"))
        .build()
        .expect("valid settings")
        .start()
        .expect("started");
    ids.recv_timeout(WAIT_TIMEOUT).expect("a record")
}

#[test]
fn first_record_has_the_topic_id() {
    for millis in [0, 200] {
        let broker = broker(1);
        let id = fetch_topic_id(&properties(&broker), TOPIC, WAIT_TIMEOUT).expect("a response");
        assert!(id.is_some());
        broker
            .set_round_trip(1, Duration::from_millis(millis))
            .expect("set");
        assert_eq!(first_topic_id(&broker, properties(&broker)), id);
    }
}

/// A request to the controller would be given up only after `fetch.wait.max.ms`. Under the consumer protocol, no request
/// before the restore has chosen another broker.
#[test]
fn start_does_not_wait_for_the_controller() {
    let broker = broker(1);
    let mut client = properties(&broker);
    client
        .remove("session.timeout.ms")
        .remove("heartbeat.interval.ms")
        .set("group.protocol", "consumer")
        .set("fetch.wait.max.ms", "290000")
        .set("socket.timeout.ms", "300000");
    assert!(first_topic_id(&broker, client).is_some());
}

#[test]
fn records_run_on_brokers_without_topic_ids() {
    let broker = broker(1);
    broker.set_max_version(MockRequest::Metadata, 9);
    broker.set_max_version(MockRequest::Fetch, 11);
    assert_eq!(first_topic_id(&broker, properties(&broker)), None);
}

#[test]
fn stamp_outputs_stops_without_topic_ids() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    broker.set_max_version(MockRequest::Metadata, 9);
    broker.set_max_version(MockRequest::Fetch, 11);
    let builder = Keyway::builder(properties(&broker)).topics([TOPIC]);
    let keyway = builder.stamp_outputs().handler(|_: &Record| ()).build();
    let engine = keyway.expect("valid settings").start().expect("started");
    let error = engine.wait().expect_err("it stops").to_string();
    assert!(error.contains("Kafka 2.8"), "{error}");
}

#[test]
fn late_topic_id_reaches_the_records() {
    let broker = broker(1);
    broker.produce_numbered(TOPIC, 0, 0, 1).expect("produced");
    broker.set_max_version(MockRequest::Metadata, 9);
    broker.set_max_version(MockRequest::Fetch, 11);
    let (sender, ids) = crossbeam_channel::unbounded();
    let mut client = properties(&broker);
    client.set("session.timeout.ms", "60000");
    let _engine = Keyway::builder(client)
        .topics([TOPIC])
        .start_at(StartAt::Earliest)
        .retry_delay(Duration::from_millis(100))
        .handler(move |record: &Record| {
            let id = record.origin().topic_id;
            let _ = sender.send(id);
            id.map(drop).ok_or("no topic id")
        })
        .build()
        .expect("valid settings")
        .start()
        .expect("started");
    assert_eq!(ids.recv_timeout(WAIT_TIMEOUT), Ok(None));
    // The client negotiates the versions again with its next connection.
    broker.set_max_version(MockRequest::Metadata, 12);
    broker.broker_down(1).expect("down");
    broker.broker_up(1).expect("up");
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while ids.recv_deadline(deadline).expect("a topic id").is_none() {}
}
