//! The worker pools. No other code calls handlers.
//!
//! The kind of a route's handler determines its kind of pool. The member loop has one [`WorkerPool`] per route and
//! never blocks on it:
//!
//! ```text
//!   the loop --dispatch--> WorkerPool: pinned threads | a ready queue ----> handler
//!       ^                                                                      |
//!       '----------------------- Reports <--------- ReportSender <-------------'
//! ```
//!
//! Blocking handlers run on threads with a queue each (`threads.rs`). Async and CPU-bound handlers share a queue
//! (`pool.rs`). The pools differ only in which thread runs the handler, and when. The steps around a call are shared: `attempt.rs`
//! for a record, `batch.rs` for a batch, `attempt_result.rs` for the result.
//!
//! Every dispatched task is returned exactly once, in a report or through [`WorkerPool::take_back`], even if the
//! handler fails, panics or loses its runtime. The only exception is a handler that never returns.

mod attempt;
mod attempt_result;
mod batch;
mod inline;
mod pool;
mod report;
mod run_ahead;
#[cfg(test)]
pub(crate) mod testing;
mod thread_monitor;
// check: wall-clock
mod threads;
mod timings;
mod wait_group;
mod wake;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::tokio::sync::Notify;
use keyway_core::{LaneIndex, RouteId, Timestamp, WorkerIndex};
use keyway_core::{RunningCall, Task, TaskRef, Work};

use self::attempt_result::AttemptResult;
pub(crate) use self::attempt_result::report_outcome;
use self::inline::InlineThreads;
pub(crate) use self::report::{ReportSender, Reports, Results, reports};
pub(crate) use self::timings::Timings;
pub(crate) use self::wake::Wake;
use crate::api::failure::Failure;
use crate::api::outcome::Outcome;

use self::pool::{Executor, Pool};
use self::report::ReportBuffer;
use self::run_ahead::RunAhead;
use self::threads::ThreadPool;
use crate::api::context::Shared;
use crate::api::handler::Handler;
use crate::api::observer::Observer;
use crate::api::record::Message;
use crate::base::runbook;
use crate::config::resolved::Settings;
use crate::config::route::RoutePlan;

/// A worker pool could not be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum WorkersError {
    /// Usually the process or memory limit has been reached.
    #[error("could not start the threads for CPU-bound handlers: {0}")]
    Rayon(#[from] ::rayon::ThreadPoolBuildError),
    /// Usually the process or memory limit has been reached.
    #[error("could not start a runtime for async handlers: {0}")]
    Tokio(#[source] std::io::Error),
}

/// The state that all workers of a route share.
#[derive(Clone)]
pub(crate) struct RouteContext {
    pub(crate) route: RouteId,
    pub(crate) shared: Arc<Shared>,
    pub(crate) reports: ReportSender,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// The timeout for one call of an async handler.
    pub(crate) timeout: Option<Duration>,
    /// True if all calls of an async handler share one tokio task.
    pub(crate) single_task: bool,
    run_ahead: RunAhead,
}

impl RouteContext {
    /// Returns each route with the context for its workers.
    pub(crate) fn for_routes<'s>(
        settings: &'s Settings,
        shared: &'s Arc<Shared>,
        reports: &'s ReportSender,
        observer: Option<&'s Arc<dyn Observer>>,
    ) -> impl Iterator<Item = (&'s RoutePlan, Self)> {
        settings
            .routes
            .iter()
            .enumerate()
            .map(move |(index, route)| {
                let context = Self {
                    route: RouteId(index as u16),
                    shared: Arc::clone(shared),
                    reports: reports.clone(),
                    observer: observer.cloned(),
                    timeout: route.timeout,
                    single_task: route.single_task,
                    run_ahead: RunAhead::new(!settings.awaits_outputs(route)),
                };
                (route, context)
            })
    }

    /// Wraps the handler in the causal steps and the trace spans that are enabled.
    fn wrapped(&self, mut handler: Handler) -> Handler {
        if let Some(stamping) = self.shared.stamping() {
            handler = Arc::clone(stamping).around(handler);
        }
        match self.shared.tracer() {
            Some(tracer) => Arc::clone(tracer).around(handler),
            None => handler,
        }
    }

    fn buffer(&self, worker: Option<WorkerIndex>) -> ReportBuffer {
        ReportBuffer::new(self.route, worker, self.reports.clone())
    }

    /// Returns work to the core unstarted, because no worker will take it.
    fn return_unstarted(&self, worker: Option<WorkerIndex>, work: Work<Message>) {
        let mut buffer = self.buffer(worker);
        buffer.push_all_returned(into_tasks(work));
        buffer.send();
    }

    /// Returns work that the host has no resources for to the core, which retries it after a backoff and uses no attempt.
    fn return_with_backoff(&self, worker: Option<WorkerIndex>, work: Work<Message>, error: &str) {
        let mut buffer = self.buffer(worker);
        let mut lanes = HashSet::new();
        for task in into_tasks(work) {
            if lanes.insert(task.at.lane) {
                let result = AttemptResult::from(Outcome::Failed(Failure::unavailable(error)));
                buffer.push(result.into_result(task.at, task.payload, self, false));
            } else {
                buffer.push_returned(task);
            }
        }
        buffer.send();
    }
}

