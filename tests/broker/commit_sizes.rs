//! Commits that are too large for one request. A real coordinator writes each request as one batch, which
//! `message.max.bytes` limits.

use std::time::Duration;

use keyway::{Builder, CommitMode, Engine, Keyway, Record, StartAt};
use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::read;
use keyway_tests::cluster::{Cluster, Committed, Config};
use keyway_tests::{count, wait};

use crate::STEP_TIMEOUT;

/// The timeout for a step, which may first have to create, assign and restore hundreds of partitions.
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

/// The rider's size, which encodes to 3,900 characters. 400 of them are 1.5 times what a broker accepts in one request.
const RIDER_BYTES: usize = 2_900;

const INTERVAL: Duration = Duration::from_millis(100);

fn has_rider(committed: &Committed) -> bool {
    let base = Offset::new(committed.offset).expect("a valid offset");
    let rider = read(base, &committed.metadata, DEFAULT_MAX_WINDOW).rider;
    rider
        .bytes()
        .is_some_and(|bytes| bytes.len() == RIDER_BYTES)
}

fn start(cluster: &Cluster, group: &str, topic: &str, mode: CommitMode) -> Engine {
    let builder: Builder = Keyway::builder(cluster.client())
        .group(group)
        .topics([topic])
        .start_at(StartAt::Earliest)
        .commit_mode(mode)
        .rider(|_| Some(vec![7; RIDER_BYTES]))
        // On a busy machine, hundreds of calls take longer than the default timeout.
        .supplier_timeout(Duration::from_secs(60))
        .revoke_wait(Duration::from_secs(120))
        .handler(|_: &Record| ());
    let keyway = builder.build().expect("a valid configuration");
    keyway.start().expect("the engine starts")
}

/// Asserts that each partition's start offset is committed promptly, with its rider.
fn assert_all_committed(cluster: &Cluster, partitions: i32) {
    let topic = cluster.unique("wide");
    cluster.create_topic(&topic, partitions, &[]);
    let modes = [
        CommitMode::Periodic(INTERVAL),
        CommitMode::Transactional(INTERVAL),
    ];
    let members = modes.map(|mode| {
        let group = cluster.unique("g");
        let engine = start(cluster, &group, &topic, mode);
        (group, engine)
    });
    for (group, engine) in members {
        let stored = wait::try_until(WAIT_TIMEOUT, || {
            let committed = cluster.committed(&group, &topic);
            let all = committed.iter().filter(|part| has_rider(part)).count();
            count::exactly(all, partitions).then_some(())
        });
        assert!(stored.is_some(), "{:?}", engine.status().health);
        engine.stop(STEP_TIMEOUT);
        engine.wait().expect("a graceful shutdown");
    }
}

/// If all partitions went into one request, the coordinator would respond with UNKNOWN_SERVER_ERROR and store nothing.
#[test]
fn large_commits_are_split() {
    assert_all_committed(Cluster::start(), 400);
}

/// Commit requests must shrink after the broker rejects one as too large. Otherwise nothing would ever be stored.
#[test]
fn requests_shrink_to_a_lower_broker_limit() {
    let cluster = Cluster::with(Config {
        properties: &[("message.max.bytes", "100000")],
        ..Config::default()
    });
    assert_all_committed(&cluster, 100);
}
