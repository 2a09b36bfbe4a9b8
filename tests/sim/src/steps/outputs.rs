//! The steps of outputs: the core requests a send, which is acknowledged or fails.
//!
//! Outputs count as written when they are acknowledged, so their record is finished only then. Each lane waits for that,
//! as with a keyed handler. Lanes that run ahead are in [the simulation of all features](crate::features).

use keyway_core::{Sending, TaskRef, Timestamp};

use super::Step;
use super::actions::execute_actions;
use super::reports::give_up;
use crate::assignment::Assignment;
use crate::coverage::Event;
use crate::invariants::{Check, ensure};
use crate::member::Member;
use crate::record::Payload;
use crate::sequence::Sequencing;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        for (i, sending) in member.sends.iter().enumerate() {
            let is_of_lane = |other: &Sending<Payload>| other.at.lane == sending.at.lane;
            if member.sends[..i].iter().any(is_of_lane) {
                continue;
            }
            into.push((Step::AcknowledgeOutputs(m, i), 20));
            if !world.faults_stopped {
                let weight = world.scenario.rates.send_fails / 20;
                into.push((Step::FailOutputs(m, i), weight));
            }
        }
    }
}

/// Handles the core's request to send a record's outputs. The record must belong to the current assignment, have left
/// its handler, and have no other outputs in flight.
pub(super) fn on_request(world: &mut World, m: usize, sending: Sending<Payload>) -> Check {
    let at = sending.at;
    let offset = at.offset.get();
    let record = (world.members[m].partition_of(at.slot), offset);
    let is_same = (sending.payload.partition, sending.payload.offset) == record;
    let is_due = |assignment: &mut Assignment| {
        !assignment.finished.contains(&offset)
            && !assignment.in_flight.contains(&offset)
            && assignment.sending.insert(offset)
    };
    let member = &mut world.members[m];
    if let (true, Some(assignment)) = (sending.held_back, member.current(at.slot, at.epoch)) {
        // The record was staged, but fits no hole map, or an earlier record of its lane has to run again.
        let lane = assignment.lane_of(offset);
        let mut earlier = assignment.incomplete.range(..offset);
        if assignment.staged.contains_key(&offset)
            && earlier.all(|at| assignment.lane_of(*at) != lane)
        {
            world.coverage.hit(match world.scenario.sequencing {
                Sequencing::None => Event::RolledBackForCapacity,
                _ => Event::SequenceRolledBackForCapacity,
            });
        }
        assignment.reopen(offset);
        // One event may dispatch a record and then roll back those before it. The model has marked them by then.
        if let Some(in_flight) = assignment.in_flight_at_rerun.get_mut(&offset) {
            in_flight.extend(&assignment.in_flight);
        }
    }
    let is_due = member.current(at.slot, at.epoch).is_some_and(is_due);
    ensure(is_due && is_same, "outputs", || {
        format!(
            "an unexpected send is requested for {at:?} with {:?}",
            sending.payload
        )
    })?;
    if sending.held_back {
        world.coverage.hit(Event::OutputsWithheld);
        world.members[m].sends.push(sending);
        let index = world.members[m].sends.len() - 1;
        let sending = remove_send(world, m, index);
        return hold_back(world, m, sending);
    }
    let is_of_lane = |other: &Sending<Payload>| other.at.lane == at.lane;
    if member.sends.iter().any(is_of_lane) {
        world.coverage.hit(Event::OutputsQueued);
    }
    world.members[m].sends.push(sending);
    Ok(())
}

fn remove_send(world: &mut World, m: usize, index: usize) -> Sending<Payload> {
    let member = &mut world.members[m];
    let sending = member.sends.remove(index);
    match member.current(sending.at.slot, sending.at.epoch) {
        Some(assignment) => drop(assignment.sending.remove(&sending.at.offset.get())),
        None => world.coverage.hit(Event::OutputsLate),
    }
    sending
}

/// Writes the outputs, and checks that a lane's outputs appear in record order.
fn write(world: &mut World, m: usize, sending: &Sending<Payload>) -> Check {
    let (at, offset) = (sending.at, sending.at.offset.get());
    let lane = world.lane_of(&sending.payload);
    if let Some(assignment) = world.members[m].current(at.slot, at.epoch) {
        let last = assignment.last_sent.insert(lane, offset);
        ensure(last.is_none_or(|last| last <= offset), "outputs", || {
            format!("outputs of {at:?} come after those of {last:?}")
        })?;
    }
    world.history.partitions[sending.payload.partition]
        .finished
        .insert(offset);
    Ok(())
}

