//! Keep-alive commits: the checks that both commit threads run before they resend a stored commit.
//!
//! On a recreated topic the old offset would skip records. The coordinator deletes a topic's offsets with the topic, so
//! a commit that it still has may be sent again. That check needs no other broker, and neither does the membership lease.
//!
//! No metadata is built, so no rider supplier or hook is called, and the commit is not counted.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{CommitAnswer, KeepAlive, Timestamp};

use crate::cluster::owned::{AssignmentId, OwnedPartitions, StoredCommit};
use crate::kafka::{ClientError, CommitOffset, GroupClient, TopicId, TopicPartition};

/// The timeout of the request for topic ids. Ordinary commits wait meanwhile.
const TOPIC_ID_TIMEOUT: Duration = Duration::from_secs(2);

/// A keep-alive commit, sent to the commit thread and returned with its results.
#[derive(Debug)]
pub(crate) struct KeepAliveJob {
    pub(crate) plan: KeepAlive,
    pub(crate) parts: Vec<Resend>,
    pub(crate) sent_at: Timestamp,
    /// True if the coordinator has responded to the check, whether or not a commit followed.
    pub(crate) has_reached_coordinator: bool,
}

/// One partition of a keep-alive.
#[derive(Debug)]
pub(crate) struct Resend {
    pub(crate) assignment: AssignmentId,
    pub(crate) name: TopicPartition,
    /// The id that the topic must still have, if it is known.
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) commit: StoredCommit,
    /// The commit result; [`CommitAnswer::Repeat`] until the commit is sent.
    pub(crate) result: CommitAnswer,
}

impl Resend {
    pub(super) fn offset(&self) -> CommitOffset<'_> {
        CommitOffset {
            tp: self.name.clone(),
            offset: self.commit.offset,
            leader_epoch: self.commit.leader_epoch,
            metadata: &self.commit.metadata,
        }
    }

    fn fail(&mut self, error: &ClientError, owned: &OwnedPartitions) {
        let (slot, epoch) = self.assignment;
        owned.record_commit_error(slot, epoch, Some(error.clone()));
        if !error.is_transient() {
            self.result = CommitAnswer::Denied;
        }
    }
}

impl KeepAliveJob {
    /// Returns the partitions that may be sent. Omits those whose topic was recreated, or may have been. `timeout` is for
    /// the coordinator.
    pub(super) fn confirmed(
        &mut self,
        group: &GroupClient,
        owned: &OwnedPartitions,
        timeout: Duration,
    ) -> Vec<&mut Resend> {
        let parts = self.parts.iter_mut();
        let (identified, mut confirmed): (Vec<_>, Vec<_>) =
            parts.partition(|part| part.topic_id.is_some());
        if identified.is_empty() {
            return confirmed;
        }
        let names = Vec::from_iter(identified.iter().map(|part| part.name.clone()));
        let commits = match group.committed(&names, timeout) {
            Ok(commits) => commits,
            Err(error) => {
                identified
                    .into_iter()
                    .for_each(|part| part.fail(&error, owned));
                return confirmed;
            }
        };
        self.has_reached_coordinator = true;
        let mut doubtful = Vec::new();
        for (part, (_, commit)) in identified.into_iter().zip(commits) {
            match commit.is_ok_and(|commit| commit.offset == Some(part.commit.offset)) {
                true => confirmed.push(part),
                false => doubtful.push(part),
            }
        }
        confirmed.extend(with_same_topic_id(doubtful, group, owned));
        confirmed
    }
}

/// Returns the partitions whose topic still has its id. Their commits may have expired during an outage.
fn with_same_topic_id<'j>(
    mut parts: Vec<&'j mut Resend>,
    group: &GroupClient,
    owned: &OwnedPartitions,
) -> Vec<&'j mut Resend> {
    if parts.is_empty() {
        return parts;
    }
    let topics = Vec::from_iter(parts.iter().map(|part| Arc::clone(&part.name.topic)));
    let ids = group.topic_ids(&topics, TOPIC_ID_TIMEOUT);
    let ids = ids.map(HashMap::<_, _>::from_iter);
    parts.retain_mut(|part| {
        match ids.as_ref().map(|ids| ids.get(&*part.name.topic)) {
            Ok(Some(Ok(id))) if *id == part.topic_id => return true,
            Ok(Some(Err(error))) | Err(error) => part.fail(error, owned),
            // The topic id has changed. The member's own topic id check will detect that and reload the partition's
            // start offset.
            Ok(_) => part.result = CommitAnswer::Denied,
        }
        false
    });
    parts
}
