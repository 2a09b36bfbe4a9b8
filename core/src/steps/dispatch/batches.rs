//! Batching: when a batch is dispatched, and which records it contains.

use super::Dispatcher;
use crate::base::{
    BatchConfig, Command, Gate, LaneIndex, RouteId, Shape, Task, Timestamp, Work, WorkerIndex,
};

/// A batch whose records are marked as in flight, ready for [`Dispatcher::dispatch_batch`].
pub(crate) struct Batch<P> {
    /// The pinned worker that gets the batch; `None` for a pool.
    worker: Option<WorkerIndex>,
    tasks: Vec<Task<P>>,
    /// A lane that was dequeued but contributed no record. The caller must queue it again.
    pub(crate) unused_lane: Option<LaneIndex>,
}

impl<P, G: Gate<P>> Dispatcher<'_, P, G> {
    /// Builds the route's next batch, or returns `None` if it has to wait for records, its deadline or capacity.
    pub(crate) fn next_batch(
        &mut self,
        route: RouteId,
        batch: BatchConfig,
        is_draining: bool,
        now: Timestamp,
    ) -> Option<Batch<P>> {
        self.route(route).batch_waits_for_capacity = false;
        let may_start = self.may_start_call(route)
            || (self.route(route).wants_batch_test(now) && self.outputs.have_capacity());
        let first = may_start.then(|| self.picker.peek_lane(route, now));
        let Some(first) = first.flatten() else {
            match may_start {
                true => self.route(route).batch_due = None,
                // With an open circuit breaker or no output capacity, the batch waits for an event, not a deadline.
                false => self.route(route).batch_waits_for_capacity = true,
            }
            return None;
        };
        let is_released = self.picker.is_released(route, first);
        let is_test = self.route(route).wants_batch_test(now);
        if !is_draining && !is_released && !is_test && !self.is_batch_ready(route, batch, now) {
            return None;
        }
        let state = &mut self.picker.routes[route.index()];
        let worker = match state.config.shape {
            Shape::Pinned { .. } => state.choose_worker().map(Some),
            Shape::Pool { .. } => state.pool_has_capacity().then_some(None),
        };
        let Some(worker) = worker else {
            state.batch_waits_for_capacity = true;
            return None;
        };
        // The batch that is filling up keeps its deadline while a suspect passes it.
        state.batch_due.take_if(|_| !is_released);
        Some(self.form_batch(route, batch, worker, now))
    }

    /// Emits the command for a batch.
    pub(crate) fn dispatch_batch(&mut self, route: RouteId, batch: Batch<P>, now: Timestamp) {
        let Batch { worker, tasks, .. } = batch;
        let state = &mut self.picker.routes[route.index()];
        state.resilience.on_call(tasks.iter().map(|task| &task.at));
        if let Some(last) = tasks.last().filter(|_| state.resilience.tracks_lanes()) {
            let lane = self.picker.lanes.get(last.at.lane);
            let list = state.wait_list(lane);
            state.resilience.on_lane_call(lane.id, list, now);
        }
        match worker {
            Some(worker) => {
                let in_flight = state.in_flight_mut(worker);
                tasks.iter().for_each(|task| in_flight.add(task.at));
            }
            None => state.pool.runs += 1,
        }
        self.commands.push_back(Command::Dispatch {
            route,
            worker,
            work: Work::Batch(tasks),
        });
    }

    /// Returns true if the batch is full or has waited long enough.
    fn is_batch_ready(&mut self, route: RouteId, batch: BatchConfig, now: Timestamp) -> bool {
        let wait = self.route(route).batch_wait();
        if wait.is_zero() {
            return true;
        }
        let due = *self.route(route).batch_due.get_or_insert(now.after(wait));
        if now >= due {
            return true;
        }
        self.picker
            .queue()
            .assign_lanes_of_route(route, batch.max_records);
        let (mut records, mut bytes) = (0, 0);
        let queue = &self.picker.routes[route.index()].queue;
        for (_, index) in queue.ready_lanes(self.picker.partitions, |_| true) {
            let lane = self.picker.lanes.get(index);
            let takes = if batch.same_lane {
                lane.waiting.len()
            } else {
                1
            };
            for waiting in lane.waiting.iter().take(takes) {
                records += 1;
                bytes += waiting.task.at.bytes as usize;
                // Records of a failed batch do not wait for the batch to fill up.
                let limit = batch.max_records.min(waiting.batch_limit as usize);
                if records >= limit || bytes >= batch.max_bytes {
                    return true;
                }
            }
        }
        false
    }

    /// Takes the records of one batch. `peek_lane` has found at least one lane.
    fn form_batch(
        &mut self,
        route: RouteId,
        batch: BatchConfig,
        worker: Option<WorkerIndex>,
        now: Timestamp,
    ) -> Batch<P> {
        let mut tasks = self.spare_vectors.take();
        let (mut limit, mut bytes) = (batch.max_records.max(1), 0);
        let (mut first, mut unused_lane) = (None, None);
        'lanes: while tasks.len() < limit {
            let next = match first {
                None => self.picker.next_lane(route, now),
                Some(first) => self.picker.next_lane_of_batch(route, first, now),
            };
            let Some(index) = next else {
                break;
            };
            loop {
                let fits = self
                    .picker
                    .lanes
                    .get(index)
                    .waiting
                    .front()
                    .is_some_and(|front| {
                        tasks.is_empty()
                            || (bytes + front.task.at.bytes as usize <= batch.max_bytes
                                && tasks.len() < front.batch_limit as usize)
                    });
                let Some(waiting) = fits.then(|| self.picker.take_next(index, now)).flatten()
                else {
                    if self.picker.lanes.get(index).in_flight == 0 {
                        unused_lane = Some(index);
                        break 'lanes;
                    }
                    break;
                };
                first.get_or_insert((index, waiting.batch_limit));
                limit = limit.min(waiting.batch_limit as usize).max(1);
                bytes += waiting.task.at.bytes as usize;
                self.mark_in_flight(worker.unwrap_or(WorkerIndex(0)), &waiting.task.at, now);
                tasks.push(waiting.task);
                if !batch.same_lane || tasks.len() >= limit {
                    break;
                }
            }
        }
        Batch {
            worker,
            tasks,
            unused_lane,
        }
    }
}
