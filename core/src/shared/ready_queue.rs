//! The queue between the member's thread and the workers of a pool.
//!
//! ```text
//!   member: push ------> [ runs, by partition ] ----> next :worker, worker, ..   at most `concurrency`
//!           recall <-----'                            |
//!           take_results <--- [ results ] <-----------'
//! ```
//!
//! A *run* is consecutive records of one lane. A lane has one run out at a time, so any worker may take any run, and no
//! record waits behind another lane's slow call. The core keeps the queue filled ahead of the workers. So a worker stores
//! its result and takes its next record under one lock, without a round trip through the member's thread.
//!
//! Results are collected in batches. A worker *signals* the member only if it exits, if records return unstarted, or if
//! the queue has fallen to half. While [`Staffing::needs_polling`] is true, the member also collects them on a timer.

mod runs;

use std::collections::VecDeque;
use std::time::Duration;

use self::runs::Runs;
use crate::base::{
    Mutant, PartitionSlot, SLOW_ATTEMPT, Task, TaskRef, TaskResult, Verdict, Work, mutated,
};
use crate::shared::sync::{Mutex, MutexGuard};

/// How many records before its start a payload is prefetched.
const PREFETCH_DISTANCE: usize = 3;

/// The work that was dispatched to a pool and has not started, and the results that the member has not collected.
#[derive(Debug)]
// Workers on all cores write to the lock, so it shares no cache line with other data.
#[repr(align(128))]
pub struct ReadyQueue<P> {
    state: Mutex<State<P>>,
}

/// A worker's place in a pool. It counts toward the concurrency until it gets [`Next::Exit`], or leaves.
#[derive(Debug)]
pub struct QueueWorker<P> {
    phase: Phase,
    /// The unstarted records of the current run.
    rest: VecDeque<Task<P>>,
    /// The duration of the current run's calls so far.
    run_time: Duration,
    /// The queue's number of recalls when the run was taken.
    recalls: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Created for a queued run or batch, and has not asked for work yet.
    Starting,
    Active,
    Exited,
}

/// What a worker does next. `T` is the token with which a record was admitted.
#[derive(Debug)]
pub enum Next<P, T> {
    /// Run this record.
    Record(Task<P>, T),
    /// Run the records of this batch that are admitted, and report them directly.
    Batch(Vec<Task<P>>),
    /// The worker is no longer needed.
    Exit,
}

/// The result of [`ReadyQueue::staff`].
#[derive(Debug)]
pub struct Staffing<P> {
    /// The workers to start.
    pub new_workers: Vec<QueueWorker<P>>,
    /// True if results may be stored without a signal before the next call.
    pub needs_polling: bool,
}

/// Loads payloads into the CPU's cache shortly before they run. Records of a backlog have long been evicted.
pub trait Prefetch {
    /// Prefetches what the payload points to.
    fn prefetch(&self) {}

    /// Prefetches the data behind that. It is called later, since it has to read the pointer to the data.
    fn prefetch_data(&self) {}
}

/// A result, and the duration of its handler call.
pub type TimedResult<P> = (TaskResult<P>, Duration);

#[derive(Debug)]
struct State<P> {
    runs: Runs<P>,
    batches: VecDeque<Vec<Task<P>>>,
    /// The number of unstarted records in the runs that workers have taken.
    taken: usize,
    concurrency: u32,
    workers: u32,
    /// How many of the `workers` are in [`Phase::Starting`].
    starting: u32,
    recalls: u64,
    results: Vec<TaskResult<P>>,
    /// The partition and duration of each call among the results.
    calls: Vec<(PartitionSlot, Duration)>,
    /// The number of queued records at which the core should refill the queue.
    low_watermark: usize,
    signal: Signal,
    /// True if one of the results is a failure.
    has_failure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Signal {
    NotNeeded,
    Due,
    /// A worker has been told to signal, and the member has not collected the results since.
    Sent,
}

impl<P> Default for ReadyQueue<P> {
    fn default() -> Self {
        let state = Mutex::new(State {
            runs: Runs::default(),
            batches: VecDeque::new(),
            taken: 0,
            concurrency: 0,
            workers: 0,
            starting: 0,
            recalls: 0,
            results: Vec::new(),
            calls: Vec::new(),
            low_watermark: 0,
            signal: Signal::NotNeeded,
            has_failure: false,
        });
        Self { state }
    }
}

// The member's side.
impl<P> ReadyQueue<P> {
    fn lock(&self) -> MutexGuard<'_, State<P>> {
        // No user code runs under the lock, so a poisoned queue is intact.
        match self.state.lock() {
            Ok(state) => state,
            Err(poisoned) => poisoned.into_inner(),
        }
    }

