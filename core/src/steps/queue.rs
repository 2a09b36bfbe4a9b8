//! The queue of ready lanes and the wait lists: where a lane is kept while it has nothing in flight.
//!
//! The ready queue has two levels. A `RouteQueue` serves partitions round-robin, and each `PartitionQueue` serves its lanes in
//! FIFO order, and then takes more from the partition's [backlog](crate::parts::backlog). With
//! [sequential dispatch](super::picker::sequence), ready lanes are sorted by offset instead. With
//! [tenants](crate::state::route::turns), the next tenant's lane becomes ready whenever no lane is.
//!
//! | a lane with this [`Blocker`] | is in | and is queued again by |
//! |---|---|---|
//! | none | its partition's ready queue | |
//! | one that ends at a time | the [`Retries`] timers | `Core::tick` |
//! | `HoleMap` | its partition's wait list, by offset | a completion or commit that shortens the hole map |
//! | `Wave` | its partition's wait list, by offset | the [crash guard](super::crash_guard) |
//! | `Degraded` | one of its route's wait lists | the [picker](super::picker::degraded) |
//! | `Split` | its route's list of split lanes | the [batch](super::dispatch::batches) whose turn it is |
//! | `TenantTurn` | its tenant's list | [`LaneQueue::front`] |
//! | `Acks` | no list | a response to the lane's pipelined outputs |
//! | `StartLimit` | its partition's wait list | a raised or refunded start limit |
//! | `Causes`, `OnHold` | no list | the causal gate; an operator |

mod out_of_turn;

use std::collections::VecDeque;

use keyway_offsets::Offset;

use super::admission::{Candidate, blocker};
use crate::base::{
    LaneId, LaneIndex, Mutant, PartitionSlot, RouteId, Task, TaskRef, Timestamp, mutated,
};
use crate::parts::timers::Retries;
use crate::resilience::WaitList;
use crate::shared::leases::Leases;
use crate::state::lanes::{Awaits, Blocker, LaneState, LaneTable, UNSPLIT, Waiting};
use crate::state::partition::Partition;
use crate::state::partition::queue::LANES_PER_RETRY;
use crate::state::route::Route;

/// Handler that moves lanes between the ready queue, the wait lists and the timers.
pub(crate) struct LaneQueue<'a, P> {
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a mut [Route<P>],
    pub(crate) retries: &'a mut Retries,
    pub(crate) leases: &'a Leases,
}

