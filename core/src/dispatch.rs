//! From the ready lanes to the workers.
//!
//! ```text
//!   ready lanes of a partition --> queue of its route, partitions in turn --(room at a worker)--> hand-over
//! ```
//!
//! Partitions take turns, so that a hot one can't starve another.

use crate::command::Command;
use crate::config::Shape;
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{LaneIndex, RouteId, Timestamp, WorkerIndex};
use crate::lanes::{LaneState, Waiting};
use crate::mutant::{Mutant, mutated};
use crate::pace::Turn;
use crate::work::{TaskRef, Work};

impl<P, G: Gate<P>> Core<P, G> {
    /// Counts a task that leaves for a worker.
    pub(crate) fn note_out(&mut self, index: LaneIndex, worker: WorkerIndex, at: &TaskRef) {
        let lane = self.lanes.get_mut(index);
        if lane.out == 0 {
            lane.out_from = at.offset;
        }
        lane.out += 1;
        lane.out_epoch = at.epoch;
        lane.worker = worker;
        lane.state = LaneState::Following;
        self.partitions[at.slot.index()].out += 1;
        self.buffers.hand_out();
        self.gate.started(at.slot, at.offset);
        if at.attempt == 1 {
            if let Some(left) = &mut self.starts_left {
                *left = left.saturating_sub(1);
            }
        }
    }

    pub(crate) fn fill_all(&mut self, now: Timestamp) {
        for route in self.pacing.routes(self.routes.len()) {
            self.fill(route, now);
            self.flush(route);
        }
    }

    /// Hands ready records to the route's workers while these have room.
    pub(crate) fn fill(&mut self, route: RouteId, now: Timestamp) {
        if self.leases.is_stopping() {
            return;
        }
        if let Some(circuit) = &mut self.routes[route.index()].circuit {
            circuit.pass_time(now);
        }
        if let Some(batch) = self.routes[route.index()].config.batch {
            self.fill_batches(route, batch, now);
            return;
        }
        match self.routes[route.index()].config.shape {
            Shape::Pinned { .. } => {
                while self.may_begin(route) && self.peek_lane(route, now).is_some() {
                    let may_queue = self.outputs.allow_a_queue(self.buffers.out());
                    let state = &mut self.routes[route.index()];
                    let worker = match may_queue {
                        true => state.place(),
                        false => state.idle(),
                    };
                    let Some(worker) = worker else {
                        break;
                    };
                    let Some(index) = self.next_lane(route, now) else {
                        break;
                    };
                    self.follow(route, index, worker, now);
                }
            }
            Shape::Pool { .. } => {
                while self.may_begin(route) && self.routes[route.index()].pool_has_room() {
                    let Some(index) = self.next_lane(route, now) else {
                        break;
                    };
                    self.start_run(route, index, now);
                }
            }
        }
    }

    /// Returns true if the circuit and the outputs under way allow another call.
    pub(crate) fn may_begin(&mut self, route: RouteId) -> bool {
        if mutated(Mutant::HeldTakesWorker) {
            let state = &self.routes[route.index()];
            if state.runs as usize + self.held.len() >= state.calls as usize {
                return false;
            }
        }
        self.routes[route.index()].allowance() > 0 && self.outputs.have_room()
    }

    /// Returns the first lane that may run, and leaves it in its queue. Lanes in front of it that may not run after all
    /// move to where they wait.
    pub(crate) fn peek_lane(&mut self, route: RouteId, now: Timestamp) -> Option<LaneIndex> {
        loop {
            if self.pacing.member_until.is_some() {
                return None;
            }
            let slot = *self.routes[route.index()].queue.front()?;
            let partition = &mut self.partitions[slot.index()];
            let first = partition.ready.front().copied();
            let is_held = partition.paused_by_user && !mutated(Mutant::PauseIgnored);
            let Some(index) = first.filter(|_| !is_held) else {
                partition.in_route_queue = false;
                self.routes[route.index()].queue.pop_front();
                continue;
            };
            let lane = self.lanes.get_mut(index);
            let front = lane.waiting.front().map(|waiting| &waiting.task.at);
            let front = front.map(|at| (at.offset, may_start(self.starts_left, at)));
            match front {
                Some((offset, starts)) if partition.map_allows(offset) => {
                    if starts {
                        match self.ask_pace_for_room(route, index, now) {
                            Turn::Start => return Some(index),
                            Turn::Wait { until, whose, .. } => {
                                self.send_to_wait(route, index, until, whose);
                                continue;
                            }
                        }
                    }
                    lane.state = LaneState::BehindLimit;
                    partition.behind_limit.push(index);
                }
                Some((offset, _)) => {
                    lane.state = LaneState::BehindMap;
                    partition.behind_map.insert(offset, index);
                }
                None => debug_assert!(false, "a lane that is ready has a record"),
            }
            partition.ready.pop_front();
        }
    }

