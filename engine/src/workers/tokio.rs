//! Workers for async handlers: one tokio task for each [`Run`], the records of a lane that are handed over together.
//!
//! Timers fire and answers arrive many at a time. So the runs that end together report together, and those that begin together
//! are handed to the runtime as one:
//!
//! ```text
//!   dispatch, dispatch, .. flush --> starter --> run, run, run, ..
//!                                                 '----'----'--> outbox --(the first waits for the others)--> report
//! ```
//!
//! Each hand-over wakes a thread, and so does each report; that costs more than all else that is done for a record.
//!
//! A run owns its records until they are reported. When it is dropped, the records that it still has go back to the core. So none is
//! lost, even if the runtime is shut down.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::slice;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use keyway_core::{Finished, Running, RunningCall, Task, Work};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::Sleep;

use super::attempt::{Kept, announce_start};
use super::batch::{admitted, settle_batch};
use super::ended::{Ended, TIMED_OUT};
use super::lives::{Life, Lives};
use super::report::{Gathered, Outbox, Pace, failed};
use super::{RouteContext, WorkersError, into_tasks};
use crate::floods::{Line, log};
use crate::handler::{AsyncBatchFn, AsyncEachFn, AsyncHandler, BoxFuture};
use crate::panics::{guarded, panic_text};
use crate::record::{Message, Record};
use crate::runbook;

pub(super) struct TokioPool {
    handler: AsyncHandler,
    context: Arc<RouteContext>,
    handle: Handle,
    /// The runtime, if the application had none.
    own: Option<Runtime>,
    lives: Lives,
    runs: Runs,
    /// Runs that begin with the next flush.
    beginning: Vec<Run>,
    /// The results of runs that have ended.
    ended: Arc<Outbox>,
}

/// The running calls of all runs. Those of ended runs are looked for together, once they may be half of all, and used again.
#[derive(Debug, Default)]
struct Runs {
    all: Vec<Arc<Running>>,
    ended: Vec<Arc<Running>>,
    /// The number of entries at which ended runs are looked for.
    room: usize,
}

impl Runs {
    /// The least `room`.
    const ROOM: usize = 64;

    fn begin(&mut self) -> Arc<Running> {
        if self.all.len() >= self.room {
            let mut place = 0;
            while place < self.all.len() {
                match Arc::strong_count(&self.all[place]) {
                    1 => self.ended.push(self.all.swap_remove(place)),
                    _ => place += 1,
                }
            }
            self.ended.truncate(self.all.len().max(Self::ROOM));
            self.room = Self::ROOM.max(2 * self.all.len());
        }
        let run = self.ended.pop().unwrap_or_default();
        run.end();
        self.all.push(Arc::clone(&run));
        run
    }
}

impl TokioPool {
    pub(super) fn new(
        handler: AsyncHandler,
        context: RouteContext,
        runtime: Option<Handle>,
    ) -> Result<Self, WorkersError> {
        let (handle, own) = match runtime {
            Some(handle) => (handle, None),
            None => {
                let runtime = Builder::new_multi_thread()
                    .thread_name("keyway-async")
                    .enable_all()
                    .build()
                    .map_err(WorkersError::Tokio)?;
                (runtime.handle().clone(), Some(runtime))
            }
        };
        Ok(Self {
            handler,
            ended: Arc::new(Outbox::new(context.gathered(None))),
            context: Arc::new(context),
            handle,
            own,
            lives: Lives::new(),
            runs: Runs::default(),
            beginning: Vec::new(),
        })
    }

    pub(super) fn dispatch(&mut self, work: Work<Message>) -> Option<Vec<Task<Message>>> {
        let Some(life) = self.lives.life() else {
            self.context.return_unstarted(None, work);
            return None;
        };
        let (run, spent) = Run::new(&self.context, work, self.runs.begin(), life);
        self.beginning.push(run);
        spent
    }

    /// Starts the runs that were handed over since the last flush.
    pub(super) fn flush(&mut self) {
        if self.beginning.is_empty() {
            return;
        }
        let runs: Vec<Run> = self.beginning.drain(..).collect();
        let (handler, ended) = (self.handler.clone(), Arc::clone(&self.ended));
        let start = move |mut run: Run| match &handler {
            AsyncHandler::Each(handler) => {
                let (handler, ended) = (Arc::clone(handler), Arc::clone(&ended));
                // Lent, since an async function keeps what it takes by value twice, and a task is copied several times.
                drop(tokio::spawn(async move {
                    run.together(&*handler, &ended).await;
                }));
            }
            AsyncHandler::Batch(_) => drop(tokio::spawn(run.alone(handler.clone()))),
        };
        // A runtime that was shut down drops the future at once, and the runs give their records back.
        drop(
            self.handle
                .spawn(async move { runs.into_iter().for_each(start) }),
        );
    }

    /// Sends results that wait for a run which can't go on, since a handler blocks its thread.
    pub(super) fn send_ended(&self) {
        self.ended.lock().send();
    }

