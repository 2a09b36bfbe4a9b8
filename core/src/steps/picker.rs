//! The picker chooses the next lane of a route. Pinned workers, pools and batches only supply capacity.
//!
//! | policy | chooses |
//! |---|---|
//! | round-robin | partitions in turn, and the ready lanes of each in FIFO order; see [`LaneQueue`] |
//! | backlog | a partition's oldest record that is in no lane, once it has no ready lane |
//! | tenants | [tenants in turn](crate::state::route::turns), and within each its partitions |
//! | retries | a failed lane ahead of a long queue, but for each, eight other lanes get a turn |
//! | [`priority`] | with slow calls, the lanes of live partitions and then hot lanes, ahead of the queue |
//! | continued lanes | a lane behind its own in-flight records, once per turn of the ready queue |
//! | [`degraded`] | a lane that was rejected or has failed slowly, ahead of the queue but within a bulkhead |
//! | split batches | the lanes of one part, ahead of the queue, but in turn with batches of new records |
//! | [`probes`] | a sample of the ready lanes, while the circuit breaker is half-open or most calls time out |
//! | [`sequence`], [`merge`] | the lowest offset or timestamp, on a route with sequential dispatch |
//!
//! A chosen record starts unless [admission](super::admission) finds a blocker. Its lane then makes way for the next.

pub(crate) mod degraded;
mod filter;
mod merge;
pub(crate) mod priority;
pub(crate) mod probes;
pub(crate) mod sequence;

use super::admission::{Candidate, TurnLimits, blocker};
use super::queue::LaneQueue;
use crate::base::{LaneIndex, PartitionSlot, RouteId, Task, TaskRef, Timestamp};
use crate::parts::flow_control::rate_limit::RateLimitScope;
use crate::parts::timers::Retries;
use crate::shared::leases::Leases;
use crate::state::lanes::{Awaits, Blocker, LaneTable, Shed, Waiting};
use crate::state::partition::Partition;
use crate::state::route::Route;

/// Handler that chooses the records that start next.
pub(crate) struct Picker<'a, P> {
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) routes: &'a mut [Route<P>],
    pub(crate) retries: &'a mut Retries,
    pub(crate) leases: &'a Leases,
    pub(crate) limits: TurnLimits<'a, P>,
}