impl<P> LaneQueue<'_, P> {
    /// Puts a lane that has nothing in flight into the ready queue, or where it waits. An empty lane is removed.
    ///
    /// If a dead letter is due at the lane's front, the lane is not queued: that record is returned, to be written.
    #[inline]
    pub(crate) fn enqueue(&mut self, index: LaneIndex, now: Timestamp) -> Option<Waiting<P>> {
        let lane = self.lanes.get_mut(index);
        debug_assert!(lane.in_flight == 0);
        let slot = lane.slot;
        if lane.waiting.is_empty() {
            self.lanes.remove(index);
            return None;
        }
        let partition = &mut self.partitions[slot.index()];
        let route = &mut self.routes[partition.route.index()];
        if let (Some(tenants), None) = (&route.tenants, lane.tenant) {
            lane.tenant = tenants.id_of(&lane.waiting[0].task.payload);
        }
        partition.attempts.apply(lane);
        let blocker = blocker(Candidate::Front(lane, now), partition, route, None);
        if blocker == Some(Blocker::DeadLetter) && !self.leases.is_stopping() {
            lane.state = LaneState::Unqueued;
            return lane.waiting.pop_front();
        } else if let Some(blocker) = blocker.filter(|blocker| *blocker != Blocker::DeadLetter) {
            self.block(index, blocker);
            // If the hole map has blocked the lane, the backlog has waited behind it.
            self.queue_partition(slot);
        } else {
            // While calls fail, new records tell more about the dependency than retries.
            let is_retry = !lane.failures.is_empty()
                && !route.resilience.is_failing()
                && lane.has_failed_front();
            if route.tenants.is_some() {
                lane.state = LaneState::Blocked(Blocker::TenantTurn);
                partition.queue.awaiting_turn += 1;
                route
                    .queue
                    .tenants
                    .push((lane.tenant, slot), index, is_retry);
                return None;
            }
            lane.state = LaneState::Ready;
            match route.is_sequential() && !mutated(Mutant::ReadyLanesUnsorted) {
                true => insert_by_offset(&mut partition.queue.ready, index, self.lanes),
                false if is_retry => partition.queue.push_retry(index),
                false => partition.queue.ready.push_back(index),
            }
            self.count_ready(index, 0);
            self.queue_partition(slot);
        }
        None
    }

    /// Removes a lane with nothing in flight from its queue, so that records can be prepended. Retry and rate-limit
    /// timers stay: they check the lane's state when they fire.
    pub(crate) fn unqueue(&mut self, index: LaneIndex) {
        let lane = self.lanes.get_mut(index);
        let slot = lane.slot;
        let Partition { queue, route, .. } = &mut self.partitions[slot.index()];
        match std::mem::replace(&mut lane.state, LaneState::Unqueued) {
            LaneState::Ready => queue.ready.retain(|ready| *ready != index),
            LaneState::Blocked(Blocker::HoleMap) => {
                queue.blocked_by_map.retain(|_, waits| *waits != index);
            }
            LaneState::Blocked(Blocker::Wave) => {
                queue.awaiting_wave.retain(|_, waits| *waits != index);
            }
            LaneState::Blocked(Blocker::TenantTurn) => {
                queue.awaiting_turn -= 1;
                self.routes[route.index()]
                    .queue
                    .tenants
                    .remove((lane.tenant, slot), index);
            }
            LaneState::Blocked(Blocker::StartLimit) => {
                queue.start_limited.retain(|waits| *waits != index);
            }
            LaneState::Blocked(Blocker::Degraded(list)) => {
                let list = self.routes[route.index()].resilience.waiting_mut(list);
                list.retain(|waits| *waits != index);
            }
            LaneState::Blocked(Blocker::Split) => {
                self.routes[route.index()]
                    .batching
                    .split_lanes
                    .retain(|waits| *waits != index);
            }
            LaneState::Unqueued | LaneState::Blocked(_) => {}
        }
        // The backlog may have waited behind this lane.
        self.queue_partition(slot);
    }

    /// Adds a partition with ready lanes or a backlog to its route's queue, unless it is paused by the user or
    /// rate-limited.
    #[inline]
    pub(crate) fn queue_partition(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        if !partition.queue.in_route_queue && partition.wants_turn() {
            partition.queue.in_route_queue = true;
            self.routes[partition.route.index()]
                .queue
                .slots
                .push_back(slot);
        }
    }

    /// Removes a partition from its route's queue.
    pub(crate) fn remove_partition(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        if std::mem::take(&mut partition.queue.in_route_queue) {
            let queue = &mut self.routes[partition.route.index()].queue;
            if let Some(position) = queue.slots.iter().position(|queued| *queued == slot) {
                queue.slots.remove(position);
            }
        }
    }

    /// Returns the route's first ready lane and its partition. Partitions found on the way that are paused by the user,
    /// or have no ready lane, are removed from the queue.
    #[inline]
    pub(super) fn front(&mut self, route: RouteId) -> Option<(PartitionSlot, LaneIndex)> {
        loop {
            let Some(&slot) = self.routes[route.index()].queue.slots.front() else {
                self.serve_next_tenant(route)?;
                continue;
            };
            self.assign_lanes(slot, 1);
            let partition = &mut self.partitions[slot.index()];
            let is_paused = partition.paused_by_user && !mutated(Mutant::PauseIgnored);
            match partition.queue.ready.front() {
                Some(index) if !is_paused => return Some((slot, *index)),
                _ => {}
            }
            partition.queue.in_route_queue = false;
            self.routes[route.index()].queue.slots.pop_front();
        }
    }

    /// Makes the lane of the tenant whose turn it is ready, and returns its partition.
    fn serve_next_tenant(&mut self, route: RouteId) -> Option<PartitionSlot> {
        let index = self.routes[route.index()].queue.tenants.pop()?;
        let lane = self.lanes.get_mut(index);
        lane.state = LaneState::Ready;
        let slot = lane.slot;
        let queue = &mut self.partitions[slot.index()].queue;
        queue.awaiting_turn -= 1;
        queue.ready.push_back(index);
        self.count_ready(index, 0);
        self.queue_partition(slot);
        Some(slot)
    }

    /// Dequeues the lane that [`Self::front`] returned. Its partition moves to the end of the route's queue.
    #[inline]
    pub(super) fn pop_front(&mut self, route: RouteId) -> Option<LaneIndex> {
        let queue = &mut self.routes[route.index()].queue;
        let slot = queue.pop()?;
        let partition = &mut self.partitions[slot.index()];
        let index = partition.queue.pop()?;
        let ready = partition.queue.ready.len();
        partition.queue.in_route_queue = ready > 0 || partition.may_advance_backlog();
        queue.end_turn(slot, index, partition.queue.in_route_queue);
        let lane = self.lanes.get_mut(index);
        lane.state = LaneState::Unqueued;
        if !lane.failures.is_empty() {
            self.assign_lanes(slot, ready + LANES_PER_RETRY);
        } else if partition.deferred.contains(lane.id) {
            // Deferred keys bypass the backlog, and could keep it waiting for as long as they have records.
            self.assign_lanes(slot, ready + 1);
        }
        Some(index)
    }

    /// Moves a route's ready lanes whose batches were split to their list. They were ready to be the circuit breaker's probes,
    /// and may be behind a whole backlog.
    pub(crate) fn set_split_lanes_apart(&mut self, route: RouteId) {
        let state = &mut self.routes[route.index()];
        if state.config.batch.is_none() {
            return;
        }
        for slot in Vec::from_iter(state.queue.slots()) {
            self.partitions[slot.index()].queue.ready.retain(|index| {
                let lane = self.lanes.get_mut(*index);
                let is_split = lane
                    .waiting
                    .front()
                    .is_some_and(|first| first.batch_limit != UNSPLIT);
                // A degraded lane looks for the rest of its batch only in its wait list.
                let list = if state.resilience.separates_degraded() {
                    state.wait_list(lane)
                } else {
                    None
                };
                if is_split {
                    lane.state = LaneState::Blocked(list.map_or(Blocker::Split, Blocker::Degraded));
                    match list {
                        Some(list) => state.resilience.waiting_mut(list).push_back(*index),
                        None => state.batching.split_lanes.push_back(*index),
                    }
                }
                !is_split
            });
        }
    }

    /// Takes the first lane of the ready queue or of a wait list out of it, until [`Self::put_back`].
    pub(super) fn set_aside(&mut self, route: RouteId, index: LaneIndex) {
        let (lane, state) = (self.lanes.get(index), &mut self.routes[route.index()]);
        let first = match lane.state {
            LaneState::Blocked(Blocker::Degraded(list)) => {
                state.resilience.waiting_mut(list).pop_front()
            }
            LaneState::Blocked(_) => state.batching.split_lanes.pop_front(),
            _ => self.partitions[lane.slot.index()].queue.ready.pop_front(),
        };
        debug_assert_eq!(first, Some(index));
    }

    /// Puts a lane that was set aside at the head of its queue again.
    pub(super) fn put_back(&mut self, route: RouteId, index: LaneIndex) {
        let (lane, state) = (self.lanes.get(index), &mut self.routes[route.index()]);
        match lane.state {
            LaneState::Blocked(Blocker::Degraded(list)) => {
                state.resilience.waiting_mut(list).push_front(index);
            }
            LaneState::Blocked(_) => state.batching.split_lanes.push_front(index),
            _ => {
                let slot = lane.slot;
                self.partitions[slot.index()].queue.ready.push_front(index);
                self.queue_partition(slot);
                if self.partitions[slot.index()].queue.in_route_queue {
                    self.routes[route.index()].queue.move_to_head(slot);
                }
            }
        }
    }

    /// Moves a partition's first ready lane to the wait list or timer for `blocker`. The partition keeps its position
    /// in the route's queue.
    pub(super) fn block_front(&mut self, slot: PartitionSlot, blocker: Blocker) {
        if let Some(index) = self.partitions[slot.index()].queue.ready.pop_front() {
            self.block(index, blocker);
        }
    }

    fn block(&mut self, index: LaneIndex, blocker: Blocker) {
        let lane = self.lanes.get_mut(index);
        let Partition { queue, route, .. } = &mut self.partitions[lane.slot.index()];
        lane.state = LaneState::Blocked(blocker);
        match (blocker, blocker.until()) {
            (_, Some(until)) => self.retries.push(until, index),
            (Blocker::HoleMap, _) => queue.blocked_by_map.extend(lane.front().zip(Some(index))),
            (Blocker::Wave, _) => queue.awaiting_wave.extend(lane.front().zip(Some(index))),
            (Blocker::StartLimit, _) => queue.start_limited.push(index),
            (Blocker::Degraded(list), _) => {
                let resilience = &mut self.routes[route.index()].resilience;
                resilience.waiting_mut(list).push_back(index);
            }
            (Blocker::Split, _) => self.routes[route.index()]
                .batching
                .split_lanes
                .push_back(index),
            _ => {}
        }
    }

    /// Moves the first lane of a route's wait list to the head of the ready queue, or to its place in a sequence, and
    /// returns it.
    pub(super) fn release(&mut self, route: RouteId, list: WaitList) -> Option<LaneIndex> {
        let index = self.routes[route.index()]
            .resilience
            .waiting_mut(list)
            .pop_front()?;
        self.release_lane(route, index);
        Some(index)
    }

    /// Like [`Self::release`], for a lane that was taken from its list.
    pub(super) fn release_lane(&mut self, route: RouteId, index: LaneIndex) {
        let state = &mut self.routes[route.index()];
        let lane = self.lanes.get_mut(index);
        let partition = &mut self.partitions[lane.slot.index()];
        let slot = lane.slot;
        lane.state = LaneState::Ready;
        if state.is_sequential() {
            insert_by_offset(&mut partition.queue.ready, index, self.lanes);
        } else {
            partition.queue.ready.push_front(index);
        }
        if partition.may_start() {
            partition.queue.in_route_queue = true;
            state.queue.release(slot, index);
        }
        self.count_ready(index, 0);
    }

    /// Adds the records of a ready lane, from position `from` on, to the bound that a [lingering](super::dispatch::linger)
    /// batch needs. Beyond a full batch they make no difference.
    #[inline]
    fn count_ready(&mut self, index: LaneIndex, from: usize) {
        let lane = self.lanes.get(index);
        let partition = &mut self.partitions[lane.slot.index()];
        let batch = self.routes[partition.route.index()].config.batch.as_ref();
        let Some(batch) = batch.filter(|batch| !batch.wait.is_zero()) else {
            return;
        };
        let load = &mut partition.queue.ready_load;
        for waiting in lane.waiting.range(from..) {
            if load.fills(batch) {
                return;
            }
            load.add(waiting.task.at.bytes);
        }
    }

    /// Records that a record was appended to a lane that has others.
    #[inline]
    pub(crate) fn record_appended(&mut self, index: LaneIndex) {
        let lane = self.lanes.get(index);
        if lane.state == LaneState::Ready {
            self.count_ready(index, lane.waiting.len() - 1);
        }
    }

    /// Removes all lanes of a partition from the queues and wait lists.
    pub(crate) fn clear_partition(&mut self, slot: PartitionSlot) {
        self.remove_partition(slot);
        let partition = &mut self.partitions[slot.index()];
        if partition.queue.awaiting_turn > 0 {
            let turns = &mut self.routes[partition.route.index()].queue.tenants;
            turns.clear_partition(slot);
        }
        partition.queue.clear_lanes();
        self.routes[partition.route.index()]
            .priorities
            .clear_partition(slot);
        let split_lanes = &mut self.routes[partition.route.index()].batching.split_lanes;
        split_lanes.retain(|index| self.lanes.get(*index).slot != slot);
        for list in WaitList::ALL {
            let list = self.routes[partition.route.index()]
                .resilience
                .waiting_mut(list);
            list.retain(|index| {
                self.lanes.get(*index).slot != slot || mutated(Mutant::RevokedDegradedStay)
            });
        }
    }

    /// Removes a partition's first ready lane from the queue. The partition keeps its position in the route's queue.
    pub(super) fn unqueue_front(&mut self, slot: PartitionSlot) {
        if let Some(index) = self.partitions[slot.index()].queue.ready.pop_front() {
            self.lanes.get_mut(index).state = LaneState::Unqueued;
        }
    }

    /// Takes a partition out of its route's queue for a rate-limit delay.
    pub(super) fn delay_partition(&mut self, slot: PartitionSlot, until: Timestamp) {
        self.partitions[slot.index()].queue.rate_limited_until = Some(until);
        self.remove_partition(slot);
    }

    /// Queues a partition whose rate-limit delay ended at `until`. Ignores timers of assignments that have ended.
    pub(super) fn end_partition_delay(&mut self, slot: PartitionSlot, until: Timestamp) {
        let queue = &mut self.partitions[slot.index()].queue;
        if queue.rate_limited_until == Some(until) {
            queue.rate_limited_until = None;
            self.queue_partition(slot);
        }
    }

    /// Removes and returns the partition's next lane that the hole map no longer blocks.
    pub(crate) fn next_unblocked_by_map(&mut self, slot: PartitionSlot) -> Option<LaneIndex> {
        let partition = &mut self.partitions[slot.index()];
        let offset = *partition.queue.blocked_by_map.first_key_value()?.0;
        if !partition.hole_map_allows(offset) {
            return None;
        }
        partition.queue.blocked_by_map.remove(&offset)
    }

    /// Returns the next lane whose retry or rate-limit delay has ended.
    pub(crate) fn next_due_lane(&mut self, now: Timestamp) -> Option<LaneIndex> {
        while let Some((due, index)) = self.retries.pop_due(now) {
            // Timers of lanes that ended with their assignment are still in the heap.
            if matches!(self.lanes.get(index).state, LaneState::Blocked(blocker) if blocker.until() == Some(due))
            {
                return Some(index);
            }
        }
        None
    }
}