    /// Appends runs or a batch. Call [`ReadyQueue::staff`] afterwards. May return an empty vector for reuse.
    pub fn push(&self, work: Work<P>) -> Option<Vec<Task<P>>> {
        match work {
            Work::Records(mut tasks) => {
                self.lock().runs.append(&mut tasks);
                Some(tasks)
            }
            Work::Batch(tasks) => {
                self.lock().batches.push_back(tasks);
                None
            }
        }
    }

    /// Sets the max number of workers, and adds workers for the queued work within that limit. Workers above the limit
    /// exit after their current call.
    pub fn staff(&self, concurrency: u32) -> Staffing<P> {
        let mut state = self.lock();
        state.concurrency = concurrency;
        state.low_watermark = state.runs.records() / 2;
        let queued = state.runs.len() + state.batches.len();
        let unclaimed = queued.saturating_sub(state.starting as usize);
        let count = unclaimed.min(concurrency.saturating_sub(state.workers) as usize) as u32;
        state.workers += count;
        state.starting += count;
        let unstarted = state.runs.records() + state.taken;
        let needs_polling = unstarted > state.starting as usize || !state.results.is_empty();
        drop(state);
        let new_worker = |_| QueueWorker {
            phase: Phase::Starting,
            rest: VecDeque::new(),
            run_time: Duration::ZERO,
            recalls: 0,
        };
        Staffing {
            new_workers: (0..count).map(new_worker).collect(),
            needs_polling,
        }
    }

    /// Moves the queued runs to `into`. No further record of a run in progress starts either: those are returned among
    /// the results, when the run's current call has ended.
    pub fn recall(&self, into: &mut Vec<Task<P>>) {
        let mut state = self.lock();
        if !mutated(Mutant::RecallMissesRunsInProgress) {
            state.recalls += 1;
        }
        state.runs.drain(into);
    }

    /// Returns true if there are results to collect.
    pub fn has_results(&self) -> bool {
        !self.lock().results.is_empty()
    }

    /// Swaps two empty vectors for the results, in completion order, and the partition and duration of their calls.
    pub fn take_results(
        &self,
        results: &mut Vec<TaskResult<P>>,
        calls: &mut Vec<(PartitionSlot, Duration)>,
    ) {
        let mut state = self.lock();
        (state.signal, state.has_failure) = (Signal::NotNeeded, false);
        std::mem::swap(&mut state.results, results);
        std::mem::swap(&mut state.calls, calls);
    }

    /// Returns true if a stored result is a failure, whose retry the member has to schedule.
    pub fn has_failure(&self) -> bool {
        self.lock().has_failure
    }

    /// Calls `visit` for up to `max` records of runs that are not in a call: they have a result, or wait for a worker.
    pub fn for_each_record(&self, max: usize, visit: impl FnMut(&TaskRef)) {
        let state = self.lock();
        let queued = state.runs.iter().map(|task| &task.at);
        let finished = state.results.iter().map(|result| &result.at);
        finished.chain(queued).take(max).for_each(visit);
    }
}

// The workers' side. Each method returns true if the worker must signal the member.
impl<P: Prefetch> ReadyQueue<P> {
    /// Stores the result of the worker's last call, if any, and takes its next work. `admit` checks that a record may
    /// start. If not, the record is returned with the rest of its run.
    #[inline]
    pub fn next<T>(
        &self,
        worker: &mut QueueWorker<P>,
        result: Option<TimedResult<P>>,
        admit: impl Fn(&TaskRef) -> Option<T>,
    ) -> (Next<P, T>, bool) {
        let mut state = self.lock();
        if let Some(result) = result {
            state.finish(worker, result);
        }
        let next = state.next(worker, admit);
        let upcoming = |distance| {
            worker
                .rest
                .get(distance)
                .or_else(|| state.runs.upcoming(distance))
        };
        upcoming(PREFETCH_DISTANCE).inspect(|task| task.payload.prefetch());
        upcoming(0).inspect(|task| task.payload.prefetch_data());
        (next, state.take_signal())
    }

    /// Stores a result without taking more work, before the worker yields its thread.
    pub fn finish(&self, worker: &mut QueueWorker<P>, result: TimedResult<P>) -> bool {
        let mut state = self.lock();
        state.finish(worker, result);
        state.take_signal()
    }

