//! Dispatches runs to a pool. A *run* is consecutive records of one lane, and a lane has one run out at a time.
//!
//! A pool with a [`ReadyQueue`](crate::ReadyQueue) limits its own concurrency, so it also gets a *lookahead*: the
//! records that its workers will need in the next few milliseconds. Whatever must stop records from starting *recalls*
//! them: a pause, a revoke, a stop, an expired lease, an opening circuit breaker or a new rate limit.

use std::time::Duration;

use super::Dispatcher;
use crate::base::{
    Action, Gate, LaneIndex, PartitionSlot, RouteId, Task, Timestamp, Work, WorkerIndex,
};
use crate::steps::admission::is_metered;

/// How long the lookahead keeps all workers busy. The member has half of it to refill the queue, which is longer than
/// most scheduling delays of its thread.
const LOOKAHEAD_TIME: Duration = Duration::from_millis(5);

/// The max lookahead in records, however fast the handler. It bounds the cost of a recall.
const MAX_LOOKAHEAD: u32 = 16_384;

/// The max work in one run. Between two runs a lane waits for up to [`LOOKAHEAD_TIME`], so a hot key runs for at least
/// two thirds of the time.
const MAX_RUN_TIME: Duration = Duration::from_millis(10);

/// The number of consecutive backlog records with a busy lane after which a refill of the lookahead ends. With few keys,
/// searching on would move the whole backlog to the lanes.
const MAX_LOOKAHEAD_MISSES: usize = 64;

/// How much work a pool may get at the moment.
#[derive(Clone, Copy)]
struct Allowance {
    /// The number of records up to which runs are dispatched although no worker is free; 0 without lookahead.
    records: u32,
    /// The max number of records in a run.
    run_length: u32,
}

