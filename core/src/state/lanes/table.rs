//! The table of a member's lanes, whose entries are reused.

use std::collections::VecDeque;

use hashbrown::HashTable;
use keyway_offsets::Offset;

use super::pipeline::Pipeline;
use super::{Flow, Lane, LaneState, Retry};
use crate::base::{Epoch, LaneId, LaneIndex, PartitionSlot, Timestamp, WorkerIndex};

/// All lanes of a member.
#[derive(Debug)]
pub(crate) struct LaneTable<P> {
    lanes: Vec<Lane<P>>,
    free: Vec<LaneIndex>,
    /// The lanes in use. The id is stored inline, so that a lookup touches only this table.
    by_id: HashTable<(LaneId, LaneIndex)>,
    arrivals: u64,
}

/// The max number of lanes that a periodic scan visits in one loop iteration, which takes a few milliseconds.
pub(crate) const MAX_SCANNED_LANES: usize = 32_768;

/// The queue capacity that an unused lane keeps. Anything that a burst allocated beyond it is freed.
const KEPT_CAPACITY: usize = 64;

impl<P> LaneTable<P> {
    pub(crate) fn new() -> Self {
        Self {
            lanes: Vec::new(),
            free: Vec::new(),
            by_id: HashTable::new(),
            arrivals: 0,
        }
    }

    /// Returns the lane with this `id` for a new record, creating it if necessary.
    pub(crate) fn get_or_insert(&mut self, id: LaneId, slot: PartitionSlot) -> LaneIndex {
        self.arrivals += 1;
        // The lane id is already a hash, so it is used as the table's hash directly.
        if let Some((_, index)) = self.by_id.find(id.0, |(other, _)| *other == id) {
            self.lanes[index.index()].last_arrival = self.arrivals;
            return *index;
        }
        let index = match self.free.pop() {
            Some(index) => {
                let lane = &mut self.lanes[index.index()];
                lane.id = id;
                lane.slot = slot;
                lane.last_arrival = self.arrivals;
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
                    tenant: None,
                    state: LaneState::Unqueued,
                    waiting: VecDeque::new(),
                    returned: Vec::new(),
                    in_flight: 0,
                    writes: 0,
                    first_in_flight: Offset::ZERO,
                    dispatched_at: Timestamp::ZERO,
                    in_flight_epoch: Epoch::NONE,
                    worker: WorkerIndex(0),
                    last_without_permit: None,
                    flow: Flow::Open,
                    retry: Retry::Now,
                    failures: Vec::new(),
                    pushbacks: None,
                    split: None,
                    pipeline: Pipeline::default(),
                    last_arrival: self.arrivals,
                });
                index
            }
        };
        self.by_id.insert_unique(id.0, (id, index), |(id, _)| id.0);
        index
    }

    pub(crate) fn find(&self, id: LaneId) -> Option<LaneIndex> {
        let found = self.by_id.find(id.0, |(other, _)| *other == id);
        found.map(|(_, index)| *index)
    }

    /// Removes a lane that is unused, or leaves that until its pipeline is empty.
    pub(crate) fn remove(&mut self, index: LaneIndex) {
        let lane = &mut self.lanes[index.index()];
        debug_assert!(lane.is_unused());
        lane.state = LaneState::Unqueued;
        (lane.flow, lane.retry) = (Flow::Open, Retry::Now);
        if lane.pipelined() > 0 {
            return;
        }
        lane.pipeline.reset();
        let id = lane.id;
        if let Ok(entry) = self.by_id.find_entry(id.0, |(other, _)| *other == id) {
            entry.remove();
        }
        (lane.tenant, lane.pushbacks, lane.split) = (None, None, None);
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

    /// Returns the lanes in use with their indices. A dense table is scanned in memory order, which is several times
    /// faster than hash order.
    pub(crate) fn with_records(&self) -> impl Iterator<Item = (LaneIndex, &Lane<P>)> {
        let (in_order, by_name) = if self.len() >= self.lanes.len() / 4 {
            (self.lanes.len() as u32, 0)
        } else {
            (0, self.len())
        };
        let by_name = self.by_id.iter().take(by_name).map(|(_, index)| *index);
        let indices = (0..in_order).map(LaneIndex).chain(by_name);
        let lanes = indices.map(|index| (index, self.get(index)));
        lanes.filter(|(_, lane)| lane.has_records())
    }

    /// Returns the next slice of a periodic scan, and moves `cursor` past it. The cursor is 0 again once the scan is complete.
    /// Up to [`MAX_SCANNED_LANES`] lanes are a single slice.
    pub(crate) fn next_slice(
        &self,
        cursor: &mut usize,
    ) -> impl Iterator<Item = (LaneIndex, &Lane<P>)> + use<'_, P> {
        let is_whole = self.len() <= MAX_SCANNED_LANES;
        let end = self.lanes.len().min(*cursor + MAX_SCANNED_LANES);
        let slice = if is_whole { 0..0 } else { *cursor..end };
        *cursor = if is_whole || end == self.lanes.len() {
            0
        } else {
            end
        };
        let slice = slice.map(|index| (LaneIndex(index as u32), &self.lanes[index]));
        let whole = is_whole.then(|| self.with_records()).into_iter().flatten();
        whole.chain(slice.filter(|(_, lane)| lane.has_records()))
    }

    /// Calls `change` with each lane in use.
    pub(crate) fn for_each(&mut self, mut change: impl FnMut(&mut Lane<P>)) {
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

    /// Regression test for item 26 of `tests/known-pain.md`: if `remove` did not free entries, the table would grow to
    /// a million lanes.
    #[test]
    fn table_size_follows_active_keys() {
        const ACTIVE_KEYS: usize = 10;
        let mut table = LaneTable::<()>::new();
        let mut in_use = VecDeque::new();
        for key in 0..1_000_000 {
            in_use.push_back(table.get_or_insert(LaneId(key), PartitionSlot(0)));
            if in_use.len() == ACTIVE_KEYS {
                table.remove(in_use.pop_front().expect("the queue is not empty"));
            }
        }
        assert_eq!(
            (table.len(), table.lanes.len()),
            (ACTIVE_KEYS - 1, ACTIVE_KEYS)
        );
        assert!(table.by_id.capacity() < 10 * ACTIVE_KEYS);
    }
}
