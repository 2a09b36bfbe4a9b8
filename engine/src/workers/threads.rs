//! Workers for blocking handlers. Each worker has one queue and at most one thread.
//!
//! A lane is pinned to a worker, whose queue preserves its order. If one of its records fails, the worker closes the
//! lane: its other queued records are returned unstarted, until the core has them all and reopens the lane.
//!
//! A worker's thread is spawned when it first gets work, and exits when the route no longer needs it.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use foldhash::HashMap;
use keyway_core::{
    Epoch, Item, LaneIndex, RunningCall, SLOW_ATTEMPT, Task, TaskRef, TaskResult, Timestamp, Work,
    WorkQueue, WorkerIndex,
};

use super::RouteContext;
use super::attempt::run_each;
use super::batch::{admit_batch, run_batch};
use super::report::{Outbox, ReportBuffer, ReportTimer};
use super::thread_monitor::ThreadMonitor;
use super::wait_group::{WaitGroup, WaitGuard};
use crate::api::context::Shared;
use crate::api::handler::SyncHandler;
use crate::api::record::Message;
use crate::base::clock::Clock;
use crate::base::log_limit::{LineKind, log};
use crate::base::runbook;

/// Below this mean attempt duration, the clock is read only once per several attempts, because a reading takes tens of
/// nanoseconds.
const SHORT_ATTEMPT: Duration = Duration::from_micros(1);

/// The number of attempts per clock reading while attempts are shorter than `SHORT_ATTEMPT`.
const SHORT_ATTEMPTS_PER_READING: u32 = 8;

/// After this time an attempt counts as slow even if its thread is runnable. It is longer than the scheduling delay on
/// a machine with a few busy threads per CPU.
const SLOW_WHILE_RUNNABLE: Duration = Duration::from_millis(10);

/// The pool's handle to a worker whose thread has been spawned.
#[derive(Debug)]
struct WorkerHandle {
    monitor: Arc<ThreadMonitor>,
    queue: Arc<WorkQueue<Message>>,
    outbox: Arc<Outbox>,
    thread: JoinHandle<()>,
}

pub(super) struct ThreadPool {
    handler: SyncHandler,
    context: RouteContext,
    handles: Vec<Option<WorkerHandle>>,
    wait_group: WaitGroup,
}

impl ThreadPool {
    pub(super) fn new(handler: SyncHandler, workers: u32, context: RouteContext) -> Self {
        let handles = (0..workers.max(1)).map(|_| None).collect();
        Self {
            handler,
            context,
            handles,
            wait_group: WaitGroup::new(),
        }
    }

    fn handle(&self, worker: WorkerIndex) -> Option<&WorkerHandle> {
        self.handles.get(worker.index())?.as_ref()
    }

    pub(super) fn dispatch(
        &mut self,
        worker: WorkerIndex,
        work: Work<Message>,
    ) -> Option<Vec<Task<Message>>> {
        let Some(guard) = self.wait_group.guard() else {
            self.context.return_unstarted(Some(worker), work);
            return None;
        };
        if let Some(handle) = self.handle(worker) {
            return handle.queue.push(work);
        }
        match self.spawn(worker, guard) {
            Ok(handle) => {
                let recycled = handle.queue.push(work);
                if worker.index() >= self.handles.len() {
                    self.handles.resize_with(worker.index() + 1, || None);
                }
                self.handles[worker.index()] = Some(handle);
                recycled
            }
            Err(error) => {
                self.on_spawn_failed(worker, work, &error);
                None
            }
        }
    }

    fn on_spawn_failed(&self, worker: WorkerIndex, work: Work<Message>, error: &std::io::Error) {
        let error = format!("could not spawn a worker thread: {error}");
        let shared = &self.context.shared;
        let now = shared.clock().now();
        log!(
            shared
                .log_limiter()
                .should_log(LineKind::NoThread, "", &error, now),
            error,
            runbook = runbook::THREADS,
            "{error}: its records wait, and use no attempts"
        );
        self.context.return_with_backoff(Some(worker), work, &error);
    }

    fn spawn(&self, index: WorkerIndex, guard: WaitGuard) -> std::io::Result<WorkerHandle> {
        let worker = Worker::new(self.handler.clone(), self.context.clone(), index);
        let monitor = Arc::new(ThreadMonitor::default());
        let thread_monitor = Arc::clone(&monitor);
        let queue = Arc::clone(&worker.queue);
        let outbox = Arc::clone(&worker.outbox);
        let thread = std::thread::Builder::new()
            .name(format!("keyway-worker-{}", index.0))
            .spawn(move || {
                thread_monitor.attach();
                worker.run();
                drop(guard);
            })?;
        Ok(WorkerHandle {
            monitor,
            queue,
            outbox,
            thread,
        })
    }

