//! The steps of transactions. A transaction is atomic, and its result is never ambiguous.

use keyway_core::{
    Carried, CommitAnswer, CommitFinished, CommitPlan, Speed, Staged, TransactionEnd,
};
use keyway_offsets::{HoleMap, Offset};

use super::actions::execute_actions;
use super::commit::{commit_result, committed_map, finished, read, store};
use super::outputs::{revoke_permit, schedule_retry};
use super::reports::give_up;
use crate::coverage::Event;
use crate::invariants::{Check, exactly_once};
use crate::member::{Entry, Request, StagedByPartition};
use crate::record::Payload;
use crate::world::World;

/// Fails a prepared transaction without sending it, because one of its partitions was revoked in the meantime.
pub(super) fn not_sent(
    world: &mut World,
    m: usize,
    plan: CommitPlan,
    carried: StagedByPartition,
) -> Check {
    let results = finished(&plan, |_| Some((CommitAnswer::Repeat, None)));
    world.members[m].request = Some(Request::Responded(results, carried));
    Ok(())
}

/// Lets the broker commit or abort the transaction.
pub(super) fn apply(
    world: &mut World,
    m: usize,
    plan: CommitPlan,
    mut carried: StagedByPartition,
    entries: &[Entry],
    generation: u64,
) -> Check {
    reject_random_writes(world, &mut carried);
    let results = commit_or_abort(world, m, &plan, &carried, entries, generation)?;
    let is_stored = results.contains(&CommitAnswer::Stored);
    world.coverage.hit(if is_stored {
        Event::TransactionCommitted
    } else {
        Event::TransactionAborted
    });
    set_response(world, m, &plan, carried, entries, &results);
    Ok(())
}

/// Resolves a transaction whose response was lost, by looking up its outcome under the same transactional id.
pub(super) fn resolve_unknown(
    world: &mut World,
    m: usize,
    plan: CommitPlan,
    carried: StagedByPartition,
    entries: &[Entry],
    generation: u64,
) -> Check {
    let mut results = vec![CommitAnswer::Repeat; entries.len()];
    if world.rng.chance(500) {
        results = commit_or_abort(world, m, &plan, &carried, entries, generation)?;
    }
    let is_stored = results.contains(&CommitAnswer::Stored);
    // The lookup gives no error code, only that the transaction was not committed.
    if !is_stored {
        results.fill(CommitAnswer::Repeat);
    }
    world.coverage.hit(if is_stored {
        Event::TransactionFoundCommitted
    } else {
        Event::TransactionFoundAborted
    });
    set_response(world, m, &plan, carried, entries, &results);
    Ok(())
}

/// Decides whether the in-flight transaction of a crashed member was committed.
pub(super) fn resolve_after_crash(world: &mut World, m: usize, request: Option<Request>) -> Check {
    let Some(Request::Sent {
        plan,
        carried,
        entries,
        generation,
    }) = request
    else {
        return Ok(());
    };
    if world.rng.chance(500) {
        commit_or_abort(world, m, &plan, &carried, &entries, generation)?;
    }
    Ok(())
}

/// Rejects some of the outputs and dead letters at random.
fn reject_random_writes(world: &mut World, carried: &mut StagedByPartition) {
    if world.faults_stopped {
        return;
    }
    let rates = world.scenario.rates;
    for staged in carried.iter_mut().flatten() {
        let (rate, event) = match staged.carried {
            Carried::Nothing => continue,
            Carried::Outputs(_) => (rates.send_fails, Event::OutputsRejected),
            Carried::Letter { .. } => (rates.dead_letter_fails, Event::DeadLetterRejected),
        };
        if world.rng.chance(rate / 4) {
            staged.refused = true;
            world.coverage.hit(event);
        }
    }
}

/// Commits the whole transaction or none of it, and returns the result for each partition.
fn commit_or_abort(
    world: &mut World,
    m: usize,
    plan: &CommitPlan,
    carried: &StagedByPartition,
    entries: &[Entry],
    generation: u64,
) -> Result<Vec<CommitAnswer>, crate::invariants::Violation> {
    let mut results: Vec<CommitAnswer> = entries
        .iter()
        .map(|entry| commit_result(world, m, entry, generation))
        .collect();
    let is_rejected = carried.iter().flatten().any(|staged| staged.refused);
    let stored = |result: &CommitAnswer| *result == CommitAnswer::Stored;
    if is_rejected || !results.iter().all(stored) {
        for result in results.iter_mut().filter(|result| stored(result)) {
            *result = CommitAnswer::Repeat;
        }
        return Ok(results);
    }
    for entry in entries {
        let part = plan
            .partitions
            .iter()
            .position(|part| part.epoch == entry.epoch);
        let staged = part.map_or(&[][..], |part| &carried[part][..]);
        commit(world, entry, staged)?;
    }
    Ok(results)
}

