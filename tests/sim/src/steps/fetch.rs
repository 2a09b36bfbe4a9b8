//! The steps from the log to the core: fetches, their delivery, and the gate.

use keyway_core::Arrival;
use keyway_offsets::Offset;

use super::Step;
use super::actions::execute_actions;
use crate::broker::Kind;
use crate::coverage::Event;
use crate::invariants::Check;
use crate::member::{Fetched, Mode};
use crate::record::{Lane, Payload, key_bytes};
use crate::sequence::Sequencing;
use crate::world::World;

/// The maximum number of undelivered fetches per partition.
const MAX_FETCHES_IN_FLIGHT: usize = 2;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (index, member) in world.members.iter().enumerate() {
        for (partition, slot) in member.partitions.iter().enumerate() {
            if !slot.inbox.is_empty() {
                into.push((Step::Deliver(index, partition), 60));
            }
            let Some(assignment) = &slot.assignment else {
                continue;
            };
            if assignment.revoking {
                continue;
            }
            if !assignment.held_by_gate.is_empty() {
                into.push((Step::Release(index, partition), 10));
            }
            if slot.paused_by_user {
                into.push((Step::Resume(index, partition), 5));
            } else if !world.faults_stopped {
                let weight = world.scenario.weights.pause;
                into.push((Step::Pause(index, partition), weight));
            }
            let end = world.broker.logs[partition].end();
            // A consumer that starts or resumes at the log end reports it too. A merge waits for that, however late it is.
            let owes_log_end = matches!(world.scenario.sequencing, Sequencing::Merge { .. })
                && world.faults_stopped
                && slot.inbox.is_empty()
                && assignment.sequence.log_end != Some(end);
            let may_fetch = member.mode == Mode::Running
                && !slot.paused
                && slot.inbox.len() < MAX_FETCHES_IN_FLIGHT
                && (slot.position < end || owes_log_end);
            if may_fetch {
                if !member.core.is_full() {
                    into.push((Step::Fetch(index, partition), 60));
                } else if !world.faults_stopped {
                    into.push((Step::Fetch(index, partition), 1));
                }
            }
        }
    }
}

/// Pauses a partition as the user would.
pub(super) fn pause(world: &mut World, index: usize, partition: usize) -> Check {
    world.coverage.hit(Event::PausedByUser);
    let member = &mut world.members[index];
    member.partitions[partition].paused_by_user = true;
    let slot = member.slot_of(partition);
    member.expect_recall(|other| other == partition);
    member.core.pause_by_user(slot);
    execute_actions(world, index)
}

/// Resumes a partition as the user would.
pub(super) fn resume(world: &mut World, index: usize, partition: usize) -> Check {
    let now = world.now;
    let member = &mut world.members[index];
    member.partitions[partition].paused_by_user = false;
    let slot = member.slot_of(partition);
    if let Some(assignment) = member.assignment(slot) {
        assignment.sequence.log_end = None;
    }
    member.core.resume_by_user(slot, now);
    execute_actions(world, index)
}

pub(super) fn fetch(world: &mut World, index: usize, partition: usize) -> Check {
    let log = &world.broker.logs[partition];
    let member = &mut world.members[index];
    let max = if member.core.is_full() {
        1
    } else {
        world.rng.between(1, world.scenario.fetch_max)
    };
    let state = &mut member.partitions[partition];
    let (Some(slot), Some(assignment)) = (state.slot, &state.assignment) else {
        return Ok(());
    };
    let mut position = state.position.max(log.start);
    let mut offsets = Vec::new();
    while position < log.end() && offsets.len() < max {
        if log
            .get(position)
            .is_some_and(|entry| entry.kind == Kind::Record)
        {
            offsets.push(position);
        } else {
            world.coverage.hit(Event::Marker);
        }
        position += 1;
    }
    member
        .core
        .log_end_fetched(slot, offset_of(log.end()), world.now);
    state.position = position;
    state.inbox.push_back(Fetched {
        slot,
        epoch: assignment.epoch,
        offsets,
        position,
    });
    Ok(())
}