    pub(super) fn reopen(&self, worker: WorkerIndex, lane: LaneIndex) {
        if let Some(handle) = self.handle(worker) {
            handle.queue.reopen(lane);
        }
    }

    pub(super) fn take_back(&self, worker: WorkerIndex, into: &mut Vec<Task<Message>>) {
        if let Some(handle) = self.handle(worker) {
            handle.queue.take_back(into);
            handle.outbox.lock().send();
        }
    }

    /// Ends the thread of an idle worker. A new thread is spawned when the worker next gets work.
    pub(super) fn retire(&mut self, worker: WorkerIndex) {
        if let Some(handle) = self.handles.get_mut(worker.index()).and_then(Option::take) {
            handle.queue.close();
        }
    }

    /// Returns true if the worker's current attempt is so slow that queued records should not wait for it. A thread
    /// that is only waiting for a CPU does not count as slow.
    pub(super) fn is_slow(&self, worker: WorkerIndex, now: Timestamp) -> bool {
        let Some(handle) = self.handle(worker) else {
            return false;
        };
        let since = handle.queue.running().since();
        let took = since.map_or(Duration::ZERO, |since| now.since(since));
        took >= SLOW_WHILE_RUNNABLE || (took >= SLOW_ATTEMPT && !handle.monitor.is_runnable())
    }

    /// Returns the handler calls in flight, each with its worker.
    pub(super) fn calls(&self) -> impl Iterator<Item = (WorkerIndex, RunningCall)> + '_ {
        self.handles
            .iter()
            .enumerate()
            .filter_map(|(index, handle)| {
                let call = handle.as_ref()?.queue.running().call()?;
                Some((WorkerIndex(index as u32), call))
            })
    }

    pub(super) fn close(&mut self) {
        self.wait_group.close();
        for handle in self.handles.iter().flatten() {
            handle.queue.close();
        }
    }

    pub(super) fn join(&mut self, deadline: Instant) -> usize {
        if self.wait_group.wait(deadline) == 0 {
            return 0;
        }
        let mut stuck = 0;
        // A thread that is not inside a call is only waiting for a CPU, and will exit.
        let handles = self.handles.iter().flatten();
        for handle in handles.filter(|handle| handle.queue.running().since().is_some()) {
            tracing::warn!(
                thread = handle.thread.thread().name(),
                runbook = runbook::A_CALL_HANGS,
                "a worker is stuck in its handler"
            );
            // Send the results that the worker buffered before it got stuck.
            handle.outbox.lock().send();
            stuck += 1;
        }
        stuck
    }

    #[cfg(test)]
    fn spawned_threads(&self) -> usize {
        self.handles.iter().flatten().count()
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        self.close();
    }
}

impl std::fmt::Debug for ThreadPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ThreadPool")
            .field("handles", &self.handles)
            .finish_non_exhaustive()
    }
}

/// The state that a worker's own thread owns.
struct Worker {
    context: RouteContext,
    clock: Clock,
    handler: SyncHandler,
    queue: Arc<WorkQueue<Message>>,
    outbox: Arc<Outbox>,
    /// Lanes that a failed record has closed, with the assignment epoch of the failure. The core may reuse a lane's
    /// index for another lane, but within one assignment it notifies this worker first.
    closed_lanes: HashMap<LaneIndex, Epoch>,
}

/// The state that a worker carries from one queue item to the next.
struct LoopState {
    /// The last clock reading: the end of one attempt, and the start of the next.
    now: Timestamp,
    /// The number of attempts since the last clock reading.
    untimed_calls: u32,
    /// The number of attempts after which the clock is read again.
    attempts_per_reading: u32,
    report_timer: ReportTimer,
    /// The shared engine state. It is moved into the record for each handler call and returned afterwards, which saves
    /// a reference count update.
    shared: Arc<Shared>,
}

impl Worker {
    fn new(handler: SyncHandler, context: RouteContext, index: WorkerIndex) -> Self {
        Self {
            clock: context.shared.clock().clone(),
            handler,
            queue: Arc::new(WorkQueue::default()),
            outbox: Arc::new(Outbox::new(context.buffer(Some(index)))),
            closed_lanes: HashMap::default(),
            context,
        }
    }

    fn initial_state(&self) -> LoopState {
        let now = self.clock.now();
        LoopState {
            now,
            untimed_calls: 0,
            attempts_per_reading: 1,
            report_timer: ReportTimer::new(now),
            shared: Arc::clone(&self.context.shared),
        }
    }

    fn run(mut self) {
        let mut state = self.initial_state();
        loop {
            let item = match self.queue.try_next() {
                Some(item) => item,
                None => {
                    state = self.time_attempts(state);
                    self.outbox.lock().send();
                    self.queue.running().end();
                    let Some(item) = self.queue.next() else {
                        return;
                    };
                    state.now = self.clock.now();
                    state.report_timer.mark_sent(state.now);
                    item
                }
            };
            state = self.run_item(item, state);
        }
    }

