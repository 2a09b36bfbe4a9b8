//! The queue between the poll thread and one worker.
//!
//! ```text
//!   poll thread: push ----> [ task task batch task ] ----> next :worker
//!                take_back <----------'
//! ```
//!
//! A worker takes one record at a time and leaves the rest in the queue, so that they can be taken back when one record
//! turns out to be slow. A plain mutex is enough for this: it is locked for a few nanoseconds, and contended only
//! during a push.

use std::collections::VecDeque;

use crate::base::{LaneIndex, Task, Work};
use crate::shared::running::Running;
use crate::shared::sync::{Condvar, Mutex, MutexGuard};

/// An item that a worker takes from its queue.
#[derive(Debug, PartialEq, Eq)]
pub enum Item<P> {
    /// One record.
    Task(Task<P>),
    /// Records for one call of a batch handler.
    Batch(Vec<Task<P>>),
    /// All records of a lane that failed on this worker have returned to the core, so the lane may run here again.
    Reopen(LaneIndex),
}

/// Queued work, kept in the vectors in which it was dispatched so that records are not copied one by one.
#[derive(Debug)]
enum Queued<P> {
    /// Records to run one at a time; never empty.
    Records(VecDeque<Task<P>>),
    Batch(Vec<Task<P>>),
    Reopen(LaneIndex),
}

/// The max number of empty vectors kept for reuse.
const MAX_SPARE_VECTORS: usize = 4;

#[derive(Debug)]
struct Queue<P> {
    items: VecDeque<Queued<P>>,
    /// Empty vectors for later dispatches.
    spare_vectors: Vec<Vec<Task<P>>>,
    /// True while the worker waits on the condition variable. A push to a running worker need not signal.
    waiting: bool,
    closed: bool,
}

impl<P> Queue<P> {
    /// Pops the first item.
    #[inline]
    fn next(&mut self) -> Option<Item<P>> {
        if let Some(Queued::Records(tasks)) = self.items.front_mut() {
            let task = tasks.pop_front().map(Item::Task);
            if tasks.is_empty() {
                self.recycle_front();
            }
            return task;
        }
        match self.items.pop_front()? {
            Queued::Records(mut tasks) => tasks.pop_front().map(Item::Task),
            Queued::Batch(tasks) => Some(Item::Batch(tasks)),
            Queued::Reopen(lane) => Some(Item::Reopen(lane)),
        }
    }

    /// Pops the first vector, which is empty, and keeps it for a later dispatch.
    fn recycle_front(&mut self) {
        if let Some(Queued::Records(tasks)) = self.items.pop_front()
            && self.spare_vectors.len() < MAX_SPARE_VECTORS
        {
            self.spare_vectors.push(tasks.into());
        }
    }
}

/// The queue of work that was dispatched to one worker and has not started.
#[derive(Debug)]
pub struct WorkQueue<P> {
    queue: Mutex<Queue<P>>,
    work_available: Condvar,
    /// The worker's current handler call.
    running: Running,
}

impl<P> Default for WorkQueue<P> {
    fn default() -> Self {
        Self {
            queue: Mutex::new(Queue {
                items: VecDeque::new(),
                spare_vectors: Vec::new(),
                waiting: false,
                closed: false,
            }),
            work_available: Condvar::new(),
            running: Running::default(),
        }
    }
}

impl<P> WorkQueue<P> {
    fn lock(&self) -> MutexGuard<'_, Queue<P>> {
        // No user code runs under the lock, so a poisoned queue is intact. Continuing is better than losing records.
        match self.queue.lock() {
            Ok(queue) => queue,
            Err(poisoned) => poisoned.into_inner(),
        }
    }

    /// Changes the queue, and wakes the worker if it waits.
    fn push_with<T>(&self, change: impl FnOnce(&mut Queue<P>) -> T) -> T {
        let mut queue = self.lock();
        let result = change(&mut queue);
        let wake = std::mem::take(&mut queue.waiting);
        drop(queue);
        if wake {
            self.work_available.notify_one();
        }
        result
    }

    /// Appends work. Returns the emptied vector of earlier work for reuse, if there is one.
    pub fn push(&self, work: Work<P>) -> Option<Vec<Task<P>>> {
        let item = match work {
            Work::Records(tasks) if tasks.is_empty() => return Some(tasks),
            Work::Records(tasks) => Queued::Records(tasks.into()),
            Work::Batch(tasks) => Queued::Batch(tasks),
        };
        self.push_with(|queue| {
            queue.items.push_back(item);
            queue.spare_vectors.pop()
        })
    }

    /// Lets the worker run a failed lane again, after the work that is already queued. An idle worker is not woken,
    /// since it needs to know only before its next record.
    pub fn reopen(&self, lane: LaneIndex) {
        self.lock().items.push_back(Queued::Reopen(lane));
    }

    /// Returns the next item if there is one. `None` does not mean that the queue is closed.
    pub fn try_next(&self) -> Option<Item<P>> {
        self.lock().next()
    }

    /// Waits for the next item. Returns `None` once the queue is closed and empty.
    pub fn next(&self) -> Option<Item<P>> {
        let mut queue = self.lock();
        loop {
            if let Some(item) = queue.next() {
                return Some(item);
            }
            if queue.closed {
                return None;
            }
            queue.waiting = true;
            queue = match self.work_available.wait(queue) {
                Ok(queue) => queue,
                Err(poisoned) => poisoned.into_inner(),
            };
        }
    }

    /// Takes back the unstarted records, in order. [`Item::Reopen`] entries stay queued.
    pub fn take_back(&self, into: &mut Vec<Task<P>>) {
        let mut queue = self.lock();
        let mut kept = VecDeque::new();
        for item in queue.items.drain(..) {
            match item {
                Queued::Records(tasks) => into.extend(tasks),
                Queued::Batch(tasks) => into.extend(tasks),
                Queued::Reopen(_) => kept.push_back(item),
            }
        }
        queue.items = kept;
    }

    /// Closes the queue. The worker exits after running the queued work.
    pub fn close(&self) {
        let mut queue = self.lock();
        queue.closed = true;
        queue.waiting = false;
        drop(queue);
        self.work_available.notify_all();
    }

    /// Returns the worker's current handler call.
    pub fn running(&self) -> &Running {
        &self.running
    }
}
