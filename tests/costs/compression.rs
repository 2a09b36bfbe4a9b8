//! Measures memory on compressed backlogs at distant brokers, for which the engine would like large fetches.

use std::time::Duration;

use keyway_tests::cluster::{Cluster, Config};
use keyway_tests::count;
use keyway_tests::member_process::MemberProcess;
use keyway_tests::proxy::Proxy;

use crate::{ALL_CPUS, MIB, WAIT_TIMEOUT, arguments, backlog};

const PARTITIONS: i32 = 12;

/// Records per partition. The total is 720 MB uncompressed.
const RECORDS: u64 = 30_000;

const BUDGET_MIB: u64 = 256;

/// The random bytes in each value, for compression ratios of about 130 and 20.
const RANDOM_BYTES: [usize; 2] = [10, 90];

fn assert_within_budget(cluster: &Cluster) {
    let proxy = Proxy::with_round_trip(cluster, Duration::from_millis(10));
    for random in RANDOM_BYTES {
        let topic = backlog::zstd_topic(cluster, PARTITIONS, RECORDS, random);
        let more = [
            format!("budget={BUDGET_MIB}"),
            "concurrency=64".to_owned(),
            "work=1000".to_owned(),
            // A late sample leaves a fetch size that does not count the brokers.
            format!("sample_timeout={}", WAIT_TIMEOUT.as_secs()),
        ];
        let mut member = MemberProcess::start(&arguments(cluster, &proxy.address(), &topic, &more));
        member.until("most of the backlog", WAIT_TIMEOUT, |status| {
            count::at_least(&status["completed"], PARTITIONS as u64 * RECORDS * 2 / 3)
        });
        let (peak, brokers) = (
            member.peak_resident() / MIB,
            cluster.bootstrap().split(',').count(),
        );
        println!("{brokers} brokers, {random} random bytes: peak RSS {peak} MiB");
        assert!(peak <= BUDGET_MIB, "{random}: {peak} MiB");
        member.kill();
    }
}

#[test]
fn one_broker_stays_within_budget() {
    let _exclusive = ALL_CPUS.lock();
    assert_within_budget(Cluster::start());
}

#[test]
fn three_brokers_stay_within_budget() {
    let _exclusive = ALL_CPUS.lock();
    assert_within_budget(&Cluster::with(Config {
        nodes: 3,
        ..Config::default()
    }));
}
