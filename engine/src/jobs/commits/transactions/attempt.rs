//! One transaction, from its first message to its commit or abort.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use keyway_core::{CommitAnswer, CommitPlan};

use super::writes::Writes;
use super::{Refusal, TransactionJob, Transactor};
use crate::jobs::commits::{judge_not_sent, refused};
use crate::kafka::{ClientError, CommitOffset, StepError};
use crate::runbook;

/// One partition of a transaction.
pub(super) struct Part<'j> {
    /// The partition's place in the plan.
    pub(super) index: usize,
    pub(super) offset: CommitOffset<'j>,
}

/// The outcome of a transaction.
pub(super) enum Outcome {
    Committed,
    /// Nothing of the transaction is stored, or ever will be. Each of its partitions has an answer.
    Aborted(Vec<CommitAnswer>),
    /// The same, because the broker refuses the metadata of one partition for its length.
    TooLarge {
        /// The partition with the longest text, by its place in the transaction.
        longest: usize,
        /// The length that the broker accepts, if that was found out.
        takes: Option<usize>,
    },
    /// The transaction may be committed.
    InDoubt,
}

/// The result of a transaction for its partitions.
pub(super) struct Attempted {
    /// An answer for each partition of the transaction.
    pub(super) answers: Vec<CommitAnswer>,
    /// The length of metadata that the broker accepts, if it has refused a text and that was found out.
    pub(super) takes: Option<usize>,
    pub(super) refusals: Vec<Refusal>,
    /// The time for which the transaction was open.
    pub(super) lasted: Duration,
}

impl Transactor {
    /// Makes one transaction of these partitions, and waits until its outcome is known.
    pub(super) fn attempt(
        &mut self,
        plan: &CommitPlan,
        parts: &[Part<'_>],
        writes: &mut Writes,
        jobs: &Receiver<TransactionJob>,
    ) -> Attempted {
        let mut refusals = Vec::new();
        let outcome = self.make(plan, parts, writes, &mut refusals);
        let begun_at = self.state.begun_at;
        let lasted = begun_at.map_or(Duration::ZERO, |begun_at| begun_at.elapsed());
        self.note_failure(plan, parts, self.state.failure.clone());
        let (answers, takes) = match outcome {
            Outcome::Committed => (vec![CommitAnswer::Stored; parts.len()], None),
            Outcome::Aborted(answers) => (answers, None),
            Outcome::TooLarge { longest, takes } => {
                let mut answers = vec![CommitAnswer::Repeat; parts.len()];
                answers[longest] = CommitAnswer::TooLarge;
                (answers, takes)
            }
            Outcome::InDoubt => (self.find_out(plan, parts, jobs), None),
        };
        Attempted {
            answers,
            takes,
            refusals,
            lasted,
        }
    }

    fn make(
        &mut self,
        plan: &CommitPlan,
        parts: &[Part<'_>],
        writes: &mut Writes,
        refusals: &mut Vec<Refusal>,
    ) -> Outcome {
        let all = |answer: CommitAnswer| Outcome::Aborted(vec![answer; parts.len()]);
        if let Err(error) = self.make_ready() {
            return all(self.judge(&error));
        }
        let planned = parts.iter().map(|part| &plan.partitions[part.index]);
        let owned = Arc::clone(&self.composer.owned);
        let member = match self.group.member_for(|| owned.holds_all(planned)) {
            Ok(member) => member,
            Err(why) => {
                refused("not_sent");
                self.state.failure = why.error();
                return all(judge_not_sent(&why));
            }
        };
        let begun = match self.producers.current() {
            Ok(producer) => producer.begin(),
            Err(error) => Err(StepError::client("begin", error)),
        };
        if let Err(error) = begun {
            self.give_up_producer();
            return all(self.judge(&error));
        }
        self.state.begun_at = Some(Instant::now());
        if let Err(answer) = self.write_all(writes, refusals) {
            return all(answer);
        }
        let offsets: Vec<CommitOffset<'_>> = parts.iter().map(|part| part.offset.clone()).collect();
        let timeout = self.offsets_timeout();
        let sent = match self.producers.current() {
            Ok(producer) => producer.send_offsets(&offsets, &self.group, member, timeout),
            Err(error) => Err(StepError::client("offsets", error)),
        };
        if let Err(error) = &sent {
            self.end_refused(&sent);
            return self.judge_offsets(error, plan, parts);
        }
        self.tell_letters(writes);
        self.commit()
    }

    /// Writes all messages. If one is not written, aborts the transaction and returns the answer for its partitions.
    fn write_all(
        &mut self,
        writes: &mut Writes,
        refusals: &mut Vec<Refusal>,
    ) -> Result<(), CommitAnswer> {
        let writing = self.write(writes);
        if let Some((_, failure)) = writing.refused.first() {
            self.state.failure = Some(failure.error.clone());
            self.abort();
            refusals.extend(self.mark_refused(writes, writing.first, writing.refused));
            refused("outputs");
            return Err(CommitAnswer::Repeat);
        }
        // Checked last: after a refusal the other messages are discarded, and no record is to blame for that.
        let Some(error) = writing.broken else {
            return Ok(());
        };
        self.abort();
        if error.is_message_timeout() {
            let alone = self.too_slow_alone(writes, writing.first, &error);
            let alone = alone.into_iter().collect();
            refusals.extend(self.mark_refused(writes, writing.first, alone));
        }
        Err(self.judge(&StepError::client("outputs", error)))
    }

    fn commit(&mut self) -> Outcome {
        let committed = match self.producers.current() {
            Ok(producer) => producer.commit(self.timeout),
            Err(error) => Err(StepError::client("commit", error)),
        };
        match committed {
            Ok(()) => Outcome::Committed,
            Err(error) => {
                tracing::warn!(
                    %error,
                    runbook = runbook::A_TRANSACTION_FAILS,
                    "the commit of a transaction has no definite answer: checking the group's committed offsets"
                );
                self.state.failure = Some(error.error);
                Outcome::InDoubt
            }
        }
    }

    /// Returns half of a transaction's time at most, so that the other half is left for its end.
    pub(super) fn offsets_timeout(&self) -> Duration {
        self.timeout.min(self.transaction_timeout / 2)
    }

    /// Keeps the reason why these partitions are not committed, for the status.
    pub(super) fn note_failure(
        &self,
        plan: &CommitPlan,
        parts: &[Part<'_>],
        error: Option<ClientError>,
    ) {
        for part in parts.iter().map(|part| &plan.partitions[part.index]) {
            let owned = &self.composer.owned;
            owned.note_refusal(part.slot, part.epoch, error.clone());
        }
    }
}
