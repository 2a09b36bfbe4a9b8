//! Refused offsets. The coordinator gives one reason for all partitions of a transaction.

use std::sync::Arc;

use keyway_core::{CommitAnswer, CommitPlan};

use super::Transactor;
use super::attempt::{Outcome, Part};
use crate::kafka::{ClientError, CommitCode, CommitOffset, StepError};
use crate::runbook;

/// The search for the longest accepted metadata ends when it is exact to one part in this many.
const CLOSE_ENOUGH: usize = 32;

impl Transactor {
    /// Returns what the refusal means for each partition. The transaction is aborted already.
    pub(super) fn judge_offsets(
        &mut self,
        error: &StepError,
        plan: &CommitPlan,
        parts: &[Part<'_>],
    ) -> Outcome {
        let answer = self.judge(error);
        if error.is_for_size() {
            self.find_request_size(plan, parts);
            return Outcome::Aborted(vec![CommitAnswer::Repeat; parts.len()]);
        }
        if error.is_missing_topic() {
            return Outcome::Aborted(self.judge_missing(parts));
        }
        // The coordinator does not tell which text is too long. The longest one is.
        let longest = (0..parts.len()).max_by_key(|at| parts[*at].offset.metadata.len());
        match longest {
            Some(longest) if answer == CommitAnswer::TooLarge => Outcome::TooLarge {
                longest,
                takes: self.find_cap(plan, &parts[longest]),
            },
            _ => Outcome::Aborted(vec![answer; parts.len()]),
        }
    }

    fn judge_missing(&mut self, parts: &[Part<'_>]) -> Vec<CommitAnswer> {
        for part in parts {
            let topic = Arc::clone(&part.offset.tp.topic);
            self.state.unknown_topics.insert(topic);
        }
        let names: Vec<_> = parts.iter().map(|part| part.offset.tp.clone()).collect();
        self.look_for_unknown(&names);
        let unknown = &self.state.unknown_topics;
        let answers = parts
            .iter()
            .map(|part| match unknown.contains(&part.offset.tp.topic) {
                true => CommitAnswer::Denied,
                false => CommitAnswer::Repeat,
            });
        answers.collect()
    }

    /// Finds the length of metadata that the broker accepts; `None` if another error prevents that.
    ///
    /// The tries are transactions without messages, which are aborted. So no second transaction with outputs is refused for its
    /// metadata.
    fn find_cap(&mut self, plan: &CommitPlan, part: &Part<'_>) -> Option<usize> {
        let (mut takes, mut refuses) = (0, part.offset.metadata.len());
        while refuses - takes > (refuses / CLOSE_ENOUGH).max(1) {
            let middle = takes + (refuses - takes) / 2;
            match self.takes(plan, part, middle) {
                Ok(true) => takes = middle,
                Ok(false) => refuses = middle,
                Err(error) => {
                    tracing::debug!(%error, "the length of metadata that the broker accepts was not found out");
                    return None;
                }
            }
        }
        tracing::warn!(
            takes,
            runbook = runbook::MAP_FULL,
            "the broker accepts less metadata than `metadata_limit`: lower that, or raise the broker's offset.metadata.max.bytes"
        );
        Some(takes)
    }

    /// Returns true if the broker accepts metadata of so many characters.
    fn takes(
        &mut self,
        plan: &CommitPlan,
        part: &Part<'_>,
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

    /// Finds how many offsets the coordinator accepts in one request, after it has refused one for its size. The tries are like
    /// those of [`find_cap`](Self::find_cap).
    fn find_request_size(&mut self, plan: &CommitPlan, parts: &[Part<'_>]) {
        let indexes: Vec<usize> = parts.iter().map(|part| part.index).collect();
        let offsets: Vec<CommitOffset<'_>> = parts.iter().map(|part| part.offset.clone()).collect();
        // Each refusal halves the requests, until the size can't be the reason.
        while let Err(error) = self.try_offsets(plan, &indexes, &offsets) {
            if !error.is_for_size() {
                tracing::debug!(%error, "the number of offsets that the coordinator accepts in one request was not found out");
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
        let step = "a try";
        let timeout = self.offsets_timeout();
        self.make_ready()?;
        let owned = Arc::clone(&self.composer.owned);
        let planned = indexes.iter().map(|index| &plan.partitions[*index]);
        let member = self.group.member_for(|| owned.holds_all(planned));
        let member = member.map_err(|_| StepError::client(step, ClientError::Closed))?;
        let producer = self.producers.current();
        let producer = producer.map_err(|error| StepError::client(step, error))?;
        producer.begin()?;
        let sent = producer.send_offsets(offsets, &self.group, member, timeout);
        self.end_refused(&sent);
        sent
    }
}
