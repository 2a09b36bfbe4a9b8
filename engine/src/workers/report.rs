//! Carries results from the workers to the member loop, in batches and in recycled vectors.
//!
//! ```text
//!   worker: Outbox ----Report----> channel ----> member's thread
//!              ^-- emptied vectors <-- channel <-----'
//! ```
//!
//! The workers of a ready queue store their results in the queue, and send only a signal. The member takes the results
//! when it receives that signal.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crossbeam_channel::{Receiver, Select, Sender};
use keyway_core::{
    PartitionSlot, ReadyQueue, RouteId, SLOW_ATTEMPT, Task, TaskResult, Timestamp, Verdict,
    WorkerIndex, WorkerReport,
};

use super::batch::BatchResult;
use super::timings::{Timing, Timings};
use super::wake::Wake;
use crate::api::record::Message;

/// The number of buffered results at which a report is sent immediately.
const MAX_REPORT_RESULTS: usize = 256;

/// The max interval between reports. A worker that is inside a handler at that time reports after the call.
const LINGER: Duration = Duration::from_micros(200);

/// The max number of empty vectors that are kept for reuse.
const MAX_RECYCLED_VECTORS: usize = 64;

/// Creates the report channel. `wake` wakes the member loop when a report is sent.
pub(crate) fn reports(wake: Arc<Wake>) -> (ReportSender, Reports) {
    let (reports, incoming) = crossbeam_channel::unbounded();
    let (recycle, recycled) = crossbeam_channel::bounded(MAX_RECYCLED_VECTORS);
    let (recycle_timings, recycled_timings) = crossbeam_channel::bounded(MAX_RECYCLED_VECTORS);
    let failures = Arc::new(FailureSignal {
        is_set: AtomicBool::new(false),
        wake: wake.sibling(),
    });
    (
        ReportSender {
            reports,
            recycled: recycled.clone(),
            recycled_timings: recycled_timings.clone(),
            wake: Arc::clone(&wake),
            failures: Arc::clone(&failures),
        },
        Reports {
            incoming,
            recycle,
            recycle_timings,
            recycled,
            recycled_timings,
            calls: RefCell::default(),
            wake,
            failures,
        },
    )
}

/// Wakes a member that sleeps through successes. A failure's retry may be due before it would wake by itself.
#[derive(Debug)]
struct FailureSignal {
    is_set: AtomicBool,
    wake: Wake,
}

/// The results that a worker sends in one message.
#[derive(Debug)]
pub(crate) struct Results {
    /// The number of leading records that completed without error. A count is enough, because they are the oldest
    /// records dispatched to the worker.
    pub(crate) done: usize,
    /// The individual results that follow the `done` records, and the statistics for all records.
    pub(crate) report: WorkerReport<Message>,
    /// The durations of the handler calls.
    pub(crate) timings: Timings,
}

#[derive(Debug)]
enum Envelope {
    Results(Results),
    /// This route's queue has results.
    Signal(RouteId, Arc<ReadyQueue<Message>>),
}

/// The workers' end of the channel.
#[derive(Clone, Debug)]
pub(crate) struct ReportSender {
    reports: Sender<Envelope>,
    recycled_timings: Receiver<Vec<Timing>>,
    recycled: Receiver<Vec<TaskResult<Message>>>,
    wake: Arc<Wake>,
    failures: Arc<FailureSignal>,
}

impl ReportSender {
    /// Tells the member to take the results from a route's ready queue.
    pub(super) fn signal(&self, route: RouteId, queue: &Arc<ReadyQueue<Message>>) {
        self.send(Envelope::Signal(route, Arc::clone(queue)));
    }

    fn send(&self, envelope: Envelope) {
        let has_failure = match &envelope {
            Envelope::Results(results) => {
                let mut finished = results.report.finished.iter();
                finished.any(|result| matches!(result.verdict, Verdict::Failed { .. }))
            }
            Envelope::Signal(_, queue) => queue.has_failure(),
        };
        // If the receiver is gone, the engine has stopped. The partition's next owner reprocesses uncommitted records.
        if self.reports.send(envelope).is_ok() {
            self.wake.wake();
        }
        if has_failure {
            // Relaxed: the fences of `Wake` order it.
            self.failures.is_set.store(true, Ordering::Relaxed);
            self.failures.wake.wake();
        }
    }
}

/// The member's end of the channel.
#[derive(Debug)]
pub(crate) struct Reports {
    incoming: Receiver<Envelope>,
    recycle_timings: Sender<Vec<Timing>>,
    recycle: Sender<Vec<TaskResult<Message>>>,
    recycled: Receiver<Vec<TaskResult<Message>>>,
    recycled_timings: Receiver<Vec<Timing>>,
    /// A buffer for the call durations from a ready queue.
    calls: RefCell<Vec<(PartitionSlot, Duration)>>,
    wake: Arc<Wake>,
    failures: Arc<FailureSignal>,
}

