//! The only code that runs handlers.
//!
//! The kind of a route's handler decides the kind of its workers. The member's loop has one [`WorkerPool`] for each route and never
//! waits for it:
//!
//! ```text
//!   the loop --dispatch--> WorkerPool: threads | rayon | tokio | inline --> handler
//!       ^                                                                      |
//!       '----------------------- Reports <--------- ReportSender <-------------'
//! ```
//!
//! The flavours differ in who lends the thread, and when. The steps around a call are the same for all: `attempt.rs` for a record,
//! `batch.rs` for a batch, `ended.rs` for the result.
//!
//! Every dispatched task comes back exactly once, in a report or through [`WorkerPool::take_back`]. That is so even if the handler
//! fails, panics or loses its runtime. The one exception is a handler that never returns.

mod attempt;
mod batch;
mod blocked;
mod ended;
mod inline;
mod lives;
mod rayon;
mod report;
#[cfg(test)]
mod testing;
mod threads;
mod timings;
mod tokio;
mod wake;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::tokio::sync::Notify;
use keyway_core::{Finished, RunningCall, Task, Verdict, Work};
use keyway_core::{LaneIndex, RouteId, Timestamp, WorkerIndex};

use self::inline::InlineWorkers;
pub(crate) use self::report::{ReportSender, Reports, Results, reports};
pub(crate) use self::timings::Timings;
pub(crate) use self::wake::Wake;

use self::rayon::RayonPool;
use self::report::Gathered;
use self::threads::ThreadPool;
use self::tokio::TokioPool;
use crate::context::Shared;
use crate::handler::Handler;
use crate::observer::Observer;
use crate::record::Message;
use crate::runbook;

