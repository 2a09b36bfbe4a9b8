//! Finds out from the state descriptors how a causal group's topics have changed.
//!
//! The commits of a removed topic stay, and members replace the others one by one. So each change has an *epoch*:
//!
//! ```text
//!   epoch              1       2       3
//!   answers' commit    a, q    a       a, q
//!   questions' commit  a, q    ------> still 1: it has missed an epoch, so it joins
//! ```
//!
//! While running members differ, the epoch stays, and has the topics of them all. A topic joins when its first member starts. The
//! old members go on running effects, which nothing makes up for.

use std::collections::{BTreeMap, BTreeSet};

use keyway_causal::{Channel, GroupPartition, Position, TopicId};
use keyway_offsets::HoleMap;
use keyway_rider::descriptor::{GatedTopics, StateDescriptor, TopicList, fingerprint};

use super::delivered::{DeliveredPast, Joining, delivered_past};
use super::reader::{GroupQuery, GroupSnapshot};
use crate::api::errors::group::GroupError;
use crate::api::hooks::LogReader;
use crate::base::runbook;
use crate::kafka::ClientError;

/// How many offsets are read on either side of a commit. Stamps grow with time, so older records seldom name later causes, and
/// a whole log could take hours.
pub(crate) const SCAN_WINDOW: i64 = 10_000;

/// The further requests that a change of topics needs.
pub(crate) trait GroupQueries {
    fn member_ids(&self) -> Result<Vec<String>, ClientError>;

    /// Returns the ids of all topics in the cluster.
    fn topic_ids(&self) -> Result<Vec<TopicId>, ClientError>;

    fn open_logs(&self) -> Result<Box<dyn LogReader>, GroupError>;

    fn scan_window(&self) -> i64 {
        SCAN_WINDOW
    }

    /// Reports how many records have been read. Returns false to cancel.
    fn report_progress(&self, records: u64) -> bool;
}

/// How this member's topics differ from those in the group's commits.
#[derive(Debug, Default)]
pub(crate) struct TopicChanges {
    /// What this member's descriptors say.
    pub(crate) gated: GatedTopics,
    /// True if a running member has other topics.
    pub(crate) is_mixed: bool,
    /// A partition whose descriptor names a topic that was deleted with its shards.
    pub(crate) lost_shards: Option<Channel>,
    pub(crate) delivered: DeliveredPast,
}

/// A commit with the topics that its writer gated.
type Described<'a> = (&'a GroupPartition, GatedTopics);

fn fingerprint_of(id: &TopicId) -> u32 {
    fingerprint(&id.bytes())
}

/// `map_of` returns the hole map of a commit in the snapshot.
pub(crate) fn topic_changes(
    query: &GroupQuery,
    group: &GroupSnapshot,
    map_of: impl Fn(&GroupPartition) -> Option<HoleMap>,
    cluster: &impl GroupQueries,
) -> Result<TopicChanges, ClientError> {
    let ids = group
        .topics
        .iter()
        .map(|(_, id, _)| id)
        .chain(&query.known_ids);
    let topics = BTreeSet::from_iter(
        ids.filter(|id| !query.deleted_ids.contains(id))
            .map(fingerprint_of),
    );
    let list = TopicList::Full(topics.clone());
    let digest = list.digest();
    let described = group
        .partitions
        .iter()
        .filter_map(|part| Some((part, StateDescriptor::of(&part.rider).gated?)));
    let mut described: Vec<Described<'_>> = described.collect();

    let others = described
        .iter()
        .filter(|(_, it)| it.topics.digest() != digest && it.writer != query.writer);
    let others = BTreeSet::from_iter(others.map(|(_, it)| it.writer));
    let is_mixed = !others.is_empty()
        && cluster
            .member_ids()?
            .iter()
            .any(|id| others.contains(&fingerprint(id.as_bytes())));

    let latest_epoch = described.iter().map(|(_, it)| it.epoch).max().unwrap_or(0);
    described.retain(|(_, it)| it.epoch == latest_epoch);
    let mut latest = topics_of(&described);
    if described.iter().any(|(_, it)| it.topics.digest() == digest) {
        latest.extend(&topics);
    }
    let epoch = latest_epoch.saturating_add(u32::from(!is_mixed && latest != topics));
    let mut changes = TopicChanges {
        gated: GatedTopics {
            epoch,
            writer: query.writer,
            topics: list,
        },
        is_mixed,
        ..TopicChanges::default()
    };
    if query.id.is_none() {
        return Ok(changes);
    }
    changes.lost_shards = lost_shards(query, group, &described, cluster)?;
    // Commits may lag by the epoch that is beginning. While members differ, none is.
    let min_epoch = if is_mixed {
        epoch
    } else {
        epoch.saturating_sub(1)
    };
    let has_missed_effects = |topic: TopicId, commit: Option<&GroupPartition>| match commit
        .map(|it| StateDescriptor::of(&it.rider).gated)
    {
        Some(Some(stored)) => stored.epoch < min_epoch,
        Some(None) => !latest.is_empty() && !latest.contains(&fingerprint_of(&topic)),
        None => !latest.is_empty(),
    };
    let joining = joining_partitions(group, changes.lost_shards.is_some(), has_missed_effects);
    changes.delivered = delivered_past(&joining, group, query.scope, map_of, cluster)?;
    Ok(changes)
}

