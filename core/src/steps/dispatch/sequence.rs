//! Supplies the capacity for [sequences](crate::steps::picker::sequence): all in-flight records of one are at one worker.

use super::Dispatcher;
use crate::base::{Gate, Mutant, PartitionSlot, RouteId, Task, Timestamp, WorkerIndex, mutated};
use crate::steps::picker::sequence::Next;

impl<P, G: Gate<P>> Dispatcher<'_, P, G> {
    /// Serves each queued partition once. Those that get records go to the end of the queue.
    pub(super) fn fill_sequentially(&mut self, route: RouteId, now: Timestamp) {
        let state = &mut self.picker.routes[route.index()];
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
            if self.picker.awaits_result(slot) {
                continue;
            }
            let has_started = match self.picker.merged_with(route, slot) {
                Some(slots) => self.serve_sequence(route, slot, &slots, now),
                None => self.serve_sequence(route, slot, &[slot], now),
            };
            if has_started || !self.picker.partitions[slot.index()].wants_turn() {
                self.picker.queue().remove_partition(slot);
                self.picker.queue().queue_partition(slot);
            }
            if has_started && !self.route(route).accepts_more() {
                break;
            }
        }
        if let Some(sequencing) = &mut self.picker.routes[route.index()].sequencing {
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
        if self.picker.awaits_interrupted_records(slots) {
            return false;
        }
        let partitions = slots
            .iter()
            .map(|slot| &self.picker.partitions[slot.index()]);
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
            self.route(route).worker(worker).record_count() as usize > in_flight
        }) {
            return false;
        }
        let mut has_started = false;
        while self.may_start_call(route) {
            if worker.is_some_and(|worker| {
                self.route(route).capacity(worker) == 0 || !self.may_queue_outputs()
            }) {
                break;
            }
            match self.picker.pick_in_sequence(route, turn, now) {
                Some((slot, Next::Backlog)) => {
                    has_started |= self.start_oldest((route, slot), &mut worker, pending, now);
                }
                Some((_, Next::ReadyLane(index) | Next::InFlightLane(index))) => {
                    let worker = self.worker_of_sequence(route, &mut worker, pending);
                    let Some((worker, task)) = worker.and_then(|worker| {
                        Some((worker, self.picker.take_in_sequence(index, now)?))
                    }) else {
                        break;
                    };
                    self.assign_in_sequence(route, worker, task, now);
                    has_started = true;
                }
                None => break,
            }
        }
        has_started
    }

    /// Starts the backlog's oldest record if nothing blocks it, and otherwise moves it to its lane. Returns true if it
    /// started.
    #[inline]
    fn start_oldest(
        &mut self,
        (route, slot): (RouteId, PartitionSlot),
        worker: &mut Option<WorkerIndex>,
        pending: usize,
        now: Timestamp,
    ) -> bool {
        let Some(task) = self.picker.queue().take_oldest(slot) else {
            return false;
        };
        let lane = self.picker.lanes.get(task.at.lane);
        let is_admitted = lane.accepts_new(task.at.epoch) && self.picker.admits_new(route, task.at);
        let worker = is_admitted
            .then(|| self.worker_of_sequence(route, worker, pending))
            .flatten();
        match worker {
            Some(worker) => self.assign_in_sequence(route, worker, task, now),
            None => self.picker.queue().add_to_lane(task),
        }
        worker.is_some()
    }

    /// Returns the sequence's worker, which is chosen for `pending` records if it has none.
    #[inline]
    fn worker_of_sequence(
        &mut self,
        route: RouteId,
        worker: &mut Option<WorkerIndex>,
        pending: usize,
    ) -> Option<WorkerIndex> {
        if worker.is_none() {
            *worker = self.choose_worker(route, pending);
        }
        *worker
    }

    #[inline]
    fn assign_in_sequence(
        &mut self,
        route: RouteId,
        worker: WorkerIndex,
        task: Task<P>,
        now: Timestamp,
    ) {
        self.picker.partitions[task.at.slot.index()].sequence.worker = Some(worker);
        self.picker
            .record_merged_start(route, task.at.slot, &task.payload);
        self.start_at(route, worker, task, now);
    }
}
