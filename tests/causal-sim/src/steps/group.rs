//! The steps of the group: assignments, revokes, lost partitions, crashes, restarts and operator actions.

use keyway_core::{CommitReason, Mutant, PartitionSlot, Restored, mutated};
use keyway_offsets::{HoleMap, Offset};
use keyway_rider::{CommitMap, Offer};

use super::actions::execute_actions;
use super::{Step, key_histories};
use crate::bits::BitSet;
use crate::coverage::Event;
use crate::invariants::{Check, join, memory};
use crate::member::{Assignment, Member, Request};
use crate::world::World;

/// The maximum number of commits that a revoke waits for.
const MAX_FINAL_COMMITS: u32 = 4;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    let is_repairing = !world.awaiting_repair.is_empty();
    let fault = |weight: u32| {
        if world.faults_stopped || is_repairing {
            0
        } else {
            weight
        }
    };
    let weights = &world.scenario.weights;
    for (p, owner) in world.broker.owner.iter().enumerate() {
        if owner.is_none() && !is_repairing && !assignable_members(world).is_empty() {
            into.push((Step::Assign(p), 30));
        }
        if world.broker.committed[p].is_some() {
            into.push((Step::LoseShard(p), fault(weights.lose_shard)));
        }
    }
    let is_blocked = world
        .members
        .iter()
        .any(|member| member.is_up && member.send_was_blocked);
    if is_blocked && !is_repairing {
        into.push((Step::AcceptLoss, 3));
    }
    for (m, member) in world.members.iter().enumerate() {
        if !member.is_up {
            into.push((Step::Restart(m), 20));
            continue;
        }
        if is_repairing {
            continue;
        }
        into.push((Step::Crash(m), fault(weights.crash)));
        if member.is_stopping {
            into.push((Step::StopOnError(m), 20));
        }
        if member.is_evicted {
            into.push((Step::DetectEviction(m), 10));
            continue;
        }
        if member.has_assignments() {
            into.push((Step::Evict(m), fault(weights.evict)));
        }
        let is_revoking = member.slots.iter().any(|slot| slot.revoke_tries.is_some());
        for (p, slot) in member.slots.iter().enumerate() {
            match slot.revoke_tries {
                Some(_) if can_advance_revoke(member, p) => {
                    into.push((Step::AdvanceRevoke(m, p), 20));
                }
                // Partitions are revoked one at a time.
                None if slot.assignment.is_some() && !is_revoking => {
                    into.push((Step::Revoke(m, p), fault(weights.revoke)));
                }
                _ => {}
            }
        }
    }
}

fn assignable_members(world: &World) -> Vec<usize> {
    let fits = |member: &Member| member.is_up && !member.is_evicted && !member.is_stopping;
    (0..world.members.len())
        .filter(|m| fits(&world.members[*m]))
        .collect()
}

pub(super) fn assign(world: &mut World, p: usize) -> Check {
    let assignable_members = assignable_members(world);
    let m = world.rng.pick(&assignable_members);
    next_generation(world);
    world.broker.owner[p] = Some(m);
    if world.last_owner[p].replace(m).is_some_and(|last| last != m) {
        world.coverage.hit(Event::Moved);
    }
    read_group(world, m)?;
    restore(world, m, p);
    execute_actions(world, m)
}

/// Reads the commits of the whole group into the member's gate, like the engine's `apply_group_metadata`.
fn read_group(world: &mut World, m: usize) -> Check {
    let limits = &world.scenario.core.limits;
    let group = world.broker.group(limits);
    join::check(world, &group)?;
    let gate = world.members[m].core.gate_mut();
    for (name, id, partitions) in &world.broker.topics {
        gate.add_topic(name, *id, *partitions);
    }
    gate.read_commits(&group);
    let consumed = &world.broker.channels[..world.broker.consumed_partitions];
    for (p, partition) in consumed.iter().enumerate() {
        gate.bind(PartitionSlot(p as u32), partition.channel);
    }
    let mut committed = world.broker.committed.iter().flatten();
    world.members[m].must_not_send = committed.any(|committed| committed.is_lost);
    memory::on_assignment(world, m);
    Ok(())
}

