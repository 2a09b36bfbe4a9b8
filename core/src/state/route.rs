//! The workers of one route: how many records each has, and which takes the next lane.
//!
//! A route with pinned lanes queues records at a busy worker while the expected wait there is short, and otherwise
//! wakes an idle worker. A pool balances its own load: see [`pool`].

pub(crate) mod merge;
pub(crate) mod pool;
pub(crate) mod queue;
pub(crate) mod shedding;
pub(crate) mod tenants;

use std::collections::VecDeque;
use std::time::Duration;

use self::merge::{Merge, Sequencing};
use self::pool::PoolLoad;
use self::queue::RouteQueue;
use self::shedding::Shedding;
use self::tenants::TenantNames;
use super::lanes::Lane;
use crate::base::{
    BatchConfig, Command, Mutant, OverloadHooks, OverloadPolicy, RouteConfig, RouteId, RouteStatus,
    Shape, Task, TaskRef, Timestamp, WorkerIndex, mutated,
};
use crate::parts::in_flight::InFlight;
use crate::parts::service_time::ServiceTime;
use crate::parts::task_vectors::TaskVectors;
use crate::resilience::{Resilience, WaitList};

#[derive(Debug)]
pub(crate) struct Worker<P> {
    /// Records dispatched to the worker and not yet reported.
    in_flight: InFlight,
    /// True if the worker's current attempt is slow, so that nothing is queued behind it.
    stuck: bool,
    /// True if the worker is no longer needed and gets no more records.
    retired: bool,
    /// Records to dispatch at the end of the current event.
    pending: Vec<Task<P>>,
    /// The ready queue's turn in which a lane last continued at this worker.
    continued_in_turn: u64,
}

