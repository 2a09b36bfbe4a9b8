//! Sequential dispatch: a partition's records start one after the other, lowest ready offset first.
//!
//! A *sequence* is one partition, or the partitions of a [merge](super::merge). All its in-flight records are at one
//! worker, which runs and reports them in dispatch order. So they are staged, and written, in that order. The records
//! stay in their lanes, so one that fails or waits still blocks only its key.
//!
//! | a partition's next record is the lowest of | which are |
//! |---|---|
//! | the first waiting record of an in-flight lane | in [`SequenceState::in_flight_lanes`] |
//! | the first record of a ready lane | sorted by offset in the ready queue |
//! | the oldest record of the backlog | where all new records wait |
//!
//! A circuit breaker's probe keeps this order: it passes only lanes that have failed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use keyway_offsets::Offset;

use super::dispatch::Dispatcher;
use super::lanes::{Blocker, Lane};
use super::merge::{Merge, MergeInput};
use crate::gate::Gate;
use crate::ids::{LaneIndex, PartitionSlot, RouteId, Timestamp, WorkerIndex};
use crate::mutant::{Mutant, mutated};
use crate::work::Task;

/// How long a failed lane waits after it has made way for a probe.
const PROBE_BACKOFF: Duration = Duration::from_millis(100);

/// The state of a route with sequential dispatch.
#[derive(Debug, Default)]
pub(crate) struct Sequencing {
    pub(crate) merge: Option<Merge>,
    /// The lane that the circuit breaker has chosen for its next probe.
    pub(crate) probe: Option<LaneIndex>,
    /// When a failed lane first made way for a probe that has not started yet.
    awaits_probe_since: Option<Timestamp>,
    /// A scratch buffer for the partitions that one pass serves.
    turns: Vec<PartitionSlot>,
}

/// The state of one partition under sequential dispatch.
#[derive(Debug, Default)]
pub(crate) struct SequenceState {
    /// The worker that has the partition's in-flight records, if there are any.
    worker: Option<WorkerIndex>,
    /// True if the worker may have declined in-flight records. Nothing more starts before all of them have returned.
    is_interrupted: bool,
    /// The number of in-flight records of ended assignments. Their lanes must wait for them, so the whole sequence does.
    stale_records: usize,
    /// Records that wait in a lane with records in flight. Such lanes are in no queue. Outdated entries are skipped.
    in_flight_lanes: BinaryHeap<Reverse<(Offset, LaneIndex)>>,
    /// Set if the partition is merged with others.
    pub(super) merge_input: Option<MergeInput>,
}

impl SequenceState {
    /// Returns the state for the slot's next assignment, after one has ended with records `in_flight`.
    pub(crate) fn after_assignment(&self, in_flight: usize) -> Self {
        Self {
            stale_records: self.stale_records + in_flight,
            ..Self::default()
        }
    }

    pub(crate) fn record_stale_result(&mut self) {
        self.stale_records = self.stale_records.saturating_sub(1);
    }

    /// Records that the membership lease has expired.
    pub(crate) fn interrupt(&mut self) {
        self.is_interrupted = !mutated(Mutant::SequenceContinuesAfterExpiry);
    }

    /// Records that the record at `offset` waits in a lane that has records in flight.
    pub(crate) fn record_waiting(&mut self, offset: Offset, lane: LaneIndex) {
        self.in_flight_lanes.push(Reverse((offset, lane)));
    }
}

/// Where a partition's next record is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Next {
    InFlightLane(LaneIndex),
    ReadyLane(LaneIndex),
    Backlog,
}

/// The result of trying to start a record.
enum Start {
    Started,
    /// The record is blocked, and has made way for the next one.
    PassedOver,
    /// Nothing of the sequence may start before its worker reports.
    MustWait,
}

