//! What can happen to topics, offsets and members. For the stages' harness and Keyway's own tests, and not under semver.

use std::time::Duration;

use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::descriptor::metadata_after_reset;

use super::TestCluster;
use crate::api::errors::build::BuildError;
use crate::engine::builder::Builder;
use crate::kafka::{TopicId, TopicPartition};
use crate::testing::{TestEngine, TestRecord};

/// Returns a topic's current id.
pub fn topic_id(cluster: &TestCluster, topic: &str) -> TopicId {
    cluster.topics.id(topic)
}

/// Deletes a topic with every group's offsets in it, and creates it again with another id.
pub fn recreate_topic(cluster: &mut TestCluster, topic: &str) {
    let partitions = cluster.partitions(topic);
    cluster.topics.delete(topic);
    for engine in cluster.engines.values_mut() {
        engine.log.delete_commits(|name| &*name.topic == topic);
    }
    cluster.create_topic(topic, partitions);
}

/// Deletes all offsets of a group.
pub fn expire_offsets(cluster: &mut TestCluster, group: &str) {
    cluster.engine(group).log.delete_commits(|_| true);
}

/// With `true`, the group's next member starts while the previous one is still listed, as in a rolling deploy. That one
/// processes nothing more, and leaves with `false`.
pub fn overlap_members(cluster: &mut TestCluster, group: &str, overlap: bool) {
    let log = &mut cluster.engine(group).log;
    if overlap {
        log.add_member();
    } else {
        log.other_member = None;
    }
}

/// Runs a second member of the builder's group for `time`, and returns it stopped. As with an incremental assignor, it gets only the
/// topics that the first one does not read, whose assignment stays as it is. The first is paused meanwhile.
///
/// # Errors
/// Fails in the same cases as [`Builder::build`].
pub fn run_canary(
    cluster: &mut TestCluster,
    builder: Builder,
    time: Duration,
) -> Result<TestEngine, BuildError> {
    let settings = builder.build_without_brokers()?.settings;
    let group = settings
        .client
        .client
        .get("group.id")
        .unwrap_or_default()
        .to_owned();
    let mut partitions = Vec::from_iter(cluster.topics.lock().partitions.keys().cloned());
    let first = cluster.engine(&group);
    partitions.retain(|name| {
        settings.subscription.reads(&name.topic) && !first.settings.subscription.reads(&name.topic)
    });
    let (first_member, mut log) = (first.log.member, std::mem::take(&mut first.log));
    log.add_member();
    let mut canary = TestEngine::with_log_and_clock(settings, log, &cluster.clock);
    partitions
        .iter()
        .for_each(|name| canary.assign_partition(name));
    // The caller reads the result from the engine.
    let _ = canary.advance(time).stop(time);
    let mut log = std::mem::take(&mut canary.log);
    (log.member, log.other_member) = (first_member, None);
    log.generation += 1;
    cluster
        .engines
        .entry(group)
        .and_modify(|first| first.log = log);
    Ok(canary)
}

/// Sets how many offsets a joining topic's scan reads around each commit, so that short logs can exceed that.
pub fn set_scan_window(cluster: &mut TestCluster, group: &str, offsets: i64) {
    cluster.engine(group).log.scan_window = Some(offsets);
}

/// Moves an offset as `keyway group reset` does.
pub fn reset_offset(
    cluster: &mut TestCluster,
    group: &str,
    partition: &TopicPartition,
    to: Offset,
) {
    let log = &mut cluster.engine(group).log;
    let commit = log.commits().find(|(name, ..)| *name == partition);
    let has_map = log.progress(partition, DEFAULT_MAX_WINDOW).is_some();
    let metadata = commit.and_then(|(_, from, rider)| {
        metadata_after_reset(from, &rider, has_map, log.generation as u32)
    });
    log.commit(partition, to, None, metadata.unwrap_or_default());
}

/// Fetches nothing for `time` from now. A longer delay that is in effect stays.
pub fn delay_fetches(engine: &mut TestEngine, time: Duration) {
    engine.log.fetches_from = engine.log.fetches_from.max(engine.timestamp().after(time));
}

/// Leaves this many offsets empty before the record, as compaction does.
pub fn after_gap(mut record: TestRecord, offsets: u32) -> TestRecord {
    record.parts.offset = offsets.into();
    record
}