    /// Takes the next lane that may run out of its queue. Its partition goes to the end of the route's queue.
    pub(crate) fn next_lane(&mut self, route: RouteId, now: Timestamp) -> Option<LaneIndex> {
        let index = self.peek_lane(route, now)?;
        let queue = &mut self.routes[route.index()].queue;
        let slot = queue.pop_front()?;
        let partition = &mut self.partitions[slot.index()];
        partition.ready.pop_front();
        if partition.ready.is_empty() {
            partition.in_route_queue = false;
        } else {
            queue.push_back(slot);
        }
        self.lanes.get_mut(index).state = LaneState::Following;
        Some(index)
    }

    /// Takes the first waiting record of a lane if it may run now.
    pub(crate) fn take_next(&mut self, index: LaneIndex, now: Timestamp) -> Option<Waiting<P>> {
        let lane = self.lanes.get_mut(index);
        let front = lane.waiting.front()?;
        let partition = &self.partitions[lane.slot.index()];
        if front.held
            || front.letter_tries > 0
            || (partition.paused_by_user && !mutated(Mutant::PauseIgnored))
            || !partition.map_allows(front.task.at.offset)
            || !may_start(self.starts_left, &front.task.at)
        {
            return None;
        }
        // If the pace delays the record, the lane is queued once its records at workers have come back, and the pace is
        // asked again.
        if self.ask_pace(index, now) != Turn::Start {
            return None;
        }
        self.lanes.get_mut(index).waiting.pop_front()
    }

    /// Hands waiting records of a lane to `worker` while it has room.
    pub(crate) fn follow(
        &mut self,
        route: RouteId,
        index: LaneIndex,
        worker: WorkerIndex,
        now: Timestamp,
    ) {
        let state = &self.routes[route.index()];
        let room = state.room(worker).min(state.allowance());
        for _ in 0..room {
            let is_idle = self.routes[route.index()].workers[worker.index()]
                .handed
                .is_empty();
            if !is_idle && !self.outputs.allow_a_queue(self.buffers.out()) {
                break;
            }
            let Some(waiting) = self.take_next(index, now) else {
                break;
            };
            self.note_out(index, worker, &waiting.task.at);
            let state = &mut self.routes[route.index()];
            if let Some(circuit) = &mut state.circuit {
                circuit.begins(std::slice::from_ref(&waiting.task));
            }
            state.give(worker, waiting.task);
        }
    }

    /// Hands waiting records of a lane to the pool as one run.
    fn start_run(&mut self, route: RouteId, index: LaneIndex, now: Timestamp) {
        let state = &self.routes[route.index()];
        let length = state.run_length().min(state.allowance());
        let length = match self.outputs.allow_a_queue(self.buffers.out()) {
            true => length,
            false => length.min(1),
        };
        let mut tasks = self.spare_vector();
        for _ in 0..length {
            let Some(waiting) = self.take_next(index, now) else {
                break;
            };
            self.note_out(index, WorkerIndex(0), &waiting.task.at);
            if let Some(circuit) = &mut self.routes[route.index()].circuit {
                circuit.begins(std::slice::from_ref(&waiting.task));
            }
            tasks.push(waiting.task);
        }
        self.routes[route.index()].runs += 1;
        self.commands.push_back(Command::Dispatch {
            route,
            worker: None,
            work: Work::Records(tasks),
        });
    }

    /// Turns the records given to workers during this event into commands.
    pub(crate) fn flush(&mut self, route: RouteId) {
        while let Some(worker) = self.routes[route.index()].touched.pop() {
            let spare = self.spare_vector();
            let pending = std::mem::replace(
                &mut self.routes[route.index()].workers[worker.index()].pending,
                spare,
            );
            self.commands.push_back(Command::Dispatch {
                route,
                worker: Some(worker),
                work: Work::Records(pending),
            });
        }
    }
}

/// Returns true if the limit of starts allows this record. Only first attempts count as starts.
fn may_start(starts_left: Option<u64>, at: &TaskRef) -> bool {
    starts_left != Some(0) || at.attempt > 1
}