impl Reports {
    /// Returns the next report, if there is one.
    pub(crate) fn try_next(&self) -> Option<Results> {
        self.incoming
            .try_iter()
            .find_map(|envelope| self.open(envelope))
    }

    /// Waits up to `timeout` for the next report.
    #[cfg(test)]
    pub(crate) fn next_within(&self, timeout: Duration) -> Option<Results> {
        let envelopes = std::iter::from_fn(|| self.incoming.recv_timeout(timeout).ok());
        envelopes.filter_map(|envelope| self.open(envelope)).next()
    }

    /// Waits up to `timeout` until there is a report, or a message in `other`.
    pub(crate) fn wait_with<T>(&self, other: &Receiver<T>, timeout: Duration) {
        let mut select = Select::new();
        select.recv(&self.incoming);
        select.recv(other);
        // The caller checks both channels in either case.
        let _ = select.ready_timeout(timeout);
    }

    /// Returns `None` for a signal whose results were already taken.
    fn open(&self, envelope: Envelope) -> Option<Results> {
        let (route, queue) = match envelope {
            Envelope::Results(results) => return Some(results),
            Envelope::Signal(route, queue) => (route, queue),
        };
        let mut finished = self.recycled.try_recv().unwrap_or_default();
        let mut calls = self.calls.borrow_mut();
        queue.take_results(&mut finished, &mut calls);
        if finished.is_empty() {
            self.recycle(finished);
            return None;
        }
        let (mut timings, mut busy, mut slow) = (Timings::default(), Duration::ZERO, 0);
        for (slot, took) in calls.drain(..) {
            timings.add(slot, 1, took, || {
                self.recycled_timings.try_recv().unwrap_or_default()
            });
            busy += took;
            slow += u32::from(took > SLOW_ATTEMPT);
        }
        let report = WorkerReport {
            route,
            worker: None,
            finished,
            busy,
            slow,
            batch_failed: false,
            is_partial: false,
        };
        Some(Results {
            done: 0,
            report,
            timings,
        })
    }

    /// Returns a vector to the workers for reuse.
    pub(crate) fn recycle(&self, mut finished: Vec<TaskResult<Message>>) {
        if finished.capacity() > 0 {
            finished.clear();
            // If enough vectors are kept already, this one is freed.
            let _ = self.recycle.try_send(finished);
        }
    }

    /// Returns a vector of timings to the workers for reuse.
    pub(crate) fn recycle_timings(&self, mut timings: Timings) {
        if timings.earlier.capacity() > 0 {
            timings.earlier.clear();
            let _ = self.recycle_timings.try_send(timings.earlier);
        }
    }

    /// Announces that the member loop is about to sleep. Returns false if it must not, because a report has arrived.
    /// Call [`Reports::mark_awake`] afterwards in both cases.
    pub(crate) fn may_sleep(&self) -> bool {
        self.wake.prepare_to_sleep();
        self.incoming.is_empty()
    }

    /// Like [`Reports::may_sleep`], for a loop that only a failure has to wake.
    pub(crate) fn may_sleep_until_failure(&self) -> bool {
        self.failures.wake.prepare_to_sleep();
        !self.failures.is_set.swap(false, Ordering::Relaxed)
    }

    /// Announces that the member loop is awake and needs no wake-up.
    pub(crate) fn mark_awake(&self) {
        self.wake.finish_sleep();
        self.failures.wake.finish_sleep();
    }
}

/// Buffers the results for the next report.
#[derive(Debug)]
pub(super) struct ReportBuffer {
    route: RouteId,
    worker: Option<WorkerIndex>,
    /// The number of records that completed before the first entry of `finished`.
    done: usize,
    finished: Vec<TaskResult<Message>>,
    busy: Duration,
    slow: u32,
    timings: Timings,
    /// The number of calls whose results are buffered but whose duration is not yet recorded, and their partition.
    untimed_calls: (u32, PartitionSlot),
    sender: ReportSender,
}

impl ReportBuffer {
    pub(super) fn new(route: RouteId, worker: Option<WorkerIndex>, sender: ReportSender) -> Self {
        Self {
            route,
            worker,
            done: 0,
            finished: Vec::new(),
            busy: Duration::ZERO,
            slow: 0,
            timings: Timings::default(),
            untimed_calls: (0, PartitionSlot(0)),
            sender,
        }
    }

    /// Returns true if enough results are buffered to send them immediately.
    pub(super) fn is_full(&self) -> bool {
        self.done + self.finished.len() >= MAX_REPORT_RESULTS
    }

    /// Adds a result, and returns the number of buffered results. Call [`ReportBuffer::add_duration`] afterwards.
    pub(super) fn push(&mut self, finished: TaskResult<Message>) -> usize {
        if !matches!(finished.verdict, Verdict::Returned { .. }) {
            self.count_call(finished.at.slot);
        }
        let is_first = self.finished.is_empty();
        if is_first && self.worker.is_some() && matches!(finished.verdict, Verdict::Done) {
            self.done += 1;
            return self.done;
        }
        if is_first && self.finished.capacity() == 0 {
            self.finished = self.sender.recycled.try_recv().unwrap_or_default();
        }
        self.finished.push(finished);
        self.done + self.finished.len()
    }

