//! Passes commits and transactions to the cluster, handles their responses, and replies to callers that wait for a commit.

use std::collections::HashMap;

use crossbeam_channel::Sender;
use keyway_core::{
    Carried, CommitFinished, CommitMark, CommitPlan, PartitionSlot, Staged, Timestamp, Transaction,
};
use keyway_offsets::Offset;

use super::Writes;
use super::commit_hooks::stored_records;
use crate::api::errors::stop::{CommitError, StopReason};
use crate::api::record::Message;
use crate::cluster::Cluster;
use crate::cluster::causal_header::Stamp;
use crate::cluster::jobs::commits::{CommitJob, RejectedRecord, Transacted, TransactionJob};
use crate::cluster::metadata::encoder::MapEncoding;
use crate::kafka::{OutputEnds, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;

/// A caller that waits until every record that was complete at the time of its call is committed.
pub(super) struct CommitWaiter {
    mark: CommitMark,
    deadline: Timestamp,
    reply: Sender<Result<(), CommitError>>,
}

impl Writes {
    pub(crate) fn commit(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        plan: CommitPlan,
        encoding: MapEncoding,
    ) {
        self.begin_commit_span(cx, &plan);
        self.commit_hooks.keep_maps(cx, &plan);
        cluster.commit(CommitJob {
            names: plan_partitions(cx, &plan),
            encoding,
            plan,
        });
    }

    /// Adds the outputs of the `commit_outputs` hook to a transaction. Returns false if the transaction has to be aborted,
    /// because one of its assignments has ended.
    ///
    /// # Errors
    /// If the hook fails or panics, or its outputs would form a loop.
    pub(crate) fn add_hook_outputs(
        &mut self,
        cx: &Context,
        plan: &CommitPlan,
        staged: &[Vec<Staged<Message>>],
    ) -> Result<bool, StopReason> {
        self.commit_hooks.add_outputs(cx, plan, staged)
    }

    pub(crate) fn commit_transaction(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        transaction: Transaction<Message>,
        stamp: Stamp,
        encoding: MapEncoding,
    ) {
        self.commit_hooks.keep_maps(cx, &transaction.plan);
        let parts = transaction.plan.partitions.iter();
        let dead_letter_topics = parts.map(|part| cx.slots.dead_letters(part.slot));
        let job = TransactionJob {
            names: plan_partitions(cx, &transaction.plan),
            encoding,
            letters: dead_letter_topics.collect(),
            origin: self.origin(cluster),
            stamp,
            keeps_staging_order: self.keeps_staging_order,
            transaction,
        };
        self.begin_commit_span(cx, &job.transaction.plan);
        cluster.transact(job);
    }

    fn begin_commit_span(&mut self, cx: &Context, plan: &CommitPlan) {
        let tracer = cx.shared.tracer();
        self.commit_span = tracer.map(|tracer| tracer.commit(plan.partitions.len()));
    }

    /// Ends the trace spans of a commit and of the outputs that it stored. The output spans of an aborted transaction
    /// stay open for the next transaction.
    pub(crate) fn end_commit_span(
        &mut self,
        cx: &Context,
        finished: &CommitFinished,
        staged: &[Vec<Staged<Message>>],
    ) {
        let Some(span) = self.commit_span.take() else {
            return;
        };
        span.end_commit(finished);
        for staged in stored_records(finished, staged) {
            if let Carried::Outputs(message) = &staged.carried {
                message.end_sends(None, &cx.shared);
            }
        }
    }

    /// Notifies the observer of the partitions that a commit has stored, if they are still assigned.
    pub(crate) fn notify_stored(
        &mut self,
        cx: &Context,
        finished: &CommitFinished,
        ends: &OutputEnds,
    ) {
        self.commit_hooks.notify_stored(cx, finished, ends);
    }

    /// Removes the hook's outputs from a finished transaction, and logs its rejected messages and written dead letters.
    pub(crate) fn on_transaction_finished(
        &mut self,
        cx: &Context,
        response: &mut Transacted,
        now: Timestamp,
    ) {
        self.commit_hooks
            .remove_outputs(&response.end.finished, &mut response.end.staged);
        self.output_errors.clear_topics(&response.recovered);
        let keys = if response.rejections.is_empty() {
            HashMap::new()
        } else {
            rejected_keys(cx, &response.end.staged)
        };
        for RejectedRecord {
            at,
            is_dead_letter,
            failure,
        } in response.rejections.drain(..)
        {
            let key = keys.get(&(at.slot, at.offset)).map(String::as_str);
            if is_dead_letter {
                self.dead_letter_errors.on_write_error(
                    cx,
                    &at,
                    key,
                    &failure.topic,
                    failure.error,
                    now,
                );
            } else {
                self.output_errors.on_rejected(cx, &at, key, failure, now);
            }
        }
        for staged in stored_records(&response.end.finished, &response.end.staged) {
            self.output_errors.on_committed(&staged.at);
            if let Carried::Letter { payload, .. } = &staged.carried {
                self.record_dead_letter_cause(cx, &staged.at, payload);
                let key = payload.logged_key(&cx.shared);
                self.dead_letter_errors
                    .on_written(cx, &staged.at, key.as_deref(), now);
            }
        }
    }

    pub(crate) fn add_commit_waiter(
        &mut self,
        mark: CommitMark,
        deadline: Timestamp,
        reply: Sender<Result<(), CommitError>>,
    ) {
        self.commit_waiters.push(CommitWaiter {
            mark,
            deadline,
            reply,
        });
    }

    pub(crate) fn has_commit_waiters(&self) -> bool {
        !self.commit_waiters.is_empty()
    }

    /// Replies to the waiters whose records are committed, or whose deadline has passed.
    pub(crate) fn resolve_commit_waiters(&mut self, core: &EngineCore, now: Timestamp) {
        self.commit_waiters.retain(|waiter| {
            let result = if core.is_stored(&waiter.mark) {
                Ok(())
            } else if now >= waiter.deadline {
                Err(CommitError::TimedOut)
            } else {
                return true;
            };
            // The caller may have stopped waiting.
            let _ = waiter.reply.send(result);
            false
        });
    }
}

fn plan_partitions(cx: &Context, plan: &CommitPlan) -> Vec<TopicPartition> {
    let parts = plan.partitions.iter();
    parts
        .map(|part| cx.slots.partition(part.slot).clone())
        .collect()
}

/// Returns the keys of the records whose messages were rejected in a transaction, if key logging is enabled.
fn rejected_keys(
    cx: &Context,
    staged: &[Vec<Staged<Message>>],
) -> HashMap<(PartitionSlot, Offset), String> {
    let rejected = staged.iter().flatten().filter(|staged| staged.refused);
    let keys = rejected.filter_map(|Staged { at, carried, .. }| match carried {
        Carried::Nothing => None,
        Carried::Outputs(payload) | Carried::Letter { payload, .. } => {
            Some(((at.slot, at.offset), payload.logged_key(&cx.shared)?))
        }
    });
    keys.collect()
}
