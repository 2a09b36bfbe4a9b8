//! Workers for handlers that wait: one queue and at most one thread for each.
//!
//! A lane is pinned to a worker, whose queue keeps its order. If a record of it is not done, the lane is closed here: its other
//! records in the queue go back unstarted, until the core has all of them and opens the lane again.
//!
//! A thread is spawned with the first work for its worker, and ends when the route has no more use for it.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use keyway_core::{Epoch, LaneIndex, Timestamp, WorkerIndex};
use keyway_core::{Finished, RunningCall, Task, TaskRef, Work};
use keyway_core::{Item, SLOW_ATTEMPT, WorkQueue};

use super::RouteContext;
use super::attempt::run_each;
use super::batch::{admitted, run_batch};
use super::blocked::Observed;
use super::lives::{Life, Lives};
use super::report::{Gathered, Outbox, Pace};
use crate::clock::Clock;
use crate::context::Shared;
use crate::handler::SyncHandler;
use crate::record::Message;
use crate::runbook;

/// The mean time of an attempt below which the clock is read only after several: reading it takes tens of nanoseconds.
const TOO_SHORT_TO_TIME: Duration = Duration::from_micros(1);

/// The number of such attempts between two readings.
const TIMED_TOGETHER: u32 = 8;

/// The wait before another try to spawn a thread.
const SPAWN_RETRY: Duration = Duration::from_secs(1);

/// The time after which an attempt is slow even if its thread is ready to run: longer than a thread waits for a core on a
/// machine with a few busy threads for each.
const SLOW_THOUGH_READY: Duration = Duration::from_millis(10);

/// A worker whose thread was spawned, as the pool sees it.
#[derive(Debug)]
struct Seat {
    observed: Arc<Observed>,
    queue: Arc<WorkQueue<Message>>,
    outbox: Arc<Outbox>,
    thread: JoinHandle<()>,
}

pub(super) struct ThreadPool {
    handler: SyncHandler,
    context: RouteContext,
    seats: Vec<Option<Seat>>,
    lives: Lives,
}

impl ThreadPool {
    pub(super) fn new(handler: SyncHandler, workers: u32, context: RouteContext) -> Self {
        let seats = (0..workers.max(1)).map(|_| None).collect();
        Self {
            handler,
            context,
            seats,
            lives: Lives::new(),
        }
    }

    fn seat(&self, worker: WorkerIndex) -> Option<&Seat> {
        self.seats.get(worker.index())?.as_ref()
    }

    pub(super) fn dispatch(
        &mut self,
        worker: WorkerIndex,
        work: Work<Message>,
    ) -> Option<Vec<Task<Message>>> {
        let Some(life) = self.lives.life() else {
            self.context.return_unstarted(Some(worker), work);
            return None;
        };
        if let Some(seat) = self.seat(worker) {
            return seat.queue.push(work);
        }
        match self.spawn(worker, life) {
            Ok(seat) => {
                let spent = seat.queue.push(work);
                if worker.index() >= self.seats.len() {
                    self.seats.resize_with(worker.index() + 1, || None);
                }
                self.seats[worker.index()] = Some(seat);
                spent
            }
            Err(error) => {
                tracing::error!(
                    %error,
                    worker = worker.0,
                    runbook = runbook::THREADS,
                    "could not spawn a worker's thread: trying again in a second"
                );
                self.context.return_after(Some(worker), work, SPAWN_RETRY);
                None
            }
        }
    }

    fn spawn(&self, index: WorkerIndex, life: Life) -> std::io::Result<Seat> {
        let worker = Worker::new(self.handler.clone(), self.context.clone(), index);
        let observed = Arc::new(Observed::default());
        let its_own = Arc::clone(&observed);
        let queue = Arc::clone(&worker.queue);
        let outbox = Arc::clone(&worker.outbox);
        let thread = std::thread::Builder::new()
            .name(format!("keyway-worker-{}", index.0))
            .spawn(move || {
                its_own.enter();
                worker.run();
                drop(life);
            })?;
        Ok(Seat {
            observed,
            queue,
            outbox,
            thread,
        })
    }

