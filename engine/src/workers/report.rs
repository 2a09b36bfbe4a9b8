//! The way of results from the workers to the member's thread: several at a time, in vectors that are used again.
//!
//! ```text
//!   worker: Outbox ----Report----> channel ----> member's thread
//!              ^-- emptied vectors <-- channel <-----'
//! ```

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use keyway_core::{Finished, Report, SLOW_ATTEMPT, Task, TaskRef, Verdict};
use keyway_core::{PartitionSlot, RouteId, Timestamp, WorkerIndex};

use super::batch::BatchResult;
use super::timings::{Timing, Timings};
use super::wake::Wake;
use crate::record::Message;

/// The number of results at which they are sent at once.
const FULL: usize = 256;

/// The time from one report until the next is due. A worker that is inside a handler then reports after the call.
const LINGER: Duration = Duration::from_micros(200);

/// The most emptied vectors that are kept.
const SPENT: usize = 64;

/// Makes the channel of reports. `wake` wakes the member's thread for them.
pub(crate) fn reports(wake: Arc<Wake>) -> (ReportSender, Reports) {
    let (reports, incoming) = crossbeam_channel::unbounded();
    let (recycle, spent) = crossbeam_channel::bounded(SPENT);
    let (recycle_timings, spent_timings) = crossbeam_channel::bounded(SPENT);
    (
        ReportSender {
            reports,
            spent,
            spent_timings,
            wake: Arc::clone(&wake),
        },
        Reports {
            incoming,
            recycle,
            recycle_timings,
            wake,
        },
    )
}

/// The results that a worker sends at once.
#[derive(Debug)]
pub(crate) struct Results {
    /// The number of records that were done first, one after another: the first ones that the worker has.
    pub(crate) done: usize,
    /// The results that follow them, and the figures of all.
    pub(crate) report: Report<Message>,
    /// True if these are records that a batch gave back before its call, which still runs.
    pub(crate) early: bool,
    /// The times of the calls.
    pub(crate) timings: Timings,
}

/// The workers' end of the channel.
#[derive(Clone, Debug)]
pub(crate) struct ReportSender {
    reports: Sender<Results>,
    spent_timings: Receiver<Vec<Timing>>,
    spent: Receiver<Vec<Finished<Message>>>,
    wake: Arc<Wake>,
}

impl ReportSender {
    fn send(&self, results: Results) {
        // Without a receiver the engine has ended. The partition's next owner runs again what is not committed.
        if self.reports.send(results).is_ok() {
            self.wake.wake();
        }
    }
}

/// The member's end of the channel.
#[derive(Debug)]
pub(crate) struct Reports {
    incoming: Receiver<Results>,
    recycle_timings: Sender<Vec<Timing>>,
    recycle: Sender<Vec<Finished<Message>>>,
    wake: Arc<Wake>,
}

impl Reports {
    /// Returns the next report, if there is one.
    pub(crate) fn try_next(&self) -> Option<Results> {
        self.incoming.try_recv().ok()
    }

    /// Waits for the next report, for at most `timeout`. Used at the engine's end, when the member's thread has nothing else to wait
    /// for.
    pub(crate) fn next_within(&self, timeout: Duration) -> Option<Results> {
        self.incoming.recv_timeout(timeout).ok()
    }

    /// Gives a vector back to the workers, to be filled again.
    pub(crate) fn recycle(&self, mut finished: Vec<Finished<Message>>) {
        if finished.capacity() > 0 {
            finished.clear();
            // A vector beyond the most is freed.
            let _ = self.recycle.try_send(finished);
        }
    }

    /// Gives the vector of timings back likewise.
    pub(crate) fn recycle_timings(&self, mut timings: Timings) {
        if timings.earlier.capacity() > 0 {
            timings.earlier.clear();
            let _ = self.recycle_timings.try_send(timings.earlier);
        }
    }

    /// Announces that the member's thread is about to sleep. Returns false if it must not, since a report has come. Call
    /// [`Reports::awake`] afterwards in both cases.
    pub(crate) fn may_sleep(&self) -> bool {
        self.wake.raise();
        self.incoming.is_empty()
    }

    /// Announces that the member's thread is awake, and need not be woken.
    pub(crate) fn awake(&self) {
        self.wake.lower();
    }
}

/// The results for the next report.
#[derive(Debug)]
pub(super) struct Gathered {
    route: RouteId,
    worker: Option<WorkerIndex>,
    /// The number of records that were done before the first one in `finished`.
    done: usize,
    finished: Vec<Finished<Message>>,
    busy: Duration,
    slow: u32,
    timings: Timings,
    /// The calls whose results were added and whose time was not, and their partition.
    untimed: (u32, PartitionSlot),
    sender: ReportSender,
}

