//! The simulation steps for dead letters: the core requests a dead letter, and the write succeeds or fails.
//!
//! A dead letter counts as written when it is acknowledged, so its record is finished only then.

use keyway_core::DeadLetter;

use super::Step;
use super::actions::execute_actions;
use crate::coverage::Event;
use crate::invariants::{Check, ensure};
use crate::record::Payload;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        for letter in 0..member.dead_letters.len() {
            into.push((Step::WriteDeadLetter(m, letter), 20));
            if !world.faults_stopped {
                let weight = world.scenario.rates.dead_letter_fails / 20;
                into.push((Step::FailDeadLetter(m, letter), weight));
            }
        }
    }
}

/// Handles the core's request for a dead letter. Its record must belong to the current assignment, be out of attempts,
/// and have no other dead letter in flight.
pub(super) fn on_request(world: &mut World, m: usize, letter: DeadLetter<Payload>) -> Check {
    let at = letter.at;
    let offset = at.offset.get();
    ensure(!world.scenario.transactional(), "letters", || {
        format!("the dead letter of {at:?} is written outside a transaction")
    })?;
    let member = &mut world.members[m];
    let record = (member.partition_of(at.slot), offset);
    let is_same = (letter.payload.partition, letter.payload.offset) == record;
    if let Some(assignment) = member.current(at.slot, at.epoch) {
        let is_due = assignment.dead_lettered.contains(&offset)
            && !assignment.finished.contains(&offset)
            && !assignment.in_flight.contains(&offset)
            && assignment.dead_letters.insert(offset);
        ensure(is_due && is_same, "letters", || {
            format!(
                "an unexpected dead letter is requested for {at:?} with {:?}",
                letter.payload
            )
        })?;
    } else {
        ensure(false, "letters", || {
            format!("a dead letter is requested for {at:?} after its assignment ended")
        })?;
    }
    if letter.tries > 1 {
        world.coverage.hit(Event::DeadLetterRetried);
    }
    world.members[m].dead_letters.push(letter);
    Ok(())
}

fn remove_dead_letter(world: &mut World, m: usize, index: usize) -> DeadLetter<Payload> {
    let member = &mut world.members[m];
    let letter = member.dead_letters.swap_remove(index);
    match member.current(letter.at.slot, letter.at.epoch) {
        Some(assignment) => drop(assignment.dead_letters.remove(&letter.at.offset.get())),
        None => world.coverage.hit(Event::DeadLetterLate),
    }
    letter
}

/// Writes the dead letter and reports success to the core.
pub(super) fn write(world: &mut World, m: usize, index: usize) -> Check {
    let now = world.now;
    let letter = remove_dead_letter(world, m, index);
    let (at, offset) = (letter.at, letter.at.offset.get());
    world.coverage.hit(Event::DeadLetterWritten);
    world.history.partitions[letter.payload.partition]
        .finished
        .insert(offset);
    let member = &mut world.members[m];
    if let Some(assignment) = member.current(at.slot, at.epoch) {
        assignment.finish(offset);
        assignment.complete(offset);
    }
    member.core.dead_letter_written(at, now);
    execute_actions(world, m)
}

/// Reports to the core that the dead letter failed. It may have been written anyway, and is then written twice.
pub(super) fn fail(world: &mut World, m: usize, index: usize) -> Check {
    let now = world.now;
    let letter = remove_dead_letter(world, m, index);
    world.coverage.hit(Event::DeadLetterFailed);
    if world.rng.chance(world.scenario.rates.ambiguous_write) {
        world.coverage.hit(Event::DeadLetterAmbiguous);
        world.history.partitions[letter.payload.partition]
            .finished
            .insert(letter.at.offset.get());
    }
    world.members[m].core.dead_letter_failed(letter, now);
    execute_actions(world, m)
}