    pub(super) fn reopen(&self, worker: WorkerIndex, lane: LaneIndex) {
        if let Some(seat) = self.seat(worker) {
            seat.queue.reopen(lane);
        }
    }

    pub(super) fn take_back(&self, worker: WorkerIndex, into: &mut Vec<Task<Message>>) {
        if let Some(seat) = self.seat(worker) {
            seat.queue.take_back(into);
            seat.outbox.lock().send();
        }
    }

    /// Ends the thread of a worker without work. It gets another thread with its next work.
    pub(super) fn retire(&mut self, worker: WorkerIndex) {
        if let Some(seat) = self.seats.get_mut(worker.index()).and_then(Option::take) {
            seat.queue.close();
        }
    }

    /// Returns true if the worker is inside an attempt that others should not wait for. A thread without a core does not count
    /// as slow.
    pub(super) fn is_slow(&self, worker: WorkerIndex, now: Timestamp) -> bool {
        let Some(seat) = self.seat(worker) else {
            return false;
        };
        let since = seat.queue.running().since();
        let took = since.map_or(Duration::ZERO, |since| now.since(since));
        took >= SLOW_THOUGH_READY || (took >= SLOW_ATTEMPT && !seat.observed.wants_core())
    }

    /// The running calls, each with its worker.
    pub(super) fn calls(&self) -> impl Iterator<Item = (WorkerIndex, RunningCall)> + '_ {
        self.seats.iter().enumerate().filter_map(|(index, seat)| {
            let call = seat.as_ref()?.queue.running().call()?;
            Some((WorkerIndex(index as u32), call))
        })
    }

    pub(super) fn close(&mut self) {
        self.lives.close();
        for seat in self.seats.iter().flatten() {
            seat.queue.close();
        }
    }

    pub(super) fn join(&mut self, deadline: Instant) -> usize {
        if self.lives.wait(deadline) == 0 {
            return 0;
        }
        let mut stuck = 0;
        // A thread outside a call only waits for a core.
        let seats = self.seats.iter().flatten();
        for seat in seats.filter(|seat| seat.queue.running().since().is_some()) {
            tracing::warn!(
                thread = seat.thread.thread().name(),
                runbook = runbook::A_CALL_HANGS,
                "a worker is stuck in its handler"
            );
            // Sends the results that the worker had before it got stuck.
            seat.outbox.lock().send();
            stuck += 1;
        }
        stuck
    }

    #[cfg(test)]
    fn spawned(&self) -> usize {
        self.seats.iter().flatten().count()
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
            .field("seats", &self.seats)
            .finish_non_exhaustive()
    }
}

/// A worker, as its own thread sees it.
struct Worker {
    context: RouteContext,
    clock: Clock,
    handler: SyncHandler,
    queue: Arc<WorkQueue<Message>>,
    outbox: Arc<Outbox>,
    /// Closed lanes, with the assignment under which they failed. The core may give a lane's index to another lane, but within one
    /// assignment it tells this worker first.
    closed: HashMap<LaneIndex, Epoch>,
}

/// The things that a worker carries from one item to the next.
struct Turn {
    /// The last reading of the clock: the end of an attempt, which is the start of the next.
    now: Timestamp,
    /// Attempts since then.
    untimed: u32,
    /// The number of attempts after which the clock is read again.
    time_after: u32,
    pace: Pace,
    /// Lent to the record of each call.
    shared: Arc<Shared>,
}

impl Worker {
    fn new(handler: SyncHandler, context: RouteContext, index: WorkerIndex) -> Self {
        Self {
            clock: context.shared.clock().clone(),
            handler,
            queue: Arc::new(WorkQueue::default()),
            outbox: Arc::new(Outbox::new(context.gathered(Some(index)))),
            closed: HashMap::new(),
            context,
        }
    }

    fn first_turn(&self) -> Turn {
        let now = self.clock.now();
        Turn {
            now,
            untimed: 0,
            time_after: 1,
            pace: Pace::new(now),
            shared: Arc::clone(&self.context.shared),
        }
    }

