//! The steps of a commit: it is sent, stored or rejected, and acknowledged. Or the response is lost, and the commit may
//! be stored late.

use std::time::Duration;

use keyway_core::{CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer};
use keyway_offsets::HoleMap;
use keyway_rider::{CommitMap, Metadata, Rider, Rung};

use super::actions::execute_actions;
use super::{Step, membership, transactions};
use crate::broker::Committed;
use crate::coverage::Event;
use crate::invariants::{Check, Violation, base, fits, loss};
use crate::member::{Entry, Request};
use crate::rider;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (index, member) in world.members.iter().enumerate() {
        match &member.request {
            Some(Request::Planned(..)) => into.push((Step::SendCommit(index), 50)),
            Some(Request::Sent { .. }) if !member.membership.is_reachable() => {}
            Some(Request::Sent { .. }) => {
                into.push((Step::ApplyCommit(index), 50));
                if !world.faults_stopped {
                    into.push((
                        Step::LoseResponse(index),
                        world.scenario.rates.response_lost / 10,
                    ));
                }
            }
            Some(Request::Responded(..)) => into.push((Step::Respond(index), 50)),
            None => {}
        }
    }
    for index in 0..world.late_commits.len() {
        into.push((Step::StoreLate(index), 2));
    }
}

/// Encodes a prepared commit and sends it, omitting partitions that were revoked in the meantime.
pub(super) fn send(world: &mut World, index: usize) -> Check {
    let transactional = world.scenario.transactional();
    let member = &mut world.members[index];
    let Some(Request::Planned(plan, carried)) = member.request.take() else {
        return Ok(());
    };
    let format = plan.format;
    let mut entries = Vec::new();
    for partition in &plan.partitions {
        if member.current(partition.slot, partition.epoch).is_none() {
            if transactional {
                return transactions::not_sent(world, index, plan, carried);
            }
            continue;
        }
        let map = CommitMap::in_format(format, partition.progress.map(), &plan.limits);
        let offer = rider::offer(partition, &map, world.steps as u64);
        let text = map.with(&offer);
        if partition.rider_only && world.rng.chance(500) {
            world.coverage.hit(Event::RiderUnchanged);
            continue;
        }
        if let Some(offset) = rider::find_double_counted_offset(partition, &text) {
            return Err(Violation {
                invariant: "rider",
                detail: format!(
                    "{} counts {offset} in its rider state, but does not commit it as complete with {:?}",
                    partition.slot, text.rung
                ),
            });
        }
        match text.rung {
            Rung::MarkerAndMap | Rung::MarkerOnly => world.coverage.hit(Event::RiderDropped),
            rung if rung.has_rider() => world.coverage.hit(Event::RiderCommitted),
            _ => {}
        }
        let stripped = text.stripped;
        match transactional {
            true => fits::check_transaction_has_map(stripped)?,
            // A fallback to Java's format shrinks the capacity, as a lower limit does.
            false if format != world.scenario.map_format() => {}
            false => {
                fits::check_map_not_omitted(stripped, &plan.limits, &world.scenario.core.limits)?;
            }
        }
        entries.push(Entry {
            partition: member.partition_of(partition.slot),
            epoch: partition.epoch,
            offset: partition.progress.committed(),
            stripped,
            inner_chars: text.inner_chars,
            text: text.text,
            leader_epoch: partition.leader_epoch,
            commit_count: 0,
        });
    }
    let generation = member.generation;
    member.membership.sent_at = world.now;
    member.membership.sent.clone_from(&entries);
    member.request = Some(Request::Sent {
        plan,
        carried,
        entries,
        generation,
    });
    Ok(())
}

/// Lets the broker store or reject a request, and respond.
pub(super) fn apply(world: &mut World, index: usize) -> Check {
    let Some(Request::Sent {
        plan,
        carried,
        entries,
        generation,
    }) = world.members[index].request.take()
    else {
        return Ok(());
    };
    if world.scenario.transactional() {
        return transactions::apply(world, index, plan, carried, &entries, generation);
    }
    let mut results = Vec::new();
    for entry in &entries {
        let result = commit_result(world, index, entry, generation);
        if result == CommitAnswer::Stored {
            store(world, entry, false)?;
        }
        results.push((entry, result));
    }
    let stored = results
        .iter()
        .filter(|(_, result)| *result == CommitAnswer::Stored)
        .count();
    if stored > 0 && stored < results.len() {
        world.coverage.hit(Event::CommitPartial);
    }
    let finished = finished(&plan, |epoch| {
        results
            .iter()
            .find(|(entry, _)| entry.epoch == epoch)
            .map(|(entry, result)| (*result, Some(*entry)))
    });
    world.members[index].request = Some(Request::Responded(finished, carried));
    Ok(())
}

/// Returns the broker's result for one partition of a request.
pub(super) fn commit_result(
    world: &mut World,
    index: usize,
    entry: &Entry,
    generation: u64,
) -> CommitAnswer {
    let rates = world.scenario.rates;
    let (result, event) = if world.members[index].evicted {
        (CommitAnswer::MemberLost, Event::CommitMemberLost)
    } else if generation != world.broker.generation {
        (CommitAnswer::Superseded, Event::CommitSuperseded)
    } else if entry.text.encode_utf16().count() > world.scenario.broker_cap {
        (CommitAnswer::TooLarge, Event::CommitTooLarge)
    } else if !world.faults_stopped && world.rng.chance(rates.commit_denied) {
        (CommitAnswer::Denied, Event::CommitDenied)
    } else if !world.faults_stopped && world.rng.chance(rates.commit_retriable) {
        (CommitAnswer::Repeat, Event::CommitRetriable)
    } else {
        (CommitAnswer::Stored, Event::CommitStored)
    };
    world.coverage.hit(event);
    result
}

