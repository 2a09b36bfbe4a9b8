//! A snapshot of the topics and committed offsets from before this member joined, to which `StartAt` applies.
//!
//! `Latest` means: skip what existed when the group first saw the topic. So a partition without a committed offset is
//! one of two cases. Either the group sees it for the first time, and its backlog must be skipped. Or it was created
//! since, and must be read from the beginning.
//!
//! The coordinator can't distinguish the two cases. Neither can the group's current offsets: members that are assigned
//! partitions of a topic at the same time commit their start offsets immediately. Each would find the others' commits
//! and mistake its own partition for a new one. So the decision uses the topics and offsets from *before the member
//! joined*, which include no commit of its own generation.
//!
//! | a partition without a commit | is read from |
//! |---|---|
//! | its topic did not exist | its beginning: the topic appeared while a member ran |
//! | its topic had fewer partitions | its beginning: it was added |
//! | the group had commits of its topic | its beginning: first positions are committed at once, so it was added while no member ran, or its commit has expired |
//! | the group had commits of other topics only, or this member was assigned the topic before; the whole log is younger than [`NEW_LOG_MAX_AGE`] | its beginning: the topic appeared, or was recreated, and no member has discovered it until now |
//! | anything else | as `start_at` says: the group sees it for the first time |

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::REQUEST_TIMEOUT;
use super::start_offset::PartitionOffsets;
use crate::api::subscription::Subscription;
use crate::cluster::kafka::topic_query::subscribed_partitions;
use crate::kafka::{ClientError, GroupClient, TopicId, TopicPartition};

/// The max age at which a log may belong to a new topic: twice the time that members may take to discover a topic
/// (`topic.metadata.refresh.interval.ms` is 300 s). A wrong guess reads at most this much backlog that could have been
/// skipped.
const NEW_LOG_MAX_AGE: Duration = Duration::from_secs(600);

/// The max number of partitions per offset fetch, for a response of about 200 kB.
const MAX_PARTITIONS_PER_REQUEST: usize = 5_000;

/// The topics and committed offsets when this member started.
#[derive(Debug, Default)]
pub(super) struct PreJoinSnapshot {
    /// Each topic with the number of its partitions.
    topics: HashMap<Arc<str>, i32>,
    /// Topics for which the group had a committed offset.
    committed: HashSet<Arc<str>>,
    /// Topics of which this member has since been assigned a partition, each with its first known id.
    assigned: HashMap<Arc<str>, Option<TopicId>>,
}

impl PreJoinSnapshot {
    /// Fetches the subscription's topics and the group's committed offsets for them.
    pub(super) fn take(
        group: &GroupClient,
        subscription: &Subscription,
    ) -> Result<Self, ClientError> {
        let mut partitions = subscribed_partitions(group, subscription, REQUEST_TIMEOUT)?;
        let mut snapshot = Self::default();
        for partition in &partitions {
            let count = snapshot
                .topics
                .entry(Arc::clone(&partition.topic))
                .or_default();
            *count = (*count).max(partition.partition + 1);
        }
        // Unauthorized topics are not listed either. Fetching their offsets distinguishes them from missing topics.
        let names = subscription.names().iter();
        let unseen = names.filter(|topic| !snapshot.topics.contains_key(*topic));
        partitions.extend(unseen.map(|topic| TopicPartition::new(Arc::clone(topic), 0)));
        for chunk in partitions.chunks(MAX_PARTITIONS_PER_REQUEST) {
            for (partition, commit) in group.committed(chunk, REQUEST_TIMEOUT)? {
                snapshot.record(
                    partition.topic,
                    commit.map(|commit| commit.offset.is_some()),
                );
            }
        }
        Ok(snapshot)
    }

    fn record(&mut self, topic: Arc<str>, has_commit: Result<bool, ClientError>) {
        match has_commit {
            Ok(true) => {
                self.committed.insert(topic);
            }
            Ok(false) => {}
            // A transient error here means that the commit is part of a transaction that is still open.
            Err(error) if error.is_transient() => {
                self.committed.insert(topic);
            }
            Err(error) if super::is_missing(&error) => {}
            // The topic is not authorized, so assume that it exists with any number of partitions.
            Err(_) => {
                self.topics.entry(topic).or_insert(i32::MAX);
            }
        }
    }

