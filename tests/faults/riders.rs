//! After a kill, the holes and the rider are restored from the same commit.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway::{Assigned, Keyway, Record, Rider};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::read;
use keyway_tests::cluster::Cluster;
use keyway_tests::exec_child;
use keyway_tests::{count, wait};

use keyway_tests::command::Running;

const RECORDS: usize = 4_000;
const KEYS: usize = 200;
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// Fails the last key. Its records are holes, except the very last one, which lies beyond the hole map.
const HANDLER: &str = r#"while read -r line; do case $line in
    *'"key-199"'*) respond retry;; *) respond done;; esac; done"#;

#[test]
fn holes_and_rider_survive_a_kill() {
    let cluster = Cluster::start();
    let (group, topic) = (cluster.unique("group"), cluster.unique("topic"));
    cluster.create_topic(&topic, 1, &[]);
    let record = |n: usize| (Some(0), Some(format!("key-{}", n % KEYS)), n.to_string());
    cluster.produce(&topic, (0..RECORDS).map(record));
    let running = Running::start(&[
        "run",
        "--brokers",
        cluster.bootstrap(),
        "--group",
        &group,
        "--topic",
        &topic,
        "--handler",
        &exec_child::handler(HANDLER),
        "--concurrency",
        "4",
        "--commit-interval",
        "100ms",
        "--rider-hex",
        "73747265616d2074696d65",
        "-X",
        "session.timeout.ms=2000",
        "-X",
        "heartbeat.interval.ms=500",
    ]);
    // Once this commit is stored, all later commits are identical, even one that reaches the broker after the kill.
    wait::until("a commit of all other keys", WAIT_TIMEOUT, || {
        let committed = cluster.committed(&group, &topic).pop()?;
        let base = Offset::new(committed.offset)?;
        let metadata = read(base, &committed.metadata, DEFAULT_MAX_WINDOW);
        let map = metadata.map.expect("a valid hole map").map;
        let offsets = (0..RECORDS as i64).filter_map(Offset::new);
        let incomplete = offsets.filter(|&offset| !map.is_complete(offset));
        count::exactly(incomplete.count(), RECORDS / KEYS).then_some(())
    });
    running.kill();

    // The next member must restore exactly what the broker has stored.
    let committed = &cluster.committed(&group, &topic)[0];
    let base = Offset::new(committed.offset).expect("a valid offset");
    let metadata = read(base, &committed.metadata, DEFAULT_MAX_WINDOW);
    let rider = Rider::Present(b"stream time".to_vec());
    assert_eq!(metadata.rider, rider);
    let map = metadata.map.expect("a valid hole map").map;
    assert!(!map.is_caught_up(), "the last commit has holes");

    let restored: Arc<Mutex<Option<Assigned>>> = Arc::default();
    let ran: Arc<Mutex<BTreeSet<i64>>> = Arc::default();
    let (restored_sink, ran_sink) = (Arc::clone(&restored), Arc::clone(&ran));
    let engine = Keyway::builder(cluster.client())
        .group(&group)
        .topics([&topic])
        .rider(|_| Some(b"stream time".to_vec()))
        .on_assigned(move |assigned| {
            *restored_sink.lock().expect("an unpoisoned lock") = Some(assigned.clone());
        })
        .handler(move |record: &Record| {
            ran_sink
                .lock()
                .expect("an unpoisoned lock")
                .insert(record.offset());
        })
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    let incomplete: BTreeSet<i64> = (0..RECORDS as i64)
        .filter(|&offset| !map.is_complete(Offset::new(offset).expect("a valid offset")))
        .collect();
    wait::until("the incomplete records", WAIT_TIMEOUT, || {
        count::at_least(
            ran.lock().expect("an unpoisoned lock").len(),
            incomplete.len(),
        )
        .then_some(())
    });
    engine.drain(WAIT_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
    assert_eq!(
        *ran.lock().expect("an unpoisoned lock"),
        incomplete,
        "exactly the incomplete records ran"
    );
    let restored = restored
        .lock()
        .expect("an unpoisoned lock")
        .clone()
        .expect("assigned");
    assert_eq!((restored.offset, restored.rider), (committed.offset, rider));
}
