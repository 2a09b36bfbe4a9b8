//! A simulated worker: it takes records from the core and reports their results.
//!
//! It follows the rules of the engine's workers, using the real [`WorkQueue`] or ready queue. One handler call runs at a time. The
//! lease is checked before each start. A record that does not succeed closes its lane: the lane's queued records are
//! returned until the core reopens it.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use keyway_core::{
    Epoch, Item, LaneIndex, Leases, Next, Prefetch, QueueWorker, RouteId, SLOW_ATTEMPT, Task,
    TaskRef, TaskResult, Timestamp, Verdict, WorkQueue, WorkerIndex, WorkerReport,
};

use crate::pool::Pool;
use crate::record::Payload;

/// A handler call in progress.
#[derive(Debug)]
pub(crate) struct Call<P = Payload> {
    pub(crate) number: u64,
    pub(crate) tasks: Vec<Task<P>>,
    pub(crate) batch: bool,
}

/// A simulated worker.
#[derive(Debug)]
pub(crate) struct Runner<P = Payload> {
    pub(crate) route: RouteId,
    /// `None` for a pool's worker, which has a `place` instead of a `queue`.
    pub(crate) worker: Option<WorkerIndex>,
    place: Option<QueueWorker<P>>,
    pub(crate) queue: WorkQueue<P>,
    /// The number of items in the queue, which the queue itself does not expose.
    pub(crate) queued: usize,
    /// The number of queued items that reopen a lane.
    reopens: usize,
    closed: BTreeMap<LaneIndex, Epoch>,
    pub(crate) running: Option<Call<P>>,
    pending: Vec<TaskResult<P>>,
    busy: Duration,
    slow: u32,
    batch_failed: bool,
    /// The number of records returned because their lane was closed.
    pub(crate) returned_lane_closed: u64,
    /// The number of records returned because their assignment had ended or the member was stopping.
    pub(crate) returned_lease_ended: u64,
    /// Reports not yet delivered to the core, in order.
    pub(crate) outbox: VecDeque<WorkerReport<P>>,
}

impl<P: Prefetch> Runner<P> {
    pub(crate) fn new(route: RouteId, worker: Option<WorkerIndex>) -> Self {
        Self {
            route,
            worker,
            place: None,
            queue: WorkQueue::default(),
            queued: 0,
            reopens: 0,
            closed: BTreeMap::new(),
            running: None,
            pending: Vec::new(),
            busy: Duration::ZERO,
            slow: 0,
            batch_failed: false,
            returned_lane_closed: 0,
            returned_lease_ended: 0,
            outbox: VecDeque::new(),
        }
    }

    pub(crate) fn in_pool(route: RouteId, place: QueueWorker<P>) -> Self {
        Self {
            place: Some(place),
            ..Self::new(route, None)
        }
    }

    /// Returns true if the worker would take work now.
    pub(crate) fn is_ready(&self) -> bool {
        let is_in_pool = self.place.as_ref().is_some_and(|place| !place.has_exited());
        self.running.is_none() && (self.queued > 0 || is_in_pool)
    }

    /// Like [`Runner::take`], for a pool's worker. Returns a record of an ended assignment, if it was offered one.
    pub(crate) fn take_from(
        &mut self,
        pool: &mut Pool<P>,
        leases: &Leases,
        number: u64,
        now: Timestamp,
    ) -> Option<TaskRef> {
        let revoked = Cell::new(None);
        let admit = |at: &TaskRef| {
            if !leases.holds(at.slot, at.epoch) {
                revoked.set(Some(*at));
                return None;
            }
            (!leases.is_stopping() && leases.is_member_at(now)).then_some(())
        };
        let (next, must_signal) = pool.queue.next(self.place.as_mut()?, None, admit);
        pool.is_signalled |= must_signal;
        match next {
            Next::Record(task, ()) => self.start(number, vec![task], false),
            Next::Batch(tasks) => self.start_batch(tasks, leases, number, now),
            Next::Exit => {}
        }
        revoked.get()
    }

