//! Keep-alive commits: the checks that both commit threads run before they resend a stored commit.
//!
//! On a recreated topic the old offset would skip records. The coordinator deletes a topic's offsets with the topic, so
//! a commit that it still has may be sent again. That check needs no other broker, and neither does the membership lease.
//!
//! The coordinator does not check who owns a partition. If another client has committed progress, the keep-alive would
//! undo it, and so yields.
//!
//! No metadata is built, so no rider supplier or hook is called, and the commit is not counted.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::CommitAnswer;

use crate::cluster::jobs::commits::{KeepAliveJob, Resend};
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::{ClientError, CommitOffset, Committed, GroupClient};

/// The timeout of the request for topic ids. Ordinary commits wait meanwhile.
const TOPIC_ID_TIMEOUT: Duration = Duration::from_secs(2);

impl Resend {
    pub(super) fn offset(&self) -> CommitOffset<'_> {
        CommitOffset {
            tp: self.name.clone(),
            offset: self.commit.offset,
            leader_epoch: self.commit.leader_epoch,
            metadata: &self.commit.metadata,
        }
    }

    pub(super) fn fail(&mut self, error: &ClientError, owned: &OwnedPartitions) {
        let (slot, epoch) = self.assignment;
        owned.record_commit_error(slot, epoch, Some(error.clone()));
        if !error.is_transient() {
            self.result = CommitAnswer::Denied;
        }
    }
}

impl KeepAliveJob {
    /// Returns the partitions that may be sent. Omits those with another client's commit, and those whose topic was
    /// recreated, or may have been. `timeout` is for the coordinator.
    pub(super) fn confirmed(
        &mut self,
        group: &GroupClient,
        owned: &OwnedPartitions,
        timeout: Duration,
    ) -> Vec<&mut Resend> {
        let names = Vec::from_iter(self.parts.iter().map(|part| part.name.clone()));
        let commits = match group.committed(&names, timeout) {
            Ok(commits) => commits,
            Err(error) => {
                self.parts
                    .iter_mut()
                    .for_each(|part| part.fail(&error, owned));
                return Vec::new();
            }
        };
        self.has_reached_coordinator = self.parts.iter().any(|part| part.topic_id.is_some());
        let (mut confirmed, mut doubtful) = (Vec::new(), Vec::new());
        for (part, (_, commit)) in self.parts.iter_mut().zip(commits) {
            match commit {
                // Such as an open transaction, which may be another owner's.
                Err(error) if error.is_transient() => part.fail(&error, owned),
                Ok(Committed {
                    offset: Some(offset),
                    metadata,
                    ..
                }) if part.yield_to(offset, &metadata, owned) => {}
                Ok(commit) if commit.offset == Some(part.commit.offset) => confirmed.push(part),
                _ if part.topic_id.is_none() => confirmed.push(part),
                _ => doubtful.push(part),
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
