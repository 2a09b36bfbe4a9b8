//! One transaction, from its first message to its commit or abort.

use std::time::{Duration, Instant};

use keyway_core::{CommitAnswer, CommitPlan};

use super::produce::ProduceProgress;
use super::staged::StagedWrites;
use super::steps::NotInitialized;
use super::{Jobs, Transactor};
use crate::base::runbook;
use crate::cluster::jobs::commits::RejectedRecord;
use crate::cluster::kafka::commits::{classify_not_sent, count_rejection};
use crate::cluster::owned::AssignmentId;
use crate::kafka::{ClientError, CommitOffset, StepError, TransactionMember};

/// One partition of a transaction.
pub(super) struct TransactionPartition<'j> {
    /// The partition's index in the plan.
    pub(super) index: usize,
    pub(super) offset: CommitOffset<'j>,
}

/// The outcome of a transaction.
pub(super) enum TransactionOutcome {
    Committed,
    /// Nothing in the transaction is stored, or ever will be. Holds a result for each partition.
    Aborted(Vec<CommitAnswer>),
    /// Aborted because the broker rejects one partition's metadata as too long.
    TooLarge {
        /// The partition with the longest metadata, by its index in the transaction.
        longest_metadata_index: usize,
        /// The metadata length that the broker accepts, if probing found it.
        max_metadata_chars: Option<usize>,
    },
    /// The outcome is unknown: the transaction may have been committed.
    InDoubt,
}

/// Why a transaction was ended before its commit.
enum Unfilled {
    /// A message has failed. Holds the result for all partitions.
    Messages(CommitAnswer),
    Offsets(StepError),
}

/// The result of a transaction for its partitions.
pub(super) struct AttemptResult {
    /// A result for each partition of the transaction.
    pub(super) results: Vec<CommitAnswer>,
    /// The metadata length that the broker accepts, if it rejected some metadata and probing found the limit.
    pub(super) max_metadata_chars: Option<usize>,
    pub(super) rejections: Vec<RejectedRecord>,
    /// How long the transaction was open.
    pub(super) duration: Duration,
}

