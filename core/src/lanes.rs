//! The lanes: queues of records that run one after another.
//!
//! A lane exists while a record of it waits here or is at a worker. After that its place in the table is used again. So
//! a million distinct keys cost no more than those that are under way at once.
//!
//! ```text
//!   waiting:  [7 8 9]            in the core, oldest first
//!   returned: [5 6]              came back unfinished; merged in front once `out` is 0
//!   out:      2                  at a worker, not reported yet
//! ```

use std::collections::VecDeque;

use hashbrown::HashTable;
use keyway_offsets::Offset;

use crate::ids::{Epoch, LaneId, LaneIndex, PartitionSlot, Timestamp, WorkerIndex};
use crate::mutant::{Mutant, mutated};
use crate::watch::Failure;
use crate::work::Task;

/// A record that waits in the core.
#[derive(Debug)]
pub(crate) struct Waiting<P> {
    pub(crate) task: Task<P>,
    /// The most records of the batch in which it may run next. Halved each time a batch fails as a whole.
    pub(crate) batch_limit: u32,
    /// True while it waits for its causes.
    pub(crate) held: bool,
    /// The limits that this attempt has passed already, as the pace gave them.
    pub(crate) passed: u8,
    /// The times that its dead letter could not be written; 0 for a record that is to run.
    pub(crate) letter_tries: u32,
}

impl<P> Waiting<P> {
    pub(crate) fn new(task: Task<P>) -> Self {
        Self {
            task,
            batch_limit: u32::MAX,
            held: false,
            passed: 0,
            letter_tries: 0,
        }
    }
}

/// The reason why a lane's first waiting record is not at a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaneState {
    /// Nothing waits, or the waiting records follow those at the worker.
    Following,
    /// Queued at its partition: it may run.
    Ready,
    /// Blocked by the hole map, which is too long. Only records below the highest complete one may run.
    BehindMap,
    /// Waits for the limit of starts, since its first record has never started.
    BehindLimit,
    /// Waits for a retry that is due at this time.
    Due(Timestamp),
    /// Delayed by the pace until this time.
    Paced(Timestamp),
    /// Its first record waits for its causes.
    Held,
}

#[derive(Debug)]
pub(crate) struct Lane<P> {
    pub(crate) id: LaneId,
    pub(crate) slot: PartitionSlot,
    pub(crate) state: LaneState,
    pub(crate) waiting: VecDeque<Waiting<P>>,
    pub(crate) returned: Vec<Waiting<P>>,
    /// Records at a worker, and those whose outputs or dead letter are being written.
    pub(crate) out: u32,
    /// The part of `out` whose outputs or dead letter are being written.
    pub(crate) writes: u32,
    /// The first of the records that went out together, or the one that is being written. For the status.
    pub(crate) out_from: Offset,
    /// The assignment of the records in `out`.
    pub(crate) out_epoch: Epoch,
    /// The worker that has the records in `out`, for a pinned route.
    pub(crate) worker: WorkerIndex,
    /// An attempt failed, or its outputs or dead letter are being written. Nothing follows until `out` is 0.
    pub(crate) failed: bool,
    /// The first record that failed or was given up since `out` was last 0.
    pub(crate) failed_at: Option<Offset>,
    /// The time from which the failed record may run again.
    pub(crate) due: Timestamp,
    /// The last failure of each record that has had one, by offset.
    pub(crate) failures: Vec<Failure>,
}

impl<P> Lane<P> {
    /// Returns true if no record of the lane waits in the core.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.returned.is_empty()
    }

    /// Returns true if a record that arrives now may follow those at the worker.
    pub(crate) fn may_append(&self, epoch: Epoch) -> bool {
        self.out_epoch == epoch
            && !self.failed
            && self.waiting.is_empty()
            && self.returned.is_empty()
    }

    /// Notes that a record has to run again, or goes to the dead letters.
    pub(crate) fn note_failed(&mut self, offset: Offset) {
        self.failed = true;
        let first = self.failed_at.unwrap_or(offset);
        self.failed_at = Some(first.min(offset));
    }

    /// Puts the returned records in front of the waiting ones, in the order of offsets.
    pub(crate) fn merge_returned(&mut self) {
        self.returned.sort_by_key(|waiting| waiting.task.at.offset);
        if mutated(Mutant::MergedBackwards) {
            self.returned.reverse();
        }
        if mutated(Mutant::FailedGoesLast) {
            self.waiting.extend(self.returned.drain(..));
        }
        for waiting in self.returned.drain(..).rev() {
            self.waiting.push_front(waiting);
        }
    }

    /// Returns the offset of the first waiting record.
    pub(crate) fn front(&self) -> Option<Offset> {
        self.waiting.front().map(|waiting| waiting.task.at.offset)
    }
}

/// All lanes of a member.
#[derive(Debug)]
pub(crate) struct LaneTable<P> {
    lanes: Vec<Lane<P>>,
    free: Vec<LaneIndex>,
    /// The lanes in use, each beside its name, so that a search stays within the table.
    by_id: HashTable<(LaneId, LaneIndex)>,
}

