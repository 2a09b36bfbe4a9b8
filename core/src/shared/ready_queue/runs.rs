//! The runs in a ready queue. Partitions are served round-robin, so that a quiet one does not wait behind the records
//! that a backlog has queued ahead, or behind its long runs.

use std::collections::VecDeque;

use crate::base::{Mutant, PartitionSlot, Task, mutated};

/// The capacity, in records, that the empty queues of all partitions keep together.
const KEPT_CAPACITY: usize = 32_768;

/// Queued runs. The records of a run are adjacent, and adjacent runs belong to different lanes.
#[derive(Debug)]
pub(super) struct Runs<P> {
    /// The records of each partition, indexed by slot.
    by_slot: Vec<VecDeque<Task<P>>>,
    /// The partitions that have records, in the order in which they are served.
    order: VecDeque<PartitionSlot>,
    runs: usize,
    records: usize,
}

impl<P> Default for Runs<P> {
    fn default() -> Self {
        Self {
            by_slot: Vec::new(),
            order: VecDeque::new(),
            runs: 0,
            records: 0,
        }
    }
}

impl<P> Runs<P> {
    /// Returns the number of runs.
    pub(super) fn len(&self) -> usize {
        self.runs
    }

    pub(super) fn records(&self) -> usize {
        self.records
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Task<P>> {
        self.order
            .iter()
            .flat_map(|slot| &self.by_slot[slot.index()])
    }

    /// Returns the record that is taken after `distance` others, if all runs have one record.
    #[inline]
    pub(super) fn upcoming(&self, distance: usize) -> Option<&Task<P>> {
        let round = distance.checked_div(self.order.len())?;
        self.by_slot[self.order[distance % self.order.len()].index()].get(round)
    }

    /// Moves whole runs from `tasks` into the queue.
    pub(super) fn append(&mut self, tasks: &mut Vec<Task<P>>) {
        self.records += tasks.len();
        let mut lane = None;
        for task in tasks.drain(..) {
            let slot = task.at.slot;
            if slot.index() >= self.by_slot.len() {
                self.by_slot.resize_with(slot.index() + 1, VecDeque::new);
            }
            let queue = &mut self.by_slot[slot.index()];
            if queue.is_empty() {
                self.order.push_back(slot);
            }
            self.runs += usize::from(lane.replace(task.at.lane) != Some(task.at.lane));
            queue.push_back(task);
        }
    }

    /// Removes the next run. Returns its first record, and moves the others to `rest`, which is empty.
    #[inline]
    pub(super) fn pop(&mut self, rest: &mut VecDeque<Task<P>>) -> Option<Task<P>> {
        let slot = self.order.pop_front()?;
        let slots = self.by_slot.len();
        let queue = &mut self.by_slot[slot.index()];
        let first = queue.pop_front()?;
        while queue
            .front()
            .is_some_and(|next| next.at.lane == first.at.lane)
        {
            rest.extend(queue.pop_front());
        }
        if queue.is_empty() {
            queue.shrink_to(KEPT_CAPACITY / slots);
        } else {
            self.order.push_back(slot);
        }
        self.runs -= 1;
        self.records -= 1 + rest.len();
        Some(first)
    }

    /// Puts the rest of a run back at the front of its partition, if other partitions are waiting for a worker. Returns the
    /// number of records moved.
    pub(super) fn yield_to_other_partitions(&mut self, rest: &mut VecDeque<Task<P>>) -> usize {
        let Some(slot) = rest.front().map(|task| task.at.slot) else {
            return 0;
        };
        if self.order.iter().all(|waiting| *waiting == slot) {
            return 0;
        }
        let (queue, moved) = (&mut self.by_slot[slot.index()], rest.len());
        if queue.is_empty() {
            self.order.push_back(slot);
        } else if self.order.front() == Some(&slot) {
            self.order.rotate_left(1);
        }
        if mutated(Mutant::YieldedBackwards) {
            rest.make_contiguous().reverse();
        }
        rest.drain(..).rev().for_each(|task| queue.push_front(task));
        self.runs += 1;
        self.records += moved;
        moved
    }

    pub(super) fn drain(&mut self, into: &mut Vec<Task<P>>) {
        for slot in self.order.drain(..) {
            into.extend(std::mem::take(&mut self.by_slot[slot.index()]));
        }
        (self.runs, self.records) = (0, 0);
    }
}
