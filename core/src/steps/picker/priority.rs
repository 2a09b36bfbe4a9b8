//! Priority scheduling: with slow calls, a round of the ready queue takes long, and two kinds of lanes pass it.
//!
//! | lanes | because | up to |
//! |---|---|---|
//! | of *live* partitions, whose records arrive within a fair share of the workers | a backlog should not delay them | one turn for each such record |
//! | *hot* ones, the longest first | a key runs one record at a time, so it can't make up for a wait, and would be left over at the end | half of the workers |
//!
//! Neither uses its partition's turn, and only a bounded number of them start between two turns of the queue.

use std::cmp::Reverse;
use std::time::Duration;

use super::Picker;
use crate::base::{LaneIndex, Mutant, PartitionSlot, RouteId, Timestamp, mutated};
use crate::parts::backlog::Backlog;
use crate::state::lanes::{Lane, LaneState, UNSPLIT, Waiting};
use crate::state::partition::Partition;
use crate::state::route::Route;
use crate::state::route::priority::HotLane;

/// A lane is hot if it needs this share of the time that the route's backlog takes. At 1 it is the critical path already,
/// and the wait in which it became so is lost.
const HOT_SHARE: f64 = 0.5;

/// The share from which a lane can't afford to wait behind a pool's lookahead.
const CRITICAL_SHARE: f64 = 0.8;

/// Hot lanes go first until live partitions have waited this long without a break. Usually the other workers suffice for those.
const MAX_LIVE_WAIT: Duration = Duration::from_millis(500);

/// The min number of records that a hot lane has left. With one, every lane would be hot while the buffers are nearly empty.
const MIN_HOT_RECORDS: usize = 2;

/// As many lanes may pass the queue in a row as can run at once, and at least this many, for a live partition's burst.
const MIN_PASSING_LANES: usize = 8;

/// The number of lanes that scans may visit for each lane that returns.
const SCANNED_LANES_PER_RETURN: usize = 4;

/// The max number of a partition's ready lanes that one scan visits. It has more only if its backlog was searched.
const MAX_SCANNED_LANES: usize = 1_024;