/// The room for waiting records that an unused lane keeps. What a burst needed beyond that is freed.
const KEPT_CAPACITY: usize = 64;

impl<P> LaneTable<P> {
    pub(crate) fn new() -> Self {
        Self {
            lanes: Vec::new(),
            free: Vec::new(),
            by_id: HashTable::new(),
        }
    }

    /// Returns the lane called `id`, and makes it if there is none.
    pub(crate) fn find_or_make(&mut self, id: LaneId, slot: PartitionSlot) -> LaneIndex {
        // The id is a hash already.
        if let Some((_, index)) = self.by_id.find(id.0, |(its, _)| *its == id) {
            return *index;
        }
        let index = match self.free.pop() {
            Some(index) => {
                let lane = &mut self.lanes[index.index()];
                lane.id = id;
                lane.slot = slot;
                index
            }
            None => {
                let index = LaneIndex(
                    u32::try_from(self.lanes.len())
                        .expect("fewer than 2^32 lanes: each holds a buffered record"),
                );
                self.lanes.push(Lane {
                    id,
                    slot,
                    state: LaneState::Following,
                    waiting: VecDeque::new(),
                    returned: Vec::new(),
                    out: 0,
                    writes: 0,
                    out_from: Offset::ZERO,
                    out_epoch: Epoch::NONE,
                    worker: WorkerIndex(0),
                    failed: false,
                    failed_at: None,
                    due: Timestamp::ZERO,
                    failures: Vec::new(),
                });
                index
            }
        };
        self.by_id.insert_unique(id.0, (id, index), |(id, _)| id.0);
        index
    }

    pub(crate) fn remove(&mut self, index: LaneIndex) {
        let id = self.lanes[index.index()].id;
        if let Ok(entry) = self.by_id.find_entry(id.0, |(its, _)| *its == id) {
            entry.remove();
        }
        let lane = &mut self.lanes[index.index()];
        debug_assert!(lane.out == 0 && lane.waiting.is_empty() && lane.returned.is_empty());
        lane.state = LaneState::Following;
        lane.failed = false;
        lane.failed_at = None;
        lane.due = Timestamp::ZERO;
        if !lane.failures.is_empty() {
            lane.failures = Vec::new();
        }
        lane.waiting.shrink_to(KEPT_CAPACITY);
        lane.returned.shrink_to(KEPT_CAPACITY);
        self.free.push(index);
    }

    pub(crate) fn get(&self, index: LaneIndex) -> &Lane<P> {
        &self.lanes[index.index()]
    }

    pub(crate) fn get_mut(&mut self, index: LaneIndex) -> &mut Lane<P> {
        &mut self.lanes[index.index()]
    }

    /// Returns the lanes of a partition, in no particular order.
    pub(crate) fn of_slot(&self, slot: PartitionSlot) -> Vec<LaneIndex> {
        self.by_id
            .iter()
            .map(|(_, index)| *index)
            .filter(|index| self.lanes[index.index()].slot == slot)
            .collect()
    }

    /// Returns all lanes in use.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lane<P>> {
        self.by_id
            .iter()
            .map(|(_, index)| &self.lanes[index.index()])
    }

    /// Returns the lanes in use with their indices. A table that is well filled is read in the order of memory, which is
    /// several times faster than that of the names.
    pub(crate) fn with_records(&self) -> impl Iterator<Item = (LaneIndex, &Lane<P>)> {
        let (in_order, by_name) = match self.len() >= self.lanes.len() / 4 {
            true => (self.lanes.len() as u32, 0),
            false => (0, self.len()),
        };
        let by_name = self.by_id.iter().take(by_name).map(|(_, index)| *index);
        let indices = (0..in_order).map(LaneIndex).chain(by_name);
        let lanes = indices.map(|index| (index, self.get(index)));
        lanes.filter(|(_, lane)| lane.out > 0 || !lane.is_empty())
    }

    /// Calls `change` with each lane in use.
    pub(crate) fn each(&mut self, mut change: impl FnMut(&mut Lane<P>)) {
        for (_, index) in &self.by_id {
            change(&mut self.lanes[index.index()]);
        }
    }

    /// Returns the number of lanes in use.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Known pain 26. Without the places that `remove` frees the table ends with a million.
    #[test]
    fn a_million_keys_take_as_many_places_as_are_under_way_at_once() {
        const AT_ONCE: usize = 10;
        let mut table = LaneTable::<()>::new();
        let mut under_way = VecDeque::new();
        for key in 0..1_000_000 {
            under_way.push_back(table.find_or_make(LaneId(key), PartitionSlot(0)));
            if under_way.len() == AT_ONCE {
                table.remove(under_way.pop_front().expect("some are"));
            }
        }
        assert_eq!((table.len(), table.lanes.len()), (AT_ONCE - 1, AT_ONCE));
        assert!(table.by_id.capacity() < 10 * AT_ONCE);
    }
}
