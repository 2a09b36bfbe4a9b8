//! Detects that a topic of the group's latest epoch was deleted, and with it the shards in its commits.
//!
//! A member that has seen the topic has read those shards, and so has the one that began a later epoch.

use std::collections::BTreeSet;

use keyway_causal::{Channel, GroupPartition, TopicId};
use keyway_rider::descriptor::TopicList;

use super::changes::{Described, GroupQueries, fingerprint_of};
use crate::base::runbook;
use crate::cluster::jobs::causal::{GroupQuery, GroupSnapshot};
use crate::kafka::ClientError;

/// Returns a partition whose descriptor shows the loss. `latest` has the commits of the latest epoch.
pub(super) fn lost_shards(
    query: &GroupQuery,
    group: &GroupSnapshot,
    latest: &[Described<'_>],
    is_mixed: bool,
    cluster: &impl GroupQueries,
) -> Result<Option<Channel>, ClientError> {
    let own = group.topics.iter().map(|(_, id, _)| id);
    let own = Vec::from_iter(own.chain(&query.known_ids).copied());
    let channel =
        |(part, _): &Described<'_>| Channel::new(group.topic(&part.topic)?, part.partition);
    let witness = if latest.iter().any(|(_, it)| it.topics.full().is_some()) {
        let mut existing = &fingerprints(&own) | &topics_with_shards(&group.partitions);
        let witness = |existing: &BTreeSet<u32>| {
            let names_other = |(_, it): &&Described<'_>| {
                it.topics.full().is_some_and(|it| !it.is_subset(existing))
            };
            latest.iter().filter(names_other).find_map(channel)
        };
        if witness(&existing).is_some() {
            // The topic may just have no commit yet.
            existing.extend(fingerprints(&cluster.topic_ids()?));
        }
        witness(&existing)
    } else {
        // A running member has the shards, and its epoch may not have reached all commits yet.
        let is_running = is_mixed || !query.known_ids.is_empty();
        let is_lost = !is_running && !matches_a_digest(fingerprints(&own), latest);
        latest.iter().filter(|_| is_lost).find_map(channel)
    };
    Ok(witness.inspect(|_| {
        tracing::warn!(
            runbook = runbook::CAUSAL_DELIVERY,
            "a topic that the group consumed was deleted or recreated, and its commits had a part of the causal frontier: the frontier is lost"
        );
    }))
}

/// Returns true if existing topics account for one of the lists, of which only digests are left. The lists had no space, or were
/// deleted with their holders.
fn matches_a_digest(own: BTreeSet<u32>, latest: &[Described<'_>]) -> bool {
    let committed = topics_with_shards(latest.iter().map(|(part, _)| *part));
    let digests = [&own | &committed, committed, own].map(|it| TopicList::Full(it).digest());
    latest
        .iter()
        .any(|(_, it)| digests.contains(&it.topics.digest()))
}

fn fingerprints(ids: &[TopicId]) -> BTreeSet<u32> {
    ids.iter().map(fingerprint_of).collect()
}

pub(super) fn topics_with_shards<'a>(
    commits: impl IntoIterator<Item = &'a GroupPartition>,
) -> BTreeSet<u32> {
    let shards = commits.into_iter().filter_map(GroupPartition::shard);
    shards.map(|shard| fingerprint_of(&shard.topic)).collect()
}
