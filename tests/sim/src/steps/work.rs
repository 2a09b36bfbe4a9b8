//! The steps of workers: they take records and finish attempts.

use std::time::Duration;

use keyway_core::{PartitionSlot, RiderSource, RouteId, Task, TaskResult, Verdict};
use keyway_rider::Update;

use super::Step;
use super::actions::execute_actions;
use crate::coverage::Event;
use crate::history::Attempt;
use crate::invariants::{Check, expiry, order, recall, replay, sequence};
use crate::record::Payload;
use crate::scenario::Scenario;
use crate::sequence::Sequencing;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        if member.is_up() && !world.faults_stopped && world.scenario.weights.resize > 0 {
            for route in 0..world.scenario.core.routes.len() {
                into.push((Step::Resize(m, route), world.scenario.weights.resize));
            }
        }
        for (r, runner) in member.runners.iter().enumerate() {
            if runner.running.is_some() {
                into.push((Step::Finish(m, r), 50));
                if runner.queued > 0 && runner.worker.is_some() && !world.faults_stopped {
                    into.push((Step::Reclaim(m, r), world.scenario.weights.take_back));
                }
            } else if runner.is_ready() {
                into.push((Step::Take(m, r), 60));
            }
            if runner.has_pending() {
                into.push((Step::Flush(m, r), 30));
            }
            if !runner.outbox.is_empty() {
                into.push((Step::Report(m, r), 60));
            }
        }
    }
}

/// Changes the concurrency of a route.
pub(super) fn resize(world: &mut World, m: usize, route: usize) -> Check {
    world.coverage.hit(Event::Resized);
    let concurrency = world.rng.between(1, 4) as u32;
    let (now, id) = (world.now, RouteId(route as u16));
    let member = &mut world.members[m];
    member.concurrency[route] = concurrency;
    member.core.set_concurrency(id, concurrency, now);
    execute_actions(world, m)
}

/// Lets a worker take the next item from its queue, and start it if it may run.
pub(super) fn take_next_item(world: &mut World, m: usize, r: usize) -> Check {
    let call = world.next_id();
    let member = &mut world.members[m];
    let before = (
        member.runners[r].returned_lane_closed,
        member.runners[r].returned_lease_ended,
    );
    let leases = std::sync::Arc::clone(&member.leases);
    let runner = &mut member.runners[r];
    let route = runner.route;
    match runner.worker {
        Some(_) => runner.take(&leases, call, world.now),
        None => {
            let pool = &mut member.pools[route.index()];
            recall::check_none_revoked(runner.take_from(pool, &leases, call, world.now))?;
        }
    }
    let runner = &member.runners[r];
    if let (None, Some(call)) = (runner.worker, &runner.running) {
        recall::check_concurrency(member, route)?;
        if !call.batch {
            recall::check_start(member, &call.tasks[0].at)?;
        }
    }
    let started: Vec<(keyway_core::TaskRef, Payload)> = runner
        .running
        .as_ref()
        .map(|call| {
            call.tasks
                .iter()
                .map(|task| (task.at, task.payload))
                .collect()
        })
        .unwrap_or_default();
    if member.runners[r].returned_lane_closed > before.0 {
        world.coverage.hit(Event::LaneClosed);
    }
    if member.runners[r].returned_lease_ended > before.1 {
        world.coverage.hit(Event::AssignmentEnded);
    }
    if started.is_empty() && leases.is_membership_expired() {
        world.coverage.hit(Event::LeaseExpired);
    }
    let incarnation = member.incarnation;
    let offsets: Vec<i64> = started.iter().map(|(at, _)| at.offset.get()).collect();
    if started.len() > 1 {
        world.coverage.hit(Event::BatchRan);
    }
    let mut attempts = Vec::new();
    for (at, payload) in &started {
        expiry::check_session_not_expired(&world.members[m], at)?;
        let lane = world.lane_of(payload);
        let offset = at.offset.get();
        let Some(assignment) = world.members[m].current(at.slot, at.epoch) else {
            return crate::invariants::ensure(false, "lease", || {
                format!("{at:?} starts after its assignment ended")
            });
        };
        let attempt = Attempt {
            offset,
            incarnation,
            assignment: assignment.id,
            call,
        };
        let batch: Vec<i64> = if started.len() > 1 {
            offsets_in_partition(&started, at.slot)
        } else {
            offsets.clone()
        };
        order::check_start(&world.history, assignment, lane, attempt, &batch)?;
        replay::check_start(assignment, offset)?;
        if world.scenario.sequencing != Sequencing::None {
            sequence::check_start(assignment, offset)?;
        }
        if world.history.partitions[payload.partition]
            .finished
            .contains(&offset)
        {
            world.coverage.hit(Event::Reprocessed);
        }
        if at.attempt > 1 {
            world.coverage.hit(Event::RetryRan);
            if started.len() == 1 && world.members[m].runners[r].is_batch() {
                world.coverage.hit(Event::BatchSplitToOne);
            }
        }
        attempts.push((lane, attempt));
    }
    for (index, (lane, attempt)) in attempts.iter().enumerate() {
        if attempts[..index].iter().any(|(earlier, _)| earlier == lane) {
            world.coverage.hit(Event::BatchSameLane);
        }
        world.history.started(*lane, *attempt);
    }
    world.drop_finished_runs(m);
    Ok(())
}

