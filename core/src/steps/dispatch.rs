//! Starts the records that the [picker](super::picker) chooses. This module supplies the capacity of pinned workers.
//!
//! ```text
//!   picker --(the route allows a call)--> worker with capacity --> Action::Dispatch
//! ```

pub(crate) mod batches;
pub(crate) mod linger;
pub(crate) mod pool;
pub(crate) mod sequence;

use std::collections::VecDeque;

use super::admission::route_blocker;
use super::picker::Picker;
use crate::base::{
    Action, Gate, LaneIndex, Mutant, RouteId, Shape, Task, TaskRef, Timestamp, Work, WorkerIndex,
    mutated,
};
use crate::parts::flow_control::buffers::Buffers;
use crate::parts::flow_control::outputs::Outputs;
use crate::parts::task_vectors::TaskVectors;
use crate::state::lanes::{Blocker, Lane, LaneState};
use crate::state::route::Route;

/// Handler that finds capacity for the records that its picker chooses, and starts them.
pub(crate) struct Dispatcher<'a, P, G> {
    pub(crate) picker: Picker<'a, P>,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) outputs: &'a mut Outputs,
    pub(crate) gate: &'a mut G,
    pub(crate) spare_vectors: &'a mut TaskVectors<P>,
    pub(crate) actions: &'a mut VecDeque<Action<P>>,
}

