//! The steps that advance the simulated clock and tick the cores, at their deadlines and at random moments.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Step;
use super::actions::execute_actions;
use crate::invariants::{Check, deadlines};
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (index, member) in world.members.iter().enumerate() {
        if member.is_up() {
            let due = member.core.next_deadline() <= world.now;

            if due || !world.faults_stopped {
                into.push((Step::Tick(index), if due { 60 } else { 4 }));
            }
        }
    }
    // Without faults, time passes only if no other step is enabled. It then jumps to the next deadline.
    let idle = into.iter().all(|(_, weight)| *weight == 0);
    let is_over = world.idle_until.is_some_and(|until| world.now >= until);
    let has_more =
        world.scenario.timeouts.is_some() || next_deadline_of_all(world) != Timestamp::NEVER;
    if !world.faults_stopped || (idle && has_more && !is_over) {
        into.push((Step::Advance, 15));
    }
}

/// Returns the earliest deadline of all members.
fn next_deadline_of_all(world: &World) -> Timestamp {
    let up = || world.members.iter().filter(|member| member.is_up());
    let ticks = up().map(|member| member.core.next_deadline());
    let revokes = up().flat_map(|member| {
        member
            .partitions
            .iter()
            .filter_map(|slot| slot.revoke_until)
    });
    ticks
        .chain(revokes)
        .chain(world.idle_until)
        .min()
        .unwrap_or(Timestamp::NEVER)
}

pub(super) fn tick(world: &mut World, index: usize) -> Check {
    let now = world.now;
    world.members[index].check_lease_expiry(now);
    world.members[index].core.tick(now);
    execute_actions(world, index)?;
    deadlines::check_deadline_is_in_future(now, world.members[index].core.next_deadline())
}

pub(super) fn advance(world: &mut World) {
    world.start_idle_if_done();
    let next = next_deadline_of_all(world);
    let jump = world.rng.pick(&[0, 1, 50, 1_000, 40_000]);
    if world.faults_stopped || (jump == 0 && next != Timestamp::NEVER) {
        world.now = world.now.max(next);
    } else {
        world.now = world.now.after(Duration::from_micros(jump));
    }
}