fn into_tasks(work: Work<Message>) -> Vec<Task<Message>> {
    match work {
        Work::Records(tasks) | Work::Batch(tasks) => tasks,
    }
}

/// The workers of one route.
#[derive(Debug)]
pub(crate) struct WorkerPool {
    kind: PoolKind,
}

#[derive(Debug)]
enum PoolKind {
    Threads(ThreadPool),
    /// Thread workers that a test steps, for `keyway::testing`.
    InlineThreads(InlineThreads),
    Queue(Pool),
}

impl WorkerPool {
    /// Starts the workers of a route. `concurrency` is the value that was passed to [`Handler::shape`]. `runtime` is
    /// the application's tokio runtime for async handlers, if it has one.
    pub(crate) fn start(
        handler: Handler,
        concurrency: u32,
        context: RouteContext,
        runtime: Option<::tokio::runtime::Handle>,
    ) -> Result<Self, WorkersError> {
        let executor = match context.wrapped(handler) {
            Handler::Threads(handler) => {
                let kind = PoolKind::Threads(ThreadPool::new(handler, concurrency, context));
                return Ok(Self { kind });
            }
            Handler::Cpu(handler) => Executor::rayon(handler)?,
            Handler::Async(handler) => Executor::tokio(handler, runtime, &context)?,
        };
        let kind = PoolKind::Queue(Pool::new(executor, context));
        Ok(Self { kind })
    }

    /// Creates workers without threads, which run in [`WorkerPool::step`]. `on_wake` is notified when an async handler
    /// is woken.
    pub(crate) fn inline(handler: Handler, context: RouteContext, on_wake: Arc<Notify>) -> Self {
        let executor = match context.wrapped(handler) {
            Handler::Threads(handler) => {
                let kind = PoolKind::InlineThreads(InlineThreads::new(handler, context));
                return Self { kind };
            }
            Handler::Cpu(handler) => Executor::inline_cpu(handler),
            Handler::Async(handler) => Executor::inline_async(handler, on_wake),
        };
        let kind = PoolKind::Queue(Pool::new(executor, context));
        Self { kind }
    }

    fn queue_pool(&self) -> Option<&Pool> {
        match &self.kind {
            PoolKind::Queue(pool) => Some(pool),
            PoolKind::Threads(_) | PoolKind::InlineThreads(_) => None,
        }
    }

    pub(crate) fn has_ready_queue(&self) -> bool {
        self.queue_pool().is_some()
    }

    /// Returns true if the tokio runtime of an async handler has shut down, so that no call can start again.
    pub(crate) fn has_lost_runtime(&self) -> bool {
        self.queue_pool().is_some_and(Pool::has_lost_runtime)
    }

    /// Like [`WorkerPool::has_lost_runtime`], but true even before the runtime drops its first call. It spawns a task.
    pub(crate) fn is_runtime_shutting_down(&self) -> bool {
        self.queue_pool()
            .is_some_and(Pool::is_runtime_shutting_down)
    }

    /// Samples the threads of an async handler. Returns true if it has blocked all of them in most recent samples.
    pub(crate) fn sample_blocking(&mut self) -> bool {
        match &mut self.kind {
            PoolKind::Queue(pool) => pool.sample_blocking(),
            PoolKind::Threads(_) | PoolKind::InlineThreads(_) => false,
        }
    }

    /// Runs the next unit of work of an inline pool. Returns false if there is none.
    pub(crate) fn step(&mut self) -> bool {
        match &mut self.kind {
            PoolKind::InlineThreads(pool) => pool.step(),
            PoolKind::Queue(pool) => pool.step(),
            PoolKind::Threads(_) => false,
        }
    }

    /// Returns the number of async handler calls in flight in an inline pool.
    pub(crate) fn running(&self) -> usize {
        self.queue_pool().map_or(0, Pool::inline_tasks)
    }

    /// Submits work, which starts no later than the next [`WorkerPool::flush`]. May return an empty vector for reuse.
    /// `worker` is chosen by the core, and ignored by pools without pinned lanes. A closed pool returns the work in a
    /// report.
    pub(crate) fn dispatch(
        &mut self,
        worker: Option<WorkerIndex>,
        work: Work<Message>,
    ) -> Option<Vec<Task<Message>>> {
        let worker = worker.unwrap_or(WorkerIndex(0));
        match &mut self.kind {
            PoolKind::Threads(pool) => pool.dispatch(worker, work),
            PoolKind::InlineThreads(pool) => pool.dispatch(worker, work),
            PoolKind::Queue(pool) => pool.dispatch(work),
        }
    }