impl Transactor {
    /// Runs one transaction for these partitions, and waits until its outcome is known.
    pub(super) fn attempt(
        &mut self,
        plan: &CommitPlan,
        parts: &[TransactionPartition<'_>],
        writes: &mut StagedWrites,
        jobs: &Jobs,
    ) -> AttemptResult {
        let mut rejections = Vec::new();
        let outcome = self.run_transaction(plan, parts, writes, &mut rejections);
        let began_at = self.state.began_at;
        let duration = began_at.map_or(Duration::ZERO, |began_at| began_at.elapsed());
        self.record_failure(plan, parts, self.state.failure.clone());
        let (results, max_metadata_chars) = match outcome {
            TransactionOutcome::Committed => (vec![CommitAnswer::Stored; parts.len()], None),
            TransactionOutcome::Aborted(results) => (results, None),
            TransactionOutcome::TooLarge {
                longest_metadata_index,
                max_metadata_chars,
            } => {
                let mut results = vec![CommitAnswer::Repeat; parts.len()];
                results[longest_metadata_index] = CommitAnswer::TooLarge;
                (results, max_metadata_chars)
            }
            TransactionOutcome::InDoubt => (self.resolve_in_doubt(plan, parts, jobs), None),
        };
        AttemptResult {
            results,
            max_metadata_chars,
            rejections,
            duration,
        }
    }

    fn run_transaction(
        &mut self,
        plan: &CommitPlan,
        parts: &[TransactionPartition<'_>],
        writes: &mut StagedWrites,
        rejections: &mut Vec<RejectedRecord>,
    ) -> TransactionOutcome {
        let all = |result: CommitAnswer| TransactionOutcome::Aborted(vec![result; parts.len()]);
        let may_overlap = self.begin_overlap(writes);
        let planned = parts.iter().map(|part| &plan.partitions[part.index]);
        let assignments = Vec::from_iter(planned.map(|part| (part.slot, part.epoch)));
        let member = match self.initialize_as_owner(&assignments) {
            Ok(member) => member,
            Err(NotInitialized::Step(error)) => return all(self.classify_step_error(&error)),
            Err(NotInitialized::NotOwner(why)) => {
                count_rejection("not_sent");
                self.state.failure = why.error();
                return all(classify_not_sent(&why));
            }
        };
        if let Err(error) = self.begin() {
            return all(self.classify_step_error(&error));
        }
        let began_at = Instant::now();
        self.state.began_at = Some(began_at);
        let offsets: Vec<CommitOffset<'_>> = parts.iter().map(|part| part.offset.clone()).collect();
        match self.fill(writes, &offsets, member, may_overlap, rejections) {
            Ok(()) => {}
            Err(Unfilled::Messages(result)) => return all(result),
            Err(Unfilled::Offsets(error)) => {
                return self.classify_offsets_error(&error, plan, parts);
            }
        }
        self.notify_dead_letters(writes);
        let outcome = self.commit();
        if matches!(outcome, TransactionOutcome::Committed) {
            let overlap = &mut self.state.overlap;
            overlap.record_commit(began_at.elapsed(), self.transaction_timeout);
        }
        outcome
    }

    /// Adds the messages and the offsets to the open transaction, or ends it if either fails.
    fn fill(
        &mut self,
        writes: &mut StagedWrites,
        offsets: &[CommitOffset<'_>],
        member: TransactionMember,
        may_overlap: bool,
        rejections: &mut Vec<RejectedRecord>,
    ) -> Result<(), Unfilled> {
        let mut progress = self.begin_writes(writes);
        if !(may_overlap && progress.is_pending()) {
            self.end_writes(&mut progress, writes);
            self.abort_if_unwritten(progress, writes, rejections)?;
            return self
                .send_offsets(offsets, member)
                .map_err(Unfilled::Offsets);
        }
        let sent = self.send_offsets_early(offsets, member, &mut progress);
        self.end_writes(&mut progress, writes);
        let Err(failure) = sent else {
            return self.abort_if_unwritten(progress, writes, rejections);
        };
        if failure.error.may_take_effect() {
            self.end_after_error(&failure.error);
        }
        // Rejected offsets make librdkafka purge the messages, so only a message's own error comes first.
        if progress.has_failed || !progress.rejected.is_empty() {
            self.abort_if_unwritten(progress, writes, rejections)?;
        } else {
            self.abort_writes(&progress);
        }
        Err(Unfilled::Offsets(
            failure.attribute_to(offsets, &self.group),
        ))
    }

    /// Begins a transaction without messages and adds offsets to it. On success the transaction is left open.
    pub(super) fn begin_with_offsets(
        &mut self,
        assignments: &[AssignmentId],
        offsets: &[CommitOffset<'_>],
    ) -> Result<(), StepError> {
        let member = self.initialize_as_owner(assignments)?;
        self.begin()?;
        self.send_offsets(offsets, member)
    }

    fn begin(&mut self) -> Result<(), StepError> {
        let begin_result = match self.producers.current() {
            Ok(producer) => producer.begin(),
            Err(error) => Err(StepError::client("begin", error)),
        };
        begin_result.inspect_err(|_| self.discard_producer())
    }

    /// Adds offsets to the open transaction, or ends it if that fails.
    fn send_offsets(
        &mut self,
        offsets: &[CommitOffset<'_>],
        member: TransactionMember,
    ) -> Result<(), StepError> {
        let (timeout, sent_at) = (self.offsets_timeout(), self.shared.clock().now());
        let sent = match self.producers.current() {
            Ok(producer) => producer.send_offsets(offsets, &self.group, member, timeout),
            Err(error) => Err(StepError::client("offsets", error)),
        };
        match &sent {
            // The group coordinator validates the member when it accepts the offsets, so this proves membership even if
            // the transaction later aborts.
            Ok(()) => self.commit_builder.owned.prove_membership(sent_at),
            Err(error) => self.end_after_error(error),
        }
        sent
    }

    pub(super) fn commit_transaction(&mut self) -> Result<(), StepError> {
        match self.producers.current() {
            Ok(producer) => producer.commit(self.timeout),
            Err(error) => Err(StepError::client("commit", error)),
        }
    }

    /// Aborts the transaction if a message has failed.
    fn abort_if_unwritten(
        &mut self,
        progress: ProduceProgress,
        writes: &mut StagedWrites,
        rejections: &mut Vec<RejectedRecord>,
    ) -> Result<(), Unfilled> {
        if let Some((_, failure)) = progress.rejected.first() {
            self.state.failure = Some(failure.error.clone());
            self.abort_writes(&progress);
            rejections.extend(self.mark_rejected(writes, progress.first, progress.rejected));
            count_rejection("outputs");
            return Err(Unfilled::Messages(CommitAnswer::Repeat));
        }
        // Checked after rejections: one rejected message makes librdkafka purge the others, and their records must not
        // be blamed for that.
        let Some(error) = progress.abort_error.clone() else {
            return Ok(());
        };
        self.abort_writes(&progress);
        if error.is_message_timeout() {
            let alone = self.sole_timed_out_record(writes, progress.first, &error);
            let alone = alone.into_iter().collect();
            rejections.extend(self.mark_rejected(writes, progress.first, alone));
        }
        let error = StepError::client("outputs", error);
        Err(Unfilled::Messages(self.classify_step_error(&error)))
    }

    fn commit(&mut self) -> TransactionOutcome {
        match self.commit_transaction() {
            Ok(()) => TransactionOutcome::Committed,
            Err(error) => {
                tracing::warn!(
                    %error,
                    runbook = runbook::A_TRANSACTION_FAILS,
                    "the outcome of a transaction's commit is unknown: checking the group's committed offsets"
                );
                self.state.failure = Some(error.error);
                TransactionOutcome::InDoubt
            }
        }
    }

    /// Returns at most half of the transaction timeout, leaving the other half for the commit or abort.
    pub(super) fn offsets_timeout(&self) -> Duration {
        self.timeout.min(self.transaction_timeout / 2)
    }

    /// Records why these partitions were not committed, for the status.
    pub(super) fn record_failure(
        &self,
        plan: &CommitPlan,
        parts: &[TransactionPartition<'_>],
        error: Option<ClientError>,
    ) {
        for part in parts.iter().map(|part| &plan.partitions[part.index]) {
            let owned = &self.commit_builder.owned;
            owned.record_commit_error(part.slot, part.epoch, error.clone());
        }
    }
}
