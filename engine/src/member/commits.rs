//! Commits: plans on their way to the thread that sends them, their answers, and who waits for these.

use std::collections::HashMap;

use crossbeam_channel::Sender;
use keyway_core::{
    Carried, CommitAnswer, CommitFinished, CommitMark, CommitPlan, CommitReason, PartitionAnswer,
    PartitionSlot, Staged, Timestamp, Transaction,
};
use keyway_offsets::Offset;

use super::Member;
use crate::cluster::Cluster;
use crate::jobs::commits::{CommitJob, Refusal, Speed, Transacted, TransactionJob};
use crate::kafka::{OutputEnds, TopicPartition};
use crate::metrics;
use crate::record::Message;
use crate::stop::CommitError;

/// Somebody who waits for a commit of everything that was complete at the call.
pub(super) struct CommitWaiter {
    mark: CommitMark,
    deadline: Timestamp,
    reply: Sender<Result<(), CommitError>>,
}

impl<C: Cluster> Member<C> {
    fn names(&self, plan: &CommitPlan) -> Vec<TopicPartition> {
        let parts = plan.partitions.iter();
        parts
            .map(|part| self.slots.partition(part.slot).clone())
            .collect()
    }

    pub(super) fn commit(&mut self, plan: CommitPlan) {
        self.begin_commit_span(&plan);
        let names = self.names(&plan);
        self.keep_maps(&plan);
        self.cluster.commit(CommitJob { plan, names });
    }

    pub(super) fn transact(&mut self, transaction: Transaction<Message>, now: Timestamp) {
        let writes = |staged: &Staged<Message>| !matches!(staged.carried, Carried::Nothing);
        let stamp = match transaction.staged.iter().flatten().any(writes) {
            true => self.stamp(now),
            false => Some(None),
        };
        let Some(stamp) = stamp else {
            self.core.nothing_may_be_written();
            return self.give_back_transaction(transaction, now);
        };
        if !self.add_outputs(&transaction, now) {
            return self.give_back_transaction(transaction, now);
        }
        self.keep_maps(&transaction.plan);
        let parts = transaction.plan.partitions.iter();
        let letters = parts.map(|part| self.slots.dead_letters(part.slot));
        let job = TransactionJob {
            names: self.names(&transaction.plan),
            letters: letters.collect(),
            origin: self.origin(),
            stamp,
            transaction,
        };
        self.begin_commit_span(&job.transaction.plan);
        self.cluster.transact(job);
    }

    /// Gives a transaction back to the core as an aborted one, since nothing of it may be written.
    fn give_back_transaction(&mut self, transaction: Transaction<Message>, now: Timestamp) {
        let Transaction { plan, staged } = transaction;
        let finished = CommitFinished::aborted(&plan);
        self.core.transaction_finished(&finished, staged, now);
        self.ask_for_late();
    }

    pub(super) fn committed(&mut self, finished: &CommitFinished, now: Timestamp) {
        self.end_commit_span(finished, &[]);
        self.note_stored(finished);
        self.tell_stored(finished, &OutputEnds::new());
        self.core.commit_finished(finished, now);
        self.ask_for_late();
    }

    pub(super) fn transacted(&mut self, transacted: Transacted, now: Timestamp) {
        let Transacted {
            finished,
            mut staged,
            ends,
            refusals,
            healed,
            speed,
        } = transacted;
        self.end_commit_span(&finished, &staged);
        self.note_stored(&finished);
        self.tell_stored(&finished, &ends);
        self.remove_added(&finished, &mut staged);
        for topic in healed {
            self.state.send_errors.remove(&topic);
        }
        let keys = match refusals.is_empty() {
            true => HashMap::new(),
            false => self.refused_keys(&staged),
        };
        for refusal in refusals {
            let Refusal {
                at,
                is_letter,
                failure,
            } = refusal;
            let key = keys.get(&(at.slot, at.offset)).cloned();
            match is_letter {
                true => self.note_letter_error(&at, key, &failure.topic, failure.error, now),
                false => self.note_send_error(&at, key, failure, now),
            }
        }
        for (answer, staged) in finished.partitions.iter().zip(&staged) {
            if answer.answer == CommitAnswer::Stored {
                self.note_letters(staged, now);
            }
        }
        match speed {
            Speed::TooSlow => self.core.transaction_was_slow(&staged),
            Speed::Usual => {}
            Speed::Quick => self.core.transaction_was_quick(),
        }
        self.core.transaction_finished(&finished, staged, now);
        self.ask_for_late();
    }

    /// Returns the keys of the records that a transaction has refused, if keys are shown.
    fn refused_keys(
        &self,
        staged: &[Vec<Staged<Message>>],
    ) -> HashMap<(PartitionSlot, Offset), String> {
        let refused = staged.iter().flatten().filter(|staged| staged.refused);
        let keys = refused.filter_map(|Staged { at, carried, .. }| match carried {
            Carried::Nothing => None,
            Carried::Outputs(payload) | Carried::Letter { payload, .. } => {
                Some(((at.slot, at.offset), payload.logged_key(&self.shared)?))
            }
        });
        keys.collect()
    }

    fn note_letters(&mut self, staged: &[Staged<Message>], now: Timestamp) {
        for staged in staged {
            if let Carried::Letter { payload, .. } = &staged.carried {
                self.note_letter(&staged.at, payload.logged_key(&self.shared), now);
            }
        }
    }

    fn note_stored(&mut self, finished: &CommitFinished) {
        let stored = |part: &PartitionAnswer| part.answer == CommitAnswer::Stored;
        if finished.partitions.iter().any(stored) {
            self.state.denials.stored();
        }
        let is_sent = |part: &PartitionAnswer| part.answer != CommitAnswer::Unchanged;
        if finished.partitions.iter().any(is_sent) {
            metrics::sample(metrics::COMMIT_DURATION, finished.took.as_secs_f64());
        }
        tracing::trace!(plan = finished.plan.0, took = ?finished.took, "commit answered");
    }

    /// Commits now, and answers when everything that is complete at this moment is committed.
    pub(super) fn request_commit(
        &mut self,
        deadline: Timestamp,
        reply: Sender<Result<(), CommitError>>,
        now: Timestamp,
    ) {
        // Records that a handler has finished count, even if the worker has not reported them yet.
        self.take_all_back(now);
        let now = self.take_reports();
        let mark = self.core.mark();
        self.core.commit_now(CommitReason::Requested, None, now);
        self.state.commit_waiters.push(CommitWaiter {
            mark,
            deadline,
            reply,
        });
    }

    pub(super) fn answer_commit_waiters(&mut self, now: Timestamp) {
        let core = &self.core;
        self.state.commit_waiters.retain(|waiter| {
            let answer = if core.is_stored(&waiter.mark) {
                Ok(())
            } else if now >= waiter.deadline {
                Err(CommitError::TimedOut)
            } else {
                return true;
            };
            // The caller may have gone.
            let _ = waiter.reply.send(answer);
            false
        });
        if !self.state.commit_waiters.is_empty() {
            self.core.commit_now(CommitReason::Requested, None, now);
            self.carry_out(now);
        }
    }
}
