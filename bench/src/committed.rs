//! Measures a transactional contender by its group's committed offsets, so that a record counts only once its
//! transaction has committed. The measured time begins and ends at a commit, and so holds whole transactions.

use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::cluster::Cluster;
use keyway_tests::wait;
use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use crate::contender::{Measurement, Task};
use crate::entrant::Process;
use crate::topics::PARTITIONS;
use crate::verify::read_first_outputs;

/// The time after the first commit in which Keyway's transactions grow to their full size.
const WARM_UP: Duration = Duration::from_secs(5);

const MEASURED_TIME: Duration = Duration::from_secs(10);

/// Bounds how late a commit is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The max time between two commits, which only a broken run reaches.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The state of a run when a commit was noticed.
#[derive(Debug, Clone, Copy)]
pub struct Commit {
    /// The time since the contender's start.
    pub time: Duration,
    /// The committed records so far.
    pub records: u64,
    /// The contender's CPU time so far.
    pub cpu: Duration,
}

/// Follows the commits of a running contender for the warm-up and the measured time, or until the records end.
/// Then verifies the outputs of the committed records.
pub(crate) fn measure(
    cluster: &Cluster,
    task: &Task,
    mut process: Process,
) -> Result<Measurement, String> {
    let reader = commit_reader(cluster, &task.group)?;
    let start = Instant::now();
    let mut commits: Vec<Commit> = Vec::new();
    while !is_complete(&commits, task.records) {
        thread::sleep(POLL_INTERVAL);
        process.check_running()?;
        let records = committed_records(&reader, &task.topic)?;
        let last = commits.last();
        if records > last.map_or(0, |last| last.records) {
            commits.push(Commit {
                time: start.elapsed(),
                records,
                cpu: process.cpu_time(),
            });
        } else if start.elapsed() > last.map_or(Duration::ZERO, |last| last.time) + COMMIT_TIMEOUT {
            return Err(format!("nothing was committed for {COMMIT_TIMEOUT:?}"));
        }
    }
    let (measured, peak_bytes) = (after_warm_up(&commits), process.peak_memory());
    drop(process);
    let (output, count) = (
        task.output.as_deref(),
        commits.last().map_or(0, |last| last.records),
    );
    let output = output.ok_or("the contender has no outputs")?;
    read_first_outputs(cluster.client(), output, task, count, || false, drop)?;
    Ok(Measurement {
        peak_bytes,
        ..measured.ok_or("the records ended during the warm-up: raise --records")?
    })
}

fn is_complete(commits: &[Commit], records: u64) -> bool {
    let is_long_enough = |it: Measurement| Duration::from_nanos(it.nanos) >= MEASURED_TIME;
    commits.last().is_some_and(|last| last.records >= records)
        || after_warm_up(commits).is_some_and(is_long_enough)
}

/// Returns the measurement from the first commit after the warm-up to the last, or `None` without two such commits.
pub fn after_warm_up(commits: &[Commit]) -> Option<Measurement> {
    let (last, earlier) = commits.split_last()?;
    let warm = earlier.first()?.time + WARM_UP;
    let first = earlier.iter().find(|commit| commit.time >= warm)?;
    Some(Measurement {
        records: last.records - first.records,
        nanos: (last.time - first.time).as_nanos() as u64,
        cpu_nanos: last.cpu.saturating_sub(first.cpu).as_nanos() as u64,
        ..Measurement::default()
    })
}

/// Creates a client that reads a group's commits without joining it.
pub(crate) fn commit_reader(cluster: &Cluster, group: &str) -> Result<BaseConsumer, String> {
    cluster
        .client()
        .set("group.id", group)
        // With `read_committed`, a request would wait while a transaction has pending offsets. It never returns those.
        .set("isolation.level", "read_uncommitted")
        .create()
        .map_err(|error| error.to_string())
}

/// Returns the sum of the committed offsets of the reader's group.
pub(crate) fn committed_records(reader: &BaseConsumer, topic: &str) -> Result<u64, String> {
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_range(topic, 0, PARTITIONS as i32 - 1);
    // A new broker has no coordinator until it has created and loaded its offsets topic.
    let read = || reader.committed_offsets(partitions.clone(), COMMIT_TIMEOUT);
    let committed = wait::try_until(COMMIT_TIMEOUT, || read().ok()).map_or_else(read, Ok);
    let committed = committed.map_err(|error| format!("failed to read the commits: {error}"))?;
    let offsets = committed.to_topic_map().into_values();
    Ok(offsets
        .filter_map(|offset| u64::try_from(offset.to_raw()?).ok())
        .sum())
}
