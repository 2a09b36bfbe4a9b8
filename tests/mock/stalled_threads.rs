//! A member whose threads are descheduled inside offset queries, as under a CPU limit. librdkafka's timers and
//! metadata refreshes, which race with those threads, need the wall clock.
#![cfg(target_os = "linux")]

use std::process::Command;

use keyway_tests::member_process::MemberProcess;
use keyway_tests::world::WAIT_TIMEOUT;
use rdkafka::ClientConfig;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

const TOPIC: &str = "orders";

/// The stall exceeds the timeout of the query that wakes the fetchers.
#[test]
fn stall_past_the_timeout_crashes_nothing() {
    run_with_stalls("keyway-poll keyway-look", "1500", Some(1));
}

/// The query waits for a change of the metadata, which is refreshed during the stall.
#[test]
fn stall_without_a_leader_crashes_nothing() {
    run_with_stalls("keyway-poll keyway-look keyway-restore", "200", None);
}

/// Runs a member over two partitions, of which the second has this leader until the first is read.
fn run_with_stalls(threads: &str, millis: &str, leader: Option<i32>) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let library = format!("{}/stall.so", folder.path().display());
    let compiled = Command::new("cc")
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/mock/stalled_threads.c"
        ))
        .args([
            "-std=gnu23",
            "-Wall",
            "-Wextra",
            "-Werror",
            "-shared",
            "-fPIC",
            "-ldl",
            "-o",
            &library,
        ])
        .status();
    assert!(compiled.expect("a C compiler").success());

    let cluster = MockCluster::new(1).expect("a mock broker");
    cluster.create_topic(TOPIC, 2, 1).expect("a topic");
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstrap_servers())
        .create()
        .expect("a producer");
    for partition in [0, 1] {
        let record = BaseRecord::to(TOPIC).partition(partition).key("key");
        producer.send(record.payload("value")).expect("enqueued");
    }
    producer.flush(WAIT_TIMEOUT).expect("written");
    // The mock broker rejects commits for records of an older leader epoch, so the member is killed at the end.
    cluster.partition_leader(TOPIC, 1, leader).expect("set");

    let arguments = [
        format!("brokers={}", cluster.bootstrap_servers()),
        format!("topic={TOPIC}"),
        "group=g".to_owned(),
        "property.topic.metadata.refresh.interval.ms=50".to_owned(),
    ];
    let variables = [
        ("LD_PRELOAD", &*library),
        ("STALL_THREADS", threads),
        ("STALL_MILLIS", millis),
    ];
    let mut member = MemberProcess::start_with_variables(&arguments, &variables);
    member.until("a record", WAIT_TIMEOUT, |status| status["completed"] != 0);
    let running = member.threads();
    assert!(
        threads
            .split(' ')
            .all(|name| running.iter().any(|it| it == name))
    );
    cluster.partition_leader(TOPIC, 1, Some(1)).expect("set");
    member.until("both records", WAIT_TIMEOUT, |status| {
        status["completed"] == 2
    });
    member.kill();
}
