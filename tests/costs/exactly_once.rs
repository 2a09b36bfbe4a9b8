//! Measures memory over a long exactly-once run.

use keyway_tests::cluster::Cluster;
use keyway_tests::count;
use keyway_tests::member_process::MemberProcess;

use crate::{ALL_CPUS, MIB, WAIT_TIMEOUT, arguments, backlog};

const PARTITIONS: i32 = 8;
const RECORDS: u64 = 1_000_000;
const BUDGET_MIB: u64 = 128;

/// A worker allocates outputs in its own arena of glibc, which keeps its peak size. If the bulk of the records moved from
/// worker to worker, memory would grow with the number of arenas: by default eight per core.
#[test]
fn memory_does_not_grow_with_arenas() {
    let _exclusive = ALL_CPUS.lock();
    let cluster = Cluster::start();
    let [topic, output] = ["inputs", "outputs"].map(|name| cluster.unique(name));
    cluster.create_topic(&topic, PARTITIONS, &[]);
    cluster.create_topic(&output, PARTITIONS, &[]);
    let writer = backlog::Writer::new(cluster);
    for number in 0..RECORDS {
        let key = number % 10_000;
        writer.append_value(
            &topic,
            key as i32 % PARTITIONS,
            &key.to_string(),
            &[b'v'; 100],
        );
    }
    writer.flush();
    let more = [
        format!("budget={BUDGET_MIB}"),
        format!("output={output}"),
        "transactional=true".to_owned(),
        "interval=100".to_owned(),
        "concurrency=256".to_owned(),
    ];
    let arguments = arguments(cluster, cluster.bootstrap(), &topic, &more);
    let mut member = MemberProcess::start_with_variables(&arguments, &[("MALLOC_ARENA_MAX", "64")]);
    member.until("the whole backlog", WAIT_TIMEOUT, |status| {
        count::at_least(&status["completed"], RECORDS)
    });
    let peak = member.peak_resident() / MIB;
    println!("{RECORDS} exactly-once records, 64 arenas: peak RSS {peak} MiB");
    assert!(peak <= BUDGET_MIB, "{peak} MiB");
    member.stop();
}
