//! A pool's worker: its side of the ready queue, and its loop for handlers that don't await.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{Next, QueueWorker, Running, Task, TaskRef, TimedResult, Timestamp};

use super::PoolShared;
use super::blocking::PoolId;
use crate::api::handler::SyncHandler;
use crate::api::record::Message;
use crate::workers::RouteContext;
use crate::workers::attempt::{RetainedRecord, run_each};
use crate::workers::batch::{admit_batch, run_batch};
use crate::workers::report::ReportBuffer;
use crate::workers::wait_group::WaitGuard;

/// One unit of a pool's concurrency. The wait group guard is dropped last, so that waiting for it also waits for the
/// last signal.
pub(super) struct Worker {
    pool: Arc<PoolShared>,
    place: QueueWorker<Message>,
    /// The current call, for the status.
    call: Arc<Running>,
    /// True if the worker has to signal the member, and has not done so yet.
    owes_signal: bool,
    _guard: WaitGuard,
}

impl Worker {
    pub(super) fn new(
        pool: Arc<PoolShared>,
        place: QueueWorker<Message>,
        call: Arc<Running>,
        guard: WaitGuard,
    ) -> Self {
        Self {
            pool,
            place,
            call,
            owes_signal: false,
            _guard: guard,
        }
    }

    pub(super) fn context(&self) -> &RouteContext {
        &self.pool.context
    }

    pub(super) fn pool_id(&self) -> PoolId {
        self.pool.id()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.context().shared.clock().now()
    }

    /// Stores the last result and takes the next work. A record comes with its fencing token, and counts as started at
    /// `now`. After [`Next::Exit`], the member is signalled when the worker is dropped.
    #[inline]
    pub(super) fn next(
        &mut self,
        result: Option<TimedResult<Message>>,
        now: Timestamp,
    ) -> Next<Message, u64> {
        let shared = &self.pool.context.shared;
        let admit = |at: &TaskRef| {
            shared
                .admit(at.slot, at.epoch)
                .filter(|_| shared.is_member_at(now))
        };
        let (next, must_signal) = self.pool.queue.next(&mut self.place, result, admit);
        match &next {
            Next::Record(task, _) => self.call.begin(now, &task.at),
            Next::Batch(_) | Next::Exit => self.call.end(),
        }
        match next {
            Next::Exit => self.owes_signal |= must_signal,
            _ if must_signal => self.pool.signal(),
            _ => {}
        }
        next
    }

    /// Stores the last result without taking more work.
    pub(super) fn finish(&mut self, result: Option<TimedResult<Message>>) {
        self.call.end();
        if result.is_some_and(|result| self.pool.queue.finish(&mut self.place, result)) {
            self.pool.signal();
        }
    }

    pub(super) fn has_exited(&self) -> bool {
        self.place.has_exited()
    }

    pub(super) fn owes_signal(&self) -> bool {
        self.owes_signal
    }

    /// Returns the records of a batch that may start at `now`, and the batch's report with the others.
    pub(super) fn begin_batch(
        &self,
        tasks: Vec<Task<Message>>,
        now: Timestamp,
    ) -> (Vec<RetainedRecord>, ReportBuffer) {
        let (shared, mut report) = (&self.context().shared, self.context().buffer(None));
        let admit = |at: &TaskRef| shared.admit(at.slot, at.epoch);
        let admitted = admit_batch(tasks.into_iter(), shared, admit, |task| {
            report.push_returned(task);
        });
        if let Some(first) = admitted.first() {
            self.call.begin(now, &first.at);
        }
        (admitted, report)
    }

    /// Makes calls on this thread until the first one ends after `time_slice`. Returns false if the worker has exited.
    pub(super) fn run_for(&mut self, handler: &SyncHandler, time_slice: Duration) -> bool {
        let mut shared = Arc::clone(&self.context().shared);
        let (mut now, mut result) = (self.now(), None);
        let until = now.after(time_slice);
        loop {
            let next = self.next(result.take(), now);
            let (route, start) = (self.context(), now);
            match (next, handler) {
                (Next::Exit, _) => return false,
                (Next::Record(task, fence), SyncHandler::Each(handler)) => {
                    let finished;
                    (finished, shared) = run_each(&**handler, route, task, fence, shared);
                    now = self.now();
                    result = Some((finished, now.since(start)));
                }
                (Next::Batch(tasks), SyncHandler::Batch(handler)) => {
                    let (records, mut report) = self.begin_batch(tasks, now);
                    if !records.is_empty() {
                        let results = run_batch(&**handler, route, records);
                        now = self.now();
                        report.push_batch(results, now.since(start));
                    }
                    report.send();
                }
                _ => {
                    unreachable!("the core dispatches batches exactly if the handler takes batches")
                }
            }
            if now >= until {
                self.finish(result);
                return !self.has_exited();
            }
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if self.pool.queue.leave(&mut self.place) || self.owes_signal {
            self.pool.signal();
        }
    }
}
