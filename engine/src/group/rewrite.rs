//! Replacing commits that were read before.
//!
//! ```text
//!   read again, compare --> [ state? --> commit ] for each request --> read back, compare
//!        | differs              | live
//!        v                      v
//!     nothing written        no further request
//! ```

use std::collections::HashMap;

use super::{Commit, Group, GroupError, Liveness};
use crate::kafka::{CommitOffset, ErrorCode, TopicPartition};
use crate::runbook;

/// The coordinator's error for a commit from outside if the group has members.
const NOT_A_MEMBER: &str = "UNKNOWN_MEMBER_ID";

/// A new commit for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewrite {
    /// The partition.
    pub partition: TopicPartition,
    /// The commit as it was read, or [`Commit::NONE`] if there was none.
    pub seen: Commit,
    /// The new offset.
    pub offset: i64,
    /// The leader epoch to commit with the offset.
    ///
    /// It must not be older than the records below the offset, or those that the text calls complete. Otherwise the next member
    /// believes that the log was truncated. So if one of these moves up, use the epoch of the [log's end](Group::log_ends).
    pub leader_epoch: Option<i32>,
    /// The new text.
    pub metadata: String,
}

impl Rewrite {
    /// Replaces the text and keeps the offset.
    pub fn text(partition: TopicPartition, seen: Commit, metadata: String) -> Self {
        Self {
            offset: seen.offset,
            leader_epoch: seen.leader_epoch,
            partition,
            seen,
            metadata,
        }
    }

    pub(super) fn as_offset(&self) -> CommitOffset<'_> {
        CommitOffset {
            tp: self.partition.clone(),
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: &self.metadata,
        }
    }
}

/// The reason why a partition does not have its new commit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotRewritten {
    /// The coordinator refused the commit, and it is not stored.
    #[error("the coordinator answered {0}, and the new commit is not there")]
    Refused(ErrorCode),
    /// A member joined just before the request, and the coordinator accepts only commits of members then.
    #[error(
        "a member has joined meanwhile, the old commit is still there: stop all members, and begin anew"
    )]
    Joined,
    /// The outcome is unknown: the request may still be stored.
    #[error(
        "no answer in time: the new commit may still be stored. Inspect the group before anything else"
    )]
    Open,
    /// The commit was acknowledged, but another one has replaced it.
    #[error("somebody has committed over it: stop whoever commits for the group, and begin anew")]
    Overwritten,
    /// The request was not sent, because an earlier one failed.
    #[error("not tried, since {0}")]
    NotTried(String),
}

/// The answer to a request, before the commits are read back.
type Sent = Result<(), NotRewritten>;

impl Group {
    /// Replaces commits if the group has no members and each commit is still the one that was read. Reads them back afterwards,
    /// and returns a result for each change, in order.
    ///
    /// Open the group with [`OpenTransactions::WaitFor`](super::OpenTransactions::WaitFor) for this. Otherwise the end of an
    /// open transaction could replace the new commit.
    ///
    /// # Errors
    /// When nothing was written: the group has members or may have some, a commit has changed, or there was no answer.
    pub fn rewrite(
        &self,
        changes: &[Rewrite],
    ) -> Result<Vec<Result<(), NotRewritten>>, GroupError> {
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        self.ensure_unchanged(changes)?;
        let group = self.outsider.group();
        let offsets: Vec<_> = changes.iter().map(Rewrite::as_offset).collect();
        let mut sent: Vec<Sent> = Vec::with_capacity(changes.len());
        while sent.len() < changes.len() {
            let rest = &offsets[sent.len()..];
            let request = &rest[..group.fitting(rest)];
            // Checked directly before each request, since a member may have joined.
            let outcome = match self.ensure_no_members(are_first(changes)) {
                Err(error) if sent.is_empty() => return Err(error),
                Err(error) => Err(NotRewritten::NotTried(error.to_string())),
                Ok(()) => self.send(request),
            };
            let stopped_by = match &outcome {
                Ok(()) => {
                    group.note_taken();
                    None
                }
                Err(NotRewritten::Refused(code)) if group.is_too_large(request, code) => continue,
                Err(NotRewritten::NotTried(reason)) => Some(reason.clone()),
                Err(error) => Some(error.to_string()),
            };
            sent.extend(request.iter().map(|_| outcome.clone()));
            if let Some(reason) = stopped_by {
                sent.resize(changes.len(), Err(NotRewritten::NotTried(reason)));
            }
        }
        Ok(self.verify(changes, sent))
    }