    /// Returns true if a partition without a commit was created since the group first saw its topic.
    pub(super) fn is_new(&self, partition: &TopicPartition) -> bool {
        self.committed.contains(&partition.topic) || self.was_absent(partition)
    }

    /// Returns true if a partition did not exist when this member started.
    pub(super) fn was_absent(&self, partition: &TopicPartition) -> bool {
        let count = self.topics.get(&partition.topic);
        count.is_none_or(|count| partition.partition >= *count)
    }

    /// Returns whether the topic was recreated since its first assignment; `None` if an id is unknown.
    pub(super) fn has_new_id(&self, offsets: &PartitionOffsets) -> Option<bool> {
        let first = (*self.assigned.get(&offsets.name.topic)?)?;
        Some(first.bytes() != offsets.topic_id?)
    }

    /// Returns true if a partition that is not known to be new counts as new when all its records are younger than
    /// [`NEW_LOG_MAX_AGE`].
    pub(super) fn may_be_new(&self, partition: &TopicPartition) -> bool {
        !self.committed.is_empty() || self.assigned.contains_key(&partition.topic)
    }

    /// Records that this partition was assigned to the member.
    pub(super) fn record_assigned(&mut self, partition: &TopicPartition, id: Option<TopicId>) {
        let first = self
            .assigned
            .entry(Arc::clone(&partition.topic))
            .or_default();
        *first = first.or(id);
    }
}

/// Returns the time [`NEW_LOG_MAX_AGE`] ago, in milliseconds since the Unix epoch.
pub(super) fn new_log_cutoff_millis() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let since = now.unwrap_or_default().saturating_sub(NEW_LOG_MAX_AGE);
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::{DeniedWhat, ErrorCode};

    fn denied(what: DeniedWhat) -> ClientError {
        ClientError::Denied {
            what,
            code: ErrorCode {
                number: 29,
                name: "TOPIC_AUTHORIZATION_FAILED".to_owned(),
            },
            text: String::new(),
        }
    }

    fn snapshot(topics: &[(&str, i32)], committed: &[&str]) -> PreJoinSnapshot {
        PreJoinSnapshot {
            topics: topics.iter().map(|&(name, n)| (name.into(), n)).collect(),
            committed: committed.iter().map(|&name| name.into()).collect(),
            assigned: HashMap::new(),
        }
    }

    /// Returns whether partition 1 of topic `t` is new, and whether it would count as new if all its records were
    /// recent.
    fn of(snapshot: &PreJoinSnapshot) -> (bool, bool) {
        let partition = TopicPartition::new("t", 1);
        (snapshot.is_new(&partition), snapshot.may_be_new(&partition))
    }

    #[test]
    fn partition_added_to_known_topic_is_new() {
        assert_eq!(
            of(&snapshot(&[("t", 2)], &[])),
            (false, false),
            "a new group"
        );
        assert!(of(&snapshot(&[], &[])).0, "the topic appeared");
        assert!(of(&snapshot(&[("t", 1)], &[])).0, "the partition was added");
        assert!(
            of(&snapshot(&[("t", 2)], &["t"])).0,
            "the partition was added while no member ran"
        );
        let widened = snapshot(&[("t", 2), ("other", 1)], &["other"]);
        assert_eq!(of(&widened), (false, true), "the age of the log decides");
        let mut assigned = snapshot(&[("t", 2)], &[]);
        assigned.record_assigned(&TopicPartition::new("t", 0), None);
        assert_eq!(
            of(&assigned),
            (false, true),
            "the topic was recreated, or never committed"
        );
    }

    #[test]
    fn unauthorized_topic_is_not_new() {
        let mut snapshot = snapshot(&[], &[]);
        snapshot.record(
            "t".into(),
            Err(denied(DeniedWhat::MissingTopic("t".to_owned()))),
        );
        assert!(of(&snapshot).0);
        snapshot.record("t".into(), Err(denied(DeniedWhat::Topic("t".to_owned()))));
        assert_eq!(of(&snapshot), (false, false));
        snapshot.record("t".into(), Ok(false));
        assert!(!of(&snapshot).0);
        snapshot.record("t".into(), Ok(true));
        assert!(of(&snapshot).0);
    }
}