    fn run(mut self) {
        let mut turn = self.first_turn();
        loop {
            let item = match self.queue.try_next() {
                Some(item) => item,
                None => {
                    turn = self.time(turn);
                    self.outbox.lock().send();
                    self.queue.running().end();
                    let Some(item) = self.queue.next() else {
                        return;
                    };
                    turn.now = self.clock.now();
                    turn.pace.sent(turn.now);
                    item
                }
            };
            turn = self.take(item, turn);
        }
    }

    fn take(&mut self, item: Item<Message>, turn: Turn) -> Turn {
        match item {
            Item::Task(task) => self.one(task, turn),
            Item::Batch(tasks) => self.batch(tasks, turn),
            Item::Reopen(lane) => {
                self.closed.remove(&lane);
                turn
            }
        }
    }

    /// Returns the fence of a record that may start.
    fn admit(&self, at: &TaskRef, shared: &Shared) -> Option<u64> {
        if !self.closed.is_empty() && self.closed.get(&at.lane) == Some(&at.epoch) {
            return None;
        }
        shared.admit(at.slot, at.epoch)
    }

    fn note(&mut self, finished: &Finished<Message>) {
        if finished.verdict.closes_lane() {
            self.closed.insert(finished.at.lane, finished.at.epoch);
        }
    }

    fn give_back(&self, task: Task<Message>) {
        let mut gathered = self.outbox.lock();
        gathered.push_returned(task);
        if gathered.is_full() {
            gathered.send();
        }
    }

    fn one(&mut self, task: Task<Message>, mut turn: Turn) -> Turn {
        let SyncHandler::Each(handler) = &self.handler else {
            return self.batch(vec![task], turn);
        };
        let Some(fence) = self.admit(&task.at, &turn.shared) else {
            self.give_back(task);
            return turn;
        };
        self.queue.running().begin(turn.now, &task.at);
        let finished;
        (finished, turn.shared) = run_each(
            &**handler,
            self.context.observer.as_deref(),
            task,
            fence,
            turn.shared,
        );
        self.note(&finished);
        self.outbox.lock().push(finished);
        turn.untimed += 1;
        match turn.untimed < turn.time_after {
            true => turn,
            false => self.time(turn),
        }
    }

    /// Reads the clock after attempts whose results are in the outbox.
    fn time(&self, turn: Turn) -> Turn {
        match turn.untimed {
            0 => turn,
            _ => self.report(turn, Gathered::took),
        }
    }

    fn batch(&mut self, tasks: Vec<Task<Message>>, mut turn: Turn) -> Turn {
        let SyncHandler::Batch(handler) = &self.handler else {
            return tasks
                .into_iter()
                .fold(turn, |turn, task| self.one(task, turn));
        };
        let kept = admitted(
            tasks.into_iter(),
            |at| self.admit(at, &turn.shared),
            |task| self.give_back(task),
        );
        if kept.is_empty() {
            return turn;
        }
        self.queue.running().begin(turn.now, &kept[0].at);
        let result = run_batch(
            &**handler,
            self.context.observer.as_deref(),
            kept,
            &turn.shared,
        );
        result
            .finished
            .iter()
            .for_each(|finished| self.note(finished));
        turn.untimed += 1;
        self.report(turn, |gathered, time| gathered.push_batch(result, time))
    }

    /// Reads the clock, and sends the outbox when it is due. `add` gets the time since the last reading, and returns true if it
    /// was slow.
    fn report(&self, mut turn: Turn, add: impl FnOnce(&mut Gathered, Duration) -> bool) -> Turn {
        let end = self.clock.now();
        let took = end.since(turn.now);
        let mut gathered = self.outbox.lock();
        let slow = add(&mut gathered, took);
        turn.pace.send_due(end, slow, &mut gathered);
        drop(gathered);
        turn.time_after = match took < TOO_SHORT_TO_TIME * turn.untimed {
            true => TIMED_TOGETHER,
            false => 1,
        };
        turn.untimed = 0;
        turn.now = end;
        turn
    }
}

/// A worker without a thread: its owner runs one item at a time.
pub(super) struct Stepped(Worker);

impl Stepped {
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
        let turn = self.0.first_turn();
        self.0.take(item, turn);
        self.0.outbox.lock().send();
        self.0.queue.running().end();
        true
    }
}

#[cfg(test)]
#[path = "threads_tests.rs"]
mod tests;
