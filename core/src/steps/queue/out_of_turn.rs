//! Finds and dequeues the lanes that [pass the ready queue](crate::steps::picker::priority).

use super::LaneQueue;
use crate::base::{LaneId, LaneIndex, PartitionSlot, RouteId};
use crate::state::lanes::LaneState;

/// How far a backlog advances to find a hot lane's next record, in records. It bounds the work of one start.
const MAX_SEARCHED_RECORDS: usize = 4_096;

impl<P> LaneQueue<'_, P> {
    /// Returns the lane that gets a partition's next turn.
    pub(crate) fn first_ready(&mut self, slot: PartitionSlot) -> Option<LaneIndex> {
        self.assign_lanes(slot, 1);
        self.partitions[slot.index()].queue.ready_lanes().next()
    }

    /// Moves a partition's backlog to the lanes until the lane `id` has a record, and returns that lane.
    pub(crate) fn advance_backlog_to(
        &mut self,
        slot: PartitionSlot,
        id: LaneId,
    ) -> Option<LaneIndex> {
        for _ in 0..MAX_SEARCHED_RECORDS {
            let found = self
                .lanes
                .find(id)
                .filter(|index| !self.lanes.get(*index).is_unused());
            let partition = &mut self.partitions[slot.index()];
            if found.is_some()
                || !partition.may_advance_backlog()
                || partition.backlog.records_of(id) == 0
            {
                return found;
            }
            self.assign_oldest(slot);
        }
        None
    }

    /// Dequeues a ready lane. Its partition keeps its place in the route's queue.
    pub(crate) fn pop_out_of_turn(&mut self, route: RouteId, index: LaneIndex) {
        let lane = self.lanes.get_mut(index);
        lane.state = LaneState::Unqueued;
        let (slot, partition) = (lane.slot, &mut self.partitions[lane.slot.index()]);
        let queue = &mut partition.queue;
        // A live partition's lane is the first, and a hot lane has usually just joined the end.
        if queue.ready.front() == Some(&index) {
            queue.pop();
        } else if let Some(position) = queue.ready.iter().rposition(|ready| *ready == index) {
            queue.ready.remove(position);
        }
        if !partition.wants_turn() {
            self.remove_partition(slot);
        }
        self.routes[route.index()].queue.record_passed();
    }
}