fn offsets_in_partition(
    started: &[(keyway_core::TaskRef, Payload)],
    slot: PartitionSlot,
) -> Vec<i64> {
    let of_slot = started.iter().filter(|(at, _)| at.slot == slot);
    of_slot.map(|(at, _)| at.offset.get()).collect()
}

/// The outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    Outputs(u32),
    Skipped,
    Failed(Option<Duration>),
    GiveUp,
    DeadLetter,
    Stop,
}

/// Finishes a worker's current handler call.
pub(super) fn finish(world: &mut World, m: usize, r: usize) -> Check {
    let Some(call) = world.members[m].runners[r].running.take() else {
        return Ok(());
    };
    let poisoned = call.tasks.len() > 1 && call.tasks.iter().any(|task| task.payload.poison);
    let rates = world.scenario.rates;
    let whole = call.batch
        && (poisoned || (!world.faults_stopped && world.rng.chance(rates.batch_fails_whole)));
    if whole {
        world.coverage.hit(Event::BatchFailedWhole);
    }
    let took = if world.rng.chance(rates.slow) {
        world.coverage.hit(Event::SlowHandler);
        Duration::from_micros(3_000)
    } else {
        Duration::from_nanos(world.rng.between(200, 20_000) as u64)
    };
    let mut results = Vec::with_capacity(call.tasks.len());
    for task in call.tasks {
        let is_cancelled = world.members[m].leases.is_membership_expired();
        let end = if whole || (is_cancelled && world.rng.chance(500)) {
            Outcome::Failed(None)
        } else {
            let is_closed =
                |its: &TaskResult<_>| its.at.lane == task.at.lane && its.verdict.closes_lane();
            // The model has no pipelines, in which a failure would wait for the earlier records of its lane.
            let may_wait = rates.outputs > 0
                && !world.scenario.transactional()
                && results.iter().any(is_closed);
            match draw_outcome(world) {
                Outcome::Failed(_) | Outcome::GiveUp | Outcome::DeadLetter | Outcome::Stop
                    if may_wait =>
                {
                    Outcome::Done
                }
                outcome => outcome,
            }
        };
        record_outcome(world, m, &task, call.number, end);
        results.push(result(task, end, &world.scenario));
    }
    let batch_failed = call.batch.then_some(whole);
    let member = &mut world.members[m];
    let runner = &mut member.runners[r];
    runner.finish(
        &mut member.pools[runner.route.index()],
        results,
        batch_failed,
        took,
    );
    Ok(())
}

