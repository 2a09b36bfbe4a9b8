//! From arrival to lane.
//!
//! ```text
//!   records -> tracker -> gate -> lane --(room at a worker)--> hand-over
//!                                   \--(none)--> `queue`, then `dispatch`
//! ```
//!
//! A record whose lane has others at a worker follows them there without waiting for a completion.

use keyway_offsets::{Offset, Received};

use crate::command::Arrival;
use crate::config::Shape;
use crate::core::Core;
use crate::gate::{Admission, Gate};
use crate::ids::{Epoch, LaneIndex, PartitionSlot, RouteId, Timestamp};
use crate::lanes::Waiting;
use crate::mutant::{Mutant, mutated};
use crate::partition::Phase;
use crate::work::{Task, TaskRef};

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: records of one partition arrived, in the order of their offsets.
    ///
    /// Records that are left in the vector found no room and were not received: read again from the first of them, and
    /// report no position beyond it. Records of an ended assignment, and those that are complete already, are dropped.
    pub fn records(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        arrivals: &mut Vec<Arrival<P>>,
        now: Timestamp,
    ) {
        let partition = &self.partitions[slot.index()];
        let old = partition.epoch != epoch && !mutated(Mutant::OldRecordsAccepted);
        if old || partition.phase != Phase::Assigned {
            arrivals.clear();
            return;
        }
        let route = partition.route;
        let before = partition.tracker.version();
        let was_pressed = self.buffers.are_pressed();
        self.buffers.note_held(self.held.len());
        // When records have outputs, the room for them is checked for each record.
        let has_room = !self.outputs.are_expected() && self.outputs.have_room();
        let config = &self.routes[route.index()].config;
        let at_once = config.batch.is_none()
            && matches!(config.shape, Shape::Pinned { .. })
            && !self.pacing.is_on()
            && has_room
            && self.routes[route.index()].allowance() == u32::MAX
            && !self.leases.is_stopping();
        let mut waits = false;
        loop {
            // Records that are complete already take no room, which may leave some for those behind them.
            let admitted = self.admitted(slot, arrivals);
            if admitted == 0 {
                break;
            }
            for arrival in arrivals.drain(..admitted) {
                waits |= self.take_in(slot, epoch, arrival, at_once, now);
            }
        }
        if mutated(Mutant::RestForgotten) {
            arrivals.clear();
        }
        waits |= self.note_gaps(slot, before, now);
        if waits {
            self.fill(route, now);
        }
        self.flush(route);
        if self.gate.take_news() {
            // The gate has learned something that a commit must carry, even if these records take long.
            self.commits.note_change();
        }
        self.pass_gate(now);
        self.push_back(slot, was_pressed, now);
    }

    /// Takes one arrival in. Returns true if it waits in the core, false if it went to its worker or was complete
    /// already.
    fn take_in(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        arrival: Arrival<P>,
        at_once: bool,
        now: Timestamp,
    ) -> bool {
        let Some((index, task, held)) = self.receive(slot, epoch, arrival, now) else {
            return false;
        };
        let route = self.partitions[slot.index()].route;
        if !held && at_once && self.hand_over_at_once(route, index, &task) {
            let worker = self.lanes.get(index).worker;
            self.routes[route.index()].give(worker, task);
            return false;
        }
        let lane = self.lanes.get_mut(index);
        let idle = lane.out == 0 && lane.waiting.is_empty() && lane.returned.is_empty();
        lane.waiting.push_back(Waiting {
            held,
            ..Waiting::new(task)
        });
        if idle {
            self.queue_lane(index, now);
        }
        true
    }

    /// Takes gaps in the log into account, whose offsets became complete since the tracker's version was `before`. They
    /// are to be committed, and may have shortened a map that lanes wait for. Returns true if some lane no longer
    /// waits.
    fn note_gaps(&mut self, slot: PartitionSlot, before: u64, now: Timestamp) -> bool {
        let partition = &mut self.partitions[slot.index()];
        if partition.tracker.version() == before {
            return false;
        }
        if mutated(Mutant::GapNotCommitted) {
            return false;
        }
        self.commits.note_change();
        self.settle_gate(slot);
        self.judge_if_waited_for(slot, now)
    }

    /// Tells the gate how far the partition is complete.
    pub(crate) fn settle_gate(&mut self, slot: PartitionSlot) {
        let base = self.partitions[slot.index()].tracker.base();
        self.gate.settled(slot, base);
    }

    /// Event: reading has reached `position`. Offsets below it that were not received have no record: they are
    /// transaction markers, or were aborted or compacted. Give every record that the source returned before to
    /// [`Core::records`] first.
    pub fn position_reached(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        position: Offset,
        now: Timestamp,
    ) {
        let partition = &mut self.partitions[slot.index()];
        if partition.epoch == epoch && partition.phase == Phase::Assigned {
            let before = partition.tracker.version();
            let route = partition.route;
            partition.tracker.complete_below(position);
            if self.note_gaps(slot, before, now) {
                self.fill(route, now);
                self.flush(route);
            }
            self.pass_gate(now);
        }
    }

    /// Notes an arrival in its partition and finds its lane. Returns `None` for a record that is not to run.
    fn receive(
        &mut self,
        slot: PartitionSlot,
        epoch: Epoch,
        mut arrival: Arrival<P>,
        now: Timestamp,
    ) -> Option<(LaneIndex, Task<P>, bool)> {
        let partition = &mut self.partitions[slot.index()];
        partition.leader_epochs.note(arrival.leader_epoch);
        match partition.tracker.receive(arrival.offset) {
            Received::Fresh => {}
            Received::AlreadyComplete if mutated(Mutant::RestoredMapIgnored) => {}
            Received::AlreadyComplete => {
                self.counters.skipped_complete += 1;
                self.gate.learn(slot, arrival.offset, &arrival.payload);
                return None;
            }
            Received::Repeated => {
                self.counters.repeated += 1;
                return None;
            }
        }
        self.buffers.receive(&mut partition.buffered, arrival.bytes);
        self.counters.received += 1;
        let timestamp = (self.watch.lens.timestamp)(&arrival.payload);
        let wall = || self.watch.wall.millis(now);
        partition.timestamps.add(arrival.offset, timestamp, wall);
        let mut lane = arrival.lane;
        if mutated(Mutant::StaleLaneIgnored) {
            lane.0 ^= epoch.0 << 32;
        }
        let index = self.lanes.find_or_make(lane, slot);
        let admission = self.gate.admit(slot, arrival.offset, &mut arrival.payload);
        let held = admission == Admission::Held && !mutated(Mutant::HeldRuns);
        if held {
            self.held.insert((slot, arrival.offset), index);
        }
        let at = TaskRef {
            offset: arrival.offset,
            epoch,
            slot,
            lane: index,
            bytes: arrival.bytes,
            attempt: 1,
        };
        Some((
            index,
            Task {
                at,
                payload: arrival.payload,
            },
            held,
        ))
    }

    /// Tries to pass a record on without queuing it here: behind its lane's records at their worker, or as a new lane
    /// on a worker with room. Returns true if that is possible; the caller then gives it to the lane's worker.
    fn hand_over_at_once(&mut self, route: RouteId, index: LaneIndex, task: &Task<P>) -> bool {
        if self.starts_left == Some(0)
            || self.partitions[task.at.slot.index()].paused_by_user
            || !self.partitions[task.at.slot.index()].map_allows(task.at.offset)
        {
            return false;
        }
        let lane = self.lanes.get(index);
        let worker = if lane.out > 0 {
            if !lane.may_append(task.at.epoch) || self.routes[route.index()].room(lane.worker) == 0
            {
                return false;
            }
            lane.worker
        } else {
            if !lane.waiting.is_empty() {
                return false;
            }
            let Some(worker) = self.routes[route.index()].place() else {
                return false;
            };
            worker
        };
        self.note_out(index, worker, &task.at);
        true
    }
}
