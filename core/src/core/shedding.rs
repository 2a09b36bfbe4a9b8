//! Delays records, and completes those that a dispatch has [shed](crate::state::route::shedding).

use super::Core;
use crate::base::{Arrival, Gate, LaneIndex, Mutant, RouteId, Task, TaskRef, Timestamp, mutated};
use crate::state::lanes::pipeline::Stage;
use crate::state::lanes::{LaneState, Shed};

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns when the earliest of these records may start, if the route's delay keeps it waiting.
    #[inline]
    pub(super) fn delayed_until(
        &self,
        route: RouteId,
        arrivals: &[Arrival<P>],
        now: Timestamp,
    ) -> Option<Timestamp> {
        let shedding = &self.routes[route.index()].shedding;
        shedding.first_due(arrivals, &self.stats, now)
    }

    /// Ends the hold of a lane with nothing in flight if one of its `newest` records supersedes it, so that the held record is
    /// shed at its turn. Returns true if it did. A record that has stopped the engine has no such hold.
    #[inline]
    pub(super) fn end_superseded_hold(
        &mut self,
        index: LaneIndex,
        newest: usize,
        now: Timestamp,
    ) -> bool {
        let lane = self.lanes.get(index);
        if lane.in_flight > 0 || !lane.has_held_front() {
            return false;
        }
        let route = &self.routes[self.partitions[lane.slot.index()].route.index()];
        let Some(at) = route
            .shedding
            .superseded_at((lane, newest), &route.hooks, &self.stats, now)
        else {
            return false;
        };
        self.failure_handler().end_delay(index);
        self.lanes.get_mut(index).back_off(at);
        self.lane_queue().unqueue(index);
        true
    }

    /// Completes what the last dispatch has shed. Returns true if there was any, since more records may then start.
    pub(super) fn complete_shed(&mut self, route: RouteId, now: Timestamp) -> bool {
        let shedding = &mut self.routes[route.index()].shedding;
        let (skipped, mut lanes) = (
            std::mem::take(&mut shedding.skipped),
            std::mem::take(&mut shedding.unqueued),
        );
        for at in shedding.dead_letters.drain(..) {
            self.stats.count_expired(&at);
        }
        let has_shed = !skipped.is_empty() || !lanes.is_empty();
        for (Task { at, payload }, reason) in skipped {
            self.gate.started(at.slot, at.offset);
            if reason == Shed::Filtered && self.lanes.get(at.lane).pipelined() > 0 {
                self.write_handler()
                    .begin_pipelined(at, Stage::Filtered(payload));
                continue;
            }
            self.report_shed(at, payload, reason);
            if !mutated(Mutant::ShedNotCompleted) {
                self.complete_or_stage(TaskRef { attempt: 0, ..at }, None, now);
            }
        }
        lanes.sort_unstable();
        lanes.dedup();
        for index in lanes {
            // A record from the backlog may have queued the lane again.
            let lane = self.lanes.get(index);
            if lane.state == LaneState::Unqueued && lane.in_flight == 0 {
                self.queue_lane(index, now);
            }
        }
        if has_shed {
            // The caller's loop dispatches their effects. `poll_gate` would recurse along a chain of filtered records.
            self.release_unblocked(now);
        }
        has_shed
    }

    /// Counts and reports a record that is about to complete without a call.
    pub(super) fn report_shed(&mut self, at: TaskRef, payload: P, reason: Shed) {
        match reason {
            Shed::Expired { .. } => self.stats.count_expired(&at),
            Shed::Superseded => self.stats.counters.superseded += 1,
            Shed::Filtered => self.stats.count_filtered(&at),
        }
        self.report_skipped(TaskRef { attempt: 0, ..at }, payload);
    }
}