pub(super) fn deliver(world: &mut World, index: usize, partition: usize) -> Check {
    let Some(fetched) = world.members[index].partitions[partition].inbox.pop_front() else {
        return Ok(());
    };
    let slot = fetched.slot;
    let mut arrivals = Vec::with_capacity(fetched.offsets.len());
    let mut arrived = Vec::with_capacity(fetched.offsets.len());
    for offset in &fetched.offsets {
        let Some(entry) = world.broker.logs[partition].get(*offset).copied() else {
            continue;
        };
        let payload = Payload {
            partition,
            offset: *offset,
            waits_at_gate: entry.waits_at_gate,
            poison: entry.poison,
        };
        let lane = world.lane_of(&payload);
        let member = &mut world.members[index];
        let at = offset_of(*offset);
        let key = entry.key.map(key_bytes);
        arrivals.push(Arrival {
            offset: at,
            lane: member
                .names
                .lane(world.scenario.ordering, slot, at, key.as_deref()),
            bytes: entry.bytes,
            leader_epoch: Some(entry.leader_epoch),
            payload,
        });
        arrived.push((*offset, lane, entry));
    }
    let now = world.now;
    let member = &mut world.members[index];
    member.core.records(slot, fetched.epoch, &mut arrivals, now);
    let first_rejected = arrivals.first().map(|first| first.offset.get());
    let taken = arrived.len() - arrivals.len();
    for (offset, lane, entry) in arrived.drain(..taken) {
        match member.current(slot, fetched.epoch) {
            Some(assignment) if !assignment.revoking => {
                assignment.sequence.arrived_at.entry(offset).or_insert(now);
                if assignment.receive(offset, lane, entry.bytes) && entry.waits_at_gate {
                    assignment.held_by_gate.insert(offset);
                    world.coverage.hit(Event::WaitedAtGate);
                }
            }
            Some(_) => {}
            None => world.coverage.hit(Event::StaleRecords),
        }
    }
    if let Some(position) = first_rejected {
        // Discard later fetches, since the consumer seeks back to the returned record.
        world.coverage.hit(Event::RecordsRejected);
        let slot = &mut member.partitions[partition];
        slot.position = position;
        slot.inbox.retain(|behind| behind.epoch != fetched.epoch);
        return execute_actions(world, index);
    }
    // A merge takes the reported position for the log end, as the engine reports no other.
    let is_reported = match world.scenario.sequencing {
        Sequencing::Merge { .. } => fetched.position == world.broker.logs[partition].end(),
        _ => world.scenario.position_reports,
    };
    if is_reported {
        let position = offset_of(fetched.position);
        member
            .core
            .position_reached(slot, fetched.epoch, position, now);
        if let Some(assignment) = member.current(slot, fetched.epoch)
            && !assignment.revoking
        {
            assignment.position_reached(fetched.position);
            assignment.sequence.log_end = Some(fetched.position);
        }
    }
    execute_actions(world, index)
}

/// Releases one of the records that the gate holds.
pub(super) fn release(world: &mut World, index: usize, partition: usize) -> Check {
    let slot = world.members[index].slot_of(partition);
    let Some(assignment) = world.members[index].assignment(slot) else {
        return Ok(());
    };
    let waiting: Vec<i64> = assignment.held_by_gate.iter().copied().collect();
    let offset = world.rng.pick(&waiting);
    if let Some(assignment) = world.members[index].assignment(slot) {
        assignment.held_by_gate.remove(&offset);
    }
    world.coverage.hit(Event::Released);
    let now = world.now;
    world.members[index]
        .core
        .release(slot, offset_of(offset), now);
    execute_actions(world, index)
}

pub(crate) fn offset_of(value: i64) -> Offset {
    Offset::new(value).expect("log offsets are not negative")
}

impl World {
    /// Returns the lane of a record.
    pub(crate) fn lane_of(&self, payload: &Payload) -> Lane {
        let entry = self.broker.logs[payload.partition].get(payload.offset);
        let key = entry.and_then(|entry| entry.key);
        Lane::of(
            self.scenario.ordering,
            payload.partition,
            payload.offset,
            key,
        )
    }
}
