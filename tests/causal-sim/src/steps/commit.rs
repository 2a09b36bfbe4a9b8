//! The steps of a commit: it is sent; stored in whole or in part, or rejected; and acknowledged. Or the response is
//! lost, and the commit may be stored late.

use std::time::Duration;

use keyway_core::{
    CommitAnswer, CommitFinished, CommitPlan, Epoch, PartitionAnswer, Speed, TransactionEnd,
};
use keyway_offsets::Offset;
use keyway_rider::{CommitMap, Offer, RiderBytes};

use super::actions::execute_actions;
use super::{Step, transactions};
use crate::broker::{Committed, Entry as LogEntry};
use crate::coverage::Event;
use crate::invariants::{Check, torn};
use crate::member::{Entry, Request, Sent};
use crate::world::World;

/// A rider length that never fits, which forces the offset metadata to omit the hole map.
const OVERSIZED_RIDER_BYTES: usize = 1 << 20;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    let weight = if world.faults_stopped {
        30
    } else {
        world.scenario.weights.commit
    };
    for (m, member) in world.members.iter().enumerate() {
        match &member.request {
            Some(Request::Planned(..)) => into.push((Step::SendCommit(m), weight)),
            Some(Request::Sent(_)) => {
                into.push((Step::ApplyCommit(m), weight));
                if !world.faults_stopped {
                    into.push((
                        Step::LoseResponse(m),
                        world.scenario.rates.response_lost / 25,
                    ));
                }
            }
            Some(Request::Responded(_)) => into.push((Step::Respond(m), weight)),
            None => {}
        }
    }
    for index in 0..world.late_commits.len() {
        into.push((Step::StoreLate(index), 3));
    }
}

/// Encodes a prepared commit and sends it, omitting partitions that were revoked in the meantime.
pub(super) fn send(world: &mut World, m: usize) -> Check {
    let strips = world.rng.chance(world.scenario.rates.omit_map);
    let Some(Request::Planned(plan, snapshot)) = world.members[m].request.take() else {
        return Ok(());
    };
    let mut entries = Vec::new();
    for (part, complete) in plan.partitions.iter().zip(snapshot.complete) {
        if world.members[m].current(part.slot, part.epoch).is_none() {
            continue;
        }
        let Some(shard) = &part.shard else {
            return World::violation(
                "shard",
                format!("member {m} commits {} without its causal state", part.slot),
            );
        };
        let rider_bytes = if strips {
            OVERSIZED_RIDER_BYTES
        } else {
            shard.len()
        };
        let map = CommitMap::new(part.progress.map(), &plan.limits).giving_way_to(rider_bytes);
        let rider =
            RiderBytes::new(shard.clone()).expect("the encoded causal state is a valid rider");
        let text = map.with(&Offer::Rider(rider));
        if text.stripped {
            world.coverage.hit(Event::MapStripped);
        }
        entries.push(Entry {
            slot: part.slot.index(),
            epoch: part.epoch,
            offset: part.progress.committed(),
            planned: part.progress.clipped(),
            text,
            complete,
            is_lost: snapshot.is_lost,
            commit_count: 0,
        });
    }
    let member = &mut world.members[m];
    member.request = Some(Request::Sent(Sent {
        plan,
        entries,
        learned: snapshot.learned,
        generation: member.generation,
    }));
    Ok(())
}

/// Lets the broker store or reject a request, and respond.
pub(super) fn apply(world: &mut World, m: usize) -> Check {
    let Some(Request::Sent(sent)) = world.members[m].request.take() else {
        return Ok(());
    };
    let results = store_request(world, m, &sent);
    let finished = finished(&sent.plan, |slot, epoch| {
        let at = sent
            .entries
            .iter()
            .position(|entry| (entry.slot, entry.epoch) == (slot, epoch))?;
        Some((results[at], Some(&sent.entries[at])))
    });
    world.members[m].request = Some(Request::Responded(finished));
    Ok(())
}

/// Stores all, part or none of the request, and returns the result for each partition.
fn store_request(world: &mut World, m: usize, sent: &Sent) -> Vec<CommitAnswer> {
    let is_old = sent.generation != world.broker.generation;
    let is_evicted = world.members[m].is_evicted;
    let rate = if world.faults_stopped {
        0
    } else {
        world.scenario.rates.commit_retriable
    };
    let all_rejected = world.rng.chance(rate / 2) || transactions::reject_output(world, m);
    // A transaction is atomic.
    let rate = if world.scenario.core.commit.transactional {
        0
    } else {
        rate
    };
    let mut results = Vec::new();
    for _ in &sent.entries {
        results.push(if is_evicted {
            CommitAnswer::MemberLost
        } else if is_old {
            world.coverage.hit(Event::Superseded);
            CommitAnswer::Superseded
        } else if all_rejected || world.rng.chance(rate) {
            CommitAnswer::Repeat
        } else {
            CommitAnswer::Stored
        });
    }
    let is_stored = |result: &CommitAnswer| *result == CommitAnswer::Stored;
    let stored = results.iter().filter(|result| is_stored(result)).count();
    for (entry, result) in sent.entries.iter().zip(&results) {
        match is_stored(result) {
            true => store(world, entry),
            false if stored > 0 => {
                world.awaiting_repair.insert(entry.slot);
            }
            false => {}
        }
    }
    if stored > 0 {
        transactions::store(world, m);
    }
    if stored == sent.plan.partitions.len() {
        world.learned.add_all(&sent.learned);
    } else if stored > 0 {
        world.coverage.hit(Event::PartialStore);
    } else if results.contains(&CommitAnswer::Repeat) {
        world.coverage.hit(Event::Rejected);
    }
    world.log(|_| format!("       {m}: {results:?}"));
    results
}

