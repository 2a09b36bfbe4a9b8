//! Executes the core's actions. This is the engine's only match on them.

use keyway_core::{
    Action, CommitPlan, DeadLetter, PartitionSlot, RouteId, Sending, Staged, Timestamp,
    Transaction, TransactionEnd, WorkerIndex,
};
use keyway_rider::descriptor::StateDescriptor;

use super::causal::Causal;
use super::context::warn_on_error;
use super::{Member, handlers, health, records};
use crate::api::errors::stop::StopReason;
use crate::api::record::Message;
use crate::cluster::Cluster;
use crate::cluster::causal_header::Stamp;
use crate::cluster::metadata::encoder::{MapEncoding, Trim};
use crate::cluster::notify::notify_done;
use crate::kafka::TopicPartition;

/// Actions that are batched and executed after all others.
#[derive(Default)]
struct BatchedActions {
    pause: Vec<TopicPartition>,
    resume: Vec<TopicPartition>,
    reclaim: Vec<(RouteId, WorkerIndex)>,
}

impl BatchedActions {
    /// Pauses a partition, overriding an earlier action to resume it.
    fn pause(&mut self, partition: &TopicPartition) {
        self.resume.retain(|resumed| resumed != partition);
        self.pause.push(partition.clone());
    }

    /// Resumes a partition, overriding an earlier action to pause it.
    fn resume(&mut self, partition: &TopicPartition) {
        self.pause.retain(|paused| paused != partition);
        self.resume.push(partition.clone());
    }
}