    /// Takes the next queued item. If the item may run, starts a handler call with the id `number`.
    pub(crate) fn take(&mut self, leases: &Leases, number: u64, now: Timestamp) {
        self.queued -= 1;
        let Some(item) = self.queue.try_next() else {
            return;
        };
        match item {
            Item::Reopen(lane) => {
                self.reopens -= 1;
                self.closed.remove(&lane);
            }
            Item::Task(task) => {
                if !self.admits(&task, leases) {
                    self.return_task(task);
                } else if !leases.is_member_at(now) {
                    self.closed.insert(task.at.lane, task.at.epoch);
                    self.return_task(task);
                } else {
                    self.start(number, vec![task], false);
                }
            }
            Item::Batch(tasks) => self.start_batch(tasks, leases, number, now),
        }
    }

    fn start_batch(&mut self, tasks: Vec<Task<P>>, leases: &Leases, number: u64, now: Timestamp) {
        let is_member = leases.is_member_at(now);
        let (admitted, rejected): (Vec<_>, Vec<_>) = tasks
            .into_iter()
            .partition(|task| self.admits(task, leases) && is_member);
        rejected.into_iter().for_each(|task| self.return_task(task));
        if admitted.is_empty() {
            self.send();
        } else {
            self.start(number, admitted, true);
        }
    }

    fn start(&mut self, number: u64, tasks: Vec<Task<P>>, batch: bool) {
        self.running = Some(Call {
            number,
            tasks,
            batch,
        });
    }

    fn admits(&mut self, task: &Task<P>, leases: &Leases) -> bool {
        let closed = self.closed.get(&task.at.lane) == Some(&task.at.epoch);
        let over = !leases.holds(task.at.slot, task.at.epoch) || leases.is_stopping();
        self.returned_lane_closed += u64::from(closed);
        self.returned_lease_ended += u64::from(over);
        !closed && !over
    }

    fn return_task(&mut self, Task { at, payload }: Task<P>) {
        self.pending
            .push(TaskResult::new(at, Verdict::Returned { payload }));
    }

    /// Ends the running call with these results.
    pub(crate) fn finish(
        &mut self,
        pool: &mut Pool<P>,
        results: Vec<TaskResult<P>>,
        batch_failed: Option<bool>,
        took: Duration,
    ) {
        if let (Some(place), None) = (&mut self.place, batch_failed) {
            for result in results {
                pool.is_signalled |= pool.queue.finish(place, (result, took));
            }
            return;
        }
        for result in &results {
            if result.verdict.closes_lane() && self.worker.is_some() {
                self.closed.insert(result.at.lane, result.at.epoch);
            }
        }
        self.busy += took;
        if took > SLOW_ATTEMPT {
            self.slow += results.len() as u32;
        }
        self.pending.extend(results);
        if let Some(failed) = batch_failed {
            // Each batch has a report of its own.
            self.batch_failed = failed;
            self.send();
        }
    }

    /// Counts a queued `Item::Reopen`, which lets a closed lane run again.
    pub(crate) fn on_reopen_queued(&mut self) {
        self.queued += 1;
        self.reopens += 1;
    }

    /// Reclaims the queued records that have not started.
    pub(crate) fn take_back(&mut self) -> Vec<Task<P>> {
        let mut tasks = Vec::new();
        self.queue.take_back(&mut tasks);
        self.queued = self.reopens;
        tasks
    }

    /// Returns true if the running call is a batch.
    pub(crate) fn is_batch(&self) -> bool {
        self.running.as_ref().is_some_and(|call| call.batch)
    }

    /// Returns true if there are results to report.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Sends a report with the pending results.
    pub(crate) fn send(&mut self) {
        self.outbox.push_back(WorkerReport {
            route: self.route,
            worker: self.worker,
            finished: std::mem::take(&mut self.pending),
            busy: std::mem::take(&mut self.busy),
            slow: std::mem::take(&mut self.slow),
            batch_failed: std::mem::take(&mut self.batch_failed),
            is_partial: false,
        });
    }

    /// Returns true if the worker has no records.
    pub(crate) fn is_empty(&self) -> bool {
        self.queued == self.reopens && self.running.is_none() && self.pending.is_empty()
    }

    /// Returns true if there is neither work nor a report left.
    pub(crate) fn is_over(&self) -> bool {
        !self.is_ready()
            && self.running.is_none()
            && self.pending.is_empty()
            && self.outbox.is_empty()
    }
}