fn store(world: &mut World, entry: &Entry) {
    let p = entry.slot;
    let mut committed = Committed {
        offset: entry.offset,
        text: entry.text.text.clone(),
        complete: entry.complete.clone(),
        is_lost: entry.is_lost,
    };
    let map = committed.map(&world.scenario.core.limits);
    for (offset, at) in world.broker.channels[p].log.iter().enumerate() {
        let LogEntry::Record(record) = at else {
            continue;
        };
        if Offset::new(offset as i64).is_some_and(|at| map.is_complete(at)) {
            world.ever_committed.insert(*record);
            if world.scenario.core.commit.transactional
                && offset as i64 >= world.broker.start_offset[p]
            {
                committed.complete.insert(*record);
            }
        } else if entry
            .planned
            .is_complete(Offset::new(offset as i64).expect("a valid log offset"))
        {
            world.shed.insert(*record);
        }
    }
    world.awaiting_repair.remove(&p);
    world.broker.commit_count[p] += 1;
    world.log(|_| format!("       stored for partition {p}: {map:?}"));
    world.broker.committed[p] = Some(committed);
}

/// Builds the response to a commit. Partitions that were not sent count as superseded.
fn finished<'a>(
    plan: &CommitPlan,
    result_of: impl Fn(usize, Epoch) -> Option<(CommitAnswer, Option<&'a Entry>)>,
) -> CommitFinished {
    let parts = plan.partitions.iter().map(|part| {
        let result = result_of(part.slot.index(), part.epoch);
        let (result, entry) = result.unwrap_or((CommitAnswer::Superseded, None));
        PartitionAnswer {
            slot: part.slot,
            epoch: part.epoch,
            answer: result,
            chars: entry.map_or(0, |entry| entry.text.text.len()),
            inner_chars: entry.map_or(0, |entry| entry.text.inner_chars),
            stripped: entry.is_some_and(|entry| entry.text.stripped),
            takes: None,
        }
    });
    CommitFinished {
        plan: plan.id,
        partitions: parts.collect(),
        took: Duration::from_millis(1),
    }
}

/// Drops a commit's response. The broker stores the commit now, later or never.
pub(super) fn lose_response(world: &mut World, m: usize) -> Check {
    let Some(Request::Sent(mut sent)) = world.members[m].request.take() else {
        return Ok(());
    };
    world.coverage.hit(Event::ResponseLost);
    let finished = finished(&sent.plan, |_, _| Some((CommitAnswer::Unknown, None)));
    match world.rng.below(3) {
        0 => {
            store_request(world, m, &sent);
        }
        1 => {}
        _ => {
            for entry in &mut sent.entries {
                entry.commit_count = world.broker.commit_count[entry.slot];
            }
            world.late_commits.push((m, sent));
        }
    }
    world.members[m].request = Some(Request::Responded(finished));
    Ok(())
}

pub(super) fn respond(world: &mut World, m: usize) -> Check {
    let now = world.now;
    let Some(Request::Responded(finished)) = world.members[m].request.take() else {
        return Ok(());
    };
    let is_torn = torn::is_torn(&mut world.members[m], &finished);
    match world.members[m].transaction.take() {
        Some(transaction) => {
            transactions::roll_back(world, m, &transaction);
            let mut end = TransactionEnd {
                finished,
                staged: transaction.staged,
                speed: Speed::Usual,
            };
            world.members[m].core.transaction_ended(&mut end, now);
        }
        None => world.members[m].core.commit_finished(&finished, now),
    }
    execute_actions(world, m)?;
    if !is_torn {
        return Ok(());
    }
    torn::check_rest_is_resent(m, &world.members[m])
}

/// Stores a delayed commit, if at most one newer commit of the partition was stored since, and its sender is running
/// and still owns the partition.
pub(super) fn store_late(world: &mut World, index: usize) -> Check {
    let (m, sent) = world.late_commits.swap_remove(index);
    if sent.generation != world.broker.generation
        || !world.members[m].is_up
        || world.members[m].is_evicted
    {
        return Ok(());
    }
    for entry in &sent.entries {
        let newer = world.broker.commit_count[entry.slot] - entry.commit_count;
        let slot = keyway_core::PartitionSlot(entry.slot as u32);
        let is_owner = world.members[m].current(slot, entry.epoch).is_some();
        if newer < 2 && is_owner {
            store(world, entry);
            world.awaiting_repair.insert(entry.slot);
            world.coverage.hit(Event::StoredLate);
        }
    }
    Ok(())
}
