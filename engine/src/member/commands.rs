//! Executes the core's commands. This is the engine's only match on them.

use keyway_core::{
    Command, CommitFinished, CommitOverflow, CommitPlan, DeadLetter, PartitionSlot, RouteId,
    Sending, Staged, Timestamp, Transaction, WorkerIndex,
};

use super::context::warn_on_error;
use super::{Member, health, records};
use crate::api::errors::stop::StopReason;
use crate::api::record::Message;
use crate::cluster::Cluster;
use crate::cluster::causal_header::Stamp;
use crate::cluster::metadata::encoder::MapEncoding;
use crate::kafka::TopicPartition;

/// Commands that are batched and executed after all others.
#[derive(Default)]
struct BatchedCommands {
    pause: Vec<TopicPartition>,
    resume: Vec<TopicPartition>,
    reclaim: Vec<(RouteId, WorkerIndex)>,
}

impl BatchedCommands {
    /// Pauses a partition, overriding an earlier command to resume it.
    fn pause(&mut self, partition: &TopicPartition) {
        self.resume.retain(|resumed| resumed != partition);
        self.pause.push(partition.clone());
    }

    /// Resumes a partition, overriding an earlier command to pause it.
    fn resume(&mut self, partition: &TopicPartition) {
        self.pause.retain(|paused| paused != partition);
        self.resume.push(partition.clone());
    }
}

impl<C: Cluster> Member<C> {
    /// Executes the core's pending commands in order.
    pub(super) fn execute_commands(&mut self, now: Timestamp) {
        records::notify_causal_holds(&mut self.core, &self.cx);
        health::log_crash_events(&mut self.core, &mut self.cx);
        let mut batched = BatchedCommands::default();
        while let Some(command) = self.core.next_command() {
            match command {
                Command::Dispatch {
                    route,
                    worker,
                    work,
                } => {
                    if let Some(spent) = self.records.pool_mut(route).dispatch(worker, work) {
                        self.core.recycle(spent);
                    }
                }
                Command::Reopen {
                    route,
                    worker,
                    lane,
                } => self.records.pool_mut(route).reopen(worker, lane),
                Command::TakeBack { route, worker } => batched.reclaim.push((route, worker)),
                Command::Retire { route, worker } => self.records.pool_mut(route).retire(worker),
                Command::Commit(plan) => {
                    self.partitions.on_commit_sent(now);
                    let encoding = self.map_encoding(&plan);
                    self.writes
                        .commit(&self.core, &mut self.cluster, &self.cx, plan, encoding);
                }
                Command::Transact(transaction) => self.start_transaction(transaction, now),
                Command::Pause(slot) => batched.pause(self.on_fetch_change(slot, true)),
                Command::Resume(slot) => batched.resume(self.on_fetch_change(slot, false)),
                Command::Stop(cause) => {
                    let reason = self.cx.slots.stop_reason(cause);
                    self.stop_with(self.cx.shared.output_topics().classify_stop(reason), now);
                }
                Command::Circuit { route, state } => {
                    self.health
                        .on_circuit_change(&mut self.cx, &self.writes, route, state, now);
                }
                Command::OnHold { at, without_topic } => {
                    records::log_on_hold(&self.cx, &at, self.core.failed_key(&at), without_topic);
                }
                Command::PassedOver { at, payload } => {
                    records::report_skipped(&self.cx, &at, payload);
                }
                Command::Send(sending) => self.send_outputs(sending, now),
                Command::WriteDeadLetter(letter) => self.write_dead_letter(letter, now),
                Command::StateLost {
                    slot,
                    offset,
                    fault,
                } => {
                    if let Some(reason) =
                        records::rider_update_error(self.cx.slots.partition(slot), offset, fault)
                    {
                        self.stop_without_commit(reason, now);
                    }
                }
            }
        }
        if let Some(CommitOverflow { slot, chars, limit }) = self.core.take_commit_overflow() {
            let partition = self.cx.slots.partition(slot).clone();
            self.stop_with(
                StopReason::CommitTooLarge {
                    partition,
                    chars,
                    limit,
                },
                now,
            );
        }
        if let Some(plan) = self.core.next_keep_alive() {
            self.partitions
                .send_keep_alive(&mut self.cluster, &self.cx, plan, now);
        }
        self.partitions
            .begin_barriers(&mut self.core, &mut self.cluster, &self.cx, now);
        self.records.flush_pools(&self.core);
        self.writes.flush(&mut self.cluster);
        if let Some(stream) = &mut self.ordered_stream {
            stream.flush();
        }
        self.execute_batched(batched, now);
    }

