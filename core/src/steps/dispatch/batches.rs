//! Batching: which batch is dispatched next, and which records it contains. [`linger`](super::linger) decides when.

use super::Dispatcher;
use crate::base::{
    Action, BatchConfig, BatchLimit, Gate, RouteId, Shape, Task, Timestamp, Work, WorkerIndex,
};
use crate::state::lanes::{UNSPLIT, Waiting};

/// A batch whose records are marked as in flight, ready for [`Dispatcher::dispatch_batch`].
pub(crate) struct Batch<P> {
    /// The pinned worker that gets the batch; `None` for a pool.
    worker: Option<WorkerIndex>,
    tasks: Vec<Task<P>>,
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
        let may_start = self.may_start_call(route)
            || (self.route(route).wants_batch_test(now) && self.outputs.have_capacity());
        // With an open circuit breaker or no output capacity, the batch waits for an event, not a deadline.
        self.route(route).batching.waits_for_capacity = !may_start;
        if !may_start {
            return None;
        }
        let is_released = self.choose_first_lane(route, batch, is_draining, now)?;
        let state = &mut self.picker.routes[route.index()];
        let worker = match state.config.shape {
            Shape::Pinned { .. } => state.choose_worker().map(Some),
            Shape::Pool { .. } => state.pool_has_capacity().then_some(None),
        };
        let Some(worker) = worker else {
            state.batching.waits_for_capacity = true;
            return None;
        };
        // The batch that is filling up keeps its deadline while another passes it.
        state.batching.due.take_if(|_| !is_released);
        Some(self.form_batch(route, batch, worker, now))
    }

    /// Puts the lane that begins the next batch at the head of the queue; `None` if no batch is ready. Returns true if
    /// that lane comes from a wait list, so that its batch does not linger.
    fn choose_first_lane(
        &mut self,
        route: RouteId,
        batch: BatchConfig,
        is_draining: bool,
        now: Timestamp,
    ) -> Option<bool> {
        loop {
            let first = self.picker.peek_lane(route, now);
            let state = self.route(route);
            if first.is_some_and(|first| state.queue.is_released(first)) {
                return Some(true);
            }
            state.batching.due.take_if(|_| first.is_none());
            let is_test = state.wants_batch_test(now);
            let may_pass = !is_test && state.batching.is_turn_of_part();
            let is_ready = first.is_some()
                && (is_draining || is_test || self.is_batch_ready(route, batch, now));
            if (is_ready && !may_pass) || !self.picker.release_split(route) {
                return is_ready.then_some(false);
            }
        }
    }

    /// Emits the action for a batch.
    pub(crate) fn dispatch_batch(&mut self, route: RouteId, batch: Batch<P>, now: Timestamp) {
        let Batch { worker, tasks } = batch;
        let state = &mut self.picker.routes[route.index()];
        state.record_call(
            &tasks,
            || Some(self.picker.lanes.get(tasks.last()?.at.lane)),
            now,
        );
        match worker {
            Some(worker) => {
                let in_flight = state.in_flight_mut(worker);
                tasks.iter().for_each(|task| in_flight.add(task.at));
            }
            None => state.pool.runs += 1,
        }
        self.actions
            .push_back(Action::Dispatch(route, worker, Work::Batch(tasks)));
    }

    /// Takes the records of one batch. A lane whose record does not fit keeps its place, and so begins the next one.
    fn form_batch(
        &mut self,
        route: RouteId,
        batch: BatchConfig,
        worker: Option<WorkerIndex>,
        now: Timestamp,
    ) -> Batch<P> {
        let mut tasks = self.spare_vectors.take();
        let mut space = Space {
            config: batch,
            records: 0,
            bytes: 0,
            limit: UNSPLIT,
            lacks_bytes: false,
        };
        let (mut first, mut next) = (None, self.picker.next_lane(route, now));
        // The records that stay behind in the lanes of the batch, and whether the hole map holds any of them.
        let (mut behind, mut is_behind_map) = (0, false);
        let mut passed = Vec::new();
        while let Some(index) = next {
            while let Some(waiting) = self.picker.take_next(index, now) {
                let own_limit = waiting.batch_limit;
                first.get_or_insert((index, own_limit));
                space.take(&waiting);
                self.mark_in_flight(worker.unwrap_or(WorkerIndex(0)), &waiting.task.at, now);
                tasks.push(waiting.task);
                let lane = self.picker.lanes.get_mut(index);
                lane.split.take_if(|_| own_limit == UNSPLIT);
                let is_alike =
                    |next: &Waiting<P>| next.batch_limit == own_limit && space.fits(next);
                if !batch.same_lane || !lane.waiting.front().is_some_and(is_alike) {
                    break;
                }
            }
            let lane = self.picker.lanes.get(index);
            behind += lane.waiting.len();
            is_behind_map |= lane.front().is_some_and(|next| {
                !self.picker.partitions[lane.slot.index()].hole_map_allows(next)
            });
            let first = if space.is_full() { None } else { first };
            next = first.and_then(|first| {
                self.picker
                    .pass_other_tenants(route, first, &mut passed, now);
                self.picker
                    .next_lane_of_batch(route, first, |next| space.fits(next), now)
            });
        }
        for index in passed.into_iter().rev() {
            self.picker.queue().put_back(route, index);
        }
        if space.limit == UNSPLIT {
            let limit = self.limit_of(&tasks, &space, (behind, is_behind_map));
            self.route(route)
                .batching
                .record_new(tasks.len(), limit, now);
        } else {
            self.route(route).batching.record_part();
        }
        Batch { worker, tasks }
    }

    /// Returns the limit that has cut a batch short; `None` if it is full, or no more records were there.
    fn limit_of(
        &self,
        tasks: &[Task<P>],
        space: &Space,
        (behind, is_behind_map): (usize, bool),
    ) -> Option<BatchLimit> {
        // Partitions take turns, so the last record is of the one that had the most.
        let partition = &self.picker.partitions[tasks.last()?.at.slot.index()];
        let is_paused = partition.is_paused_as_full();
        let limits = [
            (BatchLimit::Bytes, space.lacks_bytes),
            (
                BatchLimit::OnePerLane,
                !space.config.same_lane && behind >= tasks.len(),
            ),
            (
                BatchLimit::HoleMap,
                is_behind_map || partition.queue.lanes_behind_map() > 0,
            ),
            (
                BatchLimit::PartitionRecords,
                is_paused
                    && partition.buffered.records() >= self.buffers.limits().partition_records,
            ),
            (
                BatchLimit::Memory,
                is_paused || self.buffers.are_at_pause_threshold(),
            ),
        ];
        let found = limits
            .into_iter()
            .find_map(|(limit, applies)| applies.then_some(limit));
        if space.is_full() { None } else { found }
    }
}

/// How much of a batch is taken.
struct Space {
    config: BatchConfig,
    records: usize,
    bytes: usize,
    /// The lowest batch limit among its records.
    limit: u32,
    /// True if a record was too large for the rest.
    lacks_bytes: bool,
}

impl Space {
    fn is_full(&self) -> bool {
        self.records >= self.config.max_records.min(self.limit as usize)
    }

    fn fits<P>(&mut self, next: &Waiting<P>) -> bool {
        let has_bytes = self.bytes + next.task.at.bytes as usize <= self.config.max_bytes;
        self.lacks_bytes |= !has_bytes;
        has_bytes && !self.is_full() && self.records < next.batch_limit as usize
    }

    fn take<P>(&mut self, waiting: &Waiting<P>) {
        self.records += 1;
        self.bytes += waiting.task.at.bytes as usize;
        self.limit = self.limit.min(waiting.batch_limit);
    }
}