impl<P, G: Gate<P>> Dispatcher<'_, P, G> {
    /// Returns true if new records of the route may bypass the ready queue, through [`Self::fast_path_worker`].
    pub(crate) fn has_fast_path(&mut self, route: RouteId) -> bool {
        let has_capacity = self.outputs.have_capacity();
        // Tenants' lanes take turns.
        let may_bypass = self.route(route).pipelines_lanes() && self.route(route).tenants.is_none();
        may_bypass && has_capacity && !self.picker.leases.is_halted()
    }

    /// The fast path: returns the worker at which a new record can start without being queued in the core. That is the one
    /// with its lane's records in flight, or any with capacity for a new lane.
    #[inline]
    pub(crate) fn fast_path_worker(&mut self, route: RouteId, at: TaskRef) -> Option<WorkerIndex> {
        let is_admitted = self.may_queue_outputs() && self.picker.admits_new(route, at);
        is_admitted.then(|| self.worker_for_new(route, at))?
    }

    #[inline]
    fn worker_for_new(&mut self, route: RouteId, at: TaskRef) -> Option<WorkerIndex> {
        let (lane, state) = (
            self.picker.lanes.get(at.lane),
            &mut self.picker.routes[route.index()],
        );
        match lane.in_flight {
            _ if !lane.accepts_new(at.epoch) => None,
            0 => state.choose_worker(),
            in_flight => (in_flight < state.run_length.max() && state.capacity(lane.worker) > 0)
                .then_some(lane.worker),
        }
    }

    /// Starts a record at a pinned worker.
    #[inline]
    pub(crate) fn start_at(
        &mut self,
        route: RouteId,
        worker: WorkerIndex,
        task: Task<P>,
        now: Timestamp,
    ) {
        self.start_record(route, worker, &task, now);
        self.route(route).assign(worker, task);
    }

    /// Marks a record as in flight in a call of its own.
    #[inline]
    fn start_record(
        &mut self,
        route: RouteId,
        worker: WorkerIndex,
        task: &Task<P>,
        now: Timestamp,
    ) {
        self.mark_in_flight(worker, &task.at, now);
        let state = &mut self.picker.routes[route.index()];
        // Later records of the lane run only if the first succeeds.
        let lane = || Some(self.picker.lanes.get(task.at.lane)).filter(|lane| lane.in_flight == 1);
        state.record_call(std::slice::from_ref(task), lane, now);
    }

    #[inline]
    fn route(&mut self, route: RouteId) -> &mut Route<P> {
        &mut self.picker.routes[route.index()]
    }

    /// Dispatches ready records while the route's workers have capacity. Not for routes with batches.
    pub(crate) fn fill_workers(&mut self, route: RouteId, now: Timestamp) {
        let shape = self.route(route).config.shape;
        match shape {
            Shape::Pinned { .. } if self.route(route).is_sequential() => {
                // A degraded lane has a low offset, and would always go first. So it rejoins only once the others have had a turn.
                self.picker.release_to_sequence(route, now);
                self.fill_sequentially(route, now);
                while self.picker.release_to_sequence(route, now) {
                    self.fill_sequentially(route, now);
                }
            }
            Shape::Pinned { .. } => self.fill_pinned(route, now),
            Shape::Pool { .. } => self.fill_pool(route, now),
        }
    }

    fn fill_pinned(&mut self, route: RouteId, now: Timestamp) {
        while self.may_start_call(route) {
            if !self.route(route).priorities.is_empty() && self.start_priority_lane(route, now) {
                continue;
            }
            if let Some(task) = self.picker.pop_backlog(route) {
                let may_queue = self.may_queue_outputs();
                match may_queue.then(|| self.worker_for_new(route, task.at)) {
                    Some(Some(worker)) => self.start_at(route, worker, task, now),
                    _ => self.picker.queue().add_to_lane(task),
                }
                continue;
            }
            if self.picker.peek_lane(route, now).is_none() {
                break;
            }
            let Some(worker) = self.choose_worker(route, 1) else {
                break;
            };
            let Some(index) = self.picker.next_lane(route, now) else {
                break;
            };
            self.dispatch_lane(route, index, worker, now);
        }
    }

    /// Starts a lane that passes the ready queue at an idle worker. Returns false if either is missing.
    fn start_priority_lane(&mut self, route: RouteId, now: Timestamp) -> bool {
        let Some(worker) = self.route(route).peek_idle() else {
            return false;
        };
        let next = self.picker.next_priority_lane(route, |_| true, now);
        next.map(|index| self.dispatch_lane(route, index, worker, now))
            .is_some()
    }

    /// Returns a pinned worker for this many records. Without capacity for their outputs, it is an idle one.
    #[inline]
    pub(super) fn choose_worker(&mut self, route: RouteId, records: usize) -> Option<WorkerIndex> {
        if self.may_queue_outputs() {
            self.route(route).choose_worker_for(records)
        } else {
            self.route(route).idle_unless_queued()
        }
    }

    /// Returns true if there is capacity for the outputs of more records than are at the workers.
    #[inline]
    pub(super) fn may_queue_outputs(&mut self) -> bool {
        self.outputs.allow_queueing(self.buffers.at_workers())
    }

    /// Dispatches more of a lane behind its in-flight records, where the route allows that.
    #[inline]
    pub(crate) fn continue_lane(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        let state = &self.picker.routes[route.index()];
        let lane = self.picker.lanes.get(index);
        let worker = lane.worker;
        if lane.is_closed() && state.is_pinned() && mutated(Mutant::ReopenedTooEarly) {
            self.actions.push_back(Action::Reopen(route, worker, index));
        }
        if self.picker.may_continue(route, index) {
            self.dispatch_lane(route, index, worker, now);
        }
    }

    /// Reopens a lane whose in-flight records have all returned.
    #[inline]
    pub(crate) fn reopen_lane(&mut self, route: RouteId, index: LaneIndex) {
        let lane = self.picker.lanes.get_mut(index);
        // A worker stops running a lane after a failure, even a failure in a batch, so it needs a `Reopen` action.
        if lane.is_closed() && self.picker.routes[route.index()].is_pinned() {
            self.actions
                .push_back(Action::Reopen(route, lane.worker, index));
        }
        lane.reopen();
    }

    /// Emits a dispatch action for each worker that was given records during this event.
    pub(crate) fn flush(&mut self, route: RouteId) {
        let state = &mut self.picker.routes[route.index()];
        while let Some((worker, tasks)) = state.next_pending(self.spare_vectors) {
            self.actions
                .push_back(Action::Dispatch(route, Some(worker), Work::Records(tasks)));
        }
    }

    /// Returns true if the route and the output capacity allow another call. If that call is a probe, its
    /// record is moved to the head of the queue.
    pub(super) fn may_start_call(&mut self, route: RouteId) -> bool {
        if mutated(Mutant::HeldTakesWorker) {
            let is_held = |lane: &&Lane<P>| lane.state == LaneState::Blocked(Blocker::Causes);
            let held = self.picker.lanes.iter().filter(is_held).count() as u32;
            if self.route(route).pool.runs + held >= self.route(route).concurrency() {
                return false;
            }
        }
        self.picker.choose_probe(route);
        let are_outputs_full = || !self.outputs.have_capacity();
        route_blocker(&self.picker.routes[route.index()], are_outputs_full).is_none()
    }

    /// Marks a task as in flight.
    #[inline]
    pub(super) fn mark_in_flight(&mut self, worker: WorkerIndex, at: &TaskRef, now: Timestamp) {
        let lane = self.picker.lanes.get_mut(at.lane);
        if lane.in_flight == 0 {
            lane.first_in_flight = at.offset;
            lane.dispatched_at = now;
            lane.last_without_permit = None;
        }
        if !self.picker.limits.rate_limiter.is_enabled() && !mutated(Mutant::RecalledSkipsRateLimit)
        {
            lane.last_without_permit = Some(at.offset);
        }
        lane.in_flight += 1;
        lane.in_flight_epoch = at.epoch;
        lane.worker = worker;
        lane.state = LaneState::Unqueued;
        let partition = &mut self.picker.partitions[at.slot.index()];
        let route = &mut self.picker.routes[partition.route.index()];
        route.resilience.on_start(at, lane.id, lane.tenant, now);
        partition.in_flight += 1;
        partition.map.record_start(at.offset);
        self.buffers.record_dispatched();
        self.gate.started(at.slot, at.offset);
        self.picker.limits.start_limit.count(at);
    }

    /// Dispatches a lane's waiting records to `worker` while it has capacity.
    fn dispatch_lane(
        &mut self,
        route: RouteId,
        index: LaneIndex,
        worker: WorkerIndex,
        now: Timestamp,
    ) {
        let state = &self.picker.routes[route.index()];
        let of_lane = state
            .run_length
            .max()
            .saturating_sub(self.picker.lanes.get(index).in_flight);
        let capacity = state
            .capacity(worker)
            .min(state.allowed_calls())
            .min(of_lane);
        for _ in 0..capacity {
            let is_idle = self.route(route).worker(worker).record_count() == 0;
            if !is_idle && !self.may_queue_outputs() {
                break;
            }
            let Some(waiting) = self.picker.take_next(index, now) else {
                break;
            };
            self.start_at(route, worker, waiting.task, now);
        }
    }
}
