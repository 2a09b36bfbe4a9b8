//! Executes the core's actions.

use keyway_causal::CausalStop;
use keyway_core::{Action, CommitPlan, Work};

use crate::bits::BitSet;
use crate::invariants::{Check, ensure};
use crate::member::{OracleSnapshot, Request, Run};
use crate::world::World;

/// Executes all actions of a member's core, then checks whether its gate requested a stop.
pub(super) fn execute_actions(world: &mut World, m: usize) -> Check {
    while let Some(action) = world.members[m].core.next_action() {
        world.log(|_| format!("       {m}: {action:?}"));
        match action {
            Action::Dispatch(route, _, work) => {
                let (Work::Records(tasks) | Work::Batch(tasks)) = work;
                world.members[m].runs.push(Run {
                    route,
                    dispatched_at: world.steps,
                    queue: tasks.into(),
                    running: None,
                });
            }
            Action::Commit(plan) => accept_plan(world, m, *plan)?,
            Action::Transact(planned) => {
                let transaction = super::transactions::begin(world, m, planned.staged)?;
                world.members[m].transaction = Some(transaction);
                accept_plan(world, m, planned.plan)?;
            }
            Action::Stream(_) => unreachable!("no route is a stream"),
            Action::Send(sending) => super::outputs::send(world, m, sending)?,
            Action::Completed { at, .. } => super::outputs::leave_pipeline(world, m, &at)?,
            Action::Pause(slot) => world.members[m].slots[slot.index()].paused = true,
            Action::Resume(slot) => world.members[m].slots[slot.index()].paused = false,
            // The simulator's routes are pools whose handlers never give up on a record, so these actions never occur.
            other @ (Action::Reopen(..)
            | Action::TakeBack(..)
            | Action::Retire(..)
            | Action::StateLost(..)
            | Action::Skipped(..)
            | Action::OnHold { .. }
            | Action::Circuit(..)
            | Action::WriteDeadLetter(_)
            | Action::KeepAlive(_)
            | Action::BeginBarrier { .. }
            | Action::MergeTimedOut(_)
            | Action::Crash(_)
            | Action::Stop(_)) => return World::violation("commands", format!("{m}: {other:?}")),
        }
    }
    match world.members[m].core.gate_mut().take_stop() {
        None => Ok(()),
        Some(CausalStop::Undecodable { .. }) => {
            world.members[m].is_stopping = true;
            Ok(())
        }
        Some(stop) => World::violation("stop", format!("{m}: {stop}")),
    }
}

fn accept_plan(world: &mut World, m: usize, plan: CommitPlan) -> Check {
    let member = &mut world.members[m];
    ensure(member.request.is_none(), "plans", || {
        format!("member {m} has two commit plans in flight")
    })?;
    let complete = plan.partitions.iter().map(|part| {
        let assignment = member.slots[part.slot.index()].assignment.as_ref();
        assignment
            .map(|current| current.complete.clone())
            .unwrap_or_default()
    });
    // Omit records of partitions that the group consumes: those records are redelivered, or their own partition's
    // commit covers them.
    let consumed_partitions = world.broker.consumed_partitions;
    let mut learned = BitSet::default();
    let outside = member
        .dependencies
        .iter()
        .filter(|record| world.records[*record].chan >= consumed_partitions);
    outside.for_each(|record| learned.insert(record));
    let snapshot = OracleSnapshot {
        complete: complete.collect(),
        learned,
        is_lost: member.must_not_send && !member.core.gate().config().accept_lost_frontier,
    };
    member.request = Some(Request::Planned(plan, snapshot));
    Ok(())
}
