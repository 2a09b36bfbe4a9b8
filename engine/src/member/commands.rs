//! Carries out the core's commands. This is the only match on them in the engine.

use keyway_core::{Command, RouteId, Task, Timestamp, WorkerIndex};

use super::{LOOK_AT_WORKERS, Member, log_refusal};
use crate::cluster::Cluster;
use crate::jobs::writer::Job;
use crate::kafka::TopicPartition;
use crate::record::Message;
use crate::workers::WorkerPool;

/// Work of the commands under way.
#[derive(Default)]
pub(super) struct Carrying {
    /// Outputs and dead letters, given to the cluster together.
    pub(super) writes: Vec<Job>,
    /// Reused from one worker to the next.
    taken_back: Vec<Task<Message>>,
    looked_at_workers: Timestamp,
}

/// Commands that are carried out together, after the others.
#[derive(Default)]
struct Together {
    pause: Vec<TopicPartition>,
    resume: Vec<TopicPartition>,
    take_back: Vec<(RouteId, WorkerIndex)>,
}

impl Together {
    /// Pauses a partition, in place of an earlier command to resume it.
    fn pause(&mut self, partition: &TopicPartition) {
        self.resume.retain(|resumed| resumed != partition);
        self.pause.push(partition.clone());
    }

    /// Resumes a partition, in place of an earlier command to pause it.
    fn resume(&mut self, partition: &TopicPartition) {
        self.pause.retain(|paused| paused != partition);
        self.resume.push(partition.clone());
    }
}

impl<C: Cluster> Member<C> {
    /// Carries out the core's commands, in their order.
    pub(super) fn carry_out(&mut self, now: Timestamp) {
        self.tell_of_waiting();
        let mut together = Together::default();
        while let Some(command) = self.core.next_command() {
            match command {
                Command::Dispatch {
                    route,
                    worker,
                    work,
                } => {
                    if let Some(spent) = self.pools[route.index()].dispatch(worker, work) {
                        self.core.recycle(spent);
                    }
                }
                Command::Reopen {
                    route,
                    worker,
                    lane,
                } => self.pools[route.index()].reopen(worker, lane),
                Command::TakeBack { route, worker } => together.take_back.push((route, worker)),
                Command::Retire { route, worker } => self.pools[route.index()].retire(worker),
                Command::Commit(plan) => self.commit(plan),
                Command::Transact(transaction) => self.transact(transaction, now),
                Command::Pause(slot) => together.pause(self.slots.partition(slot)),
                Command::Resume(slot) => together.resume(self.slots.partition(slot)),
                Command::Stop(cause) => {
                    let reason = self.slots.stop_reason(cause);
                    self.stop_because(self.shared.outlets().name(reason), now);
                }
                Command::Circuit { route, state } => {
                    self.slots.circuit_turned(route, state, now);
                    self.note_circuit(route, state);
                }
                Command::OnHold { at, without_topic } => {
                    let key = self.core.failed_key(&at);
                    self.slots.on_hold(&at, key, without_topic, &self.shared);
                }
                Command::PassedOver { at, payload } => {
                    let observer = self.observer.as_deref();
                    self.slots.passed_over(&at, payload, observer, &self.shared);
                }
                Command::Send(sending) => self.send_outputs(sending, now),
                Command::WriteDeadLetter(letter) => self.write_letter(letter, now),
                Command::StateLost {
                    slot,
                    offset,
                    fault,
                } => self.slots.state_lost(slot, offset, fault),
            }
        }
        self.pools.iter_mut().for_each(WorkerPool::flush);
        self.carry_out_together(together, now);
    }

    fn carry_out_together(&mut self, commands: Together, now: Timestamp) {
        let Together {
            pause,
            resume,
            take_back,
        } = commands;
        let writes = std::mem::take(&mut self.state.carrying.writes);
        if !writes.is_empty() {
            self.cluster.write(writes);
        }
        if !pause.is_empty() {
            tracing::debug!(partitions = ?pause, "the buffers are full: pausing fetches");
            log_refusal(self.cluster.pause(&pause));
        }
        // A stopping member fetches nothing.
        if !resume.is_empty() && !self.is_stopping() {
            tracing::debug!(partitions = ?resume, "there is room again: resuming fetches");
            log_refusal(self.cluster.resume(&resume));
        }
        for (route, worker) in take_back {
            self.take_back(route, worker, now);
        }
    }

    /// Takes back the records that are queued behind slow attempts.
    pub(super) fn free_queues(&mut self, now: Timestamp) {
        if now.since(self.state.carrying.looked_at_workers) < LOOK_AT_WORKERS {
            return;
        }
        self.state.carrying.looked_at_workers = now;
        self.pools.iter().for_each(WorkerPool::send_ended);
        while let Some((route, worker)) = self
            .core
            .next_laden(|route, worker| self.pools[route.index()].is_slow(worker, now))
        {
            self.take_back(route, worker, now);
        }
    }

    /// Takes back the records that a worker has not started.
    ///
    /// The core hears of them before it hears of results that came with them or lie in the channel. With a result first
    /// it would send the rest of that record's lane to the worker, past the records that are in this function's hands.
    fn take_back(&mut self, route: RouteId, worker: WorkerIndex, now: Timestamp) {
        let mut tasks = std::mem::take(&mut self.state.carrying.taken_back);
        self.pools[route.index()].take_back(worker, &mut tasks);
        self.core.taken_back(route, worker, &mut tasks, now);
        self.state.carrying.taken_back = tasks;
        // Finished records make room at the worker, for which the core may send more: that worker is looked at, and
        // taken back from, again.
        let now = self.take_reports();
        self.carry_out(now);
    }

    /// Takes back all queued records, so that those of a leaving partition do not wait behind the others.
    pub(super) fn take_all_back(&mut self, now: Timestamp) {
        for route in 0..self.pools.len() {
            let route = RouteId(route as u16);
            for worker in 0..self.core.workers(route) {
                let worker = WorkerIndex(worker);
                if self.core.holds_more_than_one(route, worker) {
                    self.take_back(route, worker, now);
                }
            }
        }
    }
}