    /// Starts the workers that a ready queue needs, up to `concurrency`. The core itself limits pinned workers.
    pub(crate) fn flush(&mut self, concurrency: u32) {
        if let PoolKind::Queue(pool) = &mut self.kind {
            pool.flush(concurrency);
        }
    }

    /// Reports the results that are stored in a ready queue.
    pub(crate) fn flush_results(&self) {
        if let PoolKind::Queue(pool) = &self.kind {
            pool.flush_results();
        }
    }

    /// Returns true if results may wait for [`WorkerPool::flush_results`], which must then be called periodically.
    pub(crate) fn needs_polling(&self) -> bool {
        self.queue_pool().is_some_and(Pool::needs_polling)
    }

    /// Calls `visit` for up to `max` records that are in a ready queue, and so not in a call.
    pub(crate) fn for_each_queued(&self, max: usize, visit: impl FnMut(&TaskRef)) {
        if let PoolKind::Queue(pool) = &self.kind {
            pool.for_each_queued(max, visit);
        }
    }

    /// Lets a lane that failed on this worker run on it again.
    pub(crate) fn reopen(&self, worker: WorkerIndex, lane: LaneIndex) {
        match &self.kind {
            PoolKind::Threads(pool) => pool.reopen(worker, lane),
            PoolKind::InlineThreads(pool) => pool.reopen(worker, lane),
            PoolKind::Queue(_) => {}
        }
    }

    /// Takes back the records that a worker has not started, and sends its buffered results, even while it is inside a
    /// handler. A ready queue recalls the records of all its workers.
    pub(crate) fn take_back(&self, worker: WorkerIndex, into: &mut Vec<Task<Message>>) {
        match &self.kind {
            PoolKind::Threads(pool) => pool.take_back(worker, into),
            PoolKind::InlineThreads(pool) => pool.take_back(worker, into),
            PoolKind::Queue(pool) => pool.recall(into),
        }
    }

    /// Ends the thread of a worker that has no work and will get no more.
    pub(crate) fn retire(&mut self, worker: WorkerIndex) {
        if let PoolKind::Threads(pool) = &mut self.kind {
            pool.retire(worker);
        }
    }

    /// Returns true if the worker's current attempt is so slow that queued records should not wait for it.
    pub(crate) fn is_slow(&self, worker: WorkerIndex, now: Timestamp) -> bool {
        matches!(&self.kind, PoolKind::Threads(pool) if pool.is_slow(worker, now))
    }

    /// Calls `visit` for each handler call in flight, with its worker if lanes are pinned to workers.
    pub(crate) fn calls(&self, mut visit: impl FnMut(Option<WorkerIndex>, RunningCall)) {
        match &self.kind {
            PoolKind::Threads(pool) => pool
                .calls()
                .for_each(|(worker, call)| visit(Some(worker), call)),
            PoolKind::Queue(pool) => pool.calls().for_each(|call| visit(None, call)),
            // These handlers run on the calling thread, so none is in flight now.
            PoolKind::InlineThreads(_) => {}
        }
    }

    /// Returns true if `is_match` accepts a handler call in flight.
    pub(crate) fn has_call(&self, mut is_match: impl FnMut(RunningCall) -> bool) -> bool {
        match &self.kind {
            PoolKind::Threads(pool) => pool.calls().any(|(_, call)| is_match(call)),
            PoolKind::Queue(pool) => pool.calls().any(is_match),
            PoolKind::InlineThreads(_) => false,
        }
    }

    /// Returns true if stuck calls can be replaced by extra workers beyond the concurrency limit. The CPU pool returns
    /// false: a call that spins forever occupies its CPU core, and another thread would not help. Inline pools also
    /// return false, so that advancing a test's clock does not change their concurrency.
    pub(crate) fn can_grow(&self) -> bool {
        match &self.kind {
            PoolKind::Threads(_) => true,
            PoolKind::InlineThreads(_) => false,
            PoolKind::Queue(pool) => pool.can_grow(),
        }
    }

    /// Lets the workers exit after their current work. If the member is stopping, they return the records that have not
    /// started. Does not block.
    pub(crate) fn close(&mut self) {
        match &mut self.kind {
            PoolKind::Threads(pool) => pool.close(),
            PoolKind::Queue(pool) => pool.close(),
            PoolKind::InlineThreads(_) => {}
        }
    }

    /// Closes the pool and waits up to `timeout` for its workers to exit. Returns the number of handlers that have not
    /// returned by then. They are left running.
    pub(crate) fn join(&mut self, timeout: Duration) -> usize {
        self.close();
        let deadline = Instant::now() + timeout;
        let stuck = match &mut self.kind {
            PoolKind::Threads(pool) => pool.join(deadline),
            PoolKind::Queue(pool) => pool.join(deadline),
            PoolKind::InlineThreads(_) => 0,
        };
        if stuck > 0 {
            tracing::warn!(
                stuck,
                runbook = runbook::A_CALL_HANGS,
                "handlers did not return in time and are left running"
            );
        }
        stuck
    }
}
