//! The fetch size follows the brokers' distance and the records' compression.

use std::time::Duration;

use keyway::__private::with_sample_timeout;
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use keyway::{Builder, Engine, Keyway, Record, StartAt};
use keyway_tests::cluster::{Cluster, client, send_blocking};
use keyway_tests::proxy::Proxy;
use keyway_tests::{benchmarks, wait};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);
const DEFAULT_BYTES: u64 = 512 << 10;

/// Far above the 8 ms that ask for the largest fetch. librdkafka reads its clock after it has sent a request, so a thread
/// that is preempted in between reports a shorter round trip.
const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Creates a topic of 1 kB values, which zstd compresses several hundred times.
fn topic(cluster: &Cluster, codec: &str, records: u32) -> String {
    let topic = cluster.unique(codec);
    cluster.create_topic(&topic, 1, &[]);
    append(cluster, &topic, codec, records);
    topic
}

fn append(cluster: &Cluster, topic: &str, codec: &str, records: u32) {
    let mut config = benchmarks::producer_config(cluster);
    let producer: BaseProducer = config
        .set("compression.type", codec)
        .create()
        .expect("a producer");
    for _ in 0..records {
        send_blocking(
            &producer,
            BaseRecord::to(topic).key("key").payload(&[b'v'; 1_000]),
        );
    }
    producer.flush(TIMEOUT).expect("delivered");
}

fn builder(cluster: &Cluster, proxy: &Proxy, topics: &[&str]) -> Builder {
    Keyway::builder(client(&proxy.address()))
        .group(cluster.unique("group"))
        .topics(topics.iter().copied())
        .start_at(StartAt::Earliest)
        .handler(|_: &Record| {})
}

fn start(builder: Builder) -> Engine {
    builder.build().expect("valid").start().expect("started")
}

fn limits(engine: &Engine) -> Value {
    let status: Value = serde_json::from_str(&engine.answer("GET", "/status").body).expect("JSON");
    status["limits"].clone()
}

fn fetch_bytes(builder: Builder) -> u64 {
    let engine = start(builder);
    wait::until("a status", TIMEOUT, || {
        limits(&engine)["fetch_max_bytes"]
            .as_u64()
            .filter(|bytes| *bytes > 0)
    })
}

#[test]
fn size_follows_distance_and_compression() {
    let cluster = Cluster::start();
    let proxy = Proxy::with_round_trip(cluster, ROUND_TRIP);
    let [plain, zstd, empty] = [("none", 2_000), ("zstd", 2_000), ("none", 0)]
        .map(|(codec, records)| topic(cluster, codec, records));
    let sampled = |topics: &[&str]| {
        fetch_bytes(with_sample_timeout(
            builder(cluster, &proxy, topics),
            TIMEOUT,
        ))
    };
    assert_eq!(sampled(&[&plain, &empty]), 4 << 20);
    assert_eq!(sampled(&[&format!("^{plain}")]), 4 << 20);
    assert!(sampled(&[&plain, &zstd]) < DEFAULT_BYTES);
    assert_eq!(sampled(&[&empty]), DEFAULT_BYTES);
    let chosen = builder(cluster, &proxy, &[&plain]).property("fetch.max.bytes", "2000000");
    assert_eq!(fetch_bytes(chosen), 2_000_000);
}

/// The timeout passes before the first fetch, however fast the machine is.
#[test]
fn distant_broker_is_sampled() {
    let cluster = Cluster::start();
    let round_trip = Duration::from_millis(600);
    let proxy = Proxy::with_round_trip(cluster, round_trip);
    let [plain, zstd] =
        [("none", 3_000), ("zstd", 2_000)].map(|(codec, records)| topic(cluster, codec, records));
    let sampled = |topics: &[&str]| {
        fetch_bytes(with_sample_timeout(
            builder(cluster, &proxy, topics),
            6 * round_trip,
        ))
    };
    assert!(sampled(&[&plain]) > DEFAULT_BYTES);
    assert!(sampled(&[&plain, &zstd]) <= DEFAULT_BYTES);
}

#[test]
fn slow_first_responses_are_no_distance() {
    let cluster = Cluster::start();
    let topic = topic(cluster, "none", 2_000);
    for (responses, subscription) in [(12, topic.clone()), (20, format!("^{topic}"))] {
        let proxy = Proxy::start(cluster);
        proxy.delay_responses(responses, Duration::from_millis(100));
        // With this budget, the size grows up to a round trip of 100 ms.
        let builder = builder(cluster, &proxy, &[&subscription]).memory_budget(4 << 30);
        let bytes = fetch_bytes(with_sample_timeout(builder, TIMEOUT));
        assert!(bytes < 50 << 20, "{responses}: {bytes}");
    }
}

#[test]
fn size_fits_the_records_at_the_group_position() {
    let cluster = Cluster::start();
    let proxy = Proxy::with_round_trip(cluster, ROUND_TRIP);
    // The recent records, which are always sampled, are not compressed.
    let topic = topic(cluster, "zstd", 20_000);
    append(cluster, &topic, "none", 101_000);
    for (committed, start, reads_compressed) in [
        (None, StartAt::Earliest, true),
        (None, StartAt::Latest, false),
        (Some(1_000), StartAt::Latest, true),
        (Some(20_500), StartAt::Earliest, false),
    ] {
        let group = cluster.unique("group");
        if let Some(offset) = committed {
            cluster
                .commit_as_other_program(&group, &topic, 0, offset, b"")
                .expect("committed");
        }
        let builder = builder(cluster, &proxy, &[&topic]);
        let builder = builder.group(&group).start_at(start);
        let bytes = fetch_bytes(with_sample_timeout(builder, TIMEOUT));
        let expected = if reads_compressed {
            0..=1 << 20
        } else {
            4 << 20..=4 << 20
        };
        assert!(
            expected.contains(&bytes),
            "{committed:?}, {start:?}: {bytes}"
        );
    }
}

#[test]
fn unreachable_brokers_leave_the_default() {
    let cluster = Cluster::start();
    let proxy = Proxy::start(cluster);
    proxy.set_disconnected(true);
    assert_eq!(
        fetch_bytes(builder(cluster, &proxy, &["orders"])),
        DEFAULT_BYTES
    );
}

#[test]
fn status_says_when_fetches_limit_throughput() {
    let cluster = Cluster::start();
    let proxy = Proxy::with_round_trip(cluster, Duration::from_millis(300));
    let topic = topic(cluster, "none", 100_000);
    let engine = start(builder(cluster, &proxy, &[&topic]).property("fetch.max.bytes", "200000"));
    wait::until("the limit in the status", TIMEOUT, || {
        (limits(&engine)["fetch_limited"] == true).then_some(())
    });
}