    /// The calls that have not returned.
    pub(super) fn calls(&self) -> impl Iterator<Item = RunningCall> + '_ {
        let runs = self.runs.all.iter();
        let alive = runs.filter(|run| Arc::strong_count(run) > 1);
        alive.filter_map(|run| run.call())
    }

    pub(super) fn close(&mut self) {
        self.lives.close();
    }

    pub(super) fn join(&mut self, deadline: Instant) -> usize {
        self.lives.wait(deadline)
    }
}

impl Drop for TokioPool {
    fn drop(&mut self) {
        if let Some(runtime) = self.own.take() {
            runtime.shutdown_background();
        }
    }
}

impl std::fmt::Debug for TokioPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokioPool")
            .field("own", &self.own.is_some())
            .finish_non_exhaustive()
    }
}

/// The records of one tokio task. Fields are dropped in this order: the life last, so that a wait for it also waits for the report.
pub(super) struct Run {
    /// Results that the run reports itself, from the first of them on. Boxed, since most runs have none.
    gathered: Option<Box<Gathered>>,
    context: Arc<RouteContext>,
    /// The only record of the run, which is the usual case: then it needs no vector.
    single: Option<Task<Message>>,
    waiting: std::vec::IntoIter<Task<Message>>,
    /// The record inside the handler.
    running: Option<Kept>,
    /// Records inside a batch handler.
    batch: Vec<Kept>,
    /// The running call, for the status.
    call: Arc<Running>,
    _life: Life,
}

/// A result, and the time of its attempt.
type Timed = (Finished<Message>, Duration);

impl Run {
    /// Makes a run, and returns the emptied vector of its work if it needs none.
    pub(super) fn new(
        context: &Arc<RouteContext>,
        work: Work<Message>,
        call: Arc<Running>,
        life: Life,
    ) -> (Self, Option<Vec<Task<Message>>>) {
        let (single, waiting, spent) = match work {
            Work::Records(mut tasks) if tasks.len() == 1 => (tasks.pop(), Vec::new(), Some(tasks)),
            work => (None, into_tasks(work), None),
        };
        let run = Self {
            gathered: None,
            context: Arc::clone(context),
            single,
            waiting: waiting.into_iter(),
            running: None,
            batch: Vec::new(),
            call,
            _life: life,
        };
        (run, spent)
    }

    /// Runs the handler, and reports the results.
    pub(super) async fn alone(mut self, handler: AsyncHandler) {
        match &handler {
            AsyncHandler::Each(handler) => {
                if let Some((finished, time)) = self.each(&**handler).await {
                    let gathered = self.gathered();
                    gathered.push(finished);
                    gathered.took(time);
                }
            }
            AsyncHandler::Batch(handler) => self.batch(&**handler).await,
        }
    }

    /// Runs a handler of single records, and reports the last result with those of the other runs that end now.
    async fn together(&mut self, handler: &AsyncEachFn, ended: &Outbox) {
        let Some((finished, time)) = self.each(handler).await else {
            return;
        };
        if let Some(gathered) = &mut self.gathered {
            // Outputs are sent in the order of the reports, so this result goes with those before it.
            gathered.push(finished);
            gathered.took(time);
            return;
        }
        self.call.end();
        let is_first = {
            let mut ended = ended.lock();
            let results = ended.push(finished);
            ended.took(time);
            results == 1
        };
        if is_first {
            let first = First { ended };
            // The runtime comes back to this task when it has polled the others that are ready.
            tokio::task::yield_now().await;
            drop(first);
        }
    }

    fn gathered(&mut self) -> &mut Gathered {
        let context = &self.context;
        self.gathered
            .get_or_insert_with(|| Box::new(context.gathered(None)))
    }

    fn send(&mut self) {
        if let Some(gathered) = &mut self.gathered {
            gathered.send();
        }
    }

    fn next(&mut self) -> Option<Task<Message>> {
        self.single.take().or_else(|| self.waiting.next())
    }

    /// Runs a handler of single records. Returns the last result if all are done, and reports the others.
    async fn each(&mut self, handler: &AsyncEachFn) -> Option<Timed> {
        let clock = self.context.shared.clock().clone();
        let mut now = clock.now();
        let mut pace = Pace::new(now);
        while let Some(task) = self.next() {
            let Some(fence) = self.context.shared.admit(task.at.slot, task.at.epoch) else {
                self.gathered().push_returned(task);
                continue;
            };
            let kept = Kept::new(task, fence);
            self.call.begin(now, &kept.at);
            let record = kept.record(&self.context.shared);
            self.running = Some(kept);
            let observer = self.context.observer.clone();
            let start = || {
                announce_start(observer.as_deref(), slice::from_ref(&record));
                handler(record)
            };
            let limit = self.context.timeout;
            let outcome = caught(start, limit, || self.send()).await;
            let end = clock.now();
            let took = end.since(now);
            now = end;
            let ended = outcome.map_or_else(Ended::failed, Ended::from);
            let finished = self.running.take().map(|kept| self.finish(kept, ended))?;
            let goes_on = !finished.verdict.closes_lane();
            if goes_on && self.waiting.len() == 0 {
                return Some((finished, took));
            }
            let gathered = self.gathered();
            gathered.push(finished);
            let slow = gathered.took(took);
            if !goes_on {
                self.return_waiting();
            } else if pace.send_due(now, slow, gathered) {
                // Futures that never wait would keep a thread of the runtime from other tasks.
                tokio::task::yield_now().await;
                now = clock.now();
            }
        }
        None
    }

