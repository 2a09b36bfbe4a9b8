//! Executes the core's actions and checks each of them.

use keyway_core::{
    Action, CircuitState, CommitPlan, RouteId, Shape, StopCause, Task, Work, WorkerIndex,
};

use crate::coverage::Event;
use crate::invariants::{
    Check, base, dispatch, ensure, exactly_once, merge, plans, sequence, snapshot,
};
use crate::member::{Request, StagedByPartition};
use crate::record::{Lane, Payload};
use crate::sequence::Sequencing;
use crate::world::World;

/// Executes all actions of a member's core.
pub(super) fn execute_actions(world: &mut World, index: usize) -> Check {
    let (mut stops, mut has_merge_timeout) = (false, false);
    let mut taken_back = Vec::new();
    while let Some(action) = world.members[index].next_action() {
        world.log(|_| format!("       {index}: {action:?}"));
        match action {
            Action::Dispatch(route, worker, work) => dispatch(world, index, route, worker, work)?,
            Action::Reopen(route, worker, lane) => {
                let member = &mut world.members[index];
                let r = member.runner(route, worker);
                let runner = &mut member.runners[r];
                runner.queue.reopen(lane);
                runner.on_reopen_queued();
            }
            Action::Circuit(route, state) => {
                world.members[index].circuits[route.index()] = state;
                if state == CircuitState::Closed {
                    world.coverage.hit(Event::CircuitClosed);
                }
            }
            Action::TakeBack(route, worker) => taken_back.push((route, worker)),
            Action::Retire(route, worker) => retire(world, index, route, worker)?,
            Action::Commit(plan) => accept_plan(world, index, *plan, Vec::new())?,
            Action::Transact(it) => accept_plan(world, index, it.plan, it.staged)?,
            Action::KeepAlive(keep_alive) => {
                super::membership::send_keep_alive(world, index, keep_alive)?;
            }
            Action::MergeTimedOut(_) => has_merge_timeout = true,
            Action::Stop(StopCause::CommitTooLarge { .. }) => {
                raise_metadata_limit(world, index)?;
                stops = true;
            }
            Action::Pause(slot) => {
                let partition = world.members[index].partition_of(slot);
                let paused = &mut world.members[index].partitions[partition].paused;
                ensure(!std::mem::replace(paused, true), "buffers", || {
                    format!("{slot} is paused twice")
                })?;
                world.coverage.hit(Event::Paused);
            }
            Action::Resume(slot) => {
                let partition = world.members[index].partition_of(slot);
                let paused = &mut world.members[index].partitions[partition].paused;
                ensure(std::mem::replace(paused, false), "buffers", || {
                    format!("{slot} is resumed twice")
                })?;
                world.coverage.hit(Event::Resumed);
            }
            Action::OnHold { .. } | Action::Completed { .. } => {}
            Action::Skipped(at, payload) => {
                ensure(payload.offset == at.offset.get(), "dispatch", || {
                    format!("{at:?} is skipped with the payload of another record")
                })?;
                world.coverage.hit(Event::SkippedAfterRetries);
            }
            Action::Stream(_) => unreachable!("no route is a stream"),
            Action::Send(sending) => super::outputs::on_request(world, index, sending)?,
            Action::WriteDeadLetter(letter) => {
                super::dead_letters::on_request(world, index, letter)?;
            }
            Action::Stop(_) => {
                world.coverage.hit(Event::StopRequested);
                stops = true;
            }
            // The rider state accepts every update, no member has a ledger, and no merge has upstream stages.
            other @ (Action::StateLost(..) | Action::Crash(_) | Action::BeginBarrier { .. }) => {
                return ensure(false, "commands", || format!("{other:?} is unexpected"));
            }
        }
    }
    if has_merge_timeout {
        world.coverage.hit(Event::MergeTimedOut);
    }
    world.members[index].staff_pools();
    for (route, worker) in taken_back {
        if let Shape::Pool { .. } = world.scenario.core.routes[route.index()].shape {
            super::pool::recall(world, index, route)?;
            continue;
        }
        let r = world.members[index].runner(route, worker);
        if world.members[index].runners[r].running.is_some() {
            world.coverage.hit(Event::RetiredLate);
        }
        super::work::take_back(world, index, r)?;
    }
    if stops {
        super::group::begin_stop(world, index);
    }
    Ok(())
}

/// An operator raises the broker's limit, as the error of a commit overflow says.
fn raise_metadata_limit(world: &mut World, index: usize) -> Check {
    world.coverage.hit(Event::CommitOverflowed);
    let limit = world.scenario.core.limits.cap_chars;
    world.scenario.broker_cap = limit;
    let is_lowered = world.members[index].core.status().limits.cap_chars < limit;
    ensure(is_lowered, "liveness", || {
        "a member gives up on a commit under the limit that back-pressure has kept".to_owned()
    })
}