impl Gathered {
    pub(super) fn new(route: RouteId, worker: Option<WorkerIndex>, sender: ReportSender) -> Self {
        Self {
            route,
            worker,
            done: 0,
            finished: Vec::new(),
            busy: Duration::ZERO,
            slow: 0,
            timings: Timings::default(),
            untimed: (0, PartitionSlot(0)),
            sender,
        }
    }

    /// Returns true if there are so many results that they are sent at once.
    pub(super) fn is_full(&self) -> bool {
        self.done + self.finished.len() >= FULL
    }

    /// Adds a result. [`Gathered::took`] adds the time of its attempt afterwards. Returns the number of results.
    pub(super) fn push(&mut self, finished: Finished<Message>) -> usize {
        if !matches!(finished.verdict, Verdict::Returned { .. }) {
            self.note_call(finished.at.slot);
        }
        let is_first = self.finished.is_empty();
        if is_first && self.worker.is_some() && matches!(finished.verdict, Verdict::Done) {
            self.done += 1;
            return self.done;
        }
        if is_first && self.finished.capacity() == 0 {
            self.finished = self.sender.spent.try_recv().unwrap_or_default();
        }
        self.finished.push(finished);
        self.done + self.finished.len()
    }

    fn note_call(&mut self, slot: PartitionSlot) {
        if self.untimed.1 != slot {
            // These were too short to time.
            self.time_calls(Duration::ZERO);
        }
        self.untimed = (self.untimed.0 + 1, slot);
    }

    fn time_calls(&mut self, time: Duration) {
        let calls = std::mem::take(&mut self.untimed.0);
        if calls > 0 {
            let spare = || self.sender.spent_timings.try_recv().unwrap_or_default();
            self.timings.add(self.untimed.1, calls, time, spare);
        }
    }

    /// Adds the time of the calls whose results were added last. Returns true if it was slow.
    pub(super) fn took(&mut self, time: Duration) -> bool {
        self.time_calls(time);
        self.busy += time;
        let slow = time > SLOW_ATTEMPT;
        self.slow += u32::from(slow);
        slow
    }

    /// Adds the results of a batch and the duration of its call. Returns true if the call was slow.
    ///
    /// A batch that failed as a whole is sent at once, in a report of its own. Results of earlier batches are sent
    /// before it; only a worker with a queue has any.
    pub(super) fn push_batch(&mut self, result: BatchResult, time: Duration) -> bool {
        if result.failed && self.worker.is_some() {
            self.send();
        }
        if let Some(first) = result.finished.first() {
            self.note_call(first.at.slot);
        }
        self.finished.extend(result.finished);
        let slow = self.took(time);
        if result.failed {
            self.send_as(true, false);
        }
        slow
    }

    pub(super) fn push_returned(&mut self, task: Task<Message>) {
        self.push(Finished {
            at: task.at,
            verdict: Verdict::Returned {
                payload: task.payload,
            },
        });
    }

    pub(super) fn push_all_returned(&mut self, tasks: impl IntoIterator<Item = Task<Message>>) {
        tasks.into_iter().for_each(|task| self.push_returned(task));
    }

    /// Sends the results, if there are any.
    pub(super) fn send(&mut self) {
        self.send_as(false, false);
    }

    /// Sends what a batch gave back, if anything, while its call goes on.
    pub(super) fn send_early(&mut self) {
        self.send_as(false, true);
    }

    fn send_as(&mut self, batch_failed: bool, early: bool) {
        // Times come alone if the member's thread has fetched their results before the clock was read.
        if self.done == 0 && self.finished.is_empty() && self.timings.iter().next().is_none() {
            return;
        }
        let report = Report {
            route: self.route,
            worker: self.worker,
            finished: std::mem::take(&mut self.finished),
            busy: std::mem::take(&mut self.busy),
            slow: std::mem::take(&mut self.slow),
            batch_failed,
        };
        self.sender.send(Results {
            done: std::mem::take(&mut self.done),
            report,
            early,
            timings: std::mem::take(&mut self.timings),
        });
    }
}

/// Results that several threads add to or send.
///
/// A worker with a queue has one of its own. While the worker is inside a slow handler, the member's thread empties it, so that
/// finished records don't wait for an unfinished one. The calls of an async handler share one.
#[derive(Debug)]
pub(super) struct Outbox {
    gathered: Mutex<Gathered>,
}

impl Outbox {
    pub(super) fn new(gathered: Gathered) -> Self {
        Self {
            gathered: Mutex::new(gathered),
        }
    }