/// Returns the topics that these commits list, or belong to. All lists may be in the short form.
fn topics_of(commits: &[Described<'_>]) -> BTreeSet<u32> {
    let listed = commits.iter().filter_map(|(_, it)| it.topics.full());
    let own = commits
        .iter()
        .filter_map(|(part, _)| Some(fingerprint_of(&part.shard()?.topic)));
    listed.flatten().copied().chain(own).collect()
}

/// Returns the joining partitions whose effects may have run before their records.
fn joining_partitions(
    group: &GroupSnapshot,
    has_lost_shards: bool,
    has_missed_effects: impl Fn(TopicId, Option<&GroupPartition>) -> bool,
) -> Joining<'_> {
    let mut joining = Joining {
        is_frontier_lost: has_lost_shards,
        ..Joining::default()
    };
    for shard in group.partitions.iter().map(GroupPartition::shard) {
        joining.is_frontier_lost |= shard.as_ref().is_none_or(|shard| shard.is_lossy);
        joining
            .received
            .merge_all(&shard.map(|shard| shard.learned).unwrap_or_default());
    }
    let commits = BTreeMap::from_iter(group.subscribed_commits());
    for (_, topic, partitions) in &group.topics {
        for channel in (0..*partitions).filter_map(|number| Channel::new(*topic, number)) {
            let commit = commits.get(&channel).copied();
            let is_ahead =
                joining.received.get(channel).map(Position::next) > commit.map(|it| it.committed);
            // Co-partitioned and lineage groups store causes above a commit all the time.
            let is_new = is_ahead && commit.is_none();
            if is_new
                || ((is_ahead || joining.is_frontier_lost) && has_missed_effects(*topic, commit))
            {
                joining.partitions.insert(channel, commit);
            }
        }
    }
    joining
}

/// Looks for a topic of the latest epoch that no longer exists. A member that has seen the topic has read its shards, and so has the
/// one that began a later epoch.
fn lost_shards(
    query: &GroupQuery,
    group: &GroupSnapshot,
    latest: &[Described<'_>],
    cluster: &impl GroupQueries,
) -> Result<Option<Channel>, ClientError> {
    let with_shards = group
        .partitions
        .iter()
        .filter_map(|part| Some(part.shard()?.topic));
    let own = group
        .topics
        .iter()
        .map(|(_, id, _)| id)
        .chain(&query.known_ids)
        .copied();
    let mut existing = BTreeSet::from_iter(own.chain(with_shards).map(|id| fingerprint_of(&id)));
    let witness = |existing: &BTreeSet<u32>| {
        let mut naming = latest
            .iter()
            .filter(|(_, it)| it.topics.full().is_some_and(|it| !it.is_subset(existing)));
        naming.find_map(|(part, _)| Channel::new(group.topic(&part.topic)?, part.partition))
    };
    if witness(&existing).is_some() {
        // The topic may just have no commit yet.
        existing.extend(cluster.topic_ids()?.iter().map(fingerprint_of));
    }
    Ok(witness(&existing).inspect(|_| {
        tracing::warn!(
            runbook = runbook::CAUSAL_DELIVERY,
            "a topic that the group consumed was deleted or recreated, and its commits had a part of the causal frontier: the frontier is lost"
        );
    }))
}