/// Stops a worker's thread. If the worker is needed again, it gets a new thread.
fn retire(world: &mut World, index: usize, route: RouteId, worker: WorkerIndex) -> Check {
    world.coverage.hit(Event::Retired);
    let member = &mut world.members[index];
    let r = member.runner(route, worker);
    let runner = member.runners.remove(r);
    ensure(runner.is_empty(), "dispatch", || {
        format!("{worker:?} is retired while it has records")
    })
}

fn accept_plan(
    world: &mut World,
    index: usize,
    plan: CommitPlan,
    carried: StagedByPartition,
) -> Check {
    plans::check_new_commit(&world.members[index], &plan)?;
    let transactional = world.scenario.transactional();
    for (at, partition) in plan.partitions.iter().enumerate() {
        let staged = carried.get(at).map_or(&[][..], |staged| &staged[..]);
        super::transactions::stage_dead_letters(world, index, staged);
        let covered = staged.iter().map(|staged| staged.at.offset.get()).collect();
        let slot = partition.slot;
        let log = &world.broker.logs[world.members[index].partition_of(slot)];
        if partition.progress.map().span() >= world.scenario.core.limits.max_window {
            world.coverage.hit(Event::WindowFull);
        }
        if let Some(assignment) = world.members[index].assignment(slot) {
            exactly_once::is_staged(assignment, &covered)?;
            snapshot::is_consistent(assignment, log, partition, &covered)?;
            if covered.len() < assignment.staged.len() {
                world.coverage.hit(Event::CoveredInPart);
            }
            // After an aborted transaction, the next transaction may cover fewer records, so its offset may be lower.
            if !transactional {
                base::check_base_never_decreases(assignment, partition)?;
            }
            assignment.planned_base = Some(partition.progress.committed());
        }
    }
    world.members[index].request = Some(Request::Planned(plan, carried));
    Ok(())
}

fn dispatch(
    world: &mut World,
    index: usize,
    route: RouteId,
    worker: Option<WorkerIndex>,
    work: Work<Payload>,
) -> Check {
    let (tasks, is_batch) = match &work {
        Work::Records(tasks) => (tasks, false),
        Work::Batch(tasks) => (tasks, true),
    };
    for task in tasks {
        world.members[index].partitions[task.payload.partition].restore_attempts(task.at);
        dispatch::check_task(&world.members[index], task, world.now)?;
        if let Some(worker) = worker {
            dispatch_in_sequence(world, index, task, worker)?;
        }
        let member = &mut world.members[index];
        member.in_flight += 1;
        member.membership.on_dispatch(&task.at);
        if task.at.attempt == 1
            && let Some(left) = &mut member.starts_left
        {
            *left -= 1;
        }
        if let Some(assignment) = member.current(task.at.slot, task.at.epoch) {
            assignment.in_flight.insert(task.at.offset.get());
            if assignment.behind_rollback.remove(&task.at.offset.get()) {
                let retry = assignment.retries.entry(task.at.offset.get());
                retry.and_modify(|(_, due)| *due = world.now);
            }
        }
    }
    let lanes: Vec<Lane> = tasks
        .iter()
        .map(|task| world.lane_of(&task.payload))
        .collect();
    if let (true, Some(config)) = (is_batch, &world.scenario.core.routes[route.index()].batch) {
        dispatch::check_batch(tasks, &lanes, config)?;
    }
    dispatch::breaker_not_open(&world.members[index], route, world.now)?;
    let member = &mut world.members[index];
    let spent = match worker {
        Some(worker) => {
            dispatch::within_concurrency(member, route, worker)?;
            let r = member.runner(route, worker);
            let runner = &mut member.runners[r];
            runner.queued += if is_batch { 1 } else { work.len() };
            if runner.queued > 2 {
                world.coverage.hit(Event::DeepQueue);
            }
            runner.queue.push(work)
        }
        None => {
            if !is_batch
                && dispatch::count_runs(&lanes)? > member.concurrency[route.index()] as usize
            {
                world.coverage.hit(Event::LookedAhead);
            }
            member.pools[route.index()].queue.push(work)
        }
    };
    if let Some(spent) = spent {
        member.core.recycle(spent);
    }
    Ok(())
}

fn dispatch_in_sequence(
    world: &mut World,
    index: usize,
    task: &Task<Payload>,
    worker: WorkerIndex,
) -> Check {
    let member = &mut world.members[index];
    match world.scenario.sequencing {
        Sequencing::None => return Ok(()),
        Sequencing::Partition => sequence::check_worker(
            &member.partitions[task.payload.partition].assignment,
            worker,
        )?,
        Sequencing::Merge { idle_wait } => {
            world.coverage.hit(Event::Merged);
            let inputs = member
                .partitions
                .iter()
                .filter_map(|input| input.assignment.as_ref());
            sequence::check_worker(inputs, worker)?;
            merge::check_dispatch(member, &task.payload, idle_wait, world.now)?;
        }
    }
    if let Some(assignment) = member.current(task.at.slot, task.at.epoch) {
        if assignment.waiting().next() < Some(task.payload.offset) {
            world.coverage.hit(Event::BlockedLanePassed);
        }
        assignment.record_sequential_dispatch(task.payload.offset, worker);
    }
    Ok(())
}
