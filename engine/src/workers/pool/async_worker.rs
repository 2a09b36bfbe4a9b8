//! A worker for an async handler, as a future.
//!
//! It owns the records of its call until their results are stored. So none is lost, even if the runtime shuts down and
//! drops it.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::slice;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use keyway_core::{Next, Task, TimedResult, Timestamp};
use tokio::time::{Instant, Sleep};

use super::blocking::PollGuard;
use super::worker::Worker;
use crate::api::failure::Failure;
use crate::api::handler::{AsyncHandler, BoxFuture};
use crate::api::outcome::{BatchOutcome, Outcome, Reason};
use crate::api::record::{Message, Record};
use crate::base::panics::{caught, guarded};
use crate::base::runtime;
use crate::workers::attempt::{RetainedRecord, notify_started};
use crate::workers::attempt_result::AttemptResult;
use crate::workers::batch::batch_results;
use crate::workers::report::ReportBuffer;

/// How long a worker whose calls complete without waiting may keep its thread from the runtime's other tasks.
const TIME_SLICE: Duration = Duration::from_micros(200);

const NO_TIME_DRIVER: &str = "the route's `timeout` needs tokio's timers: build the runtime with `enable_time` or `enable_all`";

/// Makes handler calls until the ready queue has no more work for it.
///
/// This is a hand-written future because an `async fn` would be several times as large, and a route may have a hundred
/// thousand of them.
pub(super) struct AsyncWorker {
    call: Option<Call>,
    started_at: Timestamp,
    /// The timer for the route's timeout, which all calls of this worker reuse.
    timer: Option<Pin<Box<Sleep>>>,
    handler: AsyncHandler,
    /// True if a test polls the worker. It then yields after each call, and needs no runtime.
    is_stepped: bool,
    worker: Worker,
}

/// A handler's future, or the panic before there was one. Neither is left once the call has ended.
type Started<T> = Result<BoxFuture<T>, Option<Box<Reason>>>;

enum Call {
    Record(RetainedRecord, Started<Outcome>),
    Batch(Box<BatchCall>),
}

struct BatchCall {
    records: Vec<RetainedRecord>,
    future: Started<BatchOutcome>,
    report: ReportBuffer,
}

impl AsyncWorker {
    pub(super) fn new(worker: Worker, handler: AsyncHandler, is_stepped: bool) -> Self {
        Self {
            call: None,
            started_at: Timestamp::ZERO,
            timer: None,
            handler,
            is_stepped,
            worker,
        }
    }

    #[inline]
    fn start_record(&mut self, task: Task<Message>, fence: u64) -> Call {
        let AsyncHandler::Each(handler) = &self.handler else {
            unreachable!("a batch handler gets only batches");
        };
        let (context, retained) = (self.worker.context(), RetainedRecord::new(task, fence));
        let record = retained.record(&context.shared);
        let future = start(&mut self.timer, context.timeout, || {
            notify_started(context.observer.as_deref(), slice::from_ref(&record));
            handler(record)
        });
        Call::Record(retained, future)
    }

    /// Returns `None` if no record of the batch may start.
    fn start_batch(&mut self, tasks: Vec<Task<Message>>) -> Option<Call> {
        let AsyncHandler::Batch(handler) = &self.handler else {
            unreachable!("only a batch handler gets batches");
        };
        let (records, mut report) = self.worker.begin_batch(tasks, self.started_at);
        if records.is_empty() {
            report.send();
            return None;
        }
        let context = self.worker.context();
        let batch = records
            .iter()
            .map(|retained| retained.record(&context.shared));
        let batch: Vec<Record> = batch.collect();
        let future = start(&mut self.timer, context.timeout, || {
            notify_started(context.observer.as_deref(), &batch);
            handler(batch)
        });
        Some(Call::Batch(Box::new(BatchCall {
            records,
            future,
            report,
        })))
    }

