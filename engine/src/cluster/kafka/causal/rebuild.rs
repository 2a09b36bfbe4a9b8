//! Rebuilds a group's lost causal frontier from the records that the group has consumed.
//!
//! Each partition's commit stores a part (shard) of the causal frontier. If a shard is missing, its causes can be
//! recovered from the headers of the records that the group has processed, by re-reading every partition from offset 0
//! to its highest complete offset. That includes the records in holes, whose headers a running member also merges on
//! arrival. If any of those records was deleted, its causes are unknown, and only an operator may accept that loss.

use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{CarriesCauses, Causes, CausesView, Channel, GroupPartition, Position};

use crate::api::record::Message;
use crate::base::runbook;
use crate::cluster::jobs::causal::GroupSnapshot;
use crate::config::causal::CausalSettings;
use crate::kafka::{
    ClientError, GroupClient, LogRange, NativeRecord, Polled, TokenRequester, TopicPartition,
};

/// The timeout of one request, and the max time without progress.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of records between two progress reports.
const PROGRESS_INTERVAL: u64 = 100_000;

/// Re-reads everything that the group has consumed. `report_progress` receives the number of records so far, and returns false to
/// cancel. `end_of` returns the [`completed_end`] of a partition in the snapshot.
///
/// Returns `Ok(None)` if nothing is lost or the frontier can't be rebuilt; the log says why.
///
/// # Errors
/// When the cluster does not respond.
pub(crate) fn rebuild(
    settings: &CausalSettings,
    request_token: Option<TokenRequester>,
    group: &GroupClient,
    group_snapshot: &GroupSnapshot,
    end_of: impl Fn(&TopicPartition, &GroupPartition) -> i64,
    mut report_progress: impl FnMut(u64) -> bool,
) -> Result<Option<Causes>, ClientError> {
    let commits = || group_snapshot.partitions.iter();
    let latest_epoch = commits().filter_map(GroupPartition::epoch).max();
    if group_snapshot.changes.lost_shards.is_none()
        && commits().all(|part| part.is_whole() || part.is_before(latest_epoch))
    {
        return Ok(None);
    }
    let Some(wanted) = consumed_ranges(group, group_snapshot, end_of)? else {
        return Ok(None);
    };
    tracing::info!(
        partitions = wanted.len(),
        "rebuilding the causal frontier: re-reading the records that the group has consumed"
    );
    let (mut causes, mut records) = (Causes::default(), 0);
    // The group never consumed records of aborted transactions.
    let reader = settings.open_record_reader(request_token)?;
    let mut scan = reader.read(&wanted, REQUEST_TIMEOUT)?;
    loop {
        let batch = match scan.next(REQUEST_TIMEOUT)? {
            Polled::Records(batch) => batch,
            Polled::Advanced(_) if report_progress(records) => continue,
            Polled::Advanced(_) => return Ok(None),
            Polled::End if scan.hidden().is_empty() => break,
            // An open transaction hides records that the group has already consumed, so the log has changed since.
            // Retry, since the records may reappear.
            Polled::End => return Err(ClientError::timed_out()),
        };
        for record in batch {
            records += 1;
            if let Err(fault) = merge_record(&mut causes, group_snapshot, record) {
                tracing::error!(
                    fault,
                    runbook = runbook::CAUSAL_DELIVERY,
                    "can't rebuild the causal frontier: a record's header is unreadable"
                );
                return Ok(None);
            }
            if records % PROGRESS_INTERVAL == 0 && !report_progress(records) {
                return Ok(None);
            }
        }
    }
    tracing::info!(
        records,
        channels = causes.len(),
        "rebuilt the causal frontier"
    );
    Ok(Some(causes))
}

/// Returns the offset after the highest record that a commit shows as complete. The commit may lack its hole map or its
/// shard, so both are read.
pub(super) fn completed_end(part: &GroupPartition, metadata: &[u8], max_window: u64) -> i64 {
    let progress = keyway_rider::read(part.committed, metadata, max_window).into_progress();
    let map_end = progress.map_or(part.committed.get(), |progress| {
        progress.map().highest_complete().saturating_add(1)
    });
    let in_shard = part.shard().and_then(|shard| shard.highest_complete);
    in_shard.map_or(map_end, |highest| map_end.max(highest.next().get()))
}

/// Returns the offset ranges that the group has consumed; `None` if part of them no longer exists, or belongs to a
/// topic that it no longer reads.
fn consumed_ranges(
    group: &GroupClient,
    group_snapshot: &GroupSnapshot,
    end_of: impl Fn(&TopicPartition, &GroupPartition) -> i64,
) -> Result<Option<Vec<(TopicPartition, LogRange)>>, ClientError> {
    let mut names = Vec::with_capacity(group_snapshot.partitions.len());
    for part in &group_snapshot.partitions {
        if group_snapshot.topic(&part.topic).is_none() {
            tracing::error!(
                topic = part.topic,
                runbook = runbook::CAUSAL_DELIVERY,
                "can't rebuild the causal frontier: the group has read a topic that it no longer reads"
            );
            return Ok(None);
        }
        let number = i32::try_from(part.partition).unwrap_or(i32::MAX);
        names.push(TopicPartition::new(part.topic.as_str(), number));
    }
    let mut wanted = Vec::with_capacity(names.len());
    for (name, range) in group.log_range(&names, REQUEST_TIMEOUT)? {
        let LogRange { start, end } = range?;
        let other = names.iter().position(|other| *other == name);
        let Some(part) = other.map(|index| &group_snapshot.partitions[index]) else {
            continue;
        };
        if start > 0 {
            tracing::error!(
                topic = &*name.topic,
                partition = %name,
                start,
                runbook = runbook::CAUSAL_DELIVERY,
                "can't rebuild the causal frontier: the log no longer begins at offset 0"
            );
            return Ok(None);
        }
        // Metadata from before a truncation can reach past the log end, where the scan would wait for records.
        let end = end_of(&name, part).min(end).max(part.committed.get());
        wanted.push((name, LogRange { start, end }));
    }
    Ok(Some(wanted))
}

fn merge_record(
    causes: &mut Causes,
    group_snapshot: &GroupSnapshot,
    record: NativeRecord,
) -> Result<(), String> {
    let topic = group_snapshot.topic(record.topic_name());
    let (partition, offset) = (record.partition(), record.offset());
    let channel = u32::try_from(partition)
        .ok()
        .and_then(|partition| Channel::new(topic?, partition));
    if let (Some(channel), Some(position)) = (channel, Position::new(offset)) {
        causes.merge(channel, position);
    }
    let message = Message::from(record);
    let header = message
        .causes()
        .and_then(|value| value.map(CausesView::parse).transpose());
    match header {
        Ok(Some(header)) => {
            header.merge_into(causes);
            Ok(())
        }
        Ok(None) => Ok(()),
        Err(fault) => {
            let topic: Arc<str> = message.topic_name().into();
            Err(format!("{topic}-{partition}@{offset}: {fault}"))
        }
    }
}
