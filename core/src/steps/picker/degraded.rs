//! Chooses between the ready queue and the wait lists of [degraded lanes](crate::resilience) and of
//! [split batches](crate::state::route::batching), and keeps them apart in batches.

use super::Picker;
use crate::base::{LaneIndex, RouteId, Timestamp};
use crate::resilience::{BatchPartner, Resilience, SLOW_FAILURE, WaitList};
use crate::state::lanes::{Lane, LaneState, UNSPLIT, Waiting};

/// How far a batch looks for lanes that may join it, for each record of its max size.
const PASSED_LANES_PER_RECORD: usize = 16;

impl<P> Picker<'_, P> {
    /// Makes all lanes of the wait lists ready, so that any may be the circuit breaker's probe.
    pub(crate) fn release_all(&mut self, route: RouteId) {
        for list in WaitList::ALL {
            while self.queue().release(route, list).is_some() {}
        }
        while self.release_split(route) {}
    }

    /// Puts a lane from a wait list at the head of the ready queue, if it is that lane's turn.
    pub(super) fn release_if_due(&mut self, route: RouteId, now: Timestamp) {
        loop {
            let front = self.queue().front(route);
            let queue = &self.routes[route.index()].queue;
            if front.is_some_and(|(_, index)| queue.is_released(index))
                || !self.release_next(route, front.is_some(), now)
            {
                return;
            }
        }
    }

    /// Releases the first lane of the wait list whose turn it is. Returns false if it is the ready queue's turn.
    fn release_next(&mut self, route: RouteId, others_are_ready: bool, now: Timestamp) -> bool {
        let id_of = |index| self.lanes.get(index).id;
        let resilience = &mut self.routes[route.index()].resilience;
        let list = resilience.next_wait_list(id_of, others_are_ready, now);
        list.is_some_and(|list| self.queue().release(route, list).is_some())
    }

    /// Lets a degraded lane rejoin its sequence, if it is its turn and the one before has started. Returns true if one did.
    pub(crate) fn release_to_sequence(&mut self, route: RouteId, now: Timestamp) -> bool {
        let state = &self.routes[route.index()];
        let is_pending = |index| {
            let lane = self.lanes.get(index);
            lane.state == LaneState::Ready
                && self.partitions[lane.slot.index()].may_start()
                && state.wait_list(lane).is_some()
        };
        if !state.resilience.separates_degraded() || state.queue.released().is_some_and(is_pending)
        {
            return false;
        }
        // Lanes that a rate limit delays for a moment are in no queue, but must not lose each turn to a hanging call.
        let next_due = self.retries.next().min(self.limits.rate_limiter.next());
        let others_are_ready = !state.queue.is_empty() || next_due <= now.after(SLOW_FAILURE);
        self.release_next(route, others_are_ready, now)
    }

    /// Puts the next lane of a split batch at the head of the ready queue. Returns false if there is none.
    pub(crate) fn release_split(&mut self, route: RouteId) -> bool {
        // While nothing can start, one lane after the other would be released.
        if self.limits.rate_limiter.delays_all() {
            return false;
        }
        let next = self.routes[route.index()].batching.split_lanes.pop_front();
        next.map(|index| self.queue().release_lane(route, index))
            .is_some()
    }

    /// Moves the next lanes to `passed` while their tenants may not share a batch with the lane `first`, so that a tenant in
    /// trouble does not cut every batch short. `limit` is the batch limit of the first record.
    pub(crate) fn pass_other_tenants(
        &mut self,
        route: RouteId,
        (first, limit): (LaneIndex, u32),
        passed: &mut Vec<LaneIndex>,
        now: Timestamp,
    ) {
        let state = &self.routes[route.index()];
        if state.tenants.is_none() {
            return;
        }
        let (id, tenant) = (self.lanes.get(first).id, self.lanes.get(first).tenant);
        let partner = state
            .resilience
            .separates_degraded()
            .then(|| state.resilience.batch_partner(id, now));
        let max = state.config.batch.map_or(0, |batch| {
            batch.max_records.saturating_mul(PASSED_LANES_PER_RECORD)
        });
        while passed.len() < max {
            let state = &self.routes[route.index()];
            let next = match partner {
                Some(None) => None,
                Some(Some(BatchPartner::Waiting(list))) => {
                    state.resilience.waiting(list).front().copied()
                }
                _ if limit != UNSPLIT => state.batching.split_lanes.front().copied(),
                _ => self.queue().front(route).map(|(_, index)| index),
            };
            let policy = &self.routes[route.index()].resilience;
            let is_apart = |index: &LaneIndex| {
                !policy.may_share_batch((tenant, self.lanes.get(*index).tenant), now)
            };
            let Some(index) = next.filter(is_apart) else {
                return;
            };
            self.queue().set_aside(route, index);
            passed.push(index);
        }
    }

    /// Dequeues the next lane that may join a batch behind `first`, if its record `fits`: a lane like it from the same wait
    /// list, or from the ready queue. `limit` is the batch limit of the first record.
    pub(crate) fn next_lane_of_batch(
        &mut self,
        route: RouteId,
        (first, limit): (LaneIndex, u32),
        mut fits: impl FnMut(&Waiting<P>) -> bool,
        now: Timestamp,
    ) -> Option<LaneIndex> {
        let (state, lane) = (&self.routes[route.index()], self.lanes.get(first));
        if !state.priorities.is_empty()
            && limit == UNSPLIT
            && !state.resilience.is_kept_apart(lane.id, now)
            && !state
                .resilience
                .is_crash_suspect((lane.slot, lane.first_in_flight))
            && let Some(index) = self.next_priority_lane(route, &mut fits, now)
        {
            return Some(index);
        }
        let state = &self.routes[route.index()];
        let policy = &state.resilience;
        let runs_alone = |policy: &Resilience, lane: &Lane<P>| {
            policy.separates_degraded() && policy.runs_alone(lane.id, now)
        };
        let is_alike = |index: &LaneIndex| {
            let next = self.lanes.get(*index);
            next.waiting
                .front()
                .is_some_and(|first| first.batch_limit == limit)
                && !runs_alone(policy, next)
        };
        let partner = if policy.separates_degraded() {
            policy.batch_partner(self.lanes.get(first).id, now)?
        } else {
            BatchPartner::Ready
        };
        let wanted = match partner {
            BatchPartner::Ready if limit == UNSPLIT => None,
            BatchPartner::Ready => {
                let next = state
                    .batching
                    .split_lanes
                    .front()
                    .copied()
                    .filter(is_alike)?;
                Some(self.release_split(route).then_some(next)?)
            }
            BatchPartner::Waiting(list) => {
                policy.waiting(list).front().copied().filter(is_alike)?;
                self.queue().release(route, list)
            }
        };
        let found = self.peek(route, false, now)?;
        let (lane, first) = (self.lanes.get(found), self.lanes.get(first));
        let policy = &self.routes[route.index()].resilience;
        let records = [
            (first.slot, first.first_in_flight),
            (lane.slot, lane.front()?),
        ];
        let may_join = wanted.is_none_or(|wanted| wanted == found)
            && !runs_alone(policy, lane)
            && policy.may_share_batch((first.tenant, lane.tenant), now)
            && policy.is_crash_suspect(records[0]) == policy.is_crash_suspect(records[1])
            && fits(lane.waiting.front()?);
        may_join.then(|| self.queue().pop_front(route))?
    }
}