/// The error of workers that can't be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum WorkersError {
    /// Usually the limit of processes or of memory is reached.
    #[error("could not start the threads for CPU-bound handlers: {0}")]
    Rayon(#[from] ::rayon::ThreadPoolBuildError),
    /// Usually the limit of processes or of memory is reached.
    #[error("could not start a runtime for async handlers: {0}")]
    Tokio(#[source] std::io::Error),
}

/// The things that every worker of a route uses.
#[derive(Clone)]
pub(crate) struct RouteContext {
    pub(crate) route: RouteId,
    pub(crate) shared: Arc<Shared>,
    pub(crate) reports: ReportSender,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// The time limit for a call of an async handler.
    pub(crate) timeout: Option<Duration>,
}

impl RouteContext {
    /// Puts the handler into spans, if tracing is on.
    fn traced(&self, handler: Handler) -> Handler {
        match self.shared.tracer() {
            Some(tracer) => Arc::clone(tracer).around(handler),
            None => handler,
        }
    }

    fn gathered(&self, worker: Option<WorkerIndex>) -> Gathered {
        Gathered::new(self.route, worker, self.reports.clone())
    }

    /// Gives back work that no worker will take.
    fn return_unstarted(&self, worker: Option<WorkerIndex>, work: Work<Message>) {
        let mut gathered = self.gathered(worker);
        gathered.push_all_returned(into_tasks(work));
        gathered.send();
    }

    /// Gives back work that could not be started, so that it is tried again after `delay`.
    fn return_after(&self, worker: Option<WorkerIndex>, work: Work<Message>, delay: Duration) {
        let mut gathered = self.gathered(worker);
        let mut lanes = HashSet::new();
        for task in into_tasks(work) {
            if lanes.insert(task.at.lane) {
                let verdict = Verdict::Failed {
                    payload: task.payload,
                    after: Some(delay),
                };
                gathered.push(Finished {
                    at: task.at,
                    verdict,
                });
            } else {
                gathered.push_returned(task);
            }
        }
        gathered.send();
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
    flavour: Flavour,
}

#[derive(Debug)]
enum Flavour {
    Threads(ThreadPool),
    Rayon(RayonPool),
    Tokio(TokioPool),
    /// Run by their owner, for `keyway::testing`.
    Inline(InlineWorkers),
}

impl WorkerPool {
    /// Makes the workers of a route. `concurrency` is the number given to [`Handler::shape`]. `runtime` is the application's tokio
    /// runtime if there is one, for async handlers.
    pub(crate) fn start(
        handler: Handler,
        concurrency: u32,
        context: RouteContext,
        runtime: Option<::tokio::runtime::Handle>,
    ) -> Result<Self, WorkersError> {
        let flavour = match context.traced(handler) {
            Handler::Threads(handler) => {
                Flavour::Threads(ThreadPool::new(handler, concurrency, context))
            }
            Handler::Cpu(handler) => Flavour::Rayon(RayonPool::new(handler, context)?),
            Handler::Async(handler) => Flavour::Tokio(TokioPool::new(handler, context, runtime)?),
        };
        Ok(Self { flavour })
    }

    /// Makes workers without threads, which run in [`WorkerPool::step`]. `bell` is notified when an async handler can go on.
    pub(crate) fn inline(handler: Handler, context: RouteContext, bell: Arc<Notify>) -> Self {
        Self {
            flavour: Flavour::Inline(InlineWorkers::new(context.traced(handler), context, bell)),
        }
    }

    /// Runs the next piece of work of workers without threads. Returns false when there is none.
    pub(crate) fn step(&mut self) -> bool {
        match &mut self.flavour {
            Flavour::Inline(pool) => pool.step(),
            Flavour::Threads(_) | Flavour::Rayon(_) | Flavour::Tokio(_) => false,
        }
    }

    /// Calls of async handlers without threads that have not returned.
    pub(crate) fn running(&self) -> usize {
        match &self.flavour {
            Flavour::Inline(pool) => pool.running(),
            Flavour::Threads(_) | Flavour::Rayon(_) | Flavour::Tokio(_) => 0,
        }
    }

    /// Hands work over, which begins with the next [`WorkerPool::flush`] at the latest. Returns an emptied vector for the next time,
    /// if there is one. `worker` is the one that the core names; pools without pinned lanes ignore it. Work for a closed pool comes
    /// back in a report.
    pub(crate) fn dispatch(
        &mut self,
        worker: Option<WorkerIndex>,
        work: Work<Message>,
    ) -> Option<Vec<Task<Message>>> {
        match &mut self.flavour {
            Flavour::Threads(pool) => pool.dispatch(worker.unwrap_or(WorkerIndex(0)), work),
            Flavour::Rayon(pool) => pool.dispatch(work),
            Flavour::Tokio(pool) => pool.dispatch(work),
            Flavour::Inline(pool) => pool.dispatch(worker, work),
        }
    }

    /// Starts the work that was handed over since the last flush. Only async handlers wait for it.
    pub(crate) fn flush(&mut self) {
        if let Flavour::Tokio(pool) = &mut self.flavour {
            pool.flush();
        }
    }

    /// Sends results that no worker sends soon, since a handler blocks a thread of the async runtime.
    pub(crate) fn send_ended(&self) {
        if let Flavour::Tokio(pool) = &self.flavour {
            pool.send_ended();
        }
    }

    /// Lets a lane that failed on this worker run there again.
    pub(crate) fn reopen(&self, worker: WorkerIndex, lane: LaneIndex) {
        match &self.flavour {
            Flavour::Threads(pool) => pool.reopen(worker, lane),
            Flavour::Inline(pool) => pool.reopen(worker, lane),
            Flavour::Rayon(_) | Flavour::Tokio(_) => {}
        }
    }

    /// Takes back the records that a worker has not started, and sends the results that it has, even while it is inside a
    /// handler.
    pub(crate) fn take_back(&self, worker: WorkerIndex, into: &mut Vec<Task<Message>>) {
        match &self.flavour {
            Flavour::Threads(pool) => pool.take_back(worker, into),
            Flavour::Inline(pool) => pool.take_back(worker, into),
            Flavour::Rayon(_) | Flavour::Tokio(_) => {}
        }
    }

    /// Ends the thread of a worker that has no work and gets no more.
    pub(crate) fn retire(&mut self, worker: WorkerIndex) {
        if let Flavour::Threads(pool) = &mut self.flavour {
            pool.retire(worker);
        }
    }

    /// Returns true if the worker is inside an attempt that others should not wait for.
    pub(crate) fn is_slow(&self, worker: WorkerIndex, now: Timestamp) -> bool {
        match &self.flavour {
            Flavour::Threads(pool) => pool.is_slow(worker, now),
            Flavour::Rayon(_) | Flavour::Tokio(_) | Flavour::Inline(_) => false,
        }
    }

    /// Passes each running call to `look`, with its worker if lanes are pinned to it.
    pub(crate) fn calls(&self, mut look: impl FnMut(Option<WorkerIndex>, RunningCall)) {
        match &self.flavour {
            Flavour::Threads(pool) => pool
                .calls()
                .for_each(|(worker, call)| look(Some(worker), call)),
            Flavour::Rayon(pool) => pool.calls().for_each(|call| look(None, call)),
            Flavour::Tokio(pool) => pool.calls().for_each(|call| look(None, call)),
            Flavour::Inline(pool) => pool.calls().for_each(|call| look(None, call)),
        }
    }

    /// Returns true if calls that hang can be replaced by others beyond the concurrency. The CPU pool returns false: a call that
    /// computes without end keeps its core busy, and a further thread would not change that. Nor does a test's
    /// concurrency change when its clock moves.
    pub(crate) fn can_grow(&self) -> bool {
        !matches!(self.flavour, Flavour::Rayon(_) | Flavour::Inline(_))
    }

    /// Lets the workers end after the work that they have. In a stopping member they give back the records that have not started.
    /// Does not wait.
    pub(crate) fn close(&mut self) {
        match &mut self.flavour {
            Flavour::Threads(pool) => pool.close(),
            Flavour::Rayon(pool) => pool.close(),
            Flavour::Tokio(pool) => pool.close(),
            Flavour::Inline(_) => {}
        }
    }

    /// Closes the pool and waits until its workers have ended, for at most `within`. Returns the number of handlers that have not
    /// returned by then. They are left running.
    pub(crate) fn join(&mut self, within: Duration) -> usize {
        self.close();
        let deadline = Instant::now() + within;
        let stuck = match &mut self.flavour {
            Flavour::Threads(pool) => pool.join(deadline),
            Flavour::Rayon(pool) => pool.join(deadline),
            Flavour::Tokio(pool) => pool.join(deadline),
            Flavour::Inline(pool) => pool.running(),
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
