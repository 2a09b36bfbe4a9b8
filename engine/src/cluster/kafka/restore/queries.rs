//! Fetches the committed offsets and log ranges of the partitions to restore.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use std::{panic, thread};

use keyway_offsets::Bound;
use keyway_rider::bound_of;

use super::pre_join::{PreJoinSnapshot, new_log_cutoff_millis};
use super::start_offset::PartitionOffsets;
use super::topic_ids::{IdsByTopic, TOPIC_ID_TIMEOUT, fetch_topic_ids};
use super::{REQUEST_TIMEOUT, Restorer};
use crate::config::resolved::StartAt;
use crate::kafka::{ClientError, Committed, GroupClient, TopicId, TopicPartition};

/// The offsets of each partition, or the error of fetching them.
pub(super) type OffsetsByPartition = HashMap<TopicPartition, Result<PartitionOffsets, ClientError>>;

impl Restorer {
    /// Fetches the committed offsets and log ranges of these partitions. A partition missing from a response is
    /// omitted.
    pub(super) fn fetch_offsets(
        &self,
        names: &[TopicPartition],
        truncations: &HashMap<TopicPartition, i64>,
        pre_join: &PreJoinSnapshot,
    ) -> Result<OffsetsByPartition, ClientError> {
        let group = &self.group;
        let topics = Vec::from_iter(names.iter().map(|name| Arc::clone(&name.topic)));
        let fetch_ids = || {
            if let Some(topic) = topics.first() {
                group.prefer_connected_broker(topic);
            }
            fetch_topic_ids(group, &topics, TOPIC_ID_TIMEOUT)
        };
        // The ids are fetched concurrently, since each request in turn could wait behind a fetch of another partition.
        let mut offsets = thread::scope(|scope| {
            let thread = thread::Builder::new().name("keyway-topic-id".into());
            let spawned = thread.spawn_scoped(scope, fetch_ids);
            let ids = |_: &[Arc<str>]| match spawned {
                Ok(thread) => thread
                    .join()
                    .unwrap_or_else(|panic| panic::resume_unwind(panic)),
                Err(_) => fetch_ids(),
            };
            fetch_commits(group, names, truncations, pre_join, REQUEST_TIMEOUT, ids)
        })?;
        self.lookup_timestamps(&mut offsets, pre_join)?;
        self.epoch_check.run(&mut offsets, &self.policy);
        Ok(offsets)
    }

    /// Looks up offsets by timestamp for partitions that the group seems to see for the first time: a log with only
    /// recent records may be new, and `StartAt::Timestamp` needs the offset at its time.
    fn lookup_timestamps(
        &self,
        offsets: &mut OffsetsByPartition,
        pre_join: &PreJoinSnapshot,
    ) -> Result<(), ClientError> {
        let mut unseen: Vec<_> = offsets
            .iter()
            .filter(|(_, entry)| matches!(entry, Ok(entry) if entry.committed.offset.is_none()))
            .filter(|(_, entry)| matches!(entry, Ok(entry) if !entry.is_new && entry.truncated_at.is_none()))
            .map(|(name, _)| name.clone())
            .collect();
        // Only a log that starts at offset 0 can be new: after retention, a log is older than its remaining records.
        let may_be_new = |name: &&TopicPartition| {
            let is_whole = matches!(&offsets[*name], Ok(entry) if entry.range.start == 0);
            is_whole && pre_join.may_be_new(name)
        };
        let maybe_new: Vec<_> = unseen.iter().filter(may_be_new).cloned().collect();
        self.query_timestamp(
            offsets,
            &maybe_new,
            new_log_cutoff_millis(),
            |entry, offset| {
                entry.is_new = offset == Some(0);
            },
        )?;
        if let StartAt::Timestamp(time) = self.policy.start {
            unseen.retain(|name| matches!(&offsets[name], Ok(entry) if !entry.is_new));
            self.query_timestamp(offsets, &unseen, time, |entry, offset| {
                entry.offset_at_timestamp = offset;
            })?;
        }
        Ok(())
    }

    /// Looks up each partition's first offset at or after `time`, and passes it to the callback.
    fn query_timestamp(
        &self,
        offsets: &mut OffsetsByPartition,
        partitions: &[TopicPartition],
        time: i64,
        record: impl Fn(&mut PartitionOffsets, Option<i64>),
    ) -> Result<(), ClientError> {
        let found = self
            .group
            .offsets_for_time(partitions, time, REQUEST_TIMEOUT)?;
        for (name, offset) in found {
            let Some(entry) = offsets.get_mut(&name) else {
                continue;
            };
            match (entry.as_mut(), offset) {
                (Ok(entry), Ok(offset)) => record(entry, offset),
                (_, Err(error)) => *entry = Err(error),
                (Err(_), Ok(_)) => {}
            }
        }
        Ok(())
    }
}

/// Fetches what is needed to resume these partitions from their commits. `timeout` applies to each request.
///
/// `topic_ids` gets the topics whose hole maps are bound to an id, and returns the ids of at least those.
pub(super) fn fetch_commits(
    group: &GroupClient,
    names: &[TopicPartition],
    truncations: &HashMap<TopicPartition, i64>,
    pre_join: &PreJoinSnapshot,
    timeout: Duration,
    topic_ids: impl FnOnce(&[Arc<str>]) -> IdsByTopic,
) -> Result<OffsetsByPartition, ClientError> {
    let committed = group.committed(names, timeout)?;
    let extents: HashMap<_, _> = group.log_extent(names, timeout)?.into_iter().collect();
    let bound = committed
        .iter()
        .filter(|(_, committed)| committed.as_ref().is_ok_and(is_bound_to_topic_id));
    let ids = topic_ids(&Vec::from_iter(
        bound.map(|(name, _)| Arc::clone(&name.topic)),
    ));
    let mut offsets = HashMap::new();
    for (name, committed) in committed {
        let id = ids.get(&name.topic).cloned().unwrap_or(Ok(None));
        let entry = match (committed, extents.get(&name).cloned(), id) {
            (Ok(committed), Some(Ok((range, leader_epoch))), Ok(id)) => Ok(PartitionOffsets {
                name: name.clone(),
                topic_id: id.map(TopicId::bytes),
                committed,
                range,
                leader_epoch,
                missing_epoch: None,
                truncated_at: truncations.get(&name).copied(),
                is_new: pre_join.is_new(&name),
                offset_at_timestamp: None,
            }),
            (Err(error), ..) | (_, Some(Err(error)), _) | (_, Some(_), Err(error)) => Err(error),
            (_, None, _) => continue,
        };
        offsets.insert(name, entry);
    }
    Ok(offsets)
}

fn is_bound_to_topic_id(committed: &Committed) -> bool {
    bound_of(&committed.metadata) == Some(Bound::TopicId)
}
