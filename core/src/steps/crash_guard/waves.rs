//! Chooses the records that the ledgers list in a crash loop. The wave *rolls*: a record leaves it when its call returns, and
//! the next ones are listed while the workers are still busy.
//!
//! After a crash each listed record runs alone, so the wave looks no further ahead than a commit may take.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway_offsets::Offset;

use super::CrashHandler;
use crate::base::{CrashEvent, LaneId, Mutant, PartitionSlot, RouteId, mutated};
use crate::parts::crashes::time_slices::TimeSlices;
use crate::state::lanes::{Blocker, Lane, LaneState};
use crate::state::partition::Partition;
use crate::state::route::Route;

/// How long the listed records that have not started keep the workers busy. It covers two slow commits.
const LOOKAHEAD_TIME: Duration = Duration::from_millis(100);

/// Returns the size of a route's wave at which it is refilled, and the size to which it is.
fn watermarks<P>(route: &Route<P>, slices: &TimeSlices) -> (usize, usize) {
    let running = route.max_running_records();
    // A new process underestimates its call time, and lone calls correct that slowly. It would fill the ledger with quarantined records.
    let calls = if route.service.is_measured() && !slices.delays_quarantined() {
        route
            .service
            .attempts_within(LOOKAHEAD_TIME * route.concurrency())
    } else {
        0
    };
    let lookahead = (calls as usize).max(running.div_ceil(2));
    (
        running.saturating_add(lookahead / 2),
        running.saturating_add(lookahead),
    )
}

/// Returns true if the lane's listed records are running, or will start without another commit or a timer.
fn is_moving<P>(lane: &Lane<P>, partition: &Partition<P>) -> bool {
    match lane.state {
        _ if lane.in_flight > 0 => !mutated(Mutant::RunningUnlisted),
        LaneState::Blocked(Blocker::Wave) => lane
            .front()
            .is_some_and(|first| partition.ledger.lists(first)),
        LaneState::Ready
        | LaneState::Blocked(
            Blocker::TenantTurn | Blocker::Degraded(_) | Blocker::Split | Blocker::Acks,
        ) => true,
        LaneState::Unqueued | LaneState::Blocked(_) => false,
    }
}

