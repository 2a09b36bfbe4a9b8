//! Sequences: a partition's records start one after the other, lowest ready offset first.
//!
//! A *sequence* is one partition, or the partitions of a [merge](super::merge). All its in-flight records are at one
//! worker, which runs and reports them in dispatch order. So they are staged, and written, in that order. The records
//! stay in their lanes, so one that fails or waits still blocks only its key.
//!
//! | a partition's next record is the lowest of | which are |
//! |---|---|
//! | the first waiting record of an in-flight lane | in `SequenceState::in_flight_lanes` |
//! | the first record of a ready lane | sorted by offset in the ready queue |
//! | the oldest record of the backlog | where all new records wait |
//!
//! A circuit breaker's probe keeps this order: it passes only lanes that have failed.
//!
//! Sorting the outputs instead would not do: a transaction could include a record while an earlier one still runs.

use std::cmp::Reverse;
use std::time::Duration;

use keyway_offsets::Offset;

use super::Picker;
use crate::base::{LaneIndex, Mutant, PartitionSlot, RouteId, Task, Timestamp, mutated};
use crate::state::lanes::{Awaits, Blocker, Lane};

/// How long a failed lane waits after it has made way for a probe.
const PROBE_BACKOFF: Duration = Duration::from_millis(100);

/// Where a partition's next record is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Next {
    InFlightLane(LaneIndex),
    ReadyLane(LaneIndex),
    Backlog,
}

impl<P> Picker<'_, P> {
    /// Returns true while records of the sequence are in flight that were dispatched before the lease expired, or under an
    /// earlier assignment.
    pub(crate) fn awaits_interrupted_records(&mut self, slots: &[PartitionSlot]) -> bool {
        slots.iter().any(|slot| {
            let partition = &mut self.partitions[slot.index()];
            partition.sequence.is_interrupted &= partition.in_flight > 0;
            partition.sequence.is_interrupted
                || (partition.sequence.stale_records > 0
                    && !mutated(Mutant::SequencePassesStaleLane))
        })
    }

    /// Returns true if the lane has failed, and the circuit breaker wants to probe another one. If no probe has started
    /// by the end of the backoff, the other one is blocked, and this lane takes its place.
    ///
    /// The same holds for a rejected lane while every call is rejected: calls are then further apart than its backoff.
    #[inline]
    fn makes_way_for_probe(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) -> bool {
        let state = &mut self.routes[route.index()];
        let lane = self.lanes.get(index);
        let is_rejected = state.resilience.is_fully_rejected() && lane.has_pushed_back_front();
        if !(is_rejected || (state.resilience.is_breaker_tripped() && lane.has_failed_front())) {
            return false;
        }
        match &mut state.sequencing {
            Some(sequencing) if is_rejected || sequencing.probe != Some(index) => {
                let since = sequencing.awaits_probe_since.get_or_insert(now);
                now < since.after(PROBE_BACKOFF)
            }
            _ => false,
        }
    }

    /// Returns where the partition's next record is; `None` if none is ready, or the hole map blocks an earlier one.
    #[inline]
    pub(super) fn next_record(&mut self, slot: PartitionSlot) -> Option<Next> {
        let partition = &mut self.partitions[slot.index()];
        if !partition.may_start() {
            return None;
        }
        let waiting = &mut partition.sequence.in_flight_lanes;
        while waiting.peek().is_some_and(|Reverse((offset, lane))| {
            !is_next_in_flight_lane(self.lanes.get(*lane), slot, *offset)
        }) {
            waiting.pop();
        }
        let in_flight = waiting
            .peek()
            .map(|Reverse((offset, lane))| (*offset, Next::InFlightLane(*lane)));
        let ready = partition
            .queue
            .ready_lanes()
            .next()
            .and_then(|lane| Some((self.lanes.get(lane).front()?, Next::ReadyLane(lane))));
        let backlog = match partition.backlog.front() {
            Some(task) if partition.may_advance_backlog() => Some((task.at.offset, Next::Backlog)),
            _ => None,
        };
        let lowest = [in_flight, ready, backlog]
            .into_iter()
            .flatten()
            .min_by_key(|(offset, _)| *offset);
        lowest
            .filter(|(offset, _)| !partition.queue.has_blocked_below(*offset))
            .map(|(_, next)| next)
    }

    /// Returns the record that [`Self::next_record`] has found.
    pub(super) fn task_at(&self, slot: PartitionSlot, next: Next) -> Option<&Task<P>> {
        match next {
            Next::Backlog => self.partitions[slot.index()].backlog.front(),
            Next::InFlightLane(index) | Next::ReadyLane(index) => {
                let lane = self.lanes.get(index);
                let tasks = lane
                    .returned
                    .iter()
                    .chain(lane.waiting.front())
                    .map(|waiting| &waiting.task);
                tasks.min_by_key(|task| task.at.offset)
            }
        }
    }

    /// Chooses the next record of the sequence that `turn` is in, which nothing blocks if it is in a ready lane. Returns
    /// `None` if nothing of the sequence may start now.
    #[inline]
    pub(crate) fn pick_in_sequence(
        &mut self,
        route: RouteId,
        turn: PartitionSlot,
        now: Timestamp,
    ) -> Option<(PartitionSlot, Next)> {
        while !self.limits.rate_limiter.delays_all() {
            let (slot, next) = match self.partitions[turn.index()].sequence.merge_input {
                Some(_) => self.next_of_merge(route, turn, now)?,
                None => (turn, self.next_record(turn)?),
            };
            let epoch = self.partitions[slot.index()].epoch;
            match next {
                Next::ReadyLane(index) if self.makes_way_for_probe(route, index, now) => {
                    self.queue()
                        .block_front(slot, Blocker::Backoff(now.after(PROBE_BACKOFF)));
                }
                Next::ReadyLane(index) if !self.clear_to_start(route, slot, index, now) => {}
                Next::InFlightLane(index) if !self.lanes.get(index).may_continue(epoch) => break,
                _ => return Some((slot, next)),
            }
            self.choose_probe(route);
        }
        None
    }

    /// Takes the first record of a lane that [`Self::pick_in_sequence`] has chosen, unless a limit blocks it.
    #[inline]
    pub(crate) fn take_in_sequence(&mut self, index: LaneIndex, now: Timestamp) -> Option<Task<P>> {
        let task = self.take_next(index, now)?.task;
        if self.lanes.get(index).in_flight == 0 {
            self.queue().unqueue_front(task.at.slot);
        }
        let partition = &mut self.partitions[task.at.slot.index()];
        if let Some(offset) = self.lanes.get(index).front() {
            partition.sequence.record_waiting(offset, index);
        }
        if let Some(sequencing) = &mut self.routes[partition.route.index()].sequencing {
            sequencing.awaits_probe_since = None;
        }
        Some(task)
    }
}

/// Returns true if the record at `offset` waits only for the lane's in-flight records, and not behind a failure or for
/// its causes.
fn is_next_in_flight_lane<P>(lane: &Lane<P>, slot: PartitionSlot, offset: Offset) -> bool {
    let is_first = lane
        .waiting
        .front()
        .is_some_and(|first| first.task.at.offset == offset && first.awaits != Awaits::Causes);
    let is_returned = || {
        lane.returned
            .iter()
            .any(|waiting| waiting.task.at.offset == offset)
    };
    lane.slot == slot && lane.in_flight > 0 && !lane.is_closed() && (is_first || is_returned())
}
