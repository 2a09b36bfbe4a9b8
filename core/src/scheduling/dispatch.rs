//! Dispatches records from ready lanes to workers.
//!
//! ```text
//!   first ready lane --(hole map, start limit and rate limit allow it)--> worker with capacity --> Command::Dispatch
//! ```
//!
//! Partitions are served round-robin, so that a hot one can't starve another.

use std::collections::VecDeque;

use super::admission::{Candidate, TurnLimits, blocker};
use super::lanes::{Blocker, LaneState, LaneTable, Waiting};
use super::queue::LaneQueue;
use super::rate_limit::{RateLimiter, Whose};
use super::route::Route;
use super::start_limit::StartLimit;
use crate::back_pressure::buffers::Buffers;
use crate::command::Command;
use crate::config::Shape;
use crate::failures::circuit::BreakerHandler;
use crate::failures::retry::Retries;
use crate::gate::Gate;
use crate::ids::{LaneIndex, PartitionSlot, RouteId, Timestamp, WorkerIndex};
use crate::mutant::{Mutant, mutated};
use crate::overload::shedding::Shed;
use crate::partition::Partition;
use crate::shared::leases::Leases;
use crate::stats::Stats;
use crate::work::{Task, TaskRef, Work};
use crate::writes::outputs::Outputs;

/// Handler that starts ready records. It checks every limit that can delay a record, so it borrows more of the core's
/// state than the other handlers.
pub(crate) struct Dispatcher<'a, P, G> {
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a mut [Route<P>],
    pub(crate) retries: &'a mut Retries,
    pub(crate) leases: &'a Leases,
    pub(crate) rate_limiter: &'a mut RateLimiter<P>,
    pub(crate) start_limit: &'a mut StartLimit,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) outputs: &'a mut Outputs,
    pub(crate) gate: &'a mut G,
    pub(crate) spare_vectors: &'a mut TaskVectors<P>,
    pub(crate) commands: &'a mut VecDeque<Command<P>>,
    pub(crate) stats: &'a Stats<P>,
    pub(crate) is_transactional: bool,
    /// The number of records that the causal gate blocks. Only [`Mutant::HeldTakesWorker`] reads it.
    pub(crate) records_awaiting_causes: usize,
}