impl<P> Worker<P> {
    fn new() -> Self {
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

#[derive(Debug)]
pub(crate) struct Route<P> {
    pub(crate) config: RouteConfig,
    pub(crate) service: ServiceTime,
    pub(crate) resilience: Resilience,
    /// Set if attempts are kept beyond an assignment: how long other records wait for a call that must run apart from them.
    pub(crate) max_call_time: Option<Duration>,
    pub(crate) tenants: Option<Box<TenantNames<P>>>,
    pub(crate) shedding: Shedding<P>,
    pub(crate) hooks: OverloadHooks<P>,
    workers: Vec<Worker<P>>,
    /// A stack of idle workers, so that the most recently used (cache-warm) one is used first.
    idle: Vec<WorkerIndex>,
    /// The worker that new lanes go to while it has capacity.
    preferred: WorkerIndex,
    /// Workers with pending records.
    with_pending: Vec<WorkerIndex>,
    pub(crate) pool: PoolLoad,
    /// The configured concurrency.
    pub(crate) configured_concurrency: u32,
    /// Extra concurrency that replaces hanging calls.
    extra_concurrency: u32,
    pub(crate) queue: RouteQueue,
    /// Set if the records of a partition start one after the other.
    pub(crate) sequencing: Option<Sequencing>,
    /// The deadline of the batch that is filling up.
    pub(crate) batch_due: Option<Timestamp>,
    /// True if a batch is ready but no worker has capacity. It then waits for a report instead of a deadline.
    pub(crate) batch_waits_for_capacity: bool,
}

impl<P> Route<P> {
    pub(crate) fn new(config: RouteConfig) -> Self {
        let (count, calls) = match config.shape {
            Shape::Pinned { workers } => (workers.max(1), workers.max(1)),
            Shape::Pool { concurrency } => (0, concurrency.max(1)),
        };
        Self {
            resilience: Resilience::new(config.clone()),
            config,
            service: ServiceTime::unknown(),
            max_call_time: None,
            tenants: None,
            shedding: Shedding::new(OverloadPolicy::default()),
            hooks: OverloadHooks::default(),
            workers: (0..count).map(|_| Worker::new()).collect(),
            idle: (0..count).rev().map(WorkerIndex).collect(),
            preferred: WorkerIndex(0),
            with_pending: Vec::new(),
            pool: PoolLoad::default(),
            configured_concurrency: calls,
            extra_concurrency: 0,
            queue: RouteQueue::default(),
            sequencing: None,
            batch_due: None,
            batch_waits_for_capacity: false,
        }
    }

    /// Returns how many calls the failure policy lets start now.
    #[inline]
    pub(crate) fn allowed_calls(&self) -> u32 {
        self.resilience
            .allowed_calls(|| self.calls(), self.concurrency())
    }

    /// Returns the number of calls in flight.
    pub(crate) fn calls(&self) -> u32 {
        match self.is_pinned() {
            true => self
                .workers
                .iter()
                .filter(|worker| !worker.in_flight.is_empty())
                .count() as u32,
            false => self.pool.runs.min(self.concurrency()),
        }
    }

    /// Returns how many records can be in calls at once.
    pub(crate) fn max_running_records(&self) -> usize {
        let per_call = self
            .config
            .batch
            .map_or(1, |batch| batch.max_records.max(1));
        per_call.saturating_mul(self.concurrency() as usize)
    }

    /// Returns true if lanes wait for their turn, in the ready queue or as suspects.
    pub(crate) fn has_waiting_lanes(&self) -> bool {
        !self.queue.is_empty() || self.resilience.waiting_lanes() > 0
    }

    /// Returns true if a batch of ready lanes should start now, even beyond the limit by rejections.
    pub(crate) fn wants_batch_test(&self, now: Timestamp) -> bool {
        !self.queue.is_empty() && self.resilience.wants_batch_test(now)
    }

    /// Returns where a lane waits apart. A sequence's order allows no pairs of calls, so there only slow lanes do.
    pub(crate) fn wait_list(&self, lane: &Lane<P>) -> Option<WaitList> {
        let list = self.resilience.wait_list(lane.id, lane.tenant);
        list.filter(|list| {
            !self.is_sequential() || matches!(list, WaitList::Slow | WaitList::Hanging)
        })
    }

    /// Returns true if the circuit breaker and a merge let a ready lane be dispatched by `until`.
    pub(crate) fn may_dispatch_by(&self, until: Timestamp) -> bool {
        self.has_waiting_lanes()
            && !self.merge().is_some_and(|merge| merge.waits_beyond(until))
            && self.resilience.allows_call_by(until)
    }

    /// Returns the max number of records per worker. With batches it is 1: nothing queues behind a call that lasts as
    /// long as its slowest record. Under overload control's limit it is 1 too.
    pub(crate) fn depth(&self) -> u32 {
        if self.config.batch.is_some() || self.resilience.limits_concurrency() {
            1
        } else {
            self.service.depth()
        }
    }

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
                || self.queue.is_empty()
                || mutated(Mutant::HotLaneKeepsWorker))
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
        while let Some(worker) = self.idle.pop() {
            // An entry of the idle stack is stale if the worker has been given records since it was pushed.
            let state = &self.workers[worker.index()];
            if state.in_flight.is_empty() && state.accepts_more() {
                return Some(worker);
            }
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

    /// Returns true if a pool may start another run.
    pub(crate) fn pool_has_capacity(&self) -> bool {
        matches!(self.config.shape, Shape::Pool { concurrency } if self.pool.runs < concurrency.max(1))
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
    pub(crate) fn resize(&mut self, route: RouteId, commands: &mut VecDeque<Command<P>>) {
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
                        commands.push_back(match state.record_count() {
                            0 => Command::Retire { route, worker },
                            _ => Command::TakeBack { route, worker },
                        });
                    }
                }
            }
        }
    }

    pub(crate) fn batch_wait(&self) -> Duration {
        self.config.batch.map_or(Duration::ZERO, |batch| batch.wait)
    }

    /// Returns the configured plus the extra concurrency.
    pub(crate) fn concurrency(&self) -> u32 {
        self.configured_concurrency
            .saturating_add(self.extra_concurrency)
    }

    /// Returns true for a pool whose handler takes single records.
    pub(crate) fn has_runs(&self) -> bool {
        !self.is_pinned() && self.config.batch.is_none()
    }

    /// Returns true if a lane's records may queue at a pinned worker in any order among the lanes.
    pub(crate) fn pipelines_lanes(&self) -> bool {
        self.is_pinned() && self.config.batch.is_none() && !self.is_sequential()
    }

    pub(crate) fn is_pinned(&self) -> bool {
        matches!(self.config.shape, Shape::Pinned { .. })
    }

    #[inline]
    pub(crate) fn is_sequential(&self) -> bool {
        self.sequencing.is_some()
    }

    pub(crate) fn merge(&self) -> Option<&Merge> {
        self.sequencing.as_ref()?.merge.as_ref()
    }

    pub(crate) fn merge_mut(&mut self) -> Option<&mut Merge> {
        self.sequencing.as_mut()?.merge.as_mut()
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

    /// Frees the capacity of a pool's batch. Each batch ends with one report.
    pub(crate) fn end_batch(&mut self) {
        if self.config.batch.is_some() {
            self.pool.runs = self.pool.runs.saturating_sub(1);
        }
    }

    /// Counts a record that has returned from a pool. If it was the last of its run, that frees one unit of concurrency.
    #[inline]
    pub(crate) fn end_run_if_last(&mut self, lane: &Lane<P>) {
        if !self.has_runs() {
            return;
        }
        self.pool.records = self.pool.records.saturating_sub(1);
        // A record whose outputs or dead letter are being written occupies no worker.
        if lane.in_flight == lane.writes {
            self.pool.runs = self.pool.runs.saturating_sub(1);
        }
    }

    /// Sets the concurrency, at least 1. It takes effect with [`Route::resize`].
    pub(crate) fn set_concurrency(&mut self, calls: u32) {
        self.configured_concurrency = calls.max(1);
    }

    /// Sets the extra concurrency that replaces hanging calls. It takes effect with [`Route::resize`].
    pub(crate) fn set_extra_concurrency(&mut self, calls: u32) {
        self.extra_concurrency = calls;
    }

    /// Returns the limits of the next batch; `None` for a route without batches.
    pub(crate) fn batch_config(&self) -> Option<BatchConfig> {
        let mut batch = self.config.batch?;
        // A probe has one record, since a single bad record would fail a whole batch of good ones.
        if self.resilience.is_breaker_tripped() {
            batch.max_records = 1;
        }
        Some(batch)
    }

    /// Returns when a batch, a probe, a change of the limit or the end of a wait is next due.
    pub(crate) fn deadline(&self) -> Timestamp {
        let batch = self.batch_due.filter(|_| !self.batch_waits_for_capacity);
        batch
            .unwrap_or(Timestamp::NEVER)
            .min(self.resilience.deadline(|| self.has_waiting_lanes()))
            .min(self.merge().map_or(Timestamp::NEVER, Merge::deadline))
    }

    pub(crate) fn status(&self, route: RouteId) -> RouteStatus {
        let is_leaving = |worker: &&Worker<P>| worker.retired && !worker.in_flight.is_empty();
        let policy = self.resilience.status(self.configured_concurrency);
        RouteStatus {
            route,
            limit: policy.limit,
            limit_reason: policy.limit_reason,
            latency_limit: policy.latency_limit,
            mean_service: self.service.mean(),
            depth: self.depth(),
            concurrency: self.configured_concurrency,
            circuit: policy.circuit,
            is_fully_rejected: policy.is_fully_rejected,
            suspects: policy.suspects,
            tenants_in_trouble: policy.tenants_in_trouble,
            leaving: self.workers.iter().filter(is_leaving).count(),
        }
    }
}
