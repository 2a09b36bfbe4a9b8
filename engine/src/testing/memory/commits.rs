//! Stores commits in the in-memory log, and responds to them.

use std::time::Duration;

use keyway_core::{CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer};
use keyway_offsets::Offset;

use super::MemoryCluster;
use crate::cluster::Response;
use crate::cluster::jobs::commits::{CommitJob, KeepAliveJob, TransactionJob};
use crate::cluster::metadata::encoder::EncodedMetadata;
use crate::kafka::TopicPartition;

/// A commit in flight.
pub(super) enum InFlightCommit {
    Offsets(CommitJob),
    Transaction(TransactionJob),
    KeepAlive(KeepAliveJob),
}

impl MemoryCluster {
    pub(super) fn send_commit(&mut self, commit: InFlightCommit) {
        self.in_flight_commits
            .push((self.shared.clock().now(), commit));
        if self.is_active {
            self.respond_to_commits(None);
        }
    }

    /// Lets the broker respond to the commits in flight. It rejects those of a partition that this member has `lost`.
    pub(super) fn respond_to_commits(&mut self, lost: Option<&TopicPartition>) {
        if self.log.holds_commits && lost.is_none() {
            return;
        }
        for (sent_at, sent) in std::mem::take(&mut self.in_flight_commits) {
            let stored_before = self.log.commit_count;
            let response = match sent {
                InFlightCommit::Offsets(CommitJob {
                    plan,
                    names,
                    encoding,
                }) => Response::Committed(
                    match self.commit_builder.build_metadata(&plan, &names, &encoding) {
                        Some(built) => self.store_commit(&plan, &names, &built, lost),
                        None => CommitFinished::aborted(&plan),
                    },
                ),
                InFlightCommit::Transaction(job) => {
                    Response::Transacted(Box::new(self.commit_with_writes(job, lost)))
                }
                InFlightCommit::KeepAlive(job) => {
                    Response::KeptAlive(self.store_keep_alive(job, lost))
                }
            };
            if self.log.commit_count != stored_before {
                self.commit_builder.owned.prove_membership(sent_at);
            }
            self.reply(response);
        }
    }

    /// Stores a keep-alive commit.
    fn store_keep_alive(
        &mut self,
        mut job: KeepAliveJob,
        lost: Option<&TopicPartition>,
    ) -> KeepAliveJob {
        for part in &mut job.parts {
            let (found, owned) = (
                self.log.stored_commit(&part.name),
                &self.commit_builder.owned,
            );
            if found
                .is_some_and(|found| part.yield_to(found.offset, found.metadata.as_bytes(), owned))
            {
                continue;
            }
            let offset = Offset::new(part.commit.offset).filter(|_| lost != Some(&part.name));
            part.result = offset.map_or(CommitAnswer::MemberLost, |offset| {
                let text = part.commit.metadata.clone();
                self.log
                    .commit(&part.name, offset, part.commit.leader_epoch, text);
                CommitAnswer::Stored
            });
        }
        job
    }

    /// Stores a commit.
    pub(super) fn store_commit(
        &mut self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        built: &[EncodedMetadata],
        lost: Option<&TopicPartition>,
    ) -> CommitFinished {
        let mut partitions = Vec::with_capacity(built.len());
        for ((part, built), name) in plan.partitions.iter().zip(built).zip(names) {
            let answer = if lost == Some(name) {
                CommitAnswer::MemberLost
            } else if built.is_unchanged {
                CommitAnswer::Unchanged
            } else {
                let offset = built.offset(part, name);
                self.commit_builder
                    .record_stored(plan, part, built, &offset);
                let text = offset.metadata.to_owned();
                self.log
                    .commit(name, part.progress.committed(), offset.leader_epoch, text);
                CommitAnswer::Stored
            };
            partitions.push(PartitionAnswer::new(part, &built.text, answer));
        }
        CommitFinished {
            plan: plan.id,
            partitions,
            took: Duration::ZERO,
        }
    }
}
