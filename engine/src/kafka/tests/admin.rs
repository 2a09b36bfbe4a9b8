//! Admin requests during a broker outage. A regression here shows as librdkafka aborting the process.

use super::*;
use crate::kafka::AdminClient;
use crate::kafka::native::{Client, OffsetSpec, PartitionList};

/// A timeout for requests to a broker that is down.
const SHORT_TIMEOUT: Duration = Duration::from_millis(200);

#[test]
fn timed_out_describe_survives_reconnect() {
    let broker = unreachable_broker();
    let admin = AdminClient::open(&properties(&broker), true)
        .expect("valid properties")
        .expect("a client");
    for _ in 0..3 {
        assert!(
            admin
                .describe(SHORT_TIMEOUT)
                .is_err_and(|e| e.is_transient())
        );
        assert!(
            admin
                .group_acls(SHORT_TIMEOUT)
                .is_err_and(|e| e.is_transient())
        );
    }
    broker.broker_up(1).expect("up");
    // The mock broker has no DescribeGroups, so this error shows that the request has reached its connection.
    let error = admin.describe(WAIT_TIMEOUT).expect_err("unsupported");
    assert!(!error.is_transient(), "{error}");
    admin
        .partitions(WAIT_TIMEOUT)
        .expect("the client still works");
}

/// Describing a group leaves requests in flight to every broker that is slower than the coordinator, so destroying the
/// client must cope with them.
#[test]
fn destroy_with_requests_in_flight() {
    // Broker 2 stays in the metadata and never completes a handshake.
    let broker = MockBroker::start(2).expect("mock brokers");
    broker.create_topic(TOPIC, 8).expect("a topic");
    broker
        .set_round_trip(2, WAIT_TIMEOUT * 10)
        .expect("broker 2 exists");
    let mut config = properties(&broker);
    let bootstrap = broker.bootstrap();
    let first = bootstrap.split(',').next().expect("two addresses");
    config.set("bootstrap.servers", first);
    let client = Client::open(&config, false, Duration::ZERO).expect("a client");
    let mut list = PartitionList::with_capacity(8);
    for partition in 0..8 {
        list.push(TOPIC, partition, OffsetSpec::Latest.as_offset(), None, &[])
            .expect("a valid name");
    }
    let start = Instant::now();
    while client.topics(SHORT_TIMEOUT).is_err() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "no metadata");
    }
    client.wake_fetchers(list).expect("sent");
    let requests = client.describe_requests("g", false).expect("a name");
    requests.send(2, WAIT_TIMEOUT).expect("sent");
    assert!(
        requests.next(SHORT_TIMEOUT).is_none(),
        "the request waits for its broker"
    );
    drop(requests);
    client.reject_calls();
    assert!(client.is_unused());
    client.destroy();
}