    /// Records that the core pauses or resumes a partition, and returns that partition.
    fn on_fetch_change(&mut self, slot: PartitionSlot, is_paused: bool) -> &TopicPartition {
        if let Some(stream) = &mut self.ordered_stream {
            stream.set_paused(&self.cx, slot, is_paused);
        }
        self.cx.slots.partition(slot)
    }

    fn execute_batched(&mut self, commands: BatchedCommands, now: Timestamp) {
        let BatchedCommands {
            pause,
            resume,
            reclaim,
        } = commands;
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
        if let Some(stream) = &mut self.ordered_stream {
            return stream.send(&mut self.core, &self.cx, sending, now);
        }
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
        let stamp = match transaction.staged.iter().flatten().any(Staged::has_writes) {
            true => self.causal_stamp(now),
            false => Some(None),
        };
        let Some(stamp) = stamp else {
            self.core.nothing_may_be_written();
            return self.abort_transaction(transaction, now);
        };
        match self
            .writes
            .add_hook_outputs(&self.core, &self.cx, &transaction)
        {
            Ok(true) => {
                self.partitions.on_commit_sent(now);
                let encoding = self.map_encoding(&transaction.plan);
                self.writes.commit_transaction(
                    &self.core,
                    &mut self.cluster,
                    &self.cx,
                    transaction,
                    stamp,
                    encoding,
                );
            }
            Ok(false) => self.abort_transaction(transaction, now),
            Err(reason) => {
                match reason {
                    StopReason::KeylessQuery { .. } => self.core.end_commits(),
                    _ => self.core.nothing_may_be_written(),
                }
                self.stop_with(reason, now);
                self.abort_transaction(transaction, now);
            }
        }
    }

    /// Returns what the plan's offset metadata needs beside the plan.
    fn map_encoding(&mut self, plan: &CommitPlan) -> MapEncoding {
        let (core, parts) = (&self.core, || plan.partitions.iter());
        MapEncoding {
            with_key_offsets: parts()
                .filter_map(|part| Some((part.slot, core.planned_progress(part)?.clone())))
                .collect(),
            beside_shards: parts()
                .filter_map(|part| Some((part.slot, core.planned_beside_gate(part)?.clone())))
                .collect(),
            ledgers: parts()
                .filter_map(|part| Some((part.slot, core.planned_ledger(part)?.clone())))
                .collect(),
            descriptors: self.partitions.descriptors(plan),
            timestamps: self.records.timestamps_at(plan),
            ..core.map_format().into()
        }
    }

    /// Reports a transaction to the core as aborted, without writing any of it.
    fn abort_transaction(&mut self, transaction: Transaction<Message>, now: Timestamp) {
        let Transaction { plan, staged } = transaction;
        self.core
            .transaction_finished(&CommitFinished::aborted(&plan), staged, now);
        self.partitions
            .request_deferred_restores(&self.core, &mut self.cluster);
    }

    /// Reclaims the records that are queued behind slow attempts.
    pub(super) fn reclaim_from_slow_workers(&mut self, now: Timestamp) {
        if !self.records.check_workers_if_due(now) {
            return;
        }
        while let Some((route, worker)) = self.records.next_slow_worker(&self.core, now) {
            self.reclaim_queued(route, worker, now);
        }
    }

    /// Takes back the queued records of all workers, so that a revoked partition's records don't wait behind other
    /// partitions' records.
    pub(super) fn reclaim_all_queued(&mut self, now: Timestamp) {
        for route in self.records.routes() {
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
        self.records
            .reclaim_queued(&mut self.core, route, worker, now);
        // Finished records free capacity at the worker, so the core may dispatch more records to it. If the worker is
        // still slow, the next check reclaims those too.
        let now = self.drain_reports();
        self.execute_commands(now);
    }
}
