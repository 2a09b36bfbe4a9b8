//! Completing the records of deferred keys.
//!
//! A key offset can only move forward, past all of the key's records below it. The commit does not say where these
//! records are, so the log is read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::slice;

use keyway::TopicPartition;
use keyway::group::{Commit, Group};
use keyway_offsets::{DEFAULT_MAX_WINDOW, KeyOffset, Limits, OffsetRange, Partition, Progress};
use keyway_rider::{CommitMap, MapFormat, Metadata, Offer, Rider, RiderBytes};

use crate::cluster::position::{deferring, offset};
use crate::group::CommandError;
use crate::output::error::CliError;

/// Returns an equivalent commit in which each deferred key with a record in `range` has its offset there too, or `None` if
/// `seen` already is one.
///
/// # Errors
/// If such a key has an incomplete record before the range.
pub(super) fn advance_keys(
    group: &Group,
    partition: &TopicPartition,
    bound: &Partition<'_>,
    seen: &Commit,
    range: OffsetRange,
) -> Result<Option<Commit>, CommandError> {
    let committed = offset(seen.offset);
    let Metadata { map, rider, .. } =
        Metadata::decode(Some(bound), committed, &seen.metadata, DEFAULT_MAX_WINDOW);
    let with_keys = map.ok().and_then(|decoded| decoded.with_key_offsets);
    let is_behind = |progress: &Progress| {
        progress
            .key_offsets()
            .iter()
            .any(|key| key.offset < range.first)
    };
    let Some(progress) = with_keys.filter(is_behind) else {
        return Ok(None);
    };
    let hashes = keys_in_range(group, partition, &progress, range)?;
    if hashes.is_empty() {
        return Ok(None);
    }
    let keys = progress.key_offsets().iter().map(|key| {
        if hashes.contains(&key.hash) {
            KeyOffset {
                offset: key.offset.max(range.first),
                ..*key
            }
        } else {
            *key
        }
    });
    let advanced = Progress::new(
        progress.map().clone(),
        progress.selector().clone(),
        keys.collect(),
    );
    let offer = match rider {
        Rider::None => Offer::Nothing,
        Rider::Present(bytes) => RiderBytes::new(bytes).map_or(Offer::Marker, Offer::Rider),
        _ => Offer::Marker,
    };
    // Nothing may be omitted here. The final text is checked against the broker's limit.
    let limits = Limits {
        cap_chars: UNLIMITED_CHARS,
        threshold_chars: UNLIMITED_CHARS,
        ..Limits::default()
    };
    let map = CommitMap::of_progress(MapFormat::Compact, &advanced, &limits);
    Ok(Some(Commit {
        offset: advanced.committed().get(),
        leader_epoch: seen.leader_epoch,
        metadata: map.with(&offer).text.into_bytes(),
    }))
}

/// More than any commit has: Kafka's strings are at most 32,767 bytes.
const UNLIMITED_CHARS: usize = 1 << 20;

/// Returns the hashes of the deferred keys that have an incomplete record in `range`, and none before it.
fn keys_in_range(
    group: &Group,
    partition: &TopicPartition,
    progress: &Progress,
    range: OffsetRange,
) -> Result<BTreeSet<u64>, CommandError> {
    let logs = group.log_ranges(slice::from_ref(partition))?;
    let log = logs
        .into_iter()
        .find_map(|(_, log)| log.ok())
        .unwrap_or(0..i64::MAX);
    let offsets = progress.committed().get().max(log.start)..range.last.next().get().min(log.end);
    let (mut earlier, mut hashes, mut blocked) = (BTreeMap::new(), BTreeSet::new(), None);
    group.read_ranges(&[(partition.clone(), offsets)], |record| {
        let at = offset(record.offset());
        match deferring(progress, record) {
            Some(key) if at < range.first => drop(earlier.entry(key.hash).or_insert(at)),
            Some(key) => {
                hashes.insert(key.hash);
                blocked = earlier.get(&key.hash).map(|first| (at, *first));
            }
            None => {}
        }
        blocked.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
    })?;
    match blocked {
        None => Ok(hashes),
        Some((at, first)) => Err(CommandError::Rejected {
            name: "deferred_key",
            error: CliError::Failed(format!(
                "offset {at} belongs to a deferred key, whose records complete only in order, and its record at \
                 {first} is incomplete. Complete that one first, or run a member with --commit-interval 0s until the \
                 key has reached {at}, or move the key's records with keyway group park"
            )),
        }),
    }
}
