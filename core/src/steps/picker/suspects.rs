//! Chooses between the ready queue and the wait lists of [suspects](crate::resilience), and keeps them apart in
//! batches.

use super::Picker;
use crate::base::{LaneIndex, RouteId, Timestamp};
use crate::resilience::{BatchPartner, SLOW_FAILURE, WaitList};
use crate::state::lanes::LaneState;

impl<P> Picker<'_, P> {
    /// Makes all lanes of the wait lists ready, so that any may be the circuit breaker's probe.
    pub(crate) fn release_all(&mut self, route: RouteId) {
        for list in WaitList::ALL {
            while self.queue().release(route, list).is_some() {}
        }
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

    /// Lets a suspect rejoin its sequence, if it is its turn and the one before has started. Returns true if one did.
    pub(crate) fn release_to_sequence(&mut self, route: RouteId, now: Timestamp) -> bool {
        let state = &self.routes[route.index()];
        let is_pending = |index| {
            let lane = self.lanes.get(index);
            lane.state == LaneState::Ready
                && self.partitions[lane.slot.index()].may_start()
                && state.wait_list(lane).is_some()
        };
        if !state.resilience.separates_suspects() || state.queue.released().is_some_and(is_pending)
        {
            return false;
        }
        // Lanes that a rate limit delays for a moment are in no queue, but must not lose each turn to a hanging call.
        let next_due = self.retries.next().min(self.limits.rate_limiter.next());
        let others_are_ready = !state.queue.is_empty() || next_due <= now.after(SLOW_FAILURE);
        self.release_next(route, others_are_ready, now)
    }

    /// Returns true if a batch that begins with this lane must not wait for more: it is a retry or a suspect's.
    pub(crate) fn is_released(&self, route: RouteId, index: LaneIndex) -> bool {
        let state = &self.routes[route.index()];
        state.resilience.separates_suspects() && state.queue.is_released(index)
    }

    /// Dequeues the next lane that may join a batch behind `first`: a lane like it from the same wait list, or from the
    /// ready queue. `limit` is the batch limit of the first record.
    pub(crate) fn next_lane_of_batch(
        &mut self,
        route: RouteId,
        (first, limit): (LaneIndex, u32),
        now: Timestamp,
    ) -> Option<LaneIndex> {
        let state = &self.routes[route.index()];
        if !state.resilience.separates_suspects() {
            let found = self.peek_lane(route, now)?;
            return self.pop_for_batch(route, first, found, now);
        }
        let policy = &state.resilience;
        let wanted = match policy.batch_partner(self.lanes.get(first).id, now)? {
            BatchPartner::Ready => None,
            BatchPartner::Waiting(list) => {
                let next = self.lanes.get(*policy.waiting(list).front()?);
                let is_alike = next.waiting.front()?.batch_limit == limit;
                if !is_alike || policy.runs_alone(next.id, now) {
                    return None;
                }
                self.queue().release(route, list)
            }
        };
        let found = self.peek(route, false, now)?;
        let policy = &self.routes[route.index()].resilience;
        let is_wanted = wanted.is_none_or(|wanted| wanted == found)
            && !policy.runs_alone(self.lanes.get(found).id, now);
        is_wanted.then(|| self.pop_for_batch(route, first, found, now))?
    }

    /// Dequeues the first ready lane, `found`, if it may share a batch with the lane `first`.
    fn pop_for_batch(
        &mut self,
        route: RouteId,
        first: LaneIndex,
        found: LaneIndex,
        now: Timestamp,
    ) -> Option<LaneIndex> {
        let (lane, state) = (self.lanes.get(found), &self.routes[route.index()]);
        let first = self.lanes.get(first);
        let records = [
            (first.slot, first.first_in_flight),
            (lane.slot, lane.front()?),
        ];
        let tenants = (first.tenant, lane.tenant);
        let may_share = state.resilience.may_share_batch(tenants, records, now);
        may_share.then(|| self.queue().pop_front(route))?
    }
}
