//! The pool for async and CPU-bound handlers: workers that take their work from one [`ReadyQueue`].
//!
//! ```text
//!   member --dispatch--> ReadyQueue <--next-- Worker, Worker, ..   on tokio, on rayon, or stepped by a test
//!      ^--- results --------'
//! ```
//!
//! A worker makes one handler call at a time, and lives for as long as the queue has work for it. The executors differ
//! only in where they run the workers.

mod async_worker;
mod blocking;
mod calls;
mod inline;
mod rayon;
mod tokio;
mod worker;

use std::sync::Arc;
use std::time::Instant;

use ::tokio::runtime::Handle;
use ::tokio::sync::Notify;
use keyway_core::{ReadyQueue, RunningCall, Task, TaskRef, Work};

use self::blocking::PoolId;
use self::calls::CallRegistry;
use self::inline::InlineExecutor;
use self::rayon::RayonExecutor;
use self::tokio::TokioExecutor;
use self::worker::Worker;
use super::wait_group::WaitGroup;
use super::{RouteContext, WorkersError};
use crate::api::handler::{AsyncHandler, SyncHandler};
use crate::api::record::Message;

/// The workers of one route, with their queue.
pub(super) struct Pool {
    shared: Arc<PoolShared>,
    executor: Executor,
    needs_polling: bool,
    calls: CallRegistry,
    wait_group: WaitGroup,
}

/// What the pool and its workers share.
struct PoolShared {
    queue: Arc<ReadyQueue<Message>>,
    context: RouteContext,
}

impl PoolShared {
    fn id(&self) -> PoolId {
        std::ptr::from_ref(self).addr()
    }

    /// Tells the member that the queue has results.
    fn signal(&self) {
        self.context.reports.signal(self.context.route, &self.queue);
    }
}

/// Where a pool's workers run.
pub(super) enum Executor {
    Tokio(TokioExecutor),
    Rayon(RayonExecutor),
    /// Stepped by the test, for `keyway::testing`.
    Inline(InlineExecutor),
}

impl Executor {
    pub(super) fn tokio(
        handler: AsyncHandler,
        runtime: Option<Handle>,
        context: &RouteContext,
    ) -> Result<Self, WorkersError> {
        TokioExecutor::new(handler, runtime, context.single_task).map(Self::Tokio)
    }

    pub(super) fn rayon(handler: SyncHandler) -> Result<Self, WorkersError> {
        RayonExecutor::new(handler).map(Self::Rayon)
    }

    pub(super) fn inline_async(handler: AsyncHandler, on_wake: Arc<Notify>) -> Self {
        Self::Inline(InlineExecutor::for_async(handler, on_wake))
    }

    pub(super) fn inline_cpu(handler: SyncHandler) -> Self {
        Self::Inline(InlineExecutor::for_cpu(handler))
    }
}

impl Pool {
    pub(super) fn new(executor: Executor, context: RouteContext) -> Self {
        let queue = Arc::default();
        Self {
            shared: Arc::new(PoolShared { queue, context }),
            executor,
            needs_polling: false,
            calls: CallRegistry::default(),
            wait_group: WaitGroup::new(),
        }
    }

    pub(super) fn dispatch(&mut self, work: Work<Message>) -> Option<Vec<Task<Message>>> {
        if self.wait_group.is_closed() {
            self.shared.context.return_unstarted(None, work);
            return None;
        }
        self.shared.queue.push(work)
    }

    /// Starts workers for the queued work, up to `concurrency`.
    pub(super) fn flush(&mut self, concurrency: u32) {
        let Some(guard) = self.wait_group.guard() else {
            return;
        };
        let max_workers = match &self.executor {
            Executor::Rayon(executor) => concurrency.min(executor.threads()),
            Executor::Tokio(_) | Executor::Inline(_) => concurrency,
        };
        let staffing = self.shared.queue.staff(max_workers);
        self.needs_polling = staffing.needs_polling;
        if staffing.new_workers.is_empty() {
            return;
        }
        let workers = staffing.new_workers.into_iter().map(|place| {
            Worker::new(
                Arc::clone(&self.shared),
                place,
                self.calls.register(),
                guard.clone(),
            )
        });
        match &mut self.executor {
            Executor::Tokio(executor) => executor.start(workers),
            Executor::Rayon(executor) => executor.start(workers),
            Executor::Inline(executor) => executor.start(workers),
        }
    }

    /// Returns true if, as of the last flush, workers may store results without a signal.
    pub(super) fn needs_polling(&self) -> bool {
        self.needs_polling
    }

    /// Makes the stored results the member's next report.
    pub(super) fn flush_results(&self) {
        if self.shared.queue.has_results() {
            self.shared.signal();
        }
    }

    pub(super) fn recall(&self, into: &mut Vec<Task<Message>>) {
        self.shared.queue.recall(into);
    }

    pub(super) fn for_each_queued(&self, max: usize, visit: impl FnMut(&TaskRef)) {
        self.shared.queue.for_each_record(max, visit);
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = RunningCall> + '_ {
        self.calls.calls()
    }

    pub(super) fn has_lost_runtime(&self) -> bool {
        matches!(&self.executor, Executor::Tokio(executor) if executor.has_shut_down())
    }

    pub(super) fn is_runtime_shutting_down(&self) -> bool {
        matches!(&self.executor, Executor::Tokio(executor) if executor.is_shutting_down())
    }

    pub(super) fn sample_blocking(&mut self) -> bool {
        let Executor::Tokio(executor) = &mut self.executor else {
            return false;
        };
        // Each worker has one reference.
        let workers = Arc::strong_count(&self.shared) - 1;
        executor.blocking.sample(self.shared.id(), workers)
    }

    pub(super) fn can_grow(&self) -> bool {
        matches!(self.executor, Executor::Tokio(_))
    }

    /// Runs one step of an inline pool. Returns false if there is none.
    pub(super) fn step(&mut self) -> bool {
        match &mut self.executor {
            Executor::Inline(executor) => executor.step(),
            Executor::Tokio(_) | Executor::Rayon(_) => false,
        }
    }

    /// Returns the number of async workers of an inline pool.
    pub(super) fn inline_tasks(&self) -> usize {
        match &self.executor {
            Executor::Inline(executor) => executor.tasks(),
            Executor::Tokio(_) | Executor::Rayon(_) => 0,
        }
    }

    pub(super) fn close(&mut self) {
        self.wait_group.close();
        let mut unstarted = Vec::new();
        self.recall(&mut unstarted);
        self.shared
            .context
            .return_unstarted(None, Work::Records(unstarted));
    }

    pub(super) fn join(&mut self, deadline: Instant) -> usize {
        match self.executor {
            Executor::Inline(_) => self.inline_tasks(),
            Executor::Tokio(_) | Executor::Rayon(_) => self.wait_group.wait(deadline),
        }
    }
}

impl Drop for Pool {
    /// Stops the workers even if the member has panicked.
    fn drop(&mut self) {
        self.close();
    }
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}
