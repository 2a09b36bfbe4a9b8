//! The README's rider supplier restores each partition's stream time through SIGKILLs, rebalances and idle restarts.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use keyway_tests::cluster::{Cluster, Record};
use keyway_tests::wait;

use crate::fleet::{Fleet, PARTITIONS, WAIT_TIMEOUT, default_protocol, now_nanos};

const RECORDS_PER_PARTITION: i64 = 400;

#[test]
fn manual_shows_the_tested_supplier() {
    let tested = include_str!("../../engine/tests/behaviour/stream_time/supplier.rs")
        .replace("pub(crate) ", "");
    let functions = &tested[tested.find("fn stream_time").expect("the supplier")..];
    assert!(include_str!("../../README.md").contains(functions));
    assert!(include_str!("../../docs/riders.md").contains(functions));
}

/// Returns the last time that was restored for each partition, and checks the members' notes against the restored times.
fn restored_times(notes: &Path) -> BTreeMap<i32, i64> {
    let (mut latest, mut by_process) = (BTreeMap::new(), BTreeMap::new());
    let text = fs::read_to_string(notes).expect("the members' notes");
    for line in text
        .split_inclusive('\n')
        .filter_map(|line| line.strip_suffix('\n'))
    {
        let [process, event, partition, time] = Vec::from_iter(line.split(' '))[..] else {
            panic!("a malformed line: {line}");
        };
        let (partition, time): (i32, i64) = (
            partition.parse().expect("a number"),
            time.parse().expect("a number"),
        );
        if event == "restored" {
            by_process.insert((process, partition), time);
            let before = latest.insert(partition, time);
            assert!(
                before <= Some(time),
                "the time went back from {before:?}: {line}"
            );
        } else {
            assert!(
                time >= by_process[&(process, partition)],
                "older than the restored time: {line}"
            );
        }
    }
    latest
}

#[test]
#[ignore = "faults"]
fn stream_time_survives_kills_and_rebalances() {
    let cluster = Cluster::start();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let notes = directory.path().join("notes");
    let mut fleet = Fleet::new(cluster, default_protocol(), Duration::from_millis(5));
    fleet.arguments = vec![format!("stream-time={}", notes.display())];
    // Each partition has its own hour of yesterday, so that retention deletes nothing.
    let yesterday = (now_nanos() / 1_000_000) as i64 - 86_400_000;
    let timestamp =
        |partition: i32, offset: i64| yesterday + i64::from(partition) * 3_600_000 + offset * 1_000;
    let (first, second) = (fleet.add_slot(), fleet.add_slot());
    fleet.start(first, None);
    for round in 0..2 {
        let offsets = round * RECORDS_PER_PARTITION..(round + 1) * RECORDS_PER_PARTITION;
        let records = offsets.clone().flat_map(|offset| {
            (0..PARTITIONS).map(move |partition| Record {
                partition: Some(partition),
                // One key has half of the records, and falls behind.
                key: Some((offset % 2 * offset).to_string().into()),
                timestamp: Some(timestamp(partition, offset)),
                ..Record::default()
            })
        });
        cluster.produce(&fleet.topic, records);
        wait::until("a commit of each partition", WAIT_TIMEOUT, || {
            fleet
                .committed()
                .iter()
                .all(|offset| *offset > offsets.start)
                .then_some(())
        });
        fleet.kill(first);
        fleet.start(first, None);
        fleet.start(second, None);
        fleet.until_owned_by(&[first, second]);
        fleet.end(second);
        fleet.until_all_committed();
    }
    let newest = BTreeMap::from_iter((0..PARTITIONS).map(|partition| {
        (
            partition,
            timestamp(partition, 2 * RECORDS_PER_PARTITION - 1),
        )
    }));
    // The final commit of an idle member calls the supplier too.
    for stop in [Fleet::kill, Fleet::end] {
        stop(&mut fleet, first);
        fleet.start(first, None);
        fleet.until_owned_by(&[first]);
        assert_eq!(restored_times(&notes), newest);
    }
    fleet.end(first);
}
