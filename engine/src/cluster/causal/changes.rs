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
use super::lost_shards::{lost_shards, topics_with_shards};
use crate::api::errors::group::GroupError;
use crate::api::hooks::LogReader;
use crate::cluster::jobs::causal::{GroupQuery, GroupSnapshot};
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
pub(super) type Described<'a> = (&'a GroupPartition, GatedTopics);

pub(super) fn fingerprint_of(id: &TopicId) -> u32 {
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
    let members = if others.is_empty() {
        Vec::new()
    } else {
        cluster.member_ids()?
    };
    let members = BTreeSet::from_iter(members.iter().map(|id| fingerprint(id.as_bytes())));
    let is_mixed = !others.is_disjoint(&members);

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
    changes.lost_shards = lost_shards(query, group, &described, is_mixed, cluster)?;
    // Commits may lag by the epoch that is beginning. While members differ, none is.
    let min_epoch = if is_mixed {
        epoch
    } else {
        epoch.saturating_sub(1)
    };
    // A canary has added the topic and left, and the other members have not noticed: they have begun no new epoch.
    // A canary that has removed the topic leaves the same commits, but a member that has read it all along has its own among them.
    let has_own_commit = described
        .iter()
        .any(|(_, it)| it.writer == query.writer && it.topics.digest() == digest);
    let is_abandoned = |topic: TopicId, stored: &GatedTopics| {
        let of_others = described.iter().filter(|(_, it)| it.writer != query.writer);
        let mut lists = of_others.filter_map(|(_, it)| it.topics.full());
        !is_mixed
            && !has_own_commit
            && !members.contains(&stored.writer)
            && lists.any(|list| !list.contains(&fingerprint_of(&topic)))
    };
    let has_missed_effects = |topic: TopicId, commit: Option<&GroupPartition>| match commit
        .map(|it| StateDescriptor::of(&it.rider).gated)
    {
        Some(Some(stored)) => stored.epoch < min_epoch || is_abandoned(topic, &stored),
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
    let own = topics_with_shards(commits.iter().map(|(part, _)| *part));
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

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::ops::Range;
    use std::sync::Arc;

    use keyway_offsets::Offset;
    use keyway_rider::{Rider, Sections};

    use super::*;
    use crate::api::hooks::Visit;
    use crate::kafka::TopicPartition;

    struct Cluster {
        members: &'static [&'static str],
        log_end: i64,
        has_scanned: Cell<bool>,
    }

    struct Logs(i64);

    impl LogReader for Logs {
        fn range(&self, _: &TopicPartition) -> Result<Range<i64>, GroupError> {
            Ok(0..self.0)
        }

        fn visit(&self, _: &TopicPartition, _: Range<i64>, _: Visit<'_>) -> Result<(), GroupError> {
            Ok(())
        }
    }

    impl GroupQueries for Cluster {
        fn member_ids(&self) -> Result<Vec<String>, ClientError> {
            Ok(self.members.iter().map(|id| (*id).to_owned()).collect())
        }

        fn topic_ids(&self) -> Result<Vec<TopicId>, ClientError> {
            Ok(Vec::new())
        }

        fn open_logs(&self) -> Result<Box<dyn LogReader>, GroupError> {
            Ok(Box::new(Logs(self.log_end)))
        }

        fn scan_window(&self) -> i64 {
            self.has_scanned.set(true);
            SCAN_WINDOW
        }

        fn report_progress(&self, _: u64) -> bool {
            true
        }
    }

    fn id(topic: &str) -> TopicId {
        TopicId::new([topic.as_bytes()[0]; 16]).expect("not zero")
    }

    /// Returns a commit of epoch 1. It has no shard, so any topic that may have missed effects needs a scan.
    fn commit(topic: &str, writer: &str, topics: &[&str]) -> GroupPartition {
        let descriptor = StateDescriptor {
            gated: Some(GatedTopics {
                epoch: 1,
                writer: fingerprint(writer.as_bytes()),
                topics: TopicList::Full(topics.iter().map(|it| fingerprint_of(&id(it))).collect()),
            }),
            fold: None,
        };
        let mut sections = Sections::new(Rider::None, None);
        sections.descriptor = descriptor.encode();
        GroupPartition {
            topic: topic.to_owned(),
            partition: 0,
            committed: Offset::ZERO,
            rider: Rider::Present(sections.encode()),
        }
    }

    /// Returns true if the member `this` with the topics `a` and `q` searches for effects.
    fn scans(partitions: Vec<GroupPartition>, members: &'static [&str], log_end: i64) -> bool {
        let group = GroupSnapshot {
            topics: ["a", "q"].map(|it| (Arc::from(it), id(it), 1)).into(),
            partitions,
            ..GroupSnapshot::default()
        };
        let query = GroupQuery {
            id: Some(1),
            writer: fingerprint(b"this"),
            ..GroupQuery::default()
        };
        let cluster = Cluster {
            members,
            log_end,
            has_scanned: Cell::new(false),
        };
        topic_changes(&query, &group, |_| None, &cluster).expect("no request fails");
        cluster.has_scanned.get()
    }

    #[test]
    fn topic_of_a_rolled_back_canary_joins_again() {
        let commits = |old| vec![commit("a", "old", old), commit("q", "canary", &["a", "q"])];
        assert!(scans(commits(&["a"]), &[], 10));
        assert!(!scans(commits(&["a"]), &["canary"], 10));
        assert!(!scans(commits(&["a"]), &["old"], 10));
        assert!(!scans(commits(&["a", "q"]), &[], 10));
    }

    #[test]
    fn topic_that_a_canary_removed_does_not_join() {
        let own = GroupPartition {
            partition: 1,
            ..commit("a", "this", &["a", "q"])
        };
        let commits = vec![
            commit("a", "canary", &["a"]),
            commit("q", "gone", &["a", "q"]),
            own,
        ];
        assert!(!scans(commits, &["this"], 10));
    }

    #[test]
    fn empty_topic_joins_without_a_scan() {
        let commits = || vec![commit("a", "old", &["a"])];
        assert!(scans(commits(), &["old"], 1));
        assert!(!scans(commits(), &["old"], 0));
    }
}
