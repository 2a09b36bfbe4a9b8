//! The steps that deliver fetched records to a core.

use keyway_core::{Arrival, LaneId, PartitionSlot};
use keyway_offsets::Offset;

use super::Step;
use super::actions::execute_actions;
use crate::broker::Entry;
use crate::coverage::Event;
use crate::invariants::Check;
use crate::record::Payload;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        if !member.is_up || member.is_evicted || member.core.is_full() {
            continue;
        }
        for (p, slot) in member.slots.iter().enumerate() {
            let may = slot.assignment.is_some() && slot.revoke_tries.is_none() && !slot.paused;
            if may && slot.position < world.broker.channels[p].end() {
                into.push((Step::Deliver(m, p), 20));
            }
            if may && slot.reported < slot.position {
                into.push((Step::ReportPosition(m, p), 5));
            }
        }
    }
}

pub(super) fn deliver(world: &mut World, m: usize, p: usize) -> Check {
    let now = world.now;
    let slot = PartitionSlot(p as u32);
    let from = world.members[m].slots[p].position;
    let to = (from + world.rng.between(1, 5) as i64).min(world.broker.channels[p].end());
    let mut arrivals = Vec::new();
    for offset in from..to {
        if let Some(Entry::Record(number)) = world.broker.channels[p].entry(offset) {
            let record = &world.records[number];
            arrivals.push(Arrival {
                offset: Offset::new(offset).expect("a valid log offset"),
                lane: LaneId((p as u64) << 32 | record.lane),
                bytes: 1,
                leader_epoch: None,
                payload: Payload {
                    record: number,
                    headers: record.headers.clone(),
                    past: None,
                },
            });
        }
    }
    let numbers: Vec<_> = arrivals
        .iter()
        .map(|arrival| arrival.payload.record)
        .collect();
    let member = &mut world.members[m];
    let Some(epoch) = member.slots[p]
        .assignment
        .as_ref()
        .map(|current| current.epoch)
    else {
        return Ok(());
    };
    member.core.records(slot, epoch, &mut arrivals, now);
    let received = numbers.len() - arrivals.len();
    for number in &numbers[..received] {
        let record = &world.records[*number];
        member.dependencies.add_all(&record.causes.seen);
        if record.is_malformed {
            world.coverage.hit(Event::Malformed);
        }
        let offset = Offset::new(record.offset).expect("a valid log offset");
        let channel = world.broker.channels[p].channel;
        let blockers = member.core.gate().blockers(slot, offset);
        if blockers.iter().any(|blocker| blocker.channel == channel) {
            world.coverage.hit(Event::OwnChannelHeld);
        }
    }
    match arrivals.first() {
        Some(first) => {
            world.coverage.hit(Event::BuffersFull);
            member.slots[p].position = first.offset.get();
        }
        None => member.slots[p].position = to,
    }
    execute_actions(world, m)
}

/// Reports the consumer position to the core, once every record below it was delivered.
pub(super) fn report_position(world: &mut World, m: usize, p: usize) -> Check {
    let now = world.now;
    let member = &mut world.members[m];
    let slot = &mut member.slots[p];
    slot.reported = slot.position;
    let position = Offset::new(slot.position).expect("a valid log offset");
    if let Some(assignment) = &slot.assignment {
        world.coverage.hit(Event::PositionReported);
        let epoch = assignment.epoch;
        let slot = PartitionSlot(p as u32);
        member.core.position_reached(slot, epoch, position, now);
    }
    execute_actions(world, m)
}
