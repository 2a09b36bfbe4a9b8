//! The pinned workers of a route: how many records each has, and which takes the next lane.
//!
//! A route with pinned lanes queues records at a busy worker while the expected wait there is short, and otherwise
//! wakes an idle worker. A pool balances its own load: see [`pool`](super::pool).

use std::collections::VecDeque;

use super::Route;
use crate::base::{Action, Mutant, RouteId, Shape, Task, TaskRef, WorkerIndex, mutated};
use crate::parts::in_flight::InFlight;
use crate::parts::task_vectors::TaskVectors;

#[derive(Debug)]
pub(crate) struct Worker<P> {
    /// Records dispatched to the worker and not yet reported.
    pub(super) in_flight: InFlight,
    /// True if the worker's current attempt is slow, so that nothing is queued behind it.
    stuck: bool,
    /// True if the worker is no longer needed and gets no more records.
    pub(super) retired: bool,
    /// Records to dispatch at the end of the current event.
    pending: Vec<Task<P>>,
    /// The ready queue's turn in which a lane last continued at this worker.
    continued_in_turn: u64,
}

impl<P> Worker<P> {
    pub(super) fn new() -> Self {
        Self {
            in_flight: InFlight::default(),
            stuck: false,
            retired: false,
            pending: Vec::new(),
            continued_in_turn: 0,
        }
    }

    /// Returns how many records the worker has.
    pub(crate) fn record_count(&self) -> u32 {
        self.in_flight.len() as u32
    }

    fn accepts_more(&self) -> bool {
        !self.stuck && (!self.retired || mutated(Mutant::RetiredGetsMore))
    }

    /// Returns the records that the worker has.
    pub(crate) fn records(&self) -> impl Iterator<Item = &TaskRef> {
        self.in_flight.iter()
    }

    /// Returns true if records are queued behind the running one and were not taken back yet.
    pub(crate) fn has_backlog(&self) -> bool {
        self.record_count() > 1 && !self.stuck
    }

    /// Returns true if the worker is retired and has no records.
    pub(crate) fn may_exit(&self) -> bool {
        self.retired && self.in_flight.is_empty()
    }
}

impl<P> Route<P> {
    fn has_capacity(&self, worker: WorkerIndex) -> bool {
        let state = &self.workers[worker.index()];
        state.accepts_more() && state.record_count() < self.depth()
    }

    /// Returns how many more records `worker` may get.
    pub(crate) fn capacity(&self, worker: WorkerIndex) -> u32 {
        let state = &self.workers[worker.index()];
        if state.accepts_more() {
            self.depth().saturating_sub(state.record_count())
        } else {
            0
        }
    }

    /// Returns true if a lane may get more records behind those at `worker`. While other lanes are ready, that is allowed
    /// once per turn of their queue. So a hot key keeps its worker only while other workers serve the rest.
    pub(crate) fn may_continue_at(&mut self, worker: WorkerIndex) -> bool {
        let turn = self.queue.turns();
        self.has_capacity(worker)
            && (std::mem::replace(&mut self.workers[worker.index()].continued_in_turn, turn)
                != turn
                || self.queue.is_empty())
    }

    /// Returns a worker without records, unless a fast handler still has records queued. Those are reported or taken back
    /// within moments, which is cheaper than waking a thread for each further record.
    pub(crate) fn idle_unless_queued(&self) -> Option<WorkerIndex> {
        if !self.service.prefers_idle_worker() && self.worker(self.preferred).has_backlog() {
            return None;
        }
        self.first_idle()
    }

    fn first_idle(&self) -> Option<WorkerIndex> {
        let mut workers = self.workers.iter();
        let index = workers.position(|state| state.in_flight.is_empty() && state.accepts_more())?;
        Some(WorkerIndex(index as u32))
    }

    /// Returns the most recently used idle worker, and leaves it on the stack.
    #[inline]
    pub(crate) fn peek_idle(&mut self) -> Option<WorkerIndex> {
        loop {
            let worker = *self.idle.last()?;
            // An entry of the idle stack is stale if the worker has been given records since it was pushed.
            let state = &self.workers[worker.index()];
            if state.in_flight.is_empty() && state.accepts_more() {
                return Some(worker);
            }
            self.idle.pop();
        }
    }

    /// Returns the worker for the next lane, or `None` while all are full.
    pub(crate) fn choose_worker(&mut self) -> Option<WorkerIndex> {
        self.choose_worker_for(1)
    }

    /// Returns the worker for this many records, which is an idle one if they don't fit at the preferred worker.
    #[inline]
    pub(crate) fn choose_worker_for(&mut self, records: usize) -> Option<WorkerIndex> {
        if !self.service.prefers_idle_worker() {
            if self.capacity(self.preferred) as usize >= records.max(1) {
                return Some(self.preferred);
            }
            // The bulk of the records stays with the first few workers. An allocator's per-thread arena keeps its peak
            // size, so memory would grow with each worker that had the bulk once.
            if let Some(worker) = self.first_idle() {
                self.preferred = worker;
                return Some(worker);
            }
        }
        if self.peek_idle().is_some() {
            return self.idle.pop();
        }
        if self.has_capacity(self.preferred) {
            return Some(self.preferred);
        }
        if self.depth() <= 1 {
            // With a queue depth of one, only an idle worker has capacity, and no worker is idle.
            return None;
        }
        let found = (0..self.workers.len())
            .map(|index| WorkerIndex(index as u32))
            .filter(|worker| self.has_capacity(*worker))
            .min_by_key(|worker| self.workers[worker.index()].record_count())?;
        self.preferred = found;
        Some(found)
    }