/// Writes the outputs and reports success to the core.
pub(super) fn acknowledge(world: &mut World, m: usize, index: usize) -> Check {
    let now = world.now;
    let sending = remove_send(world, m, index);
    write(world, m, &sending)?;
    world.coverage.hit(Event::OutputsAcknowledged);
    let at = sending.at;
    let member = &mut world.members[m];
    if let Some(assignment) = member.current(at.slot, at.epoch) {
        let offset = at.offset.get();
        if sending.update.is_some() {
            assignment.rider_state.add(offset);
        }
        assignment.finish(offset);
        assignment.complete(offset);
    }
    member.core.outputs_written([sending], now);
    // The core keeps the records of an ended assignment until their lane's last response.
    if member.current(at.slot, at.epoch).is_none() {
        hold_back_lane(world, m, at.lane)?;
    }
    execute_actions(world, m)
}

/// Reports to the core that the send failed. The outputs may have been written anyway, and are then written twice.
/// Later outputs of the same lane are not sent.
pub(super) fn fail(world: &mut World, m: usize, index: usize) -> Check {
    let now = world.now;
    let sending = remove_send(world, m, index);
    world.coverage.hit(Event::OutputsFailed);
    if world.rng.chance(world.scenario.rates.ambiguous_write) {
        world.coverage.hit(Event::OutputsAmbiguous);
        write(world, m, &sending)?;
    }
    let at = sending.at;
    let partition = sending.payload.partition;
    let route = world.scenario.route(partition);
    let policy = world.scenario.core.routes[route.index()].retry;
    let past = &mut world.history.partitions[partition];
    let member = &mut world.members[m];
    if let Some(assignment) = member.current(at.slot, at.epoch) {
        let due = if policy.is_last(at.attempt) {
            give_up(policy.exhausted, at.offset.get(), assignment, past, false)
        } else {
            now.after(policy.delay(&at))
        };
        schedule_retry(assignment, at.offset.get(), due);
    }
    revoke_permit(member, &at);
    member.core.outputs_failed(sending, now);
    hold_back_lane(world, m, at.lane)?;
    execute_actions(world, m)
}

fn hold_back_lane(world: &mut World, m: usize, lane: keyway_core::LaneIndex) -> Check {
    while let Some(behind) = next_of_lane(&world.members[m], lane) {
        let sending = remove_send(world, m, behind);
        hold_back(world, m, sending)?;
    }
    Ok(())
}

/// Withholds outputs, since an earlier record of their lane runs again.
fn hold_back(world: &mut World, m: usize, sending: Sending<Payload>) -> Check {
    let now = world.now;
    let member = &mut world.members[m];
    let at = sending.at;
    if let Some(assignment) = member.current(at.slot, at.epoch) {
        // The record itself did not fail, so this does not count as an attempt.
        let retries = &mut assignment.retries;
        let spent = retries.get(&at.offset.get()).map_or(0, |(spent, _)| *spent);
        retries.insert(at.offset.get(), (spent, now));
        if spent == 0 {
            member.starts_left = member.starts_left.map(|left| left + 1);
        }
    }
    revoke_permit(member, &at);
    member.core.outputs_not_sent(sending, now);
    Ok(())
}

pub(super) fn schedule_retry(assignment: &mut Assignment, offset: i64, due: Timestamp) {
    let retries = &mut assignment.retries;
    let spent = retries.get(&offset).map_or(0, |(spent, _)| *spent);
    retries.insert(offset, (spent + 1, due));
}

fn next_of_lane(member: &Member, lane: keyway_core::LaneIndex) -> Option<usize> {
    let mut sends = member.sends.iter();
    sends.position(|sending| sending.at.lane == lane)
}

/// Revokes the record's rate limit permit, since its next attempt needs a new one.
pub(super) fn revoke_permit(member: &Member, at: &TaskRef) {
    if let Some(permits) = &member.permits {
        permits.revoke(at);
    }
}
