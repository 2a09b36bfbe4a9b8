//! Measures CPU time while handlers wait, compared with the plain consumer loop that most services start with.

use keyway_tests::benchmarks::median;
use keyway_tests::cluster::Cluster;
use keyway_tests::count;
use keyway_tests::member_process::MemberProcess;

use crate::{ALL_CPUS, WAIT_TIMEOUT, backlog, member};

const PARTITIONS: i32 = 8;
const RECORDS: u64 = 100_000;

/// CPU time in seconds.
struct CpuSeconds {
    all: f64,
    /// The part of the CPU time that librdkafka's threads used.
    client: f64,
}

/// With `fetch.queue.backoff.ms=0`, librdkafka's threads would spin on a full queue and waste CPU
/// time. The total CPU time is only meaningful with `--release`.
#[test]
fn librdkafka_does_not_spin_under_back_pressure() {
    let cluster = Cluster::start();
    let topic = backlog::topic(cluster, PARTITIONS, RECORDS / PARTITIONS as u64);
    let _exclusive = ALL_CPUS.lock();
    let handling = ["concurrency=64".to_owned(), "work=1000".to_owned()];
    let (mut all, mut client) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let stream = measure_cpu(start_baseline(cluster, &topic, &handling));
        let member = measure_cpu(member(cluster, &topic, &handling));
        println!(
            "{RECORDS} records of 1 ms, 64 in flight: {:.2} s of CPU, {:.2} s in librdkafka; `buffer_unordered`: \
             {:.2} and {:.2}",
            member.all, member.client, stream.all, stream.client
        );
        all.push(member.all / stream.all);
        client.push(member.client / stream.client);
    }
    let [all, client] = [&mut all, &mut client].map(|ratios| median(ratios));
    println!("median ratio: {all:.2} in total, {client:.2} in librdkafka");
    assert!(client <= 2.0, "{client}");
}

/// Returns the CPU time that the process needs for all records.
fn measure_cpu(mut process: MemberProcess) -> CpuSeconds {
    process.until("the whole backlog", WAIT_TIMEOUT, |status| {
        count::exactly(&status["completed"], RECORDS)
    });
    CpuSeconds {
        all: process.cpu(),
        client: process.cpu_of_client(),
    }
}

fn start_baseline(cluster: &Cluster, topic: &str, more: &[String]) -> MemberProcess {
    let arguments = [
        format!("brokers={}", cluster.bootstrap()),
        format!("group={}", cluster.unique("stream")),
        format!("topic={topic}"),
    ];
    MemberProcess::start_stream(&[&arguments[..], more].concat())
}
