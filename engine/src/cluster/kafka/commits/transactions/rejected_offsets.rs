//! Rejected transactional offsets. The coordinator returns one error for all partitions of a transaction.

use keyway_core::{CommitAnswer, CommitPlan};

use super::Transactor;
use super::attempt::{TransactionOutcome, TransactionPartition};
use crate::base::runbook;
use crate::kafka::{CommitCode, CommitOffset, StepError};

/// The binary search for the max accepted metadata length stops once the interval is below length / `PROBE_PRECISION`.
const PROBE_PRECISION: usize = 32;

impl Transactor {
    /// Returns what the rejection means for each partition. The transaction is already aborted.
    pub(super) fn classify_offsets_error(
        &mut self,
        error: &StepError,
        plan: &CommitPlan,
        parts: &[TransactionPartition<'_>],
    ) -> TransactionOutcome {
        let result = self.classify_step_error(error);
        if error.is_request_too_large() {
            self.probe_request_size(plan, parts);
            return TransactionOutcome::Aborted(vec![CommitAnswer::Repeat; parts.len()]);
        }
        if error.is_topic_error() {
            return TransactionOutcome::Aborted(self.classify_topic_error(error, parts));
        }
        // The coordinator does not say which partition's metadata is too long, but the longest metadata certainly is.
        let longest_metadata_index =
            (0..parts.len()).max_by_key(|at| parts[*at].offset.metadata.len());
        match longest_metadata_index {
            Some(longest_metadata_index) if result == CommitAnswer::TooLarge => {
                TransactionOutcome::TooLarge {
                    longest_metadata_index,
                    max_metadata_chars: self
                        .probe_metadata_limit(plan, &parts[longest_metadata_index]),
                }
            }
            _ => TransactionOutcome::Aborted(vec![result; parts.len()]),
        }
    }

    /// Finds the missing or unreadable topics. The partitions of the others are retried without them.
    fn classify_topic_error(
        &mut self,
        error: &StepError,
        parts: &[TransactionPartition<'_>],
    ) -> Vec<CommitAnswer> {
        let topics = parts.iter().map(|part| &part.offset.tp.topic);
        let denied = &mut self.state.denied_topics;
        denied.check(topics.clone(), &self.group, self.timeout);
        let errors = denied.errors_of(topics, false);
        match errors.iter().flatten().next() {
            Some(named) => self.state.failure = Some((*named).clone()),
            // The coordinator may learn of a new topic late.
            None if error.is_missing_topic() => {}
            // Some brokers don't report a client's ACLs.
            None => return vec![CommitAnswer::Denied; parts.len()],
        }
        let result =
            |error: Option<_>| error.map_or(CommitAnswer::Repeat, |_| CommitAnswer::Denied);
        errors.into_iter().map(result).collect()
    }

    /// Probes for the max metadata length that the broker accepts; `None` if another error prevents that, or if the
    /// broker counts bytes and rejected dense text for that reason.
    ///
    /// Each probe is a transaction without messages, and is aborted. Probing avoids having further transactions with
    /// outputs rejected for their metadata.
    fn probe_metadata_limit(
        &mut self,
        plan: &CommitPlan,
        part: &TransactionPartition<'_>,
    ) -> Option<usize> {
        let text = part.offset.metadata;
        let (mut max_metadata_chars, mut rejected_len) = (0, text.chars().count());
        if !text.is_ascii() && !matches!(self.accepts_length(plan, part, rejected_len), Ok(false)) {
            return None;
        }
        while rejected_len - max_metadata_chars > (rejected_len / PROBE_PRECISION).max(1) {
            let middle = max_metadata_chars + (rejected_len - max_metadata_chars) / 2;
            match self.accepts_length(plan, part, middle) {
                Ok(true) => max_metadata_chars = middle,
                Ok(false) => rejected_len = middle,
                Err(error) => {
                    tracing::debug!(%error, "could not determine the max metadata length that the broker accepts");
                    return None;
                }
            }
        }
        tracing::warn!(
            takes = max_metadata_chars,
            runbook = runbook::MAP_FULL,
            "the broker accepts less metadata than `metadata_limit`: lower `metadata_limit`, or raise the broker's \
             offset.metadata.max.bytes"
        );
        Some(max_metadata_chars)
    }

    /// Returns true if the broker accepts metadata of this many characters.
    fn accepts_length(
        &mut self,
        plan: &CommitPlan,
        part: &TransactionPartition<'_>,
        chars: usize,
    ) -> Result<bool, StepError> {
        let text = "A".repeat(chars);
        let offset = CommitOffset {
            metadata: &text,
            ..part.offset.clone()
        };
        match self.try_offsets(plan, &[part.index], &[offset]) {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.code(), CommitCode::TooLarge(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Probes how many offsets the coordinator accepts per request, after it rejected one as too large. The probes work
    /// as in [`probe_metadata_limit`](Self::probe_metadata_limit).
    fn probe_request_size(&mut self, plan: &CommitPlan, parts: &[TransactionPartition<'_>]) {
        let indexes: Vec<usize> = parts.iter().map(|part| part.index).collect();
        let offsets: Vec<CommitOffset<'_>> = parts.iter().map(|part| part.offset.clone()).collect();
        // Each rejection halves the request size, until size can't be the cause.
        while let Err(error) = self.try_offsets(plan, &indexes, &offsets) {
            if !error.is_request_too_large() {
                tracing::debug!(%error, "could not determine how many offsets the coordinator accepts per request");
                return;
            }
        }
    }

    /// Sends offsets of these partitions in a transaction, and aborts it.
    fn try_offsets(
        &mut self,
        plan: &CommitPlan,
        indexes: &[usize],
        offsets: &[CommitOffset<'_>],
    ) -> Result<(), StepError> {
        let planned = indexes.iter().map(|index| &plan.partitions[*index]);
        let assignments: Vec<_> = planned.map(|part| (part.slot, part.epoch)).collect();
        self.begin_with_offsets(&assignments, offsets)?;
        self.abort();
        Ok(())
    }
}
