//! A partition has one owner, whatever changes in the cluster and whatever the member is doing then.
//!
//! Each test crosses a change with all phases and all rebalance protocols.

mod case;
// check: consumer-protocol
mod foreign_commits;
mod lost_assignment;

use std::collections::BTreeMap;
use std::thread;

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::wait;
use keyway_tests::world::{Protocol, WAIT_TIMEOUT};

use self::case::{Case, Change, Phase};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

#[test]
fn partitions_added() {
    run_matrix(1, &[Change::PartitionsAdded]);
}

#[test]
#[ignore = "brokers, large"]
fn topic_created_deleted_or_matched() {
    run_matrix(
        1,
        &[
            Change::TopicCreated,
            Change::TopicDeleted,
            Change::TopicMatched,
        ],
    );
}

#[test]
#[ignore = "brokers, large"]
fn coordinator_moved() {
    run_matrix(3, &[Change::CoordinatorMoved]);
}

fn run_matrix(nodes: usize, changes: &[Change]) {
    let properties = &[
        // All groups have the same coordinator.
        ("offsets.topic.num.partitions", "1"),
        // Kafka's default. It is also librdkafka's timeout for a heartbeat, which a busy coordinator has to meet.
        ("group.consumer.heartbeat.interval.ms", "5000"),
    ];
    let cluster = Cluster::with(Config {
        nodes,
        properties,
        ..Config::default()
    });
    for &change in changes {
        for protocol in Protocol::ALL {
            let mut cases = Phase::ALL.map(|phase| Case::new(&cluster, protocol, phase, change));
            in_parallel(&mut cases, Case::start);
            in_parallel(&mut cases, Case::enter_phase);
            let killed = (change == Change::CoordinatorMoved).then(|| kill_coordinator(&cluster));
            in_parallel(&mut cases, |case| {
                case.apply_change();
                case.finish();
            });
            if let Some(node) = killed {
                cluster.start_node(node);
                wait::until("replicas in sync", WAIT_TIMEOUT, || {
                    cluster.is_in_sync().then_some(())
                });
            }
        }
    }
    assert_offsets_never_decrease(&cluster);
}

fn in_parallel<'c>(cases: &mut [Case<'c>], step: fn(&mut Case<'c>)) {
    thread::scope(|scope| {
        for case in cases {
            let thread = thread::Builder::new().name(case.name());
            thread
                .spawn_scoped(scope, move || step(case))
                .expect("a thread");
        }
    });
}

fn kill_coordinator(cluster: &Cluster) -> usize {
    let coordinator = || cluster.leader(OFFSETS_TOPIC, 0);
    let node = wait::until("a coordinator", WAIT_TIMEOUT, coordinator);
    cluster.kill_node(node);
    wait::until("another coordinator", WAIT_TIMEOUT, || {
        coordinator().filter(|new| *new != node)
    });
    node
}

/// Checks the coordinator's own log, which also has the keep-alive commits.
fn assert_offsets_never_decrease(cluster: &Cluster) {
    let mut latest = BTreeMap::new();
    for record in cluster.read(OFFSETS_TOPIC) {
        // A commit has key version 1. Its value begins with a version and the offset.
        let (Some([0, 1, key @ ..]), Some(value)) = (record.key.as_deref(), &record.value) else {
            continue;
        };
        let offset = i64::from_be_bytes(value[2..10].try_into().expect("eight bytes"));
        let before = latest.insert(key.to_vec(), offset);
        assert!(
            before <= Some(offset),
            "{} moved from {before:?} to {offset}",
            key.escape_ascii()
        );
    }
    assert!(
        latest.values().any(|offset| *offset > 0),
        "no commit was found"
    );
}