    fn send(&self, offsets: &[CommitOffset<'_>]) -> Sent {
        match self.outsider.commit(offsets, self.timeout) {
            Ok(Some(Ok(()))) => Ok(()),
            Ok(Some(Err(code))) if code.name == NOT_A_MEMBER => Err(NotRewritten::Joined),
            Ok(Some(Err(code))) => Err(NotRewritten::Refused(code)),
            Ok(None) => Err(NotRewritten::Open),
            Err(error) => Err(NotRewritten::NotTried(error.to_string())),
        }
    }

    /// Checks that the group has no members.
    ///
    /// # Errors
    /// When it has members, when the coordinator does not tell, or when there is no answer.
    pub fn ensure_stopped(&self) -> Result<(), GroupError> {
        self.ensure_no_members(false)
    }

    /// Checks like [`Group::ensure_stopped`], and also accepts a group that does not exist yet.
    ///
    /// # Errors
    /// As [`Group::ensure_stopped`].
    pub fn ensure_stopped_or_new(&self) -> Result<(), GroupError> {
        self.ensure_no_members(true)
    }

    fn ensure_no_members(&self, may_be_new: bool) -> Result<(), GroupError> {
        let state = self.state()?;
        let group = self.id().to_owned();
        match state.liveness() {
            Liveness::Stopped => Ok(()),
            Liveness::Absent if may_be_new => Ok(()),
            Liveness::Live => Err(GroupError::Live {
                group,
                members: state.members,
            }),
            Liveness::Absent | Liveness::Unclear => Err(GroupError::Unclear {
                group,
                state: state.name,
            }),
        }
    }

    /// Checks that the group has no members, and that each commit is still the one that was read.
    pub(super) fn ensure_unchanged(&self, changes: &[Rewrite]) -> Result<(), GroupError> {
        self.ensure_no_members(are_first(changes))?;
        let partitions: Vec<_> = changes
            .iter()
            .map(|change| change.partition.clone())
            .collect();
        for ((partition, now), change) in self.commits_of(&partitions)?.into_iter().zip(changes) {
            match now {
                Ok(now) if *now.as_ref().unwrap_or(&Commit::NONE) == change.seen => {}
                Ok(_) => return Err(GroupError::Moved { partition }),
                Err(error) => return Err(GroupError::Unreadable { partition, error }),
            }
        }
        Ok(())
    }

    /// Reads the commits back. They decide over the results, since librdkafka reports one partition's error for others too.
    fn verify(&self, changes: &[Rewrite], sent: Vec<Sent>) -> Vec<Result<(), NotRewritten>> {
        let partitions: Vec<_> = changes
            .iter()
            .map(|change| change.partition.clone())
            .collect();
        let read = self.commits_of(&partitions);
        let mut stored: HashMap<_, _> = read
            .unwrap_or_default()
            .into_iter()
            .filter_map(|(partition, commit)| Some((partition, commit.ok()??)))
            .collect();
        if self
            .state()
            .is_ok_and(|state| state.liveness() == Liveness::Live)
        {
            tracing::warn!(
                group = self.id(),
                runbook = runbook::A_MEMBER_JOINED,
                "a member joined while commits were rewritten: it may have started from the old ones, and its next commit replaces the new ones"
            );
        }
        let judge = |(change, sent): (&Rewrite, Sent)| {
            match (stored.remove(&change.partition), sent) {
                (Some(stored), _) if is_stored(change, &stored) => Ok(()),
                (Some(_), Ok(())) => Err(NotRewritten::Overwritten),
                // Acknowledged, but it could not be read back.
                (None, Ok(())) => Err(NotRewritten::Open),
                (_, Err(error)) => Err(error),
            }
        };
        changes.iter().zip(sent).map(judge).collect()
    }
}

/// Returns true if none of the partitions has a commit yet.
fn are_first(changes: &[Rewrite]) -> bool {
    changes.iter().all(|change| change.seen == Commit::NONE)
}

fn is_stored(change: &Rewrite, stored: &Commit) -> bool {
    stored.metadata == change.metadata.as_bytes()
        && (stored.offset, stored.leader_epoch) == (change.offset, change.leader_epoch)
}
