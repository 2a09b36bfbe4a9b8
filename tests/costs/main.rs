//! Measures what an engine costs in memory and processor time.
//!
//! Each engine runs in a process of its own (`examples/member.rs`) over a real broker. Since the speed of the machine
//! is unknown, each figure is compared with the configured bound, or judged as a ratio.

mod backlog;
mod fetching;
mod idle;
mod partitions;
mod poison;
mod waiting;

use std::sync::Mutex;
use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::member_process::MemberProcess;

const MIB: u64 = 1 << 20;

/// The bound for anything that takes seconds on an idle machine. A busy one may need longer.
const PATIENCE: Duration = Duration::from_secs(240);

/// Keeps the tests apart that need all processors: an engine that gets less of them takes longer, and so does its client.
static PROCESSORS: Mutex<()> = Mutex::new(());

/// Starts a member that reads a topic in a group of its own.
fn member(cluster: &Cluster, topic: &str, more: &[String]) -> MemberProcess {
    let arguments = [
        format!("brokers={}", cluster.bootstrap()),
        format!("group={}", cluster.unique("group")),
        format!("topic={topic}"),
    ];
    MemberProcess::start(&[&arguments[..], more].concat())
}