    /// Returns true if a worker, or the pool, has capacity for another lane. [`Route::choose_worker`] then finds a
    /// worker.
    pub(crate) fn accepts_more(&self) -> bool {
        match self.config.shape {
            Shape::Pool { .. } => self.pool_has_capacity(),
            Shape::Pinned { .. } => {
                let is_idle = |worker: &WorkerIndex| self.has_capacity(*worker);
                let mut all = (0..self.workers.len()).map(|index| WorkerIndex(index as u32));
                self.has_capacity(self.preferred)
                    || self.idle.iter().rev().any(is_idle)
                    || all.any(|worker| self.has_capacity(worker))
            }
        }
    }

    /// Adds a task to the next dispatch to `worker`.
    #[inline(always)] // Once per record, from several callers.
    pub(crate) fn assign(&mut self, worker: WorkerIndex, task: Task<P>) {
        let state = &mut self.workers[worker.index()];
        state.in_flight.add(task.at);
        if state.pending.is_empty() {
            self.with_pending.push(worker);
        }
        state.pending.push(task);
    }

    /// Records that a worker has returned some of its records.
    pub(crate) fn record_returned(&mut self, worker: WorkerIndex) {
        let state = &mut self.workers[worker.index()];
        state.stuck = false;
        if state.in_flight.is_empty() && !state.retired {
            self.idle.push(worker);
            // Each report of an idle worker adds an entry to the idle stack, and only `choose_worker` pops stale
            // entries. Deduplicate here, so that the stack stays short while `choose_worker` is not called.
            if self.idle.len() > 2 * self.workers.len() {
                let workers = &self.workers;
                let mut seen = vec![false; workers.len()];
                self.idle.retain(|worker| {
                    workers[worker.index()].in_flight.is_empty()
                        && !std::mem::replace(&mut seen[worker.index()], true)
                });
            }
        }
    }

    /// Adjusts the workers to the configured plus the extra concurrency. Unneeded workers are retired, and reactivated
    /// when needed again.
    pub(crate) fn resize(&mut self, route: RouteId, actions: &mut VecDeque<Action<P>>) {
        let calls = self.concurrency();
        match &mut self.config.shape {
            Shape::Pool { concurrency } => *concurrency = calls,
            Shape::Pinned { workers } => {
                *workers = calls;
                let max = self.workers.len().max(calls as usize);
                self.workers.resize_with(max, || Worker {
                    retired: true,
                    ..Worker::new()
                });
                for (index, state) in self.workers.iter_mut().enumerate() {
                    let retired = index >= calls as usize;
                    let was_retired = std::mem::replace(&mut state.retired, retired);
                    let worker = WorkerIndex(index as u32);
                    if was_retired && !retired && state.in_flight.is_empty() {
                        self.idle.push(worker);
                    } else if retired && !was_retired {
                        actions.push_back(match state.record_count() {
                            0 => Action::Retire(route, worker),
                            _ => Action::TakeBack(route, worker),
                        });
                    }
                }
            }
        }
    }

    pub(crate) fn worker(&self, worker: WorkerIndex) -> &Worker<P> {
        &self.workers[worker.index()]
    }

    /// Returns all workers, including retired ones. A pool has none.
    pub(crate) fn workers(&self) -> impl Iterator<Item = (WorkerIndex, &Worker<P>)> {
        let workers = self.workers.iter().enumerate();
        workers.map(|(index, worker)| (WorkerIndex(index as u32), worker))
    }

    pub(crate) fn in_flight_mut(&mut self, worker: WorkerIndex) -> &mut InFlight {
        &mut self.workers[worker.index()].in_flight
    }

    /// Removes and returns the pending records of one worker, which gets an empty vector from `spare_vectors`.
    pub(crate) fn next_pending(
        &mut self,
        spare_vectors: &mut TaskVectors<P>,
    ) -> Option<(WorkerIndex, Vec<Task<P>>)> {
        let worker = self.with_pending.pop()?;
        let pending = &mut self.workers[worker.index()].pending;
        Some((worker, std::mem::replace(pending, spare_vectors.take())))
    }

    /// Records that `tasks` were taken back from a worker, which gets no more until it reports.
    pub(crate) fn record_taken_back(&mut self, worker: WorkerIndex, tasks: &[Task<P>]) {
        self.in_flight_mut(worker)
            .remove(tasks.iter().map(|task| task.at));
        if !tasks.is_empty() {
            self.record_returned(worker);
        }
        // The worker's next report clears `stuck`. A worker without records would never report, so it is not marked.
        let state = &mut self.workers[worker.index()];
        state.stuck = !state.in_flight.is_empty();
    }
}