    fn count_call(&mut self, slot: PartitionSlot) {
        if self.untimed_calls.1 != slot {
            // The calls of the previous partition were too short to measure.
            self.record_call_time(Duration::ZERO);
        }
        self.untimed_calls = (self.untimed_calls.0 + 1, slot);
    }

    fn record_call_time(&mut self, time: Duration) {
        let calls = std::mem::take(&mut self.untimed_calls.0);
        if calls > 0 {
            let spare = || self.sender.recycled_timings.try_recv().unwrap_or_default();
            self.timings.add(self.untimed_calls.1, calls, time, spare);
        }
    }

    /// Records the duration of the calls whose results were added last. Returns true if it counts as slow.
    pub(super) fn add_duration(&mut self, time: Duration) -> bool {
        self.record_call_time(time);
        self.busy += time;
        let slow = time > SLOW_ATTEMPT;
        self.slow += u32::from(slow);
        slow
    }

    /// Adds the results of a batch and the duration of its call. Returns true if the call was slow.
    ///
    /// A batch that failed as a whole is sent immediately, in its own report. Any buffered results of earlier batches,
    /// which only a thread worker can have, are sent first.
    pub(super) fn push_batch(&mut self, result: BatchResult, time: Duration) -> bool {
        if result.failed && self.worker.is_some() {
            self.send();
        }
        if let Some(first) = result.finished.first() {
            self.count_call(first.at.slot);
        }
        self.finished.extend(result.finished);
        let slow = self.add_duration(time);
        if result.failed {
            self.send_report(true, false);
        }
        slow
    }

    pub(super) fn push_returned(&mut self, task: Task<Message>) {
        self.push(TaskResult::new(
            task.at,
            Verdict::Returned {
                payload: task.payload,
            },
        ));
    }

    pub(super) fn push_all_returned(&mut self, tasks: impl IntoIterator<Item = Task<Message>>) {
        tasks.into_iter().for_each(|task| self.push_returned(task));
    }

    /// Sends the results, if there are any.
    pub(super) fn send(&mut self) {
        self.send_report(false, false);
    }

    /// Sends the records that were rejected from a batch, if any, while its call is in flight.
    pub(super) fn send_early(&mut self) {
        self.send_report(false, true);
    }

    fn send_report(&mut self, batch_failed: bool, is_partial: bool) {
        // A report may have only timings, if the member loop flushed the results before the worker measured their
        // duration.
        if self.done == 0 && self.finished.is_empty() && self.timings.iter().next().is_none() {
            return;
        }
        let report = WorkerReport {
            route: self.route,
            worker: self.worker,
            finished: std::mem::take(&mut self.finished),
            busy: std::mem::take(&mut self.busy),
            slow: std::mem::take(&mut self.slow),
            batch_failed,
            is_partial,
        };
        self.sender.send(Envelope::Results(Results {
            done: std::mem::take(&mut self.done),
            report,
            timings: std::mem::take(&mut self.timings),
        }));
    }
}

/// A report buffer that is shared between threads.
///
/// Each thread worker has its own. While the worker is inside a slow handler, the member loop flushes it, so that
/// finished records don't wait for an unfinished one.
#[derive(Debug)]
pub(super) struct Outbox {
    buffer: Mutex<ReportBuffer>,
}

impl Outbox {
    pub(super) fn new(buffer: ReportBuffer) -> Self {
        Self {
            buffer: Mutex::new(buffer),
        }
    }

    /// Locks the buffer. Sending under the lock keeps the reports in order.
    pub(super) fn lock(&self) -> MutexGuard<'_, ReportBuffer> {
        // No application code runs under the lock, so the buffer is consistent even after a panic.
        match self.buffer.lock() {
            Ok(buffer) => buffer,
            Err(poisoned) => poisoned.into_inner(),
        }
    }
}

/// Decides when to send a report, using the single clock reading after each attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReportTimer {
    last_sent_at: Timestamp,
}

impl ReportTimer {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { last_sent_at: now }
    }

    fn is_due(&self, now: Timestamp, buffer: &ReportBuffer) -> bool {
        buffer.is_full() || now.since(self.last_sent_at) >= LINGER
    }

    /// Sends the results if they are due, or if the attempt that ended at `now` was slow. Returns true if it sent them.
    pub(super) fn send_if_due(
        &mut self,
        now: Timestamp,
        slow: bool,
        buffer: &mut ReportBuffer,
    ) -> bool {
        let is_due = slow || self.is_due(now, buffer);
        if is_due {
            buffer.send();
            self.mark_sent(now);
        }
        is_due
    }

    pub(super) fn mark_sent(&mut self, now: Timestamp) {
        self.last_sent_at = now;
    }
}

#[cfg(test)]
#[path = "report_tests.rs"]
mod tests;