impl<P> Picker<'_, P> {
    #[inline]
    pub(super) fn queue(&mut self) -> LaneQueue<'_, P> {
        LaneQueue {
            lanes: self.lanes,
            partitions: self.partitions,
            routes: self.routes,
            retries: self.retries,
            leases: self.leases,
        }
    }

    /// Returns true if a record that is in no lane yet may start without passing through the ready queue.
    #[inline]
    pub(super) fn admits_new(&mut self, route: RouteId, at: TaskRef) -> bool {
        let partition = &self.partitions[at.slot.index()];
        let (route, turn) = (&self.routes[route.index()], Some(&mut self.limits));
        blocker(Candidate::New(at), partition, route, turn).is_none()
    }

    /// Returns what blocks a lane's first record at its turn.
    #[inline]
    fn blocker_of(&mut self, index: LaneIndex, now: Timestamp) -> Option<Blocker> {
        let lane = self.lanes.get_mut(index);
        let partition = &self.partitions[lane.slot.index()];
        let route = &self.routes[partition.route.index()];
        let turn = Some(&mut self.limits);
        blocker(Candidate::Front(lane, now), partition, route, turn)
    }

    /// Takes the oldest record of a backlog, if it is that record's turn and nothing blocks it.
    #[inline]
    pub(super) fn pop_backlog(&mut self, route: RouteId) -> Option<Task<P>> {
        let at = self.queue().peek_backlog(route)?;
        self.admits_new(route, at)
            .then(|| self.queue().pop_backlog(route))?
    }

    /// Returns the first lane that may run, without dequeuing it. Blocked lanes found on the way are moved to their
    /// wait lists.
    pub(super) fn peek_lane(&mut self, route: RouteId, now: Timestamp) -> Option<LaneIndex> {
        self.peek(
            route,
            self.routes[route.index()].resilience.separates_degraded(),
            now,
        )
    }

    #[inline]
    fn peek(&mut self, route: RouteId, may_release: bool, now: Timestamp) -> Option<LaneIndex> {
        loop {
            // All lanes keep their places.
            if self.limits.rate_limiter.delays_all() {
                return None;
            }
            if may_release {
                self.release_if_due(route, now);
            }
            let (slot, index) = self.queue().front(route)?;
            if self.clear_to_start(route, slot, index, now) {
                return Some(index);
            }
        }
    }

    /// Returns true if no limit blocks a partition's first ready lane. Otherwise applies that limit.
    #[inline]
    pub(super) fn clear_to_start(
        &mut self,
        route: RouteId,
        slot: PartitionSlot,
        index: LaneIndex,
        now: Timestamp,
    ) -> bool {
        let Some(blocker) = self.blocker_of(index, now) else {
            return true;
        };
        if let Blocker::RateLimit(until, _) = blocker {
            self.routes[route.index()].record_rate_limit(until);
        }
        match blocker {
            Blocker::Shed(reason) => self.shed_front(route, index, reason, now),
            Blocker::Paused => self.queue().remove_partition(slot),
            Blocker::Unrestored => {
                self.queue().unqueue_front(slot);
                self.queue().enqueue(index, now);
            }
            Blocker::RateLimit(until, RateLimitScope::Partition) => {
                self.queue().delay_partition(slot, until);
                self.limits.rate_limiter.delay_partition(slot, until);
            }
            Blocker::RateLimit(until, RateLimitScope::Member) => {
                self.limits.rate_limiter.delay_member(until);
                self.limits
                    .rate_limiter
                    .serve_after(route, self.routes.len());
            }
            _ => self.queue().block_front(slot, blocker),
        }
        false
    }

    /// Sheds the first record of the route's first ready lane. The lane keeps its turn if its next record waits for a call.
    fn shed_front(&mut self, route: RouteId, index: LaneIndex, reason: Shed, now: Timestamp) {
        let (lane, state) = (self.lanes.get_mut(index), &mut self.routes[route.index()]);
        let Some(mut first) = lane.waiting.pop_front() else {
            return;
        };
        let (at, partition) = (first.task.at, &mut self.partitions[lane.slot.index()]);
        lane.end_backoff();
        partition.map.record_start(at.offset);
        self.limits.start_limit.count(&at);
        let is_dead_letter = matches!(reason, Shed::Expired { is_dead_letter } if is_dead_letter);
        if is_dead_letter && state.config.dead_letters {
            first.task.payload = (state.hooks.mark_expired)(
                first.task.payload,
                self.limits.stats.wall().millis(now),
            );
            first.task.at.attempt = at.attempt.saturating_sub(1);
            first.awaits = Awaits::ExemptDeadLetter;
            partition.dead_letters_waiting += 1;
            state.shedding.dead_letters.push(at);
            lane.waiting.push_front(first);
        } else {
            state.shedding.skipped.push((first.task, reason));
        }
        let awaits_call = |next: &Waiting<P>| matches!(next.awaits, Awaits::Call { .. });
        if !lane.waiting.front().is_some_and(awaits_call) {
            state.shedding.unqueued.push(index);
            self.queue().unqueue_front(at.slot);
        } else if state.is_sequential() {
            // A sequence's ready lanes are sorted by their first offset.
            self.queue().unqueue_front(at.slot);
            self.queue().enqueue(index, now);
        }
    }

    /// Dequeues the next lane that may run. Its partition moves to the end of the route's queue.
    pub(super) fn next_lane(&mut self, route: RouteId, now: Timestamp) -> Option<LaneIndex> {
        self.peek_lane(route, now)?;
        self.queue().pop_front(route)
    }

    /// Takes the first waiting record of a lane if it may run now. A blocked lane with records in flight joins its wait
    /// list once they have returned.
    #[inline]
    pub(super) fn take_next(&mut self, index: LaneIndex, now: Timestamp) -> Option<Waiting<P>> {
        match self.blocker_of(index, now) {
            None => self.lanes.get_mut(index).waiting.pop_front(),
            Some(_) => None,
        }
    }

    /// Returns true if more of a lane may follow its in-flight records to their pinned worker.
    #[inline]
    pub(super) fn may_continue(&mut self, route: RouteId, index: LaneIndex) -> bool {
        let (lane, state) = (self.lanes.get(index), &mut self.routes[route.index()]);
        state.pipelines_lanes()
            && lane.may_continue(self.partitions[lane.slot.index()].epoch)
            && !lane.waiting.is_empty()
            && lane.in_flight < state.run_length.max()
            && !self.leases.is_stopping()
            && state.may_continue_at(lane.worker)
    }

    /// Ends the rate-limit delays that are over at `now`. Delays of single lanes end with the retry timers.
    pub(crate) fn end_rate_limit_delays(&mut self, now: Timestamp) {
        self.limits.rate_limiter.end_member_delay(now);
        while let Some((slot, until)) = self.limits.rate_limiter.pop_due_partition(now) {
            self.queue().end_partition_delay(slot, until);
        }
    }
}