impl<P> CrashHandler<'_, P> {
    /// Lists more records on each included route whose wave runs low. Returns true if there were any.
    pub(super) fn refill_waves(&mut self, include: impl Fn(&Route<P>) -> bool) -> bool {
        self.unlist_blocked();
        let mut has_listed = false;
        for (route, _) in (0..)
            .map(RouteId)
            .zip(self.routes)
            .filter(|(_, partition)| include(partition))
        {
            has_listed |= self.list_first_records(route);
            has_listed |= self.list_later_records(route);
        }
        if has_listed {
            self.guard.waves += 1;
        }
        has_listed
    }

    /// Frees the places of records that wait for something else, such as a retry of an earlier record.
    fn unlist_blocked(&mut self) {
        for partition in &mut *self.partitions {
            let is_kept = |id| {
                self.lanes
                    .find(id)
                    .is_some_and(|index| is_moving(self.lanes.get(index), partition))
            };
            let blocked = partition
                .ledger
                .listed()
                .filter(|(_, lane)| !is_kept(*lane));
            for offset in Vec::from_iter(blocked.map(|(offset, _)| offset)) {
                partition.ledger.unlist(offset);
            }
        }
    }

    /// Returns the route's partitions whose records could start. A different one comes first each time.
    fn slots_of(&self, route: RouteId) -> Vec<PartitionSlot> {
        let partitions = PartitionSlot::range(self.partitions.len()).zip(&*self.partitions);
        let own = partitions.filter(|(_, partition)| {
            partition.route == route
                && partition.may_start()
                && !self.yields_to_quarantined(partition)
        });
        let mut slots = Vec::from_iter(own.map(|(slot, _)| slot));
        let first = self.guard.waves % slots.len().max(1);
        slots.rotate_left(first);
        slots
    }

    /// Returns true if a partition lists no more records before the next lone call.
    fn yields_to_quarantined(&self, partition: &Partition<P>) -> bool {
        let (slices, ledger) = (&self.guard.slices, &partition.ledger);
        if slices.waves_until().is_some() {
            // No record of a sequence may overtake a quarantined record.
            let is_sequential = self.routes[partition.route.index()].is_sequential();
            return ledger.is_full()
                || (is_sequential && ledger.open_quarantined().next().is_some());
        }
        // A route under a rate limit is quiet between its calls, and would never drain if it were refilled then.
        let is_own = |other: &Route<P>| std::ptr::eq(other, &self.routes[partition.route.index()]);
        slices.delays_quarantined() && self.next_quarantined(false, is_own).is_some()
    }

    fn listed_lanes(&self, slots: &[PartitionSlot]) -> BTreeSet<(PartitionSlot, LaneId)> {
        let of_slot = |slot: &PartitionSlot| {
            let (slot, listed) = (*slot, self.partitions[slot.index()].ledger.listed());
            listed.map(move |(_, lane)| (slot, lane))
        };
        slots.iter().flat_map(of_slot).collect()
    }

    /// Lists the first records of waiting lanes: the lowest offsets of the partitions, in turn.
    fn list_first_records(&mut self, route: RouteId) -> bool {
        let (state, slots) = (&self.routes[route.index()], self.slots_of(route));
        let (low, high) = watermarks(state, &self.guard.slices);
        let lanes = self.listed_lanes(&slots).len();
        if lanes > low {
            return false;
        }
        let mut records = Vec::new();
        for slot in slots {
            let Partition { ledger, queue, .. } = &self.partitions[slot.index()];
            // A sequence's next record may be in the same lane.
            let places = if state.is_sequential() {
                usize::from(ledger.listed().next().is_none())
            } else {
                ledger.free_places()
            };
            let waiting = queue
                .awaiting_wave
                .iter()
                .filter(|(offset, _)| ledger.may_list(**offset));
            let ranked = (0..places.min(high - lanes)).zip(waiting);
            records.extend(
                ranked.map(|(rank, (offset, index))| {
                    (rank, slot, *offset, self.lanes.get(*index).id)
                }),
            );
        }
        self.list(records, high - lanes)
    }

    /// With few keys, lists the records behind the listed ones. Otherwise each would wait for a commit of its own.
    fn list_later_records(&mut self, route: RouteId) -> bool {
        let (state, slots) = (&self.routes[route.index()], self.slots_of(route));
        let (low, high) = watermarks(state, &self.guard.slices);
        let listed: usize = slots
            .iter()
            .map(|slot| self.partitions[slot.index()].ledger.listed().count())
            .sum();
        if listed > low || state.is_sequential() {
            return false;
        }
        let lanes = self.listed_lanes(&slots);
        let mut records = Vec::new();
        for &(slot, id) in &lanes {
            let ledger = &self.partitions[slot.index()].ledger;
            let lane = self.lanes.find(id);
            let waiting = lane
                .iter()
                .flat_map(|index| &self.lanes.get(*index).waiting);
            let offsets = waiting.map(|waiting| waiting.task.at.offset);
            let before_quarantined =
                offsets.take_while(|offset| !ledger.marks.suspects.contains_key(offset));
            // A lane's share leaves places for lanes that have yet to come.
            let of_partition = lanes
                .range((slot, LaneId(0))..=(slot, LaneId(u64::MAX)))
                .count();
            let share = high
                .div_ceil(lanes.len())
                .min(ledger.places() * 3 / 4 / of_partition);
            let ranked = (0..share)
                .zip(before_quarantined)
                .filter(|(_, offset)| ledger.may_list(*offset));
            records.extend(ranked.map(|(rank, offset)| (rank, slot, offset, id)));
        }
        self.list(records, high - listed)
    }

    /// Lists up to `max` records, those of the lowest rank first.
    fn list(
        &mut self,
        mut records: Vec<(usize, PartitionSlot, Offset, LaneId)>,
        max: usize,
    ) -> bool {
        records.sort_by_key(|(rank, ..)| *rank);
        let mut has_listed = false;
        for (_, slot, offset, lane) in records.into_iter().take(max) {
            if self.partitions[slot.index()].ledger.list(offset, lane) {
                self.guard
                    .events
                    .push_back(CrashEvent::InWave(slot, offset));
                has_listed = true;
            }
        }
        has_listed
    }
}