/// Adds a lane to the ready lanes of a sequence, which are sorted by their first offset.
#[inline]
fn insert_by_offset<P>(ready: &mut VecDeque<LaneIndex>, index: LaneIndex, lanes: &LaneTable<P>) {
    let offset = lanes.get(index).front();
    let position = ready.partition_point(|other| lanes.get(*other).front() < offset);
    ready.insert(position, index);
}

// The backlog. These methods must not be called while a result is being applied, since its lane may then look empty.
impl<P> LaneQueue<'_, P> {
    /// Moves records from a partition's backlog to their lanes, until `ready` lanes are ready.
    #[inline]
    fn assign_lanes(&mut self, slot: PartitionSlot, ready: usize) {
        while self.partitions[slot.index()].queue.ready.len() < ready
            && self.partitions[slot.index()].may_advance_backlog()
        {
            self.assign_oldest(slot);
        }
    }

    /// Moves a partition's whole backlog to the lanes.
    pub(crate) fn assign_backlog(&mut self, slot: PartitionSlot) {
        while !self.partitions[slot.index()].backlog.is_empty() {
            self.assign_oldest(slot);
        }
    }

    /// Moves the records of these lanes from a partition's backlog to them.
    pub(crate) fn assign_backlog_of(&mut self, slot: PartitionSlot, lanes: &[LaneId]) {
        for (id, mut task) in self.partitions[slot.index()].backlog.take_lanes(lanes) {
            task.at.lane = self.lanes.get_or_insert(id, slot);
            self.add_to_lane(task);
        }
    }

    /// Moves backlogs to the lanes until one of the route's partitions has `lanes` ready lanes. Tenants take turns until
    /// the route has that many.
    pub(crate) fn assign_lanes_of_route(&mut self, route: RouteId, lanes: usize) {
        let queue = &self.routes[route.index()].queue;
        if queue.tenants.len() > 0 {
            let of_slot = |slot: PartitionSlot| self.partitions[slot.index()].queue.ready.len();
            let mut ready: usize = queue.slots().map(of_slot).sum();
            while ready < lanes {
                let Some(slot) = self.serve_next_tenant(route) else {
                    break;
                };
                ready += usize::from(self.partitions[slot.index()].may_start());
            }
        }
        for position in 0..self.routes[route.index()].queue.len() {
            let slot = self.routes[route.index()].queue.slots[position];
            self.assign_lanes(slot, lanes);
            if self.partitions[slot.index()].queue.ready.len() >= lanes {
                return;
            }
        }
    }

    #[inline]
    fn assign_oldest(&mut self, slot: PartitionSlot) {
        if let Some(task) = self.take_oldest(slot) {
            self.add_to_lane(task);
        }
    }

    /// Returns the oldest record in the backlog of the route's first partition, if it is that record's turn.
    #[inline]
    pub(super) fn peek_backlog(&self, route: RouteId) -> Option<TaskRef> {
        let partition = &self.partitions[self.routes[route.index()].queue.slots.front()?.index()];
        let oldest = partition.backlog.front()?;
        (!partition.queue.has_ready_lanes() && partition.may_advance_backlog()).then_some(oldest.at)
    }

    /// Takes the record that [`Self::peek_backlog`] returned. The caller dispatches it, which saves queuing it, or else
    /// calls [`Self::add_to_lane`].
    #[inline]
    pub(super) fn pop_backlog(&mut self, route: RouteId) -> Option<Task<P>> {
        let slot = self.routes[route.index()].queue.pop()?;
        self.partitions[slot.index()].queue.in_route_queue = false;
        let task = self.take_oldest(slot);
        self.queue_partition(slot);
        task
    }

    #[inline]
    pub(super) fn take_oldest(&mut self, slot: PartitionSlot) -> Option<Task<P>> {
        let (id, mut task) = self.partitions[slot.index()].backlog.pop()?;
        task.at.lane = self.lanes.get_or_insert(id, slot);
        Some(task)
    }

    /// Appends a record from the backlog to its lane.
    #[inline]
    pub(crate) fn add_to_lane(&mut self, task: Task<P>) {
        let (at, index) = (task.at, task.at.lane);
        if self
            .lanes
            .get_mut(index)
            .append(Waiting::new(task, Awaits::CALL))
        {
            // A new lane has no dead letter. A restored retry delay that is over ends with the next tick.
            self.enqueue(index, Timestamp::ZERO);
        } else if self.lanes.get(index).waiting.len() == 1 {
            self.record_waiting(at.slot, at.offset, index);
        } else {
            self.record_appended(index);
        }
    }

    /// Records that a record has become the next one of a lane that may be in flight, and so in no queue.
    #[inline]
    pub(crate) fn record_waiting(&mut self, slot: PartitionSlot, offset: Offset, index: LaneIndex) {
        let partition = &mut self.partitions[slot.index()];
        if self.routes[partition.route.index()].is_sequential()
            && self.lanes.get(index).in_flight > 0
        {
            partition.sequence.record_waiting(offset, index);
        }
    }
}
