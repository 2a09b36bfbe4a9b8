//! The partitions of a route that have ready lanes.

use std::collections::VecDeque;

use super::turns::TenantTurns;
use crate::base::{LaneIndex, PartitionSlot};
use crate::state::partition::Partition;

/// The partitions of one route that have ready lanes, each listed once and served round-robin.
#[derive(Debug, Default)]
pub(crate) struct RouteQueue {
    pub(crate) slots: VecDeque<PartitionSlot>,
    /// With tenants, lanes wait here, and become ready one at a time.
    pub(crate) tenants: TenantTurns,
    /// The number of turns so far, in which a ready lane or a backlog was served.
    turns: u64,
    /// The number of lanes that have passed the queue since the last turn.
    passed: usize,
    /// The records of the queued partitions, and for how many more updates that sum is kept.
    cached_records: (usize, usize),
    /// The lane that was last put at the head from a wait list, and where its partition was before.
    released: Option<(LaneIndex, usize)>,
}

/// Where a ready lane is in the queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuePosition {
    pub(crate) slot: PartitionSlot,
    /// The position among the partition's ready lanes.
    position: usize,
}

impl RouteQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.tenants.len() == 0
    }

    pub(super) fn turns(&self) -> u64 {
        self.turns
    }

    /// Begins the first partition's turn.
    pub(crate) fn pop(&mut self) -> Option<PartitionSlot> {
        self.turns += 1;
        self.passed = 0;
        self.slots.pop_front()
    }

    pub(crate) fn passed(&self) -> usize {
        self.passed
    }

    pub(crate) fn record_passed(&mut self) {
        self.passed += 1;
    }

    /// Returns about how many records the queued partitions have.
    pub(crate) fn records(&self) -> usize {
        self.cached_records.0
    }

    /// Updates [`Self::records`], in amortized constant time.
    pub(crate) fn update_records<P>(&mut self, partitions: &[Partition<P>]) {
        let of_slot = |slot: PartitionSlot| partitions[slot.index()].buffered.records();
        self.cached_records = match self.cached_records {
            (_, 0) => (self.slots().map(of_slot).sum(), self.len()),
            (records, updates) => (records, updates - 1),
        };
    }

    /// Queues a partition again after the turn of its lane `index`. A released lane has not used its partition's turn.
    #[inline]
    pub(crate) fn end_turn(&mut self, slot: PartitionSlot, index: LaneIndex, wants_more: bool) {
        match self.released.take_if(|(released, _)| *released == index) {
            _ if !wants_more => {}
            Some((_, position)) => self.slots.insert(position.min(self.len()), slot),
            None => self.slots.push_back(slot),
        }
    }

    /// Puts a partition at the head, for its lane `index` that has left a wait list.
    pub(crate) fn release(&mut self, slot: PartitionSlot, index: LaneIndex) {
        let position = self.slots.iter().position(|queued| *queued == slot);
        self.released = Some((index, position.unwrap_or(self.len())));
        self.move_to_head(slot);
    }

    pub(crate) fn move_to_head(&mut self, slot: PartitionSlot) {
        if self.slots.front() != Some(&slot) {
            self.slots.retain(|queued| *queued != slot);
            self.slots.push_front(slot);
        }
    }

    pub(crate) fn released(&self) -> Option<LaneIndex> {
        self.released.map(|(index, _)| index)
    }

    pub(crate) fn is_released(&self, index: LaneIndex) -> bool {
        self.released() == Some(index)
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = PartitionSlot> {
        self.slots.iter().copied()
    }

    /// Moves a partition that has just joined the queue to its head. Returns false if it is not the last one.
    pub(crate) fn promote_if_last(&mut self, slot: PartitionSlot) -> bool {
        let is_last = self.slots.back() == Some(&slot);
        if is_last {
            self.slots.rotate_right(1);
        }
        is_last
    }

    /// Returns the ready lanes, partition by partition, of the partitions that `include` accepts.
    pub(crate) fn ready_lanes<P>(
        &self,
        partitions: &[Partition<P>],
        include: impl Fn(&Partition<P>) -> bool + Clone,
    ) -> impl Iterator<Item = (QueuePosition, LaneIndex)> + Clone {
        let slots = self.slots.iter().copied();
        let slots = slots.filter(move |slot| include(&partitions[slot.index()]));
        slots.flat_map(|slot| {
            let ready = partitions[slot.index()].queue.ready.iter().enumerate();
            ready.map(move |(position, index)| (QueuePosition { slot, position }, *index))
        })
    }

    /// Moves a ready lane to the head of the queue.
    pub(crate) fn promote<P>(&mut self, partitions: &mut [Partition<P>], lane: QueuePosition) {
        let ready = &mut partitions[lane.slot.index()].queue.ready;
        if let Some(index) = ready.remove(lane.position) {
            ready.push_front(index);
        }
        self.move_to_head(lane.slot);
    }
}
