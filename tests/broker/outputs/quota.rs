//! Outputs under a produce quota, which only a real broker enforces.

use std::time::Duration;

use keyway::{CommitMode, Keyway, Output, Record, StartAt};
use keyway_tests::cluster::Cluster;
use keyway_tests::random::Random;
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;

/// At this quota all outputs take a minute, twice `message.timeout.ms`.
const QUOTA_BYTES_PER_SECOND: f64 = 100_000.0;
const RECORDS: u64 = 6_000;
const OUTPUT_BYTES: usize = 1_000;

const WAIT_TIMEOUT: Duration = Duration::from_secs(400);

/// Returns the number of records in the output topic, including aborted ones.
fn written_under_quota(mode: CommitMode) -> u64 {
    let cluster = Cluster::start();
    let (topic, out) = (cluster.unique("in"), cluster.unique("out"));
    let client_id = cluster.unique("throttled");
    cluster.set_quota(&client_id, "producer_byte_rate", QUOTA_BYTES_PER_SECOND);
    cluster.create_topic(&topic, 1, &[]);
    cluster.create_topic(&out, 4, &[]);
    cluster.produce(
        &topic,
        (0..RECORDS).map(|n| (Some(0), Some(n.to_string()), "")),
    );
    let to = out.clone();
    let builder = Keyway::builder(cluster.client())
        .property("client.id", &client_id)
        .group(cluster.unique("g"))
        .topics([topic])
        .start_at(StartAt::Earliest)
        .commit_mode(mode)
        .handler(move |record: &Record| {
            // Random bytes, so that the value does not compress.
            let mut noise = Random::of(record.offset().unsigned_abs());
            let value = Vec::from_iter((0..OUTPUT_BYTES).map(|_| noise.below(0..256) as u8));
            Output::to(&*to).key_of(record).value(value)
        });
    let engine = builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    wait::until("all records", WAIT_TIMEOUT, || {
        let status = engine.status();
        assert_eq!(status.send_error, None, "no output times out");
        count::exactly(status.completed, RECORDS).then_some(())
    });
    let written = cluster.read_uncommitted(&out).len() as u64;
    let metrics = engine.answer("GET", "/metrics").body;

    let throttled = metrics
        .lines()
        .filter(|line| line.starts_with(keyway::metrics::CLIENT_THROTTLED))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    let throttled: f64 = throttled.sum();
    assert!(throttled > 0.0, "no throttle time, and {written} records");
    assert_eq!(engine.status().sends_failed, 0);
    engine.stop(STEP_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
    written
}

#[test]
#[ignore = "brokers"]
fn throttling_does_not_duplicate_outputs() {
    let mode = CommitMode::Periodic(Duration::from_secs(1));
    assert_eq!(written_under_quota(mode), RECORDS);
}

// check: overlap
#[test]
#[ignore = "brokers"]
fn throttling_does_not_multiply_aborted_outputs() {
    let written = written_under_quota(CommitMode::Transactional(Duration::from_secs(1)));
    // Allows for one transaction that a busy machine times out.
    assert!(
        written <= RECORDS * 5 / 4,
        "{written} outputs, including aborted ones"
    );
}