    /// Locks the results. Sending them under the lock keeps the reports in order.
    pub(super) fn lock(&self) -> MutexGuard<'_, Gathered> {
        // No code of the application runs under the lock, so the results are whole even after a panic.
        match self.gathered.lock() {
            Ok(gathered) => gathered,
            Err(poisoned) => poisoned.into_inner(),
        }
    }
}

/// Decides when results are due, by the one reading of the clock that follows each attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    sent: Timestamp,
}

impl Pace {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { sent: now }
    }

    fn is_due(&self, now: Timestamp, gathered: &Gathered) -> bool {
        gathered.is_full() || now.since(self.sent) >= LINGER
    }

    /// Sends the results if they are due, or the attempt that ended `now` was slow. Returns true if it did.
    pub(super) fn send_due(&mut self, now: Timestamp, slow: bool, gathered: &mut Gathered) -> bool {
        let is_due = slow || self.is_due(now, gathered);
        if is_due {
            gathered.send();
            self.sent(now);
        }
        is_due
    }

    pub(super) fn sent(&mut self, now: Timestamp) {
        self.sent = now;
    }
}

/// Returns the result of an attempt that failed for reasons outside the handler.
pub(super) fn failed(at: TaskRef, payload: Message) -> Finished<Message> {
    Finished {
        at,
        verdict: Verdict::Failed {
            payload,
            after: None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::World;
    use super::*;

    fn gathered(world: &World) -> Gathered {
        Gathered::new(RouteId(0), Some(WorkerIndex(2)), world.sender.clone())
    }

    #[test]
    fn results_travel_together_with_the_time_they_took() {
        let world = World::new();
        let mut gathered = gathered(&world);
        gathered.push_returned(world.task(1, 0));
        gathered.push_returned(world.task(2, 0));
        assert!(!gathered.took(Duration::from_micros(10)));
        assert!(gathered.took(Duration::from_millis(2)));
        gathered.send();
        let report = world.report();
        assert_eq!(report.worker, Some(WorkerIndex(2)));
        assert_eq!(report.finished.len(), 2);
        assert_eq!((report.busy, report.slow), (Duration::from_micros(2010), 1));
        assert!(!report.batch_failed);
        gathered.send();
        assert!(
            world.reports.try_next().is_none(),
            "nothing gathered, nothing sent"
        );
    }

    #[test]
    fn a_batch_that_failed_as_a_whole_is_reported_alone() {
        let world = World::new();
        let mut gathered = gathered(&world);
        gathered.push_returned(world.task(1, 0));
        let failed = vec![failed(world.task(2, 0).at, world.task(2, 0).payload)];
        gathered.push_batch(
            BatchResult {
                finished: failed,
                failed: true,
            },
            Duration::ZERO,
        );
        let (first, second) = (world.report(), world.report());
        assert_eq!((first.finished.len(), first.batch_failed), (1, false));
        assert_eq!((second.finished.len(), second.batch_failed), (1, true));
    }

    #[test]
    fn vectors_are_used_again() {
        let world = World::new();
        let mut vector = Vec::with_capacity(1000);
        let place = vector.as_ptr();
        vector.push(failed(world.task(2, 0).at, world.task(2, 0).payload));
        world.reports.recycle(vector);
        let mut gathered = gathered(&world);
        gathered.push_returned(world.task(1, 0));
        gathered.send();
        let report = world.report();
        assert_eq!(report.finished.as_ptr(), place);
        assert_eq!(report.finished.len(), 1);
    }

    #[test]
    fn the_poll_thread_does_not_sleep_over_a_report() {
        let world = World::new();
        assert!(world.reports.may_sleep());
        world.reports.awake();
        let mut gathered = gathered(&world);
        gathered.push_returned(world.task(1, 0));
        gathered.send();
        assert!(!world.reports.may_sleep());
    }

    #[test]
    fn results_are_due_by_number_or_by_time() {
        let world = World::new();
        let mut gathered = gathered(&world);
        let mut pace = Pace::new(Timestamp::from_nanos(1_000));
        let linger = u64::try_from(LINGER.as_nanos()).expect("short");
        assert!(!pace.is_due(Timestamp::from_nanos(linger), &gathered));
        assert!(pace.is_due(Timestamp::from_nanos(1_000 + linger), &gathered));
        pace.sent(Timestamp::from_nanos(1_000 + linger));
        assert!(!pace.is_due(Timestamp::from_nanos(1_001 + linger), &gathered));
        for offset in 0..256 {
            gathered.push_returned(world.task(offset, 0));
        }
        assert!(pace.is_due(Timestamp::from_nanos(1_001 + linger), &gathered));
    }
}