/// Assigns a partition to the member and restores it from its commit.
fn restore(world: &mut World, m: usize, p: usize) {
    let limits = world.scenario.core.limits;
    let slot = PartitionSlot(p as u32);
    let start_offset = Offset::new(world.broker.start_offset[p]).expect("a valid log offset");
    let committed = world.broker.committed[p].as_ref();
    let start = committed.map_or(start_offset, |committed| committed.offset);
    let map = committed.map(|committed| committed.map(&limits));
    let restored = Restored {
        committed: committed.map(|committed| committed.offset),
        start,
        progress: map.clone().map(Into::into),
        leader_epoch: None,
        rider: committed.map_or(keyway_rider::Rider::None, |committed| {
            committed.rider(&limits)
        }),
    };
    let complete = committed.map(|committed| committed.complete.clone());
    let complete = complete.unwrap_or_default();
    key_histories::inherit(world, m, &complete);
    let now = world.now;
    let member = &mut world.members[m];
    let epoch = member.core.assigned(slot, &restored, None, None, now);
    let state = &mut member.slots[p];
    state.assignment = Some(Assignment {
        epoch,
        start: start.get(),
        map: map.unwrap_or_else(|| HoleMap::caught_up(start)),
        done: std::collections::BTreeSet::new(),
        rejected_at: std::collections::BTreeMap::new(),
        complete,
    });
    state.position = start.get();
    state.reported = start.get();
    state.paused = false;
    state.revoke_tries = None;
}

pub(super) fn revoke(world: &mut World, m: usize, p: usize) -> Check {
    let member = &mut world.members[m];
    member.core.revoking(PartitionSlot(p as u32));
    member.slots[p].revoke_tries = Some(0);
    execute_actions(world, m)
}

/// Returns true if a revoke can take another step.
fn can_advance_revoke(member: &Member, p: usize) -> bool {
    let slot = PartitionSlot(p as u32);
    let is_clean = member.core.is_quiet(slot) && member.core.is_clean(slot);
    // A commit request that is in flight must not be overtaken.
    let is_sent = matches!(member.request, Some(Request::Sent(_)));
    is_clean || !is_sent
}

/// Takes one step of a revoke: commits, or releases the partition once everything is committed or the wait has timed
/// out.
pub(super) fn advance_revoke(world: &mut World, m: usize, p: usize) -> Check {
    let slot = PartitionSlot(p as u32);
    let now = world.now;
    let member = &mut world.members[m];
    let is_clean = member.core.is_quiet(slot) && member.core.is_clean(slot);
    let tries = member.slots[p].revoke_tries.unwrap_or_default();
    if !is_clean && tries < MAX_FINAL_COMMITS {
        member.slots[p].revoke_tries = Some(tries + 1);
        if member.core.is_quiet(slot) {
            member
                .core
                .commit_now(CommitReason::Revoke, Some(&[slot]), now);
        }
        return execute_actions(world, m);
    }
    // As in the engine, only complete records that are not committed count.
    let is_clean = member.core.is_clean(slot);
    member.core.revoked(slot);
    member.slots[p] = crate::member::Slot::default();
    world.broker.owner[p] = None;
    if is_clean {
        world.coverage.hit(Event::RevokedClean);
        return execute_actions(world, m);
    }
    world.coverage.hit(Event::RevokedDirty);
    restore_remaining(world, m)?;
    execute_actions(world, m)
}

/// Restores the member's other partitions from their commits, after a partition was revoked without its final commit.
fn restore_remaining(world: &mut World, m: usize) -> Check {
    if mutated(Mutant::NoDemotion) {
        return Ok(());
    }
    let slots = world.members[m].slots.iter().enumerate();
    let stay = slots.filter(|(_, slot)| slot.assignment.is_some() && slot.revoke_tries.is_none());
    let stay: Vec<usize> = stay.map(|(p, _)| p).collect();
    if stay.is_empty() {
        return Ok(());
    }
    world.coverage.hit(Event::RemainingRestored);
    read_group(world, m)?;
    for p in stay {
        restore(world, m, p);
    }
    Ok(())
}