    fn run_item(&mut self, item: Item<Message>, state: LoopState) -> LoopState {
        match item {
            Item::Task(task) => self.run_record(task, state),
            Item::Batch(tasks) => self.run_batch_item(tasks, state),
            Item::Reopen(lane) => {
                self.closed_lanes.remove(&lane);
                state
            }
        }
    }

    /// Returns the fencing token of a record, if the record may start.
    fn admit(&self, at: &TaskRef, shared: &Shared) -> Option<u64> {
        if !self.closed_lanes.is_empty() && self.closed_lanes.get(&at.lane) == Some(&at.epoch) {
            return None;
        }
        shared.admit(at.slot, at.epoch)
    }

    fn close_lane_if_failed(&mut self, finished: &TaskResult<Message>) {
        if finished.verdict.closes_lane() {
            self.closed_lanes
                .insert(finished.at.lane, finished.at.epoch);
        }
    }

    fn reject(&self, task: Task<Message>) {
        let mut buffer = self.outbox.lock();
        buffer.push_returned(task);
        if buffer.is_full() {
            buffer.send();
        }
    }

    fn run_record(&mut self, task: Task<Message>, mut state: LoopState) -> LoopState {
        let SyncHandler::Each(handler) = &self.handler else {
            return self.run_batch_item(vec![task], state);
        };
        let Some(fence) = self.admit(&task.at, &state.shared) else {
            self.reject(task);
            return state;
        };
        if !state.shared.is_member_at(state.now) {
            self.closed_lanes.insert(task.at.lane, task.at.epoch);
            self.reject(task);
            return state;
        }
        self.queue.running().begin(state.now, &task.at);
        let finished;
        (finished, state.shared) = run_each(&**handler, &self.context, task, fence, state.shared);
        self.close_lane_if_failed(&finished);
        self.outbox.lock().push(finished);
        state.untimed_calls += 1;
        if state.untimed_calls < state.attempts_per_reading {
            state
        } else {
            self.time_attempts(state)
        }
    }

    /// Records the duration of the attempts whose results are in the outbox but not yet timed.
    fn time_attempts(&self, state: LoopState) -> LoopState {
        match state.untimed_calls {
            0 => state,
            _ => self.time_and_report(state, ReportBuffer::add_duration),
        }
    }

    fn run_batch_item(&mut self, tasks: Vec<Task<Message>>, mut state: LoopState) -> LoopState {
        let SyncHandler::Batch(handler) = &self.handler else {
            return tasks
                .into_iter()
                .fold(state, |state, task| self.run_record(task, state));
        };
        let retained = admit_batch(
            tasks.into_iter(),
            &state.shared,
            |at| self.admit(at, &state.shared),
            |task| self.reject(task),
        );
        if retained.is_empty() {
            return state;
        }
        self.queue.running().begin(state.now, &retained[0].at);
        let result = run_batch(&**handler, &self.context, retained);
        result
            .finished
            .iter()
            .for_each(|finished| self.close_lane_if_failed(finished));
        state.untimed_calls += 1;
        self.time_and_report(state, |buffer, time| buffer.push_batch(result, time))
    }

    /// Reads the clock, and sends the outbox if a report is due. `add` gets the time since the last reading, and
    /// returns true if it counts as slow.
    fn time_and_report(
        &self,
        mut state: LoopState,
        add: impl FnOnce(&mut ReportBuffer, Duration) -> bool,
    ) -> LoopState {
        let end = self.clock.now();
        let took = end.since(state.now);
        let mut buffer = self.outbox.lock();
        let slow = add(&mut buffer, took);
        state.report_timer.send_if_due(end, slow, &mut buffer);
        drop(buffer);
        state.attempts_per_reading = if took < SHORT_ATTEMPT * state.untimed_calls {
            SHORT_ATTEMPTS_PER_READING
        } else {
            1
        };
        state.untimed_calls = 0;
        state.now = end;
        state
    }
}

/// A worker without a thread. The test runs it one item at a time.
pub(super) struct InlineWorker(Worker);

impl InlineWorker {
    pub(super) fn new(handler: SyncHandler, context: RouteContext, index: WorkerIndex) -> Self {
        Self(Worker::new(handler, context, index))
    }

    pub(super) fn queue(&self) -> &WorkQueue<Message> {
        &self.0.queue
    }

    /// Runs the next item and reports its results. Returns false when there is none.
    pub(super) fn step(&mut self) -> bool {
        let Some(item) = self.0.queue.try_next() else {
            return false;
        };
        let state = self.0.initial_state();
        self.0.run_item(item, state);
        self.0.outbox.lock().send();
        self.0.queue.running().end();
        true
    }
}

#[cfg(test)]
#[path = "threads_tests.rs"]
mod tests;
