//! Whether a batch waits for more records. It does only while waiting can make it larger, and no key falls behind by it.
//!
//! Each partition keeps an upper bound on the records in its ready lanes, which only grows. The lanes are counted when
//! the bounds say that the batch may go, and not each time that a record arrives.

use super::Dispatcher;
use crate::base::{BatchConfig, Gate, LaneIndex, RouteId, Timestamp};
use crate::parts::deferred_keys::schedule::ASKING_PART;
use crate::parts::flow_control::buffers::Capacity;
use crate::state::lanes::{Blocker, LaneState};
use crate::state::partition::Partition;

/// While the buffers are full, a route with one in this many of their bytes ready to run stops waiting.
const FULL_BUFFER_PARTS: usize = 4;

impl<P, G: Gate<P>> Dispatcher<'_, P, G> {
    /// Returns true if the batch has waited long enough, or would gain nothing by waiting.
    pub(super) fn is_batch_ready(
        &mut self,
        route: RouteId,
        batch: BatchConfig,
        now: Timestamp,
    ) -> bool {
        if batch.wait.is_zero()
            || now
                >= *self
                    .route(route)
                    .batching
                    .due
                    .get_or_insert(now.after(batch.wait))
        {
            return true;
        }
        self.picker
            .queue()
            .assign_lanes_of_route(route, batch.max_records);
        self.is_wait_futile(route, batch)
            && (self.recount_ready(route, batch) || self.is_wait_futile(route, batch))
    }

    /// Ends the linger time if a lane that has just been requeued is busy. It would get one record through for each wait.
    #[inline]
    pub(crate) fn end_linger_if_busy(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        let state = &mut self.picker.routes[route.index()];
        if state
            .config
            .batch
            .is_none_or(|batch| batch.same_lane || batch.wait.is_zero())
        {
            return;
        }
        let lane = self.picker.lanes.get(index);
        let is_ready = matches!(
            lane.state,
            LaneState::Ready | LaneState::Blocked(Blocker::TenantTurn)
        );
        // With latest-wins, the lane's records need only one call. An overloaded dependency should get no more calls.
        if is_ready
            && self.picker.partitions[lane.slot.index()].may_start()
            && !state.shedding.policy().latest_wins
            && !state.resilience.limits_concurrency()
        {
            state.batching.record_returned_lane(lane.waiting.len(), now);
        }
    }

    fn is_wait_futile(&self, route: RouteId, batch: BatchConfig) -> bool {
        let slots = self.picker.routes[route.index()].queue.slots();
        let mut ready = Capacity::default();
        for partition in slots
            .map(|slot| &self.picker.partitions[slot.index()])
            .filter(|partition| partition.may_start())
        {
            ready = ready.plus(partition.queue.ready_load);
            if is_held_up_by_ready(partition)
                || (batch.same_lane && self.holds_up_catch_up(partition))
            {
                return true;
            }
        }
        ready.fills(&batch)
            || (self.buffers.are_at_pause_threshold()
                && FULL_BUFFER_PARTS * ready.bytes >= self.buffers.totals().bytes())
    }

    /// Returns true if a deferred key reads no more of its backlog until its ready records are done.
    fn holds_up_catch_up(&self, partition: &Partition<P>) -> bool {
        let (keys, lanes) = (&partition.deferred, &*self.picker.lanes);
        keys.iter()
            .filter(|key| key.unread().is_some() && !key.has_free(ASKING_PART, keys.share))
            .filter_map(|key| lanes.find(key.lane))
            .any(|index| lanes.get(index).state == LaneState::Ready)
    }

    /// Makes the bounds exact, unless it finds a full batch first. Returns true if it does.
    fn recount_ready(&mut self, route: RouteId, batch: BatchConfig) -> bool {
        let mut all = Capacity::default();
        for slot in self.picker.routes[route.index()].queue.slots() {
            let partition = &mut self.picker.partitions[slot.index()];
            if !partition.may_start() {
                continue;
            }
            let mut own = Capacity::default();
            for waiting in partition
                .queue
                .ready_lanes()
                .flat_map(|index| &self.picker.lanes.get(index).waiting)
            {
                own.add(waiting.task.at.bytes);
                if all.plus(own).fills(&batch) {
                    return true;
                }
            }
            (partition.queue.ready_load, all) = (own, all.plus(own));
        }
        false
    }
}

/// Returns true if back-pressure lets a partition add no ready records until those that it has are done. A stuck key's
/// backlog would remain, so it is no reason for the other partitions' records to go early.
fn is_held_up_by_ready<P>(partition: &Partition<P>) -> bool {
    let (ready, map) = (partition.queue.ready_load, &partition.map);
    let fills_buffer =
        partition.is_paused_as_full() && 2 * ready.bytes >= partition.buffered.bytes();
    let fills_map = partition.queue.lanes_behind_map() > 0
        && (!map.over_threshold || 2 * ready.records as u64 >= map.holes);
    ready.records > 0 && (fills_buffer || fills_map)
}