    /// Polls the current call to its end. Returns the time, and the result of a single record. A batch is reported here.
    #[inline]
    fn poll_call(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<(Timestamp, Option<TimedResult<Message>>)> {
        let context = self.worker.context();
        let (timer, timeout) = (&mut self.timer, context.timeout);
        match &mut self.call {
            None => Poll::Ready((self.worker.now(), None)),
            Some(Call::Record(_, future)) => {
                let outcome = ready!(poll_handler(future, timer, timeout, cx));
                let outcome = unless_interrupted(outcome, Outcome::is_failure);
                let now = self.worker.now();
                let result = outcome.map_or_else(AttemptResult::failed, AttemptResult::from);
                Poll::Ready((now, self.end_record(result, now)))
            }
            Some(Call::Batch(batch)) => {
                let Poll::Ready(outcome) = poll_handler(&mut batch.future, timer, timeout, cx)
                else {
                    // A revoked partition must not wait for the other records of the batch.
                    batch.report.send_early();
                    return Poll::Pending;
                };
                let (now, records) = (self.worker.now(), std::mem::take(&mut batch.records));
                let results = batch_results(
                    unless_interrupted(outcome, BatchOutcome::has_failure),
                    records,
                    context,
                );
                batch.report.push_batch(results, now.since(self.started_at));
                batch.report.send();
                self.call = None;
                Poll::Ready((now, None))
            }
        }
    }

    #[inline]
    fn end_record(
        &mut self,
        result: AttemptResult,
        now: Timestamp,
    ) -> Option<TimedResult<Message>> {
        let Some(Call::Record(retained, _)) = self.call.take() else {
            return None;
        };
        let context = self.worker.context();
        let finished = retained.finish_in(result, context);
        Some((finished, now.since(self.started_at)))
    }

    /// Has this worker polled again after the runtime's other ready tasks.
    fn yield_now(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_stepped {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        pin!(tokio::task::yield_now()).poll(cx)
    }

    /// Drops the current call, and reports its records as interrupted.
    fn interrupt_call(&mut self) {
        let (now, context) = (self.worker.now(), self.worker.context().clone());
        let interrupt = |retained: RetainedRecord| {
            let result = AttemptResult::from(interrupted());
            retained.finish_in(result, &context)
        };
        match self.call.take() {
            Some(Call::Record(retained, future)) => {
                guarded(|| drop(future));
                self.worker
                    .finish(Some((interrupt(retained), now.since(self.started_at))));
            }
            Some(Call::Batch(batch)) => {
                let BatchCall {
                    records,
                    future,
                    mut report,
                } = *batch;
                guarded(|| drop(future));
                for retained in records {
                    report.push(interrupt(retained));
                }
                report.send();
            }
            None => {}
        }
    }
}

impl Future for AsyncWorker {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let _polling = PollGuard::enter(this.worker.pool_id());
        let mut slice_start = None;
        while !this.worker.has_exited() {
            let had_call = this.call.is_some();
            let (now, result) = ready!(this.poll_call(cx));
            let is_slice_over = now.since(*slice_start.get_or_insert(now)) >= TIME_SLICE;
            if had_call && (is_slice_over || this.is_stepped) {
                this.worker.finish(result);
                return this.yield_now(cx);
            }
            this.started_at = now;
            this.call = match this.worker.next(result, now) {
                Next::Record(task, fence) => Some(this.start_record(task, fence)),
                Next::Batch(tasks) => this.start_batch(tasks),
                // Timers fire and responses arrive in bursts. Signalling after the others saves waking the member twice.
                Next::Exit if this.worker.owes_signal() => return this.yield_now(cx),
                Next::Exit => None,
            };
        }
        Poll::Ready(())
    }
}

impl Drop for AsyncWorker {
    fn drop(&mut self) {
        if self.call.is_some() {
            self.interrupt_call();
        }
    }
}

/// Returns the outcome of a call that the runtime's shutdown has ended. It uses no attempt.
fn interrupted() -> Outcome {
    Outcome::Failed(Failure::unavailable(
        "the tokio runtime shut down during the handler call",
    ))
}

/// Replaces a failure that comes while the runtime shuts down. One of its threads may still poll the handler when another
/// has cancelled the tasks that the handler depends on, such as those of its connections.
#[inline]
fn unless_interrupted<T: From<Outcome>>(
    outcome: Result<T, Reason>,
    is_failure: fn(&T) -> bool,
) -> Result<T, Reason> {
    if outcome.as_ref().map_or(true, is_failure) && runtime::is_shutting_down() {
        Ok(interrupted().into())
    } else {
        outcome
    }
}

/// Calls the handler, and starts the timer if there is a `timeout`.
#[inline]
fn start<T: From<Outcome> + Send + 'static>(
    timer: &mut Option<Pin<Box<Sleep>>>,
    timeout: Option<Duration>,
    call: impl FnOnce() -> BoxFuture<T>,
) -> Started<T> {
    let future =
        catch_unwind(AssertUnwindSafe(call)).map_err(|panic| Box::new(Reason::panicked(panic)))?;
    match (timer.as_mut(), timeout) {
        (_, None) => {}
        (Some(timer), Some(timeout)) => timer.as_mut().reset(Instant::now() + timeout),
        // `sleep` panics if the runtime's time driver is disabled, which would fail every record.
        (None, Some(timeout)) => match caught(|| tokio::time::sleep(timeout)) {
            Ok(sleep) => *timer = Some(Box::pin(sleep)),
            Err(_) => {
                guarded(|| drop(future));
                let stop = Outcome::Failed(Failure::stop(NO_TIME_DRIVER));
                return Ok(Box::pin(std::future::ready(stop.into())));
            }
        },
    }
    Ok(future)
}

/// Polls a handler's future, and drops it when it is done.
///
/// # Errors
/// The error message for the failed attempt, if the future times out or panics.
#[inline]
fn poll_handler<T>(
    started: &mut Started<T>,
    timer: &mut Option<Pin<Box<Sleep>>>,
    timeout: Option<Duration>,
    cx: &mut Context<'_>,
) -> Poll<Result<T, Reason>> {
    let future = match started {
        Ok(future) => future,
        Err(panic) => {
            return Poll::Ready(Err(panic.take().map_or_else(|| "".into(), |panic| *panic)));
        }
    };
    let outcome = match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(Poll::Ready(outcome)) => Ok(outcome),
        Err(panic) => Err(Reason::panicked(panic)),
        Ok(Poll::Pending) => {
            let Some((timer, timeout)) = timer.as_mut().zip(timeout) else {
                return Poll::Pending;
            };
            ready!(timer.as_mut().poll(cx));
            Err(Reason::timed_out(format!("took longer than {timeout:?}")))
        }
    };
    let finished = std::mem::replace(started, Err(None));
    guarded(|| drop(finished));
    Poll::Ready(outcome)
}
