//! The simulation steps for handlers. A `Run` is a pool task that processes the records of one lane in order.

use std::time::Duration;

use keyway_core::{Task, TaskRef, TaskResult, Verdict, WorkerReport};

use super::actions::execute_actions;
use super::{Step, key_histories};
use crate::broker::Entry;
use crate::coverage::Event;
use crate::invariants::{Check, order};
use crate::record::Payload;
use crate::world::World;

/// Handlers stop sending once the logs hold this many records. Otherwise outputs to the group's own topics would loop
/// forever.
const MAX_RECORDS: usize = 260;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        for (r, run) in member.runs.iter().enumerate() {
            match run.running {
                Some(_) => into.push((Step::Finish(m, r), world.scenario.weights.finish)),
                None => into.push((Step::Start(m, r), 30)),
            }
        }
    }
}

pub(super) fn start(world: &mut World, m: usize, r: usize) -> Check {
    let member = &mut world.members[m];
    let Some(mut task) = member.runs[r].queue.pop_front() else {
        return Ok(());
    };
    if !member.leases.holds(task.at.slot, task.at.epoch) {
        member.runs[r].queue.push_front(task);
        return return_task(world, m, r, Vec::new());
    }
    let (record, dispatched_at) = (task.payload.record, member.runs[r].dispatched_at);
    order::check_start(world, m, record, dispatched_at)?;
    count_overlaps(world, record);
    key_histories::begin_call(world, m, &mut task.payload);
    let member = &mut world.members[m];
    member
        .dependencies
        .add_all(&world.records[record].causes.seen);
    member.dependencies.insert(record);
    member.runs[r].running = Some(task);
    Ok(())
}

fn count_overlaps(world: &mut World, record: usize) {
    let members = world.members.iter();
    let running = members
        .flat_map(|member| &member.runs)
        .filter_map(|run| run.running.as_ref());
    let is_independent = |other: usize| {
        let (one, two) = (&world.records[record], &world.records[other]);
        other != record
            && !one.causes.ancestors.contains(other)
            && !two.causes.ancestors.contains(record)
    };
    let overlaps = running
        .filter(|task| is_independent(task.payload.record))
        .count();
    world.coverage.hit_many(Event::Overlapped, overlaps as u64);
}

/// Finishes the record that a pool task is handling.
pub(super) fn finish(world: &mut World, m: usize, r: usize) -> Check {
    let Some(task) = world.members[m].runs[r].running.take() else {
        return Ok(());
    };
    let rates = world.scenario.rates;
    let Task { at, mut payload } = task;
    let verdict = if world.poison == Some(payload.record) {
        world.coverage.hit(Event::PoisonFailed);
        Verdict::failed(payload, None)
    } else if world.faults_stopped {
        without_outputs(world, m, payload)
    } else if world.rng.chance(rates.fails) {
        world.coverage.hit(Event::Failed);
        Verdict::failed(payload, None)
    } else if world.rng.chance(rates.outputs) && world.records.len() < MAX_RECORDS {
        let (update, bytes) = (None, 1);
        world.members[m].has_outputs = true;
        key_histories::return_outputs(world, m, &mut payload);
        // A lane waits for an output whose topic has not acknowledged one yet, or has just rejected one.
        let runs_ahead = world.scenario.runs_ahead && world.rng.chance(900);
        if world.scenario.core.commit.transactional || runs_ahead {
            Verdict::Staged {
                payload,
                update,
                bytes,
            }
        } else {
            Verdict::Outputs {
                payload,
                update,
                bytes,
            }
        }
    } else {
        without_outputs(world, m, payload)
    };
    if verdict.closes_lane() {
        return_task(world, m, r, vec![TaskResult::new(at, verdict)])
    } else {
        report(world, m, r, vec![TaskResult::new(at, verdict)])
    }
}

/// Returns the result of a success without outputs. It keeps its payload if it may have to run again, as the engine's does.
fn without_outputs(world: &World, m: usize, payload: Payload) -> Verdict<Payload> {
    let may_follow_outputs = world.scenario.runs_ahead && world.members[m].has_outputs;
    if world.scenario.core.commit.transactional || may_follow_outputs {
        Verdict::Staged {
            payload,
            update: None,
            bytes: 0,
        }
    } else {
        Verdict::Done
    }
}

/// Ends a pool task, and returns its unstarted records to the core.
fn return_task(
    world: &mut World,
    m: usize,
    r: usize,
    mut ended: Vec<TaskResult<Payload>>,
) -> Check {
    let rest = std::mem::take(&mut world.members[m].runs[r].queue);
    ended.extend(
        rest.into_iter()
            .map(|Task { at, payload }| TaskResult::new(at, Verdict::Returned { payload })),
    );
    report(world, m, r, ended)
}

fn report(world: &mut World, m: usize, r: usize, finished: Vec<TaskResult<Payload>>) -> Check {
    let now = world.now;
    let done: Vec<TaskRef> = finished
        .iter()
        .filter(|finished| match finished.verdict {
            // Without transactions, the core reports when it leaves its pipeline.
            Verdict::Staged { .. } => world.scenario.core.commit.transactional,
            _ => matches!(finished.verdict, Verdict::Done),
        })
        .map(|finished| finished.at)
        .collect();
    let member = &mut world.members[m];
    let route = member.runs[r].route;
    if member.runs[r].queue.is_empty() {
        member.runs.remove(r);
    }
    let report = WorkerReport {
        route,
        worker: None,
        finished,
        busy: Duration::from_micros(1),
        slow: 0,
        batch_failed: false,
        is_partial: false,
    };
    member.core.reported(report, 0, now);
    for at in done {
        complete(world, m, &at);
    }
    execute_actions(world, m)
}

/// Completes a record, if its partition is still assigned to this member.
pub(super) fn complete(world: &mut World, m: usize, at: &TaskRef) {
    let offset = at.offset.get();
    let entry = world.broker.channels[at.slot.index()].entry(offset);
    if let Some(assignment) = world.members[m].current(at.slot, at.epoch) {
        assignment.done.insert(offset);
        if world.poison.is_some() {
            world.coverage.hit(Event::DoneDespitePoison);
        }
        // A staged record is complete only with its transaction.
        if let (Some(Entry::Record(record)), false) =
            (entry, world.scenario.core.commit.transactional)
        {
            assignment.complete.insert(record);
        }
    }
}