impl<P, G: Gate<P>> Dispatcher<'_, P, G> {
    /// Dispatches runs to the pool's free workers, and for its lookahead.
    pub(super) fn fill_pool(&mut self, route: RouteId, now: Timestamp) {
        let allowance = self.allowance(route);
        let (mut tasks, mut misses) = (Vec::new(), 0);
        while self.may_start_call(route)
            && (self.route(route).pool_has_capacity()
                || (misses < MAX_LOOKAHEAD_MISSES && self.may_queue(route, allowance.records)))
        {
            if let Some(index) = self.picker.next_priority_lane(route, |_| true, now) {
                self.add_run(route, index, allowance.run_length, &mut tasks, now);
            } else if let Some(task) = self.picker.pop_backlog(route) {
                let is_added = self.add_single_run(route, task, &mut tasks, now);
                misses = if is_added { 0 } else { misses + 1 };
            } else if let Some(index) = self.picker.next_lane(route, now) {
                self.add_run(route, index, allowance.run_length, &mut tasks, now);
            } else {
                break;
            }
            if !self.route(route).config.has_ready_queue {
                self.dispatch_runs(route, std::mem::take(&mut tasks));
            }
        }
        self.dispatch_runs(route, tasks);
    }

    /// Dispatches new records of a partition that has less than its share of the workers, even if the backlogs of other
    /// partitions have used up the lookahead. Otherwise they would wait for the next refill.
    pub(crate) fn serve_quiet_partition(
        &mut self,
        route: RouteId,
        slot: PartitionSlot,
        now: Timestamp,
    ) {
        let allowance = self.allowance(route);
        // With tenants, the extra records could all be those of one that hangs.
        let has_tenants = self.route(route).tenants.is_some();
        if allowance.records == 0 || has_tenants || self.picker.leases.is_halted() {
            return;
        }
        let state = &self.picker.routes[route.index()];
        let max_records = allowance.records.saturating_add(state.concurrency());
        let share = (state.concurrency() as usize).div_ceil(state.queue.len().max(1));
        let mut tasks = Vec::new();
        while self.picker.partitions[slot.index()].in_flight < share
            && self.may_start_call(route)
            && self.may_queue(route, max_records)
            && self.route(route).queue.promote_if_last(slot)
        {
            let Some(index) = self.picker.next_lane(route, now) else {
                break;
            };
            self.add_run(route, index, 1, &mut tasks, now);
        }
        self.dispatch_runs(route, tasks);
    }

    fn allowance(&self, route: RouteId) -> Allowance {
        let state = &self.picker.routes[route.index()];
        // A rate limit's permit and a circuit breaker's probe are granted for this moment, so their records must not
        // queue. Batches are formed when a worker is free, so that they are as large as possible.
        let has_lookahead = state.config.has_ready_queue
            && state.config.batch.is_none()
            && !is_metered(state, self.picker.limits.rate_limiter);
        if !has_lookahead || !state.service.is_measured() {
            return Allowance {
                records: 0,
                // A record's age is checked when it is dispatched, so it must not wait in a run.
                run_length: if state.shedding.is_enabled() {
                    1
                } else {
                    state.service.depth().min(state.run_length.max())
                },
            };
        }
        let concurrency = state.concurrency();
        let calls_within = |time| state.service.attempts_within(time).min(MAX_LOOKAHEAD);
        Allowance {
            records: if self.picker.has_critical_lane(route) {
                // That lane would wait behind the lookahead after each run.
                0
            } else {
                concurrency.saturating_add(calls_within(LOOKAHEAD_TIME * concurrency))
            },
            run_length: calls_within(MAX_RUN_TIME).clamp(1, state.run_length.max()),
        }
    }

    /// Returns true if the pool has fewer than `max_records`, and there is capacity for the outputs of more.
    #[inline]
    fn may_queue(&mut self, route: RouteId, max_records: u32) -> bool {
        self.route(route).pool.records < max_records && self.may_queue_outputs()
    }

    /// Moves up to `length` waiting records of a lane to `tasks`, as one run.
    #[inline]
    fn add_run(
        &mut self,
        route: RouteId,
        index: LaneIndex,
        length: u32,
        tasks: &mut Vec<Task<P>>,
        now: Timestamp,
    ) {
        let length = if self.may_queue_outputs() {
            length.min(self.route(route).allowed_calls())
        } else {
            1
        };
        for _ in 0..length {
            let Some(waiting) = self.picker.take_next(index, now) else {
                break;
            };
            self.add_record(route, waiting.task, tasks, now);
        }
        self.route(route).pool.runs += 1;
    }

    /// Moves a record from the backlog to `tasks` as a run of its own. If its lane has older records, moves it there instead and returns false.
    #[inline]
    fn add_single_run(
        &mut self,
        route: RouteId,
        task: Task<P>,
        tasks: &mut Vec<Task<P>>,
        now: Timestamp,
    ) -> bool {
        let lane = self.picker.lanes.get(task.at.lane);
        if !lane.is_unused() || lane.is_pipeline_full() {
            self.picker.queue().add_to_lane(task);
            return false;
        }
        self.add_record(route, task, tasks, now);
        self.route(route).pool.runs += 1;
        true
    }

    #[inline]
    fn add_record(
        &mut self,
        route: RouteId,
        task: Task<P>,
        tasks: &mut Vec<Task<P>>,
        now: Timestamp,
    ) {
        self.start_record(route, WorkerIndex(0), &task, now);
        self.route(route).pool.records += 1;
        if tasks.capacity() == 0 {
            *tasks = self.spare_vectors.take();
        }
        tasks.push(task);
    }

    fn dispatch_runs(&mut self, route: RouteId, tasks: Vec<Task<P>>) {
        if tasks.is_empty() {
            return;
        }
        let state = &mut self.picker.routes[route.index()];
        state.pool.may_have_unstarted = state.config.has_ready_queue;
        self.actions
            .push_back(Action::Dispatch(route, None, Work::Records(tasks)));
    }
}