impl<P> Picker<'_, P> {
    /// Returns true if lanes may pass the route's queue. Tenants and sequences have orders of their own. While something
    /// other than the workers limits the route, hot lanes would take all that it allows. A batch that hangs would hold all of them.
    #[inline]
    fn has_priorities(&self, route: RouteId, now: Timestamp) -> bool {
        let state = &self.routes[route.index()];
        state.has_slow_calls()
            && state.tenants.is_none()
            && !state.is_sequential()
            && !state.is_throttled(now)
            && !state.resilience.has_hanging_batches()
            && !self.limits.rate_limiter.delays_all()
    }

    /// Gives a partition a priority turn for each record that has just arrived, if it is live.
    pub(crate) fn prioritize_arrivals(
        &mut self,
        slot: PartitionSlot,
        records: usize,
        now: Timestamp,
    ) {
        let route = self.partitions[slot.index()].route;
        if !self.has_priorities(route, now) {
            return self.partitions[slot.index()].backlog.stop_counting();
        }
        let (partition, state) = (
            &mut self.partitions[slot.index()],
            &mut self.routes[route.index()],
        );
        let queue = &mut partition.queue;
        let sharing = state.queue.len() + if queue.in_route_queue { 0 } else { 1 };
        let rate = f64::from(state.concurrency()) / state.service.mean().as_secs_f64();
        if queue.fair_share.charge(records, rate / sharing as f64, now) {
            let waiting = partition
                .buffered
                .records()
                .saturating_sub(partition.in_flight);
            queue.priority_turns = waiting.min(queue.priority_turns + records);
            state.priorities.add_live(slot, now);
        }
    }

    /// Lets a lane whose in-flight records have all returned pass the queue, if it is hot or its partition is live.
    #[inline]
    pub(crate) fn prioritize_returned(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        self.routes[route.index()]
            .priorities
            .hot
            .record_return(index);
        if self.has_priorities(route, now) {
            self.prioritize_lane(route, index, now);
        }
    }

    fn prioritize_lane(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        let (lane, state) = (self.lanes.get(index), &mut self.routes[route.index()]);
        if self.partitions[lane.slot.index()].queue.priority_turns > 0 && !lane.is_empty() {
            state.priorities.add_live(lane.slot, now);
        }
        if state.max_running_lanes() == 1 {
            return;
        }
        state.queue.update_records(self.partitions);
        match state.priorities.returns_until_scan.checked_sub(1) {
            Some(returns) => state.priorities.returns_until_scan = returns,
            None => self.scan_for_hot_lanes(route),
        }
        let lane = self.lanes.get(index);
        add_if_hot(
            &mut self.routes[route.index()],
            lane,
            &mut self.partitions[lane.slot.index()].backlog,
        );
    }

    /// Finds the hot lanes that wait for their first call, or have become hot since their last.
    fn scan_for_hot_lanes(&mut self, route: RouteId) {
        let state = &mut self.routes[route.index()];
        let (min_records, mut scanned) = (min_hot_records(state), 0);
        for position in 0..state.queue.len() {
            let slot = state.queue.slots[position];
            let Partition { queue, backlog, .. } = &mut self.partitions[slot.index()];
            let ready = queue.ready_lanes().take(MAX_SCANNED_LANES);
            scanned += ready.len() + backlog.counts().len();
            ready.for_each(|index| add_if_hot(state, self.lanes.get(index), backlog));
            for (&id, &(records, last)) in backlog.counts() {
                if records >= min_records && self.lanes.find(id).is_none() {
                    let offset = Reverse(last);
                    state.priorities.hot.push(HotLane {
                        records,
                        offset,
                        slot,
                        id,
                    });
                }
            }
        }
        state.priorities.returns_until_scan =
            state.queue.len() + scanned / SCANNED_LANES_PER_RETURN;
    }

    /// Returns true if a hot lane can afford no wait between its calls.
    pub(crate) fn has_critical_lane(&self, route: RouteId) -> bool {
        let state = &self.routes[route.index()];
        state
            .priorities
            .hot
            .max_records()
            .is_some_and(|records| records as f64 >= CRITICAL_SHARE * remaining_calls(state))
    }

    /// Dequeues a lane that passes the ready queue, and whose first record `fits`. The caller must start that record.
    #[inline]
    pub(crate) fn next_priority_lane(
        &mut self,
        route: RouteId,
        mut fits: impl FnMut(&Waiting<P>) -> bool,
        now: Timestamp,
    ) -> Option<LaneIndex> {
        let is_empty = self.routes[route.index()].priorities.is_empty();
        (!is_empty).then(|| self.pass_queue(route, &mut fits, now))?
    }

    fn pass_queue(
        &mut self,
        route: RouteId,
        fits: Fits<'_, P>,
        now: Timestamp,
    ) -> Option<LaneIndex> {
        if !self.has_priorities(route, now) {
            self.routes[route.index()].priorities.clear();
            return None;
        }
        let state = &self.routes[route.index()];
        let max_passed = state.max_running_lanes().max(MIN_PASSING_LANES);
        if state.queue.passed() >= max_passed && !mutated(Mutant::PriorityStarvesQueue) {
            return None;
        }
        let order = if now.since(state.priorities.live_since) < MAX_LIVE_WAIT {
            [Self::next_hot_lane, Self::next_live_lane]
        } else {
            [Self::next_live_lane, Self::next_hot_lane]
        };
        let index = order
            .into_iter()
            .find_map(|next| next(self, route, fits, now))?;
        self.queue().pop_out_of_turn(route, index);
        Some(index)
    }

    fn next_live_lane(
        &mut self,
        route: RouteId,
        fits: Fits<'_, P>,
        now: Timestamp,
    ) -> Option<LaneIndex> {
        loop {
            let slot = self.routes[route.index()].priorities.live.pop_front()?;
            let first = self.queue().first_ready(slot);
            if let Some(index) = first.filter(|index| self.may_pass(*index, fits, now)) {
                let turns = &mut self.partitions[slot.index()].queue.priority_turns;
                *turns = turns.saturating_sub(1);
                let live = &mut self.routes[route.index()].priorities.live;
                live.extend((*turns > 0).then_some(slot));
                return Some(index);
            }
        }
    }

    fn next_hot_lane(
        &mut self,
        route: RouteId,
        fits: Fits<'_, P>,
        now: Timestamp,
    ) -> Option<LaneIndex> {
        loop {
            let state = &mut self.routes[route.index()];
            let HotLane {
                slot, id, records, ..
            } = state.priorities.hot.pop(state.max_running_lanes() / 2)?;
            let found = self.queue().advance_backlog_to(slot, id);
            if let Some(index) = found.filter(|index| self.may_pass(*index, fits, now)) {
                self.routes[route.index()]
                    .priorities
                    .hot
                    .record_start(index, records);
                return Some(index);
            }
        }
    }

    /// Returns true if a lane can start now, and is no retry or crash suspect: the queue limits the turns of those.
    fn may_pass(&mut self, index: LaneIndex, fits: Fits<'_, P>, now: Timestamp) -> bool {
        let lane = self.lanes.get(index);
        let partition = &self.partitions[lane.slot.index()];
        let policy = &self.routes[partition.route.index()].resilience;
        let is_plain = |first: &Waiting<P>| {
            first.batch_limit == UNSPLIT
                && !policy.is_crash_suspect((lane.slot, first.task.at.offset))
        };
        lane.state == LaneState::Ready
            && partition.may_start()
            && !lane.has_failed_front()
            && !policy.is_kept_apart(lane.id, now)
            && lane
                .waiting
                .front()
                .is_some_and(|first| is_plain(first) && fits(first))
            && self.blocker_of(index, now).is_none()
    }
}

/// Returns true if the caller has capacity for a record.
type Fits<'a, P> = &'a mut dyn FnMut(&Waiting<P>) -> bool;

/// Returns how many calls each worker needs for the route's records.
fn remaining_calls<P>(route: &Route<P>) -> f64 {
    route.queue.records() as f64 / route.max_running_lanes() as f64
}

fn min_hot_records<P>(route: &Route<P>) -> usize {
    MIN_HOT_RECORDS.max((HOT_SHARE * remaining_calls(route)) as usize)
}

fn add_if_hot<P>(route: &mut Route<P>, lane: &Lane<P>, backlog: &mut Backlog<P>) {
    let records = lane.waiting.len() + backlog.records_of(lane.id);
    if records >= min_hot_records(route) && lane.failed_at().is_none() {
        route.priorities.hot.push(HotLane {
            records,
            offset: Reverse(lane.front().unwrap_or(lane.first_in_flight)),
            slot: lane.slot,
            id: lane.id,
        });
    }
}