impl<P, G: Gate<P>> Dispatcher<'_, P, G> {
    /// Serves each queued partition once. Those that get records go to the end of the queue.
    pub(super) fn fill_sequentially(&mut self, route: RouteId, now: Timestamp) {
        let state = &mut self.routes[route.index()];
        let has_capacity = state.accepts_more();
        let Some(sequencing) = &mut state.sequencing else {
            return;
        };
        if let Some(merge) = &mut sequencing.merge {
            merge.clear_deadlines();
        }
        let mut turns = std::mem::take(&mut sequencing.turns);
        if has_capacity {
            turns.extend(state.queue.slots());
        }
        for slot in turns.drain(..) {
            let has_started = match self.merged_with(route, slot) {
                Some(slots) => self.serve_sequence(route, slot, &slots, now),
                None => self.serve_sequence(route, slot, &[slot], now),
            };
            if has_started || !self.partitions[slot.index()].wants_turn() {
                self.queue().remove_partition(slot);
                self.queue().queue_partition(slot);
            }
            if has_started && !self.routes[route.index()].accepts_more() {
                break;
            }
        }
        if let Some(sequencing) = &mut self.routes[route.index()].sequencing {
            sequencing.turns = turns;
        }
    }

    /// Starts records of the sequence that consists of `slots`. Returns true if any started.
    fn serve_sequence(
        &mut self,
        route: RouteId,
        turn: PartitionSlot,
        slots: &[PartitionSlot],
        now: Timestamp,
    ) -> bool {
        if self.awaits_interrupted_records(slots) {
            return false;
        }
        let partitions = slots.iter().map(|slot| &self.partitions[slot.index()]);
        let in_flight: usize = partitions
            .clone()
            .map(|partition| partition.in_flight)
            .sum();
        let pending = partitions
            .clone()
            .map(|partition| partition.backlog.len())
            .sum();
        let mut worker = partitions
            .filter(|partition| partition.in_flight > 0 && !mutated(Mutant::SequenceSpansWorkers))
            .find_map(|partition| partition.sequence.worker);
        // A sequence that shares its worker gets no more there, so that it can move to an idle one.
        if worker.is_some_and(|worker| {
            self.routes[route.index()].worker(worker).record_count() as usize > in_flight
        }) {
            return false;
        }
        let is_merged = self.partitions[turn.index()].sequence.merge_input.is_some();
        let mut has_started = false;
        while self.may_start_call(route) && !self.rate_limiter.delays_all() {
            if worker.is_some_and(|worker| {
                self.routes[route.index()].capacity(worker) == 0 || !self.may_queue_outputs()
            }) {
                break;
            }
            let next = match is_merged {
                true => self.next_of_merge(route, turn, now),
                false => self.next_record(turn).map(|next| (turn, next)),
            };
            let Some((slot, next)) = next else { break };
            match self.start_next((route, slot), next, &mut worker, pending, now) {
                Start::Started => has_started = true,
                Start::PassedOver => {}
                Start::MustWait => break,
            }
        }
        has_started
    }

    /// Returns true while records of the sequence are in flight that were dispatched before the lease expired, or under an
    /// earlier assignment.
    fn awaits_interrupted_records(&mut self, slots: &[PartitionSlot]) -> bool {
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
    #[inline]
    fn makes_way_for_probe(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) -> bool {
        let state = &mut self.routes[route.index()];
        if !state.is_breaker_tripped() || !self.lanes.get(index).has_failed_front() {
            return false;
        }
        match &mut state.sequencing {
            Some(sequencing) if sequencing.probe != Some(index) => {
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
        let backlog = partition
            .backlog
            .front()
            .filter(|_| partition.may_advance_backlog());
        let backlog = backlog.map(|task| (task.at.offset, Next::Backlog));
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

    /// Starts a record on the sequence's `worker`, which is chosen if it has none. `pending` records follow.
    #[inline]
    fn start_next(
        &mut self,
        (route, slot): (RouteId, PartitionSlot),
        next: Next,
        worker: &mut Option<WorkerIndex>,
        pending: usize,
        now: Timestamp,
    ) -> Start {
        let epoch = self.partitions[slot.index()].epoch;
        let index = match next {
            Next::Backlog => return self.start_oldest((route, slot), worker, pending),
            Next::ReadyLane(index) if self.makes_way_for_probe(route, index, now) => {
                self.queue()
                    .block_front(slot, Blocker::Backoff(now.after(PROBE_BACKOFF)));
                return Start::PassedOver;
            }
            Next::ReadyLane(index) if !self.clear_to_start(route, slot, index, now) => {
                return Start::PassedOver;
            }
            Next::InFlightLane(index) if !self.lanes.get(index).may_continue(epoch) => {
                return Start::MustWait;
            }
            Next::ReadyLane(index) | Next::InFlightLane(index) => index,
        };
        let Some(worker) = self.worker_of_sequence(route, worker, pending) else {
            return Start::MustWait;
        };
        // If a limit blocks an in-flight lane, the lane joins that limit's wait list once it has returned.
        let Some(waiting) = self.take_next(index, now) else {
            return Start::MustWait;
        };
        if let Next::ReadyLane(_) = next {
            self.queue().unqueue_front(slot);
        }
        if let Some(offset) = self.lanes.get(index).front() {
            self.partitions[slot.index()]
                .sequence
                .record_waiting(offset, index);
        }
        let state = &mut self.routes[route.index()];
        state.record_start(std::slice::from_ref(&waiting.task));
        if let Some(sequencing) = &mut state.sequencing {
            sequencing.awaits_probe_since = None;
        }
        self.assign_in_sequence(route, worker, waiting.task)
    }

    /// Starts the backlog's oldest record if no limit applies to it, and otherwise moves it to its lane.
    #[inline]
    fn start_oldest(
        &mut self,
        (route, slot): (RouteId, PartitionSlot),
        worker: &mut Option<WorkerIndex>,
        pending: usize,
    ) -> Start {
        let Some(task) = self.queue().take_oldest(slot) else {
            return Start::MustWait;
        };
        let lane = self.lanes.get(task.at.lane);
        let is_lane_open =
            lane.is_unused() || (lane.in_flight > 0 && lane.may_append(task.at.epoch));
        match (is_lane_open && self.admits_new(route, task.at))
            .then(|| self.worker_of_sequence(route, worker, pending))
            .flatten()
        {
            Some(worker) => self.assign_in_sequence(route, worker, task),
            None => {
                self.queue().add_to_lane(task);
                Start::PassedOver
            }
        }
    }

    #[inline]
    fn worker_of_sequence(
        &mut self,
        route: RouteId,
        worker: &mut Option<WorkerIndex>,
        pending: usize,
    ) -> Option<WorkerIndex> {
        if worker.is_none() {
            *worker = match self.may_queue_outputs() {
                true => self.routes[route.index()].choose_worker_for(pending),
                false => self.routes[route.index()].idle_unless_queued(),
            };
        }
        *worker
    }

    #[inline]
    fn assign_in_sequence(&mut self, route: RouteId, worker: WorkerIndex, task: Task<P>) -> Start {
        self.mark_in_flight(task.at.lane, worker, &task.at);
        self.partitions[task.at.slot.index()].sequence.worker = Some(worker);
        self.routes[route.index()].assign(worker, task);
        Start::Started
    }
}

/// Returns true if the record at `offset` waits only for the lane's in-flight records, and not behind a failure or for
/// its causes.
fn is_next_in_flight_lane<P>(lane: &Lane<P>, slot: PartitionSlot, offset: Offset) -> bool {
    let is_first = lane
        .waiting
        .front()
        .is_some_and(|first| first.task.at.offset == offset && !first.awaiting_causes);
    let is_returned = || {
        lane.returned
            .iter()
            .any(|waiting| waiting.task.at.offset == offset)
    };
    lane.slot == slot && lane.in_flight > 0 && !lane.failed && (is_first || is_returned())
}