impl<P, G: Gate<P>> Dispatcher<'_, P, G> {
    #[inline]
    pub(super) fn queue(&mut self) -> LaneQueue<'_, P> {
        LaneQueue {
            lanes: self.lanes,
            partitions: self.partitions,
            routes: self.routes,
            retries: self.retries,
            leases: self.leases,
        }
    }

    #[inline]
    fn breakers(&mut self) -> BreakerHandler<'_, P> {
        BreakerHandler {
            lanes: self.lanes,
            partitions: self.partitions,
            routes: self.routes,
            commands: self.commands,
        }
    }

    /// Returns true if new records of the route may bypass the ready queue, through [`Self::try_fast_path`].
    pub(crate) fn has_fast_path(&mut self, route: RouteId) -> bool {
        // When records have outputs, the output capacity is checked for each record.
        let has_capacity = !self.outputs.are_recently_produced() && self.outputs.have_capacity();
        let state = &self.routes[route.index()];
        state.config.batch.is_none()
            && state.is_pinned()
            && !state.is_sequential()
            && has_capacity
            && !self.leases.is_halted()
    }

    /// Fast path: dispatches a record without queuing it in the core, either behind its lane's records at their worker
    /// or as a new lane on a worker with capacity. If this returns true, the caller gives the task to the lane's
    /// worker.
    #[inline]
    pub(crate) fn try_fast_path(
        &mut self,
        route: RouteId,
        index: LaneIndex,
        task: &Task<P>,
    ) -> bool {
        if !self.admits_new(route, task.at) {
            return false;
        }
        let lane = self.lanes.get(index);
        let worker = if lane.in_flight > 0 {
            if !lane.may_append(task.at.epoch)
                || self.routes[route.index()].capacity(lane.worker) == 0
            {
                return false;
            }
            lane.worker
        } else {
            if !lane.waiting.is_empty() {
                return false;
            }
            let Some(worker) = self.routes[route.index()].choose_worker() else {
                return false;
            };
            worker
        };
        self.mark_in_flight(index, worker, &task.at);
        true
    }

    /// Dispatches ready records while the route's workers have capacity. Not for routes with batches.
    pub(crate) fn fill_workers(&mut self, route: RouteId, now: Timestamp) {
        match self.routes[route.index()].config.shape {
            Shape::Pinned { .. } if self.routes[route.index()].is_sequential() => {
                self.fill_sequentially(route, now);
            }
            Shape::Pinned { .. } => self.fill_pinned(route, now),
            Shape::Pool { .. } => self.fill_pool(route, now),
        }
    }

    fn fill_pinned(&mut self, route: RouteId, now: Timestamp) {
        while self.may_start_call(route) {
            if let Some(task) = self.pop_backlog(route) {
                match self.may_queue_outputs() && self.try_fast_path(route, task.at.lane, &task) {
                    true => {
                        self.routes[route.index()]
                            .assign(self.lanes.get(task.at.lane).worker, task);
                    }
                    false => self.queue().add_to_lane(task),
                }
                continue;
            }
            if self.peek_lane(route, now).is_none() {
                break;
            }
            let worker = match self.may_queue_outputs() {
                true => self.routes[route.index()].choose_worker(),
                false => self.routes[route.index()].idle_unless_queued(),
            };
            let Some(worker) = worker else {
                break;
            };
            let Some(index) = self.next_lane(route, now) else {
                break;
            };
            self.dispatch_lane(route, index, worker, now);
        }
    }

    /// Returns true if there is capacity for the outputs of more records than are at the workers.
    #[inline]
    pub(super) fn may_queue_outputs(&mut self) -> bool {
        self.outputs.allow_queueing(self.buffers.at_workers())
    }

    /// Returns true if a record that is in no lane yet may start without passing through the ready queue.
    #[inline]
    pub(super) fn admits_new(&mut self, route: RouteId, at: TaskRef) -> bool {
        let turn = TurnLimits {
            route: &self.routes[route.index()],
            start_limit: self.start_limit,
            rate_limiter: self.rate_limiter,
            stats: self.stats,
        };
        blocker(
            Candidate::New(at),
            &self.partitions[at.slot.index()],
            Some(turn),
        )
        .is_none()
    }

    /// Returns what blocks a lane's first record at its turn.
    #[inline]
    fn blocker_of(&mut self, index: LaneIndex, now: Timestamp) -> Option<Blocker> {
        let lane = self.lanes.get_mut(index);
        let partition = &self.partitions[lane.slot.index()];
        let turn = TurnLimits {
            route: &self.routes[partition.route.index()],
            start_limit: self.start_limit,
            rate_limiter: self.rate_limiter,
            stats: self.stats,
        };
        blocker(Candidate::Front(lane, now), partition, Some(turn))
    }

    /// Takes the oldest record of a backlog, if it is that record's turn and nothing blocks it.
    #[inline]
    pub(super) fn pop_backlog(&mut self, route: RouteId) -> Option<Task<P>> {
        let at = self.queue().peek_backlog(route)?;
        self.admits_new(route, at)
            .then(|| self.queue().pop_backlog(route))?
    }

    /// Dispatches more of a lane behind its in-flight records, where the route allows that.
    #[inline]
    pub(crate) fn continue_lane(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        let state = &self.routes[route.index()];
        let lane = self.lanes.get(index);
        let worker = lane.worker;
        if lane.failed && state.is_pinned() && mutated(Mutant::ReopenedTooEarly) {
            self.commands.push_back(Command::Reopen {
                route,
                worker,
                lane: index,
            });
        }
        let epoch = self.partitions[lane.slot.index()].epoch;
        if state.is_pinned()
            && state.config.batch.is_none()
            && !state.is_sequential()
            && lane.may_continue(epoch)
            && !lane.waiting.is_empty()
            && !self.leases.is_stopping()
            && self.routes[route.index()].may_continue_at(worker)
        {
            self.dispatch_lane(route, index, worker, now);
        }
    }

    /// Reopens a lane whose in-flight records have all returned.
    #[inline]
    pub(crate) fn reopen_lane(&mut self, route: RouteId, index: LaneIndex) {
        let lane = self.lanes.get_mut(index);
        // A worker stops running a lane after a failure, even a failure in a batch, so it needs a `Reopen` command.
        if lane.failed && self.routes[route.index()].is_pinned() {
            self.commands.push_back(Command::Reopen {
                route,
                worker: lane.worker,
                lane: index,
            });
        }
        lane.reopen();
    }

    /// Emits a dispatch command for each worker that was given records during this event.
    pub(crate) fn flush(&mut self, route: RouteId) {
        let state = &mut self.routes[route.index()];
        while let Some((worker, tasks)) = state.next_pending(self.spare_vectors) {
            self.commands.push_back(Command::Dispatch {
                route,
                worker: Some(worker),
                work: Work::Records(tasks),
            });
        }
    }

    /// Ends the rate-limit delays that are over at `now`. Delays of single lanes end with the retry timers.
    pub(crate) fn end_rate_limit_delays(&mut self, now: Timestamp) {
        self.rate_limiter.end_member_delay(now);
        while let Some((slot, until)) = self.rate_limiter.pop_due_partition(now) {
            self.queue().end_partition_delay(slot, until);
        }
    }

    /// Returns true if the route and the output capacity allow another call. If that call is a probe, its
    /// record is moved to the head of the queue.
    pub(super) fn may_start_call(&mut self, route: RouteId) -> bool {
        if mutated(Mutant::HeldTakesWorker) {
            let state = &self.routes[route.index()];
            if state.pool.runs as usize + self.records_awaiting_causes
                >= state.configured_concurrency as usize
            {
                return false;
            }
        }
        self.breakers().choose_probe(route);
        self.routes[route.index()].allowed_calls() > 0 && self.outputs.have_capacity()
    }

    /// Returns the first lane that may run, without dequeuing it. Blocked lanes found on the way are moved to their
    /// wait lists.
    pub(super) fn peek_lane(&mut self, route: RouteId, now: Timestamp) -> Option<LaneIndex> {
        loop {
            if self.rate_limiter.delays_all() {
                return None;
            }
            let (slot, index) = self.queue().front(route)?;
            if self.clear_to_start(route, slot, index, now) {
                return Some(index);
            }
        }
    }

    /// Returns true if no limit blocks a partition's first ready lane. Otherwise applies that limit.
    #[inline]
    pub(super) fn clear_to_start(
        &mut self,
        route: RouteId,
        slot: PartitionSlot,
        index: LaneIndex,
        now: Timestamp,
    ) -> bool {
        let Some(blocker) = self.blocker_of(index, now) else {
            return true;
        };
        match blocker {
            Blocker::Shed(reason) => self.shed_front(route, index, reason, now),
            Blocker::Paused => self.queue().remove_partition(slot),
            Blocker::RateLimit(until, Whose::Partition) => {
                self.queue().delay_partition(slot, until);
                self.rate_limiter.delay_partition(slot, until);
            }
            Blocker::RateLimit(until, Whose::Member) => {
                self.rate_limiter.delay_member(until);
                self.rate_limiter.serve_after(route, self.routes.len());
            }
            _ => self.queue().block_front(slot, blocker),
        }
        false
    }

    /// Sheds the first record of the route's first ready lane. The lane keeps its turn if its next record waits for a call.
    fn shed_front(&mut self, route: RouteId, index: LaneIndex, reason: Shed, now: Timestamp) {
        let (lane, state) = (self.lanes.get_mut(index), &mut self.routes[route.index()]);
        let Some(mut first) = lane.waiting.pop_front() else {
            return;
        };
        let (at, partition) = (first.task.at, &mut self.partitions[lane.slot.index()]);
        lane.retry_at = Timestamp::ZERO;
        partition.map.record_start(at.offset);
        self.start_limit.count(&at);
        let is_dead_letter = reason
            == Shed::Expired {
                is_dead_letter: true,
            }
            && state.config.dead_letters;
        if is_dead_letter {
            first.task.payload =
                (state.hooks.mark_expired)(first.task.payload, self.stats.wall().millis(now));
            first.task.at.attempt = at.attempt.saturating_sub(1);
            // Marked as a retry, so that it does not count against the route's limit of dead letters.
            first.dead_letter_tries = 1;
            partition.dead_letters_waiting += 1;
            state.shedding.dead_letters.push(at);
            lane.waiting.push_front(first);
        } else {
            state.shedding.skipped.push((first.task, reason));
        }
        if lane
            .waiting
            .front()
            .is_none_or(|next| next.dead_letter_tries > 0)
        {
            state.shedding.unqueued.push(index);
            self.queue().unqueue_front(at.slot);
        } else if state.is_sequential() {
            // A sequence's ready lanes are sorted by their first offset.
            self.queue().unqueue_front(at.slot);
            self.queue().enqueue(index, now);
        }
    }

    /// Dequeues the next lane that may run. Its partition moves to the end of the route's queue.
    pub(super) fn next_lane(&mut self, route: RouteId, now: Timestamp) -> Option<LaneIndex> {
        self.peek_lane(route, now)?;
        self.queue().pop_front(route)
    }

    /// Takes the first waiting record of a lane if it may run now. A blocked lane with records in flight joins its wait
    /// list once they have returned.
    #[inline]
    pub(super) fn take_next(&mut self, index: LaneIndex, now: Timestamp) -> Option<Waiting<P>> {
        match self.blocker_of(index, now) {
            None => self.lanes.get_mut(index).waiting.pop_front(),
            Some(_) => None,
        }
    }

    /// Marks a task as in flight.
    #[inline]
    pub(super) fn mark_in_flight(&mut self, index: LaneIndex, worker: WorkerIndex, at: &TaskRef) {
        let lane = self.lanes.get_mut(index);
        if lane.in_flight == 0 {
            lane.first_in_flight = at.offset;
            lane.last_without_permit = None;
        }
        if !self.rate_limiter.is_enabled() && !mutated(Mutant::RecalledSkipsRateLimit) {
            lane.last_without_permit = Some(at.offset);
        }
        lane.in_flight += 1;
        lane.in_flight_epoch = at.epoch;
        lane.worker = worker;
        lane.state = LaneState::Unqueued;
        let partition = &mut self.partitions[at.slot.index()];
        partition.in_flight += 1;
        partition.map.record_start(at.offset);
        self.buffers.record_dispatched();
        self.gate.started(at.slot, at.offset);
        self.start_limit.count(at);
    }

    /// Dispatches a lane's waiting records to `worker` while it has capacity.
    fn dispatch_lane(
        &mut self,
        route: RouteId,
        index: LaneIndex,
        worker: WorkerIndex,
        now: Timestamp,
    ) {
        let state = &self.routes[route.index()];
        let capacity = state.capacity(worker).min(state.allowed_calls());
        for _ in 0..capacity {
            let is_idle = self.routes[route.index()].worker(worker).record_count() == 0;
            if !is_idle && !self.may_queue_outputs() {
                break;
            }
            let Some(waiting) = self.take_next(index, now) else {
                break;
            };
            self.mark_in_flight(index, worker, &waiting.task.at);
            let state = &mut self.routes[route.index()];
            state.record_start(std::slice::from_ref(&waiting.task));
            state.assign(worker, waiting.task);
        }
    }
}

/// The max number of task vectors kept for reuse.
const SPARE_VECTORS: usize = 256;

/// A pool of empty task vectors, so that a dispatch needs no allocation.
#[derive(Debug)]
pub(crate) struct TaskVectors<P>(Vec<Vec<Task<P>>>);

impl<P> Default for TaskVectors<P> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<P> TaskVectors<P> {
    pub(crate) fn recycle(&mut self, mut tasks: Vec<Task<P>>) {
        if self.0.len() < SPARE_VECTORS {
            tasks.clear();
            self.0.push(tasks);
        }
    }

    pub(super) fn take(&mut self) -> Vec<Task<P>> {
        self.0.pop().unwrap_or_default()
    }
}
