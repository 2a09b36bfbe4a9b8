//! Chooses between the ready queue and the wait lists of [suspects](crate::resilience::suspects), and keeps them apart in
//! batches.

use super::Picker;
use crate::base::{LaneIndex, RouteId, Timestamp};
use crate::resilience::suspects::WaitList;
use crate::resilience::suspects::history::SLOW_FAILURE;
use crate::resilience::tenants::TenantId;
use crate::state::lanes::LaneState;

impl<P> Picker<'_, P> {
    /// Updates a route's suspects before a dispatch. While its breaker is open, any lane may be the probe.
    pub(crate) fn advance_suspects(&mut self, route: RouteId, now: Timestamp) {
        let state = &mut self.routes[route.index()];
        let (workers, _) = state.limit.in_force(state.concurrency());
        state.suspects.advance(workers.ceil() as u32, now);
        if state.is_breaker_tripped() {
            for list in WaitList::ALL {
                while self.queue().release(route, list).is_some() {}
            }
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
        let suspects = &mut self.routes[route.index()].suspects;
        let list = suspects.next_list(id_of, others_are_ready, now);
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
        if !state.separates_suspects() || state.queue.released().is_some_and(is_pending) {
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
        state.separates_suspects() && state.queue.is_released(index)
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
        let tenant = self.lanes.get(first).tenant;
        if !state.separates_suspects() {
            let found = self.peek_lane(route, now)?;
            return self.pop_for_tenant(route, tenant, found, now);
        }
        let first = state.suspects.history(self.lanes.get(first).id);
        let wanted = match first.wait_list() {
            _ if first.runs_alone(now) => return None,
            None if state.suspects.wants_single_control(now) => return None,
            None => None,
            Some(list) => {
                let next = self.lanes.get(*state.suspects.list(list).front()?);
                let is_alike = next.waiting.front()?.batch_limit == limit;
                if !is_alike || state.suspects.history(next.id).runs_alone(now) {
                    return None;
                }
                self.queue().release(route, list)
            }
        };
        let found = self.peek(route, false, now)?;
        let history = self.routes[route.index()]
            .suspects
            .history(self.lanes.get(found).id);
        let is_wanted = wanted.is_none_or(|wanted| wanted == found) && !history.runs_alone(now);
        is_wanted.then(|| self.pop_for_tenant(route, tenant, found, now))?
    }

    /// Dequeues the first ready lane, `found`, if it may share a batch with `tenant`. A crash suspect shares none.
    fn pop_for_tenant(
        &mut self,
        route: RouteId,
        tenant: Option<TenantId>,
        found: LaneIndex,
        now: Timestamp,
    ) -> Option<LaneIndex> {
        let (lane, state) = (self.lanes.get(found), &self.routes[route.index()]);
        let tenants = state.tenants.as_ref();
        let may_share = tenants.is_none_or(|its| its.may_share_batch((tenant, lane.tenant), now))
            && !state.outages.is_suspect(lane.slot, lane.front()?);
        may_share.then(|| self.queue().pop_front(route))?
    }
}
