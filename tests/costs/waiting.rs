//! Measures processor time while handlers wait, compared with the plain loop that most services start with.

use keyway_tests::cluster::Cluster;
use keyway_tests::figures::median;
use keyway_tests::member_process::MemberProcess;

use crate::{PATIENCE, PROCESSORS, backlog, member};

const PARTITIONS: i32 = 8;
const RECORDS: u64 = 100_000;

/// Seconds of processor time.
struct Cpu {
    all: f64,
    /// The part of librdkafka's threads.
    client: f64,
}

/// Fails with a ratio of 14 if `fetch.queue.backoff.ms` is 0: librdkafka's threads then spin while a queue is full.
/// The total is meaningful only with `--release`.
#[test]
fn behind_handlers_that_wait_librdkafka_waits_too() {
    let cluster = Cluster::start();
    let topic = backlog::topic(cluster, PARTITIONS, RECORDS / PARTITIONS as u64);
    let _alone = PROCESSORS.lock();
    let handling = ["concurrency=64".to_owned(), "work=1000".to_owned()];
    let (mut all, mut client) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let stream = cpu(stream(cluster, &topic, &handling));
        let member = cpu(member(cluster, &topic, &handling));
        println!(
            "{RECORDS} records that wait 1 ms, 64 at once: {:.2} s of CPU, {:.2} of them librdkafka's; \
             `buffer_unordered` {:.2} and {:.2}",
            member.all, member.client, stream.all, stream.client
        );
        all.push(member.all / stream.all);
        client.push(member.client / stream.client);
    }
    let [all, client] = [&mut all, &mut client].map(|ratios| median(ratios));
    println!("the median of the ratios: {all:.2}, librdkafka's {client:.2}");
    assert!(client <= 2.0, "{client}");
}

/// Returns the processor time until all records are handled.
fn cpu(mut process: MemberProcess) -> Cpu {
    process.until("all of the backlog", PATIENCE, |status| {
        status["completed"] == RECORDS
    });
    Cpu {
        all: process.cpu(),
        client: process.cpu_of_client(),
    }
}

fn stream(cluster: &Cluster, topic: &str, more: &[String]) -> MemberProcess {
    let arguments = [
        format!("brokers={}", cluster.bootstrap()),
        format!("group={}", cluster.unique("stream")),
        format!("topic={topic}"),
    ];
    MemberProcess::start_stream(&[&arguments[..], more].concat())
}