fn draw_outcome(world: &mut World) -> Outcome {
    let rates = world.scenario.rates;
    if world.faults_stopped {
        Outcome::Done
    } else if world.rng.chance(rates.fail) {
        world.coverage.hit(Event::Failed);
        let own = world.rng.chance(300);
        Outcome::Failed(own.then(|| Duration::from_micros(world.rng.pick(&[0, 100, 8_000]))))
    } else if world.rng.chance(rates.panic) {
        world.coverage.hit(Event::Panicked);
        Outcome::Failed(None)
    } else if world.rng.chance(rates.stop) {
        Outcome::Stop
    } else if world.rng.chance(rates.dead_letter) {
        world.coverage.hit(Event::DeadLetterRequested);
        Outcome::DeadLetter
    } else if world.rng.chance(rates.give_up) {
        world.coverage.hit(Event::GivenUp);
        Outcome::GiveUp
    } else if world.rng.chance(rates.outputs) {
        world.coverage.hit(Event::OutputsReturned);
        Outcome::Outputs(world.rng.pick(&[1, 10, 30]))
    } else if world.rng.chance(rates.skip) {
        world.coverage.hit(Event::Skipped);
        Outcome::Skipped
    } else {
        Outcome::Done
    }
}

fn record_outcome(world: &mut World, m: usize, task: &Task<Payload>, call: u64, end: Outcome) {
    let offset = task.at.offset.get();
    let lane = world.lane_of(&task.payload);
    let incarnation = world.members[m].incarnation;
    if let Some(running) = world.history.running.get(&lane) {
        let ended = running
            .iter()
            .find(|running| {
                running.offset == offset
                    && running.call == call
                    && running.incarnation == incarnation
            })
            .copied();
        if let Some(ended) = ended {
            world.history.ended(lane, ended);
        }
    }
    let transactional = world.scenario.transactional();
    // In transactions, outputs don't hold up the lane's next record.
    let is_over = match end {
        Outcome::Done | Outcome::Skipped => true,
        Outcome::Outputs(_) => transactional,
        _ => false,
    };
    if is_over {
        if !transactional {
            world.history.partitions[task.payload.partition]
                .finished
                .insert(offset);
        }
        if let Some(assignment) = world.members[m].current(task.at.slot, task.at.epoch) {
            assignment.finish(offset);
        }
    } else if let Some(assignment) = world.members[m].current(task.at.slot, task.at.epoch) {
        assignment.record_failure(offset);
    }
}

fn result(
    Task { at, payload }: Task<Payload>,
    end: Outcome,
    scenario: &Scenario,
) -> TaskResult<Payload> {
    let riders = scenario.core.riders;
    let verdict = match end {
        Outcome::Done if riders == RiderSource::State => {
            Verdict::DoneWith(Update::new(at.offset.get()))
        }
        Outcome::Done => Verdict::Done,
        Outcome::Outputs(bytes) if scenario.transactional() => Verdict::Staged {
            payload,
            update: (riders == RiderSource::State).then(|| Update::new(at.offset.get())),
            bytes,
        },
        Outcome::Outputs(bytes) => Verdict::Outputs {
            payload,
            update: (riders == RiderSource::State).then(|| Update::new(at.offset.get())),
            bytes,
        },
        Outcome::Skipped => Verdict::Skipped,
        Outcome::Failed(after) => Verdict::failed(payload, after),
        Outcome::GiveUp => Verdict::GiveUp { payload },
        Outcome::DeadLetter => Verdict::DeadLetter { payload },
        Outcome::Stop => Verdict::Stop {
            payload,
            reason: "requested by the handler".to_owned(),
        },
    };
    TaskResult::new(at, verdict)
}

/// Reclaims the records that a busy worker has not started.
pub(super) fn take_back(world: &mut World, m: usize, r: usize) -> Check {
    let now = world.now;
    let member = &mut world.members[m];
    let mut tasks = member.runners[r].take_back();
    let (route, worker) = (member.runners[r].route, member.runners[r].worker);
    let (Some(worker), false) = (worker, tasks.is_empty()) else {
        return Ok(());
    };
    for task in &tasks {
        member.on_record_returned(&task.at, true);
    }
    world.coverage.hit(Event::Reclaimed);
    world.members[m]
        .core
        .taken_back(route, worker, &mut tasks, now);
    execute_actions(world, m)
}

impl World {
    /// Removes the workers of pools that have exited and reported all their results.
    pub(super) fn drop_finished_runs(&mut self, m: usize) {
        self.members[m]
            .runners
            .retain(|runner| runner.worker.is_some() || !runner.is_over());
    }
}