pub(super) fn evict(world: &mut World, m: usize) -> Check {
    world.members[m].is_evicted = true;
    world.coverage.hit(Event::Evicted);
    unassign_all(world, m);
    Ok(())
}

/// Ends a rebalance: all members get the new generation.
fn next_generation(world: &mut World) {
    world.broker.generation += 1;
    for member in world.members.iter_mut().filter(|member| !member.is_evicted) {
        member.generation = world.broker.generation;
    }
}

/// Unassigns the member's partitions at the coordinator.
fn unassign_all(world: &mut World, m: usize) {
    next_generation(world);
    for owner in &mut world.broker.owner {
        if *owner == Some(m) {
            *owner = None;
        }
    }
}

pub(super) fn detect_eviction(world: &mut World, m: usize) -> Check {
    let member = &mut world.members[m];
    for p in 0..member.slots.len() {
        if member.slots[p].assignment.is_some() {
            member.core.revoked(PartitionSlot(p as u32));
            member.slots[p] = crate::member::Slot::default();
        }
    }
    member.is_evicted = false;
    member.generation = world.broker.generation;
    execute_actions(world, m)
}

pub(super) fn crash(world: &mut World, m: usize) -> Check {
    world.collect_counters(m);
    world.coverage.hit(Event::Crashed);
    let is_dirty = |member: &Member| !member.core.is_all_committed();
    if is_dirty(&world.members[m]) {
        world.coverage.hit(Event::CrashedDirty);
    }
    let consumed_partitions = world.broker.consumed_partitions;
    let down = Member::start(&world.scenario, consumed_partitions, world.config.clone());
    world.members[m] = Member {
        is_up: false,
        ..down
    };
    unassign_all(world, m);
    Ok(())
}

pub(super) fn restart(world: &mut World, m: usize) -> Check {
    let consumed_partitions = world.broker.consumed_partitions;
    world.members[m] = Member::start(&world.scenario, consumed_partitions, world.config.clone());
    world.members[m].generation = world.broker.generation;
    Ok(())
}

/// Overwrites commits without their causal state, like a tool that commits plain offsets: either for one partition
/// while the group runs, or for all partitions while the group is stopped.
pub(super) fn lose_shard(world: &mut World, p: usize) -> Check {
    world.coverage.hit(Event::ShardLost);
    world.shard_was_removed = true;
    if world.rng.chance(500) {
        let keeps_map = world.rng.chance(500);
        remove_shard(world, p, keeps_map);
        return Ok(());
    }
    for m in 0..world.members.len() {
        if world.members[m].is_up {
            crash(world, m)?;
        }
    }
    for p in 0..world.broker.consumed_partitions {
        remove_shard(world, p, true);
    }
    Ok(())
}

fn remove_shard(world: &mut World, p: usize, keeps_map: bool) {
    let limits = &world.scenario.core.limits;
    let Some(committed) = &mut world.broker.committed[p] else {
        return;
    };
    let map = committed.map(limits);
    let text = CommitMap::new(&map, limits).with(&Offer::Nothing).text;
    committed.text = if keeps_map { text } else { String::new() };
    committed.complete = BitSet::default();
    committed.is_lost = true;
}

/// Simulates an operator who accepts the loss of the causal state and restarts the members whose sends were blocked.
pub(super) fn accept_loss(world: &mut World) -> Check {
    world.coverage.hit(Event::LossAccepted);
    world.config.accept_lost_frontier = true;
    for m in 0..world.members.len() {
        if world.members[m].send_was_blocked {
            crash(world, m)?;
        }
    }
    Ok(())
}

/// Stops a member whose causal gate reported a fatal error. An operator may then accept the undecodable records.
pub(super) fn stop_on_error(world: &mut World, m: usize) -> Check {
    if world.rng.chance(400) {
        let malformed: Vec<_> = world
            .records
            .iter()
            .filter(|record| record.is_malformed)
            .collect();
        for record in malformed {
            let chan = &world.broker.channels[record.chan];
            let name = (chan.topic.clone(), chan.channel.partition(), record.offset);
            world.config.undecodable_accepted.insert(name);
        }
        world.config.accept_lost_frontier = true;
        world.coverage.hit(Event::MalformedAccepted);
    }
    crash(world, m)
}