/// Builds the response to a commit. Partitions that were not sent count as superseded, or as unchanged if only their
/// rider was due.
pub(super) fn finished<'a>(
    plan: &CommitPlan,
    result_of: impl Fn(keyway_core::Epoch) -> Option<(CommitAnswer, Option<&'a Entry>)>,
) -> CommitFinished {
    let partitions = plan
        .partitions
        .iter()
        .map(|partition| {
            let (result, entry) = result_of(partition.epoch).unwrap_or(if partition.rider_only {
                (CommitAnswer::Unchanged, None)
            } else {
                (CommitAnswer::Superseded, None)
            });
            PartitionAnswer {
                slot: partition.slot,
                epoch: partition.epoch,
                answer: result,
                chars: entry.map_or(0, |entry| entry.text.chars().count()),
                inner_chars: entry.map_or(0, |entry| entry.inner_chars),
                stripped: entry.is_some_and(|entry| entry.stripped),
                takes: None,
            }
        })
        .collect();
    CommitFinished {
        plan: plan.id,
        partitions,
        took: Duration::from_millis(1),
    }
}

/// Drops a commit's response. The broker stores the commit now, later or never.
pub(super) fn lose_response(world: &mut World, index: usize) -> Check {
    let Some(Request::Sent {
        plan,
        carried,
        entries,
        generation,
    }) = world.members[index].request.take()
    else {
        return Ok(());
    };
    if world.scenario.transactional() {
        return transactions::resolve_unknown(world, index, plan, carried, &entries, generation);
    }
    match world.rng.below(3) {
        0 => {
            for entry in &entries {
                if commit_result(world, index, entry, generation) == CommitAnswer::Stored {
                    store(world, entry, false)?;
                }
            }
            world.coverage.hit(Event::ResponseLost);
        }
        1 => world.coverage.hit(Event::RequestLost),
        _ => world.delay_commit(generation, entries),
    }
    let finished = finished(&plan, |_| Some((CommitAnswer::Unknown, None)));
    world.members[index].request = Some(Request::Responded(finished, carried));
    Ok(())
}

pub(super) fn respond(world: &mut World, index: usize) -> Check {
    let now = world.now;
    let Some(Request::Responded(finished, carried)) = world.members[index].request.take() else {
        return Ok(());
    };
    world.log(|_| format!("       {index}: {finished:?}"));
    membership::acknowledged(world, index, &finished);
    if world.scenario.transactional() {
        return transactions::respond(world, index, &finished, carried);
    }
    world.members[index].core.commit_finished(&finished, now);
    execute_actions(world, index)
}

/// Stores a delayed commit, if at most one newer commit of the partition was stored since.
pub(super) fn store_late(world: &mut World, index: usize) -> Check {
    let late = world.late_commits.swap_remove(index);
    if late.generation != world.broker.generation {
        return Ok(());
    }
    for entry in &late.entries {
        let newer = world.broker.commit_count[entry.partition] - entry.commit_count;
        if newer < 2 && entry.text.chars().count() <= world.scenario.broker_cap {
            store(world, entry, true)?;
            let event = if newer == 0 {
                Event::StoredLate
            } else {
                Event::OverwroteNewer
            };
            world.coverage.hit(event);
        }
    }
    Ok(())
}

pub(super) fn store(world: &mut World, entry: &Entry, late: bool) -> Check {
    let partition = entry.partition;
    let map = read(world, entry.offset, &entry.text)?;
    world.log(|_| {
        format!(
            "       stored for partition {partition}: {map:?}{}",
            if late { " late" } else { "" }
        )
    });
    loss::check_stored_map(
        &mut world.history.partitions[partition],
        &world.broker.logs[partition],
        partition,
        &map,
    )?;
    if !late {
        if let Some(before) = &world.broker.committed[partition] {
            let before = read(world, before.offset, &before.text)?;
            base::check_keeps_progress(partition, &before, &map, entry.stripped)?;
        }
        world.broker.commit_count[partition] += 1;
    }
    world.commit_regressed[partition] = late || entry.stripped;
    world.broker.committed[partition] = Some(Committed {
        offset: entry.offset,
        text: entry.text.clone(),
        leader_epoch: entry.leader_epoch,
        at: world.now,
    });
    Ok(())
}

/// Reads a commit as the partition's next owner does.
pub(super) fn read(
    world: &World,
    offset: keyway_offsets::Offset,
    text: &str,
) -> Result<HoleMap, Violation> {
    match read_all(world, offset, text).map {
        Ok(decoded) => Ok(decoded.map),
        Err(error) => Err(Violation {
            invariant: "text",
            detail: format!("{text:?} at {offset} can't be decoded: {error}"),
        }),
    }
}

fn read_all(world: &World, offset: keyway_offsets::Offset, text: &str) -> Metadata {
    let window = world.scenario.core.limits.max_window;
    keyway_rider::read(offset, text.as_bytes(), window)
}

/// Returns the rider in a partition's commit.
pub(crate) fn committed_rider(world: &World, partition: usize) -> Rider {
    world.broker.committed[partition]
        .as_ref()
        .map_or(Rider::None, |committed| {
            read_all(world, committed.offset, &committed.text).rider
        })
}

/// Returns the committed map of a partition.
pub(crate) fn committed_map(world: &World, partition: usize) -> Result<Option<HoleMap>, Violation> {
    match &world.broker.committed[partition] {
        Some(committed) => read(world, committed.offset, &committed.text).map(Some),
        None => Ok(None),
    }
}