    async fn batch(&mut self, handler: &AsyncBatchFn) {
        let clock = self.context.shared.clock().clone();
        let mut refused = Vec::new();
        self.batch = admitted(
            self.waiting.by_ref(),
            |at| self.context.shared.admit(at.slot, at.epoch),
            |task| refused.push(task),
        );
        self.gathered().push_all_returned(refused);
        if self.batch.is_empty() {
            return;
        }
        let records: Vec<Record> = self
            .batch
            .iter()
            .map(|kept| kept.record(&self.context.shared))
            .collect();
        let started = clock.now();
        self.call.begin(started, &self.batch[0].at);
        let observer = self.context.observer.clone();
        let start = || {
            announce_start(observer.as_deref(), &records);
            handler(records)
        };
        let limit = self.context.timeout;
        let outcome = caught(start, limit, || self.gathered().send_early()).await;
        let took = clock.now().since(started);
        let kept = std::mem::take(&mut self.batch);
        let result = settle_batch(
            outcome,
            kept,
            self.context.observer.as_deref(),
            &self.context.shared,
        );
        self.gathered().push_batch(result, took);
    }

    /// Ends the attempt at a record.
    fn finish(&self, kept: Kept, ended: Ended) -> Finished<Message> {
        let observer = self.context.observer.as_deref();
        let shared = Arc::clone(&self.context.shared);
        kept.finish(ended, observer, shared).0
    }

    fn return_waiting(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        let waiting = self.single.take().into_iter().chain(waiting);
        self.gathered().push_all_returned(waiting);
    }
}

/// Sends the results of all runs that have ended when it is dropped, also by a runtime that shuts down.
struct First<'a> {
    ended: &'a Outbox,
}

impl Drop for First<'_> {
    fn drop(&mut self) {
        self.ended.lock().send();
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let is_inside = self.running.is_some() || !self.batch.is_empty();
        if is_inside || self.single.is_some() || self.waiting.len() > 0 {
            self.give_up();
        }
        self.send();
    }
}

impl Run {
    /// Gives back the records of a run that the runtime dropped before its end. The first one counts as failed even if it was never
    /// started. So there is a delay before the runtime is used again, which may be gone for good.
    fn give_up(&mut self) {
        const ERROR: &str = "the tokio runtime dropped the handler before it returned";
        let shared = &self.context.shared;
        let now = shared.clock().now();
        let is_news = shared.floods().is_news(Line::Dropped, "", ERROR, now);
        guarded(|| log!(is_news, error, runbook = runbook::THREADS, "{ERROR}"));
        let mut inside = std::mem::take(&mut self.batch);
        inside.extend(self.running.take());
        if inside.is_empty() {
            if let Some(task) = self.next() {
                self.gathered().push(failed(task.at, task.payload));
            }
        }
        for kept in inside {
            let finished = self.finish(kept, Ended::failed(ERROR.to_owned()));
            self.gathered().push(finished);
        }
        self.return_waiting();
    }
}

/// Runs a handler's future to its end, for at most `limit`. `pending` is called each time the future waits.
///
/// # Errors
/// When it takes longer or panics, with the text for the failed attempt.
async fn caught<T>(
    start: impl FnOnce() -> BoxFuture<T>,
    limit: Option<Duration>,
    mut pending: impl FnMut(),
) -> Result<T, String> {
    let mut future = catch_unwind(AssertUnwindSafe(start)).map_err(panic_text)?;
    // `sleep` panics if the runtime's time is not enabled. The attempt then fails with that text.
    let alarm = || limit.map(|limit| Box::pin(tokio::time::sleep(limit)));
    let mut alarm = catch_unwind(AssertUnwindSafe(alarm)).map_err(panic_text)?;
    let outcome =
        poll_fn(
            |context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
                Ok(Poll::Ready(outcome)) => Poll::Ready(Ok(outcome)),
                Ok(Poll::Pending) => {
                    pending();
                    let rings =
                        |alarm: &mut Pin<Box<Sleep>>| alarm.as_mut().poll(context).is_ready();
                    if alarm.as_mut().is_some_and(rings) {
                        let limit = limit.unwrap_or_default();
                        return Poll::Ready(Err(format!("{TIMED_OUT} {limit:?}")));
                    }
                    Poll::Pending
                }
                Err(panic) => Poll::Ready(Err(panic_text(panic))),
            },
        )
        .await;
    guarded(|| drop(future));
    outcome
}

#[cfg(test)]
#[path = "tokio_tests.rs"]
mod tests;