fn commit(world: &mut World, entry: &Entry, staged: &[Staged<Payload>]) -> Check {
    let partition = entry.partition;
    let after = read(world, entry.offset, &entry.text)?;
    let start_offset = Offset::new(world.history.partitions[partition].start_offset);
    let before = committed_map(world, partition)?
        .or(start_offset.map(HoleMap::caught_up))
        .unwrap_or_else(|| HoleMap::caught_up(Offset::ZERO));
    let log = &world.broker.logs[partition];
    exactly_once::check_map_matches_records(log, partition, &before, &after, staged)?;
    for staged in staged {
        let offset = staged.at.offset.get();
        world.history.partitions[partition].finished.insert(offset);
        if let Carried::Outputs(payload) = &staged.carried {
            let lane = world.lane_of(payload);
            exactly_once::record_written_outputs(&mut world.history, lane, partition, offset)?;
        }
    }
    store(world, entry, false)
}

fn set_response(
    world: &mut World,
    m: usize,
    plan: &CommitPlan,
    carried: StagedByPartition,
    entries: &[Entry],
    results: &[CommitAnswer],
) {
    let finished = finished(plan, |epoch| {
        entries
            .iter()
            .zip(results)
            .find(|(entry, _)| entry.epoch == epoch)
            .map(|(entry, result)| (*result, Some(entry)))
    });
    world.members[m].request = Some(Request::Responded(finished, carried));
}

/// Reports the transaction's result to the core.
pub(super) fn respond(
    world: &mut World,
    m: usize,
    finished: &CommitFinished,
    carried: StagedByPartition,
) -> Check {
    let now = world.now;
    for (result, staged) in finished.partitions.iter().zip(&carried) {
        for staged in staged {
            apply_result_to_model(world, m, staged, result.answer);
        }
    }
    let member = &mut world.members[m];
    let mut end = TransactionEnd {
        finished: finished.clone(),
        staged: carried,
        speed: Speed::Usual,
    };
    member.core.transaction_ended(&mut end, now);
    execute_actions(world, m)
}

/// Applies a transaction's result to one record of the reference model.
fn apply_result_to_model(
    world: &mut World,
    m: usize,
    staged: &Staged<Payload>,
    result: CommitAnswer,
) {
    let (at, offset) = (staged.at, staged.at.offset.get());
    let partition = world.members[m].partition_of(at.slot);
    let route = world.scenario.route(partition);
    let policy = world.scenario.core.routes[route.index()].retry;
    let now = world.now;
    let past = &mut world.history.partitions[partition];
    let member = &mut world.members[m];
    let Some(assignment) = member.current(at.slot, at.epoch) else {
        world.coverage.hit(Event::TransactionLate);
        return;
    };
    if result == CommitAnswer::Stored {
        if let Some(done) = assignment.staged.remove(&offset)
            && done.updates
        {
            assignment.rider_state.add(offset);
        }
        return;
    }
    if !staged.refused {
        return;
    }
    assignment.reopen(offset);
    // The lane stays closed until its in-flight records have returned, even if this one is given up at once.
    assignment.record_failure(offset);
    match staged.carried {
        Carried::Nothing => {}
        Carried::Letter { .. } => {
            assignment.maybe_staged_dead_letters.insert(offset);
        }
        Carried::Outputs(_) => {
            let due = if policy.is_last(at.attempt) {
                give_up(policy.exhausted, offset, assignment, past, true)
            } else {
                now.after(policy.delay(&at))
            };
            schedule_retry(assignment, offset, due);
            revoke_permit(member, &at);
        }
    }
}

/// Stages the records whose dead letters are in a transaction.
pub(super) fn stage_dead_letters(world: &mut World, m: usize, staged: &[Staged<Payload>]) {
    for staged in staged {
        let offset = staged.at.offset.get();
        if let Some(assignment) = world.members[m].current(staged.at.slot, staged.at.epoch)
            && assignment.maybe_staged_dead_letters.remove(&offset)
        {
            assignment.stage(offset, false, 0);
        }
    }
}

/// Updates the model for rejected dead letters that the core has staged again. Only the core's hole map reveals the
/// restaging.
pub(crate) fn sync_staged_dead_letters(world: &mut World) {
    for member in &mut world.members {
        let waits = |slot: &crate::member::Partition| {
            let assignment = slot.assignment.as_ref();
            assignment.is_some_and(|assignment| !assignment.maybe_staged_dead_letters.is_empty())
        };
        if !member.is_up() || !member.partitions.iter().any(waits) {
            continue;
        }
        for status in member.core.status().partitions {
            let Some(assignment) = member.assignment(status.slot) else {
                continue;
            };
            for offset in std::mem::take(&mut assignment.maybe_staged_dead_letters) {
                if Offset::new(offset).is_some_and(|at| status.map.is_complete(at)) {
                    assignment.stage(offset, false, 0);
                } else {
                    assignment.maybe_staged_dead_letters.insert(offset);
                }
            }
        }
    }
}
