//! Dispatches records from ready lanes to workers.
//!
//! ```text
//!   first ready lane --(hole map, start limit and rate limit allow it)--> worker with capacity --> Command::Dispatch
//! ```
//!
//! Partitions are served round-robin, so that a hot one can't starve another.

use std::collections::VecDeque;

use super::lanes::{LaneState, LaneTable, Waiting};
use super::queue::{Blocker, LaneQueue};
use super::rate_limit::{RateLimiter, Turn, Whose};
use super::route::Route;
use crate::back_pressure::buffers::Buffers;
use crate::command::Command;
use crate::config::Shape;
use crate::failures::circuit::BreakerHandler;
use crate::failures::retry::Retries;
use crate::gate::Gate;
use crate::ids::{LaneIndex, PartitionSlot, RouteId, Timestamp, WorkerIndex};
use crate::mutant::{Mutant, mutated};
use crate::overload::shedding::{Obstacle, Shed};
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
            && !self.is_metered(route)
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
        if self.start_limit.is_exhausted()
            || self.partitions[task.at.slot.index()].paused_by_user
            || !self.partitions[task.at.slot.index()].hole_map_allows(task.at.offset)
        {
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

    /// Returns true if each start is checked: by the rate limiter, the circuit breaker or overload control.
    #[inline]
    pub(super) fn is_metered(&self, route: RouteId) -> bool {
        self.rate_limiter.is_enabled() || self.routes[route.index()].is_metered()
    }

    /// Like [`LaneQueue::pop_backlog`], while no limit applies to single starts.
    #[inline]
    pub(super) fn pop_backlog(&mut self, route: RouteId) -> Option<Task<P>> {
        match self.is_metered(route) || self.start_limit.is_exhausted() {
            true => None,
            false => self.queue().pop_backlog(route),
        }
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
        let front = self.lanes.get(index).waiting.front();
        let at = front.map(|waiting| &waiting.task.at);
        let Some(at) = at.filter(|at| self.partitions[slot.index()].hole_map_allows(at.offset))
        else {
            self.queue().block_front(slot, Blocker::HoleMap);
            return false;
        };
        if !self.start_limit.allows(at) {
            self.queue().block_front(slot, Blocker::StartLimit);
            return false;
        }
        match self.obstacle(route, index, now) {
            Some(Obstacle::Delayed(until)) => self.queue().block_front(slot, Blocker::Delay(until)),
            Some(Obstacle::Shed(reason)) => self.shed_front(route, index, reason, now),
            None => match self.check_rate_limit_if_capacity(route, index, now) {
                Turn::Start => return true,
                Turn::Wait { until, whose, .. } => {
                    self.apply_rate_limit_delay(route, slot, until, whose);
                }
            },
        }
        false
    }

    #[inline]
    fn obstacle(&self, route: RouteId, index: LaneIndex, now: Timestamp) -> Option<Obstacle> {
        let state = &self.routes[route.index()];
        let lane = state.shedding.is_enabled().then(|| self.lanes.get(index))?;
        state.shedding.obstacle(lane, &state.hooks, self.stats, now)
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

    /// Takes the first waiting record of a lane if it may run now.
    pub(super) fn take_next(&mut self, index: LaneIndex, now: Timestamp) -> Option<Waiting<P>> {
        let lane = self.lanes.get(index);
        let front = lane.waiting.front()?;
        let partition = &self.partitions[lane.slot.index()];
        if front.awaiting_causes
            || front.dead_letter_tries > 0
            || (partition.paused_by_user && !mutated(Mutant::PauseIgnored))
            || !partition.hole_map_allows(front.task.at.offset)
            || !self.start_limit.allows(&front.task.at)
            || (self.obstacle(partition.route, index, now).is_some()
                && !mutated(Mutant::QueuedRecordUnchecked))
        {
            return None;
        }
        // If the rate limiter delays the record, the lane is requeued when its in-flight records have returned, and the
        // limiter is checked again.
        if self.rate_limiter.admit_front(self.lanes, index, now) != Turn::Start {
            return None;
        }
        self.lanes.get_mut(index).waiting.pop_front()
    }

    /// Checks the rate limit for a lane's first record, but only if a worker has capacity: an admitted record must
    /// start.
    fn check_rate_limit_if_capacity(
        &mut self,
        route: RouteId,
        index: LaneIndex,
        now: Timestamp,
    ) -> Turn {
        if self.rate_limiter.is_enabled() && self.routes[route.index()].accepts_more() {
            self.rate_limiter.admit_front(self.lanes, index, now)
        } else {
            Turn::Start
        }
    }

    /// Applies a rate-limit delay to the route's first ready lane, which is in `slot`.
    fn apply_rate_limit_delay(
        &mut self,
        route: RouteId,
        slot: PartitionSlot,
        until: Timestamp,
        whose: Whose,
    ) {
        match whose {
            Whose::Lane => self.queue().block_front(slot, Blocker::RateLimit(until)),
            Whose::Partition => {
                self.queue().delay_partition(slot, until);
                self.rate_limiter.delay_partition(slot, until);
            }
            Whose::Member => {
                self.rate_limiter.delay_member(until);
                self.rate_limiter.serve_after(route, self.routes.len());
            }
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

/// An optional limit on the number of records that may still start. Only first attempts count as starts.
#[derive(Debug, Default)]
pub(crate) struct StartLimit {
    remaining: Option<u64>,
}

impl StartLimit {
    pub(crate) fn set(&mut self, starts: u64) {
        self.remaining = Some(starts);
    }

    /// Refunds `starts` to the limit. Returns true if a limit is set and has increased.
    pub(crate) fn refund(&mut self, starts: u64) -> bool {
        let Some(remaining) = &mut self.remaining else {
            return false;
        };
        *remaining += starts;
        starts > 0
    }

    #[inline]
    pub(super) fn is_exhausted(&self) -> bool {
        self.remaining == Some(0)
    }

    #[inline]
    fn allows(&self, at: &TaskRef) -> bool {
        !self.is_exhausted() || at.attempt > 1
    }

    #[inline]
    fn count(&mut self, at: &TaskRef) {
        if let (1, Some(remaining)) = (at.attempt, &mut self.remaining) {
            *remaining = remaining.saturating_sub(1);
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