impl<C: Cluster> Member<C> {
    /// Executes the core's pending actions: in order, except for the [batched](BatchedActions) ones.
    pub(super) fn execute_actions(&mut self, now: Timestamp) {
        records::notify_causal_holds(&mut self.core, &self.cx);
        let mut batched = BatchedActions::default();
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Dispatch(route, worker, work) => {
                    if let Some(spent) = self.handlers.pool_mut(route).dispatch(worker, work) {
                        self.core.recycle(spent);
                    }
                }
                Action::Reopen(route, worker, lane) => {
                    self.handlers.pool_mut(route).reopen(worker, lane);
                }
                Action::TakeBack(route, worker) => batched.reclaim.push((route, worker)),
                Action::Retire(route, worker) => self.handlers.pool_mut(route).retire(worker),
                Action::Commit(plan) => {
                    self.on_commit_sent(now);
                    let encoding = self.encoding_of(&plan);
                    self.writes
                        .commit(&mut self.cluster, &self.cx, *plan, encoding);
                }
                Action::Transact(transaction) => self.start_transaction(*transaction, now),
                Action::KeepAlive(plan) => {
                    let topic_id = |partition: &_| self.topics.ids().id_of(partition);
                    self.membership.send_keep_alive(
                        &mut self.cluster,
                        &self.cx,
                        plan,
                        topic_id,
                        now,
                    );
                }
                Action::BeginBarrier { topic } => {
                    self.stages
                        .begin_barrier(&mut self.cluster, &self.cx, topic, now);
                }
                Action::MergeTimedOut(place) => {
                    self.stages.report_merge_timeout(&mut self.cx, place);
                }
                Action::Crash(event) => health::log_crash_event(&self.core, &mut self.cx, event),
                Action::Pause(slot) => batched.pause(self.on_fetch_change(slot, true)),
                Action::Resume(slot) => batched.resume(self.on_fetch_change(slot, false)),
                Action::Stop(cause) => {
                    let reason = self.cx.slots.stop_reason(cause);
                    self.stop_with(self.cx.shared.output_topics().classify_stop(reason), now);
                }
                Action::Circuit(route, state) => {
                    self.health
                        .on_circuit_change(&mut self.cx, &self.writes, route, state, now);
                }
                Action::OnHold { at, without_topic } => {
                    handlers::log_on_hold(&self.cx, &at, self.core.failed_key(&at), without_topic);
                }
                Action::Skipped(at, payload) => {
                    handlers::report_skipped(&self.cx, &at, payload);
                }
                Action::Completed {
                    at,
                    payload,
                    is_skipped,
                } => {
                    notify_done(
                        self.cx.observer(),
                        &at,
                        payload,
                        is_skipped,
                        &self.cx.shared,
                    );
                }
                Action::Send(sending) => self.send_outputs(sending, now),
                Action::Stream(sending) => {
                    self.writes
                        .stream_record(&mut self.core, &self.cx, sending, now);
                }
                Action::WriteDeadLetter(letter) => self.write_dead_letter(letter, now),
                Action::StateLost(slot, offset, fault) => {
                    if let Some(reason) =
                        handlers::rider_update_error(self.cx.slots.partition(slot), offset, fault)
                    {
                        self.stop_without_commit(reason, now);
                    }
                }
            }
        }
        self.handlers.flush_pools(&self.core);
        self.writes.flush(&mut self.cluster);
        self.execute_batched(batched, now);
    }

    /// Records that the core pauses or resumes a partition, and returns that partition.
    fn on_fetch_change(&mut self, slot: PartitionSlot, is_paused: bool) -> &TopicPartition {
        self.writes.on_fetch_change(&self.cx, slot, is_paused);
        self.cx.slots.partition(slot)
    }

    fn execute_batched(&mut self, actions: BatchedActions, now: Timestamp) {
        let BatchedActions {
            pause,
            resume,
            reclaim,
        } = actions;
        if !pause.is_empty() {
            tracing::debug!(partitions = ?pause, "the buffers are full: pausing fetches");
            warn_on_error(self.cluster.pause(&pause));
        }
        // A member that is shutting down fetches nothing.
        if !resume.is_empty() && !self.shutdown.is_in_progress() {
            tracing::debug!(partitions = ?resume, "the buffers have capacity again: resuming fetches");
            warn_on_error(self.cluster.resume(&resume));
        }
        for (route, worker) in reclaim {
            self.reclaim_queued(route, worker, now);
        }
    }

    /// Returns the causal header (stamp) for a message that is sent now, or `Some(None)` without causal delivery. If
    /// the causal gate forbids sending, stops the engine and returns `None`.
    fn causal_stamp(&mut self, now: Timestamp) -> Option<Stamp> {
        let Some(gate) = self.core.gate_mut().as_causal_mut() else {
            return Some(None);
        };
        match gate.stamp() {
            Ok(stamp) => Some(Some(stamp)),
            Err(error) => {
                self.stop_with(StopReason::SendingRefused(error), now);
                None
            }
        }
    }

    fn send_outputs(&mut self, sending: Sending<Message>, now: Timestamp) {
        let Some(sending) = self
            .writes
            .admit_outputs(&mut self.core, &self.cx, sending, now)
        else {
            return;
        };
        let Some(stamp) = self.causal_stamp(now) else {
            drop(sending.payload.take_outputs());
            return self.core.outputs_not_sent(sending, now);
        };
        self.writes.queue_outputs(sending, stamp);
    }

    fn write_dead_letter(&mut self, letter: DeadLetter<Message>, now: Timestamp) {
        let Some(topic) = self.writes.admit_dead_letter(&self.cx, &letter) else {
            return;
        };
        match self.causal_stamp(now) {
            Some(stamp) => self
                .writes
                .queue_dead_letter(&self.cluster, letter, topic, stamp),
            None => self.core.dead_letter_failed(letter, now),
        }
    }

    fn start_transaction(&mut self, transaction: Transaction<Message>, now: Timestamp) {
        let Transaction { plan, staged } = &transaction;
        let stamp = if staged.iter().flatten().any(Staged::has_writes) {
            self.causal_stamp(now)
        } else {
            Some(None)
        };
        let Some(stamp) = stamp else {
            self.core.disable_writes();
            return self.abort_transaction(transaction, now);
        };
        match self.writes.add_hook_outputs(&self.cx, plan, staged) {
            Ok(true) => {
                self.on_commit_sent(now);
                let encoding = self.encoding_of(plan);
                self.writes.commit_transaction(
                    &mut self.cluster,
                    &self.cx,
                    transaction,
                    stamp,
                    encoding,
                );
            }
            Ok(false) => self.abort_transaction(transaction, now),
            Err(reason) => {
                self.core.disable_writes();
                self.stop_with(reason, now);
                self.abort_transaction(transaction, now);
            }
        }
    }

    fn on_commit_sent(&mut self, now: Timestamp) {
        self.membership.on_commit_sent(now);
        if let Some(causal) = &mut self.causal {
            causal.on_commit_sent(now);
        }
    }

    /// Returns what the plan's offset metadata needs beside the plan.
    fn encoding_of(&mut self, plan: &CommitPlan) -> MapEncoding {
        let gated = self.causal.as_mut().map(Causal::plan_topic_lists);
        let descriptors = plan.partitions.iter().map(|part| {
            let gated = gated.as_ref().and_then(|gated| gated(part.slot));
            let fold = self.stages.fold(part.slot);
            (part.slot, StateDescriptor { gated, fold })
        });
        let descriptors = descriptors.filter(|(_, it)| *it != StateDescriptor::default());
        let slots = plan.partitions.iter().map(|part| part.slot);
        MapEncoding {
            descriptors: descriptors.collect(),
            pruned_ranges: self.cx.shared.pruned_ranges().sections(slots),
            timestamps: self.records.timestamps_at(plan),
            trim: Trim::Nothing,
        }
    }

    /// Reports a transaction to the core as aborted, without writing any of it.
    fn abort_transaction(&mut self, transaction: Transaction<Message>, now: Timestamp) {
        let Transaction { plan, staged } = transaction;
        self.core
            .transaction_ended(&mut TransactionEnd::aborted(&plan, staged), now);
        self.request_deferred_restores();
    }

    /// Reclaims the records that are queued behind slow attempts.
    pub(super) fn reclaim_from_slow_workers(&mut self, now: Timestamp) {
        if !self.handlers.check_workers_if_due(now) {
            return;
        }
        while let Some((route, worker)) = self.handlers.next_slow_worker(&self.core, now) {
            self.reclaim_queued(route, worker, now);
        }
    }

    /// Takes back the queued records of all workers, so that a revoked partition's records don't wait behind other
    /// partitions' records.
    pub(super) fn reclaim_all_queued(&mut self, now: Timestamp) {
        for route in self.handlers.routes() {
            for worker in (0..self.core.workers(route)).map(WorkerIndex) {
                if self.core.holds_more_than_one(route, worker) {
                    self.reclaim_queued(route, worker, now);
                }
            }
        }
    }

    /// Reclaims the records that a worker has not started.
    ///
    /// The core must get the reclaimed records before any pending results of that worker. If it got a result first, it
    /// would dispatch the rest of that record's lane to the worker, overtaking the reclaimed records.
    fn reclaim_queued(&mut self, route: RouteId, worker: WorkerIndex, now: Timestamp) {
        self.handlers
            .reclaim_queued(&mut self.core, route, worker, now);
        // Finished records free capacity at the worker, so the core may dispatch more records to it. If the worker is
        // still slow, the next check reclaims those too.
        let now = self.drain_reports();
        self.execute_actions(now);
    }
}