    /// Removes a worker that can't continue, and returns the rest of its run.
    pub fn leave(&self, worker: &mut QueueWorker<P>) -> bool {
        if worker.has_exited() {
            return false;
        }
        let mut state = self.lock();
        state.exit(worker);
        state.take_signal()
    }
}

impl<P> QueueWorker<P> {
    /// Returns true if the worker no longer counts toward the concurrency.
    pub fn has_exited(&self) -> bool {
        self.phase == Phase::Exited
    }
}

impl<P> State<P> {
    #[inline]
    fn finish(&mut self, worker: &mut QueueWorker<P>, (result, took): TimedResult<P>) {
        let closes_lane = result.verdict.closes_lane();
        let has_failed = closes_lane && !matches!(result.verdict, Verdict::Outputs { .. });
        if !matches!(result.verdict, Verdict::Returned { .. }) {
            self.calls.push((result.at.slot, took));
        }
        self.results.push(result);
        worker.run_time += took;
        if closes_lane && mutated(Mutant::RunContinuesAfterFailure) {
            return;
        }
        if has_failed {
            // A member may sleep through the signal of a success, so the first failure gets one of its own.
            if !std::mem::replace(&mut self.has_failure, true) {
                self.signal = Signal::NotNeeded;
            }
            // The circuit breaker may open, so the core sees this failure before another call takes its place.
            return self.exit(worker);
        }
        if closes_lane {
            self.return_rest(worker);
        }
        if worker.rest.is_empty() && self.runs.records() <= self.low_watermark {
            self.request_signal();
        }
    }

    #[inline]
    fn next<T>(
        &mut self,
        worker: &mut QueueWorker<P>,
        admit: impl Fn(&TaskRef) -> Option<T>,
    ) -> Next<P, T> {
        match worker.phase {
            Phase::Exited => return Next::Exit,
            Phase::Starting => self.activate(worker),
            Phase::Active => {}
        }
        if std::mem::replace(&mut worker.recalls, self.recalls) != self.recalls {
            self.return_rest(worker);
        }
        while self.workers <= self.concurrency || mutated(Mutant::ExcessWorkerStays) {
            if let Some(batch) = self.batches.pop_front() {
                return Next::Batch(batch);
            }
            let Some(task) = self.next_record(worker) else {
                break;
            };
            match admit(&task.at) {
                Some(token) => return Next::Record(task, token),
                None => self.return_unstarted(task),
            }
            self.return_rest(worker);
        }
        self.exit(worker);
        Next::Exit
    }

    #[inline]
    fn next_record(&mut self, worker: &mut QueueWorker<P>) -> Option<Task<P>> {
        if !worker.rest.is_empty() && worker.run_time >= SLOW_ATTEMPT {
            self.taken -= self.runs.yield_to_other_partitions(&mut worker.rest);
        }
        if let Some(task) = worker.rest.pop_front() {
            self.taken -= 1;
            return Some(task);
        }
        worker.run_time = Duration::ZERO;
        let first = self.runs.pop(&mut worker.rest)?;
        self.taken += worker.rest.len();
        Some(first)
    }

    fn activate(&mut self, worker: &mut QueueWorker<P>) {
        if worker.phase == Phase::Starting {
            self.starting -= 1;
        }
        worker.phase = Phase::Active;
    }

    fn exit(&mut self, worker: &mut QueueWorker<P>) {
        self.activate(worker);
        self.return_rest(worker);
        self.workers -= 1;
        worker.phase = Phase::Exited;
        if !self.results.is_empty() {
            self.request_signal();
        }
    }

    fn return_rest(&mut self, worker: &mut QueueWorker<P>) {
        self.taken -= worker.rest.len();
        while let Some(task) = worker.rest.pop_front() {
            self.return_unstarted(task);
        }
    }

    fn return_unstarted(&mut self, Task { at, payload }: Task<P>) {
        let verdict = Verdict::Returned { payload };
        self.results.push(TaskResult::new(at, verdict));
        self.request_signal();
    }

    fn request_signal(&mut self) {
        if !mutated(Mutant::MemberNotSignalled) {
            self.signal = self.signal.max(Signal::Due);
        }
    }

    fn take_signal(&mut self) -> bool {
        let is_due = self.signal == Signal::Due;
        if is_due {
            self.signal = Signal::Sent;
        }
        is_due
    }
}
