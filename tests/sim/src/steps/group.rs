//! The steps of the group: assignments, revokes, lost partitions, crashes, restarts, drains and stops.

use keyway_core::{CommitReason, MergePlace, PartitionSlot, Restored, RiderSource};
use keyway_rider::StateCell;

use super::Step;
use super::actions::execute_actions;
use super::commit::{committed_map, committed_rider};
use super::fetch::offset_of;
use crate::assignment::Assignment;
use crate::coverage::Event;
use crate::invariants::{Check, deadlines, window};
use crate::member::{Entry, Member, Mode, Request};
use crate::rider::RiderChecksum;
use crate::world::World;

/// The maximum number of commits that a member tries during shutdown.
const MAX_FINAL_COMMITS: u32 = 6;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    let fault = |weight: u32| if world.faults_stopped { 0 } else { weight };
    let weights = &world.scenario.weights;
    for (partition, owner) in world.broker.owner.iter().enumerate() {
        match owner {
            None if !assignable_members(world, partition).is_empty() => {
                into.push((Step::Assign(partition), 30));
            }
            None => {}
            Some(m) => {
                let member = &world.members[*m];
                let slot = &member.partitions[partition];
                let may = member.mode != Mode::Stopping
                    && slot.revoke_until.is_none()
                    && member.membership.is_reachable();
                if may && slot.assignment.is_some() {
                    into.push((Step::Revoke(partition), fault(weights.revoke)));
                }
            }
        }
    }
    for (m, member) in world.members.iter().enumerate() {
        if !member.is_up() {
            into.push((Step::Restart(m), 30));
            continue;
        }
        into.push((Step::Crash(m), fault(weights.crash)));
        if member.evicted {
            if member.membership.is_reachable() {
                into.push((Step::DetectEviction(m), 20));
            }
            continue;
        }
        for (partition, slot) in member.partitions.iter().enumerate() {
            if slot.revoke_until.is_some() && can_advance_revoke(world, member, partition) {
                into.push((Step::AdvanceRevoke(m, partition), 30));
            }
        }
        if member.has_assignments() {
            into.push((Step::Evict(m), fault(weights.evict)));
        }
        match member.mode {
            Mode::Running => {
                into.push((Step::Drain(m), fault(weights.stop)));
                into.push((Step::Stop(m), fault(weights.stop)));
                if member.starts_left == Some(0) && member.core.is_drained(world.now) {
                    into.push((Step::Stop(m), 20));
                }
            }
            Mode::Draining => {
                let weight = if member.core.is_drained(world.now) {
                    20
                } else {
                    fault(weights.stop)
                };
                into.push((Step::Stop(m), weight));
            }
            Mode::Stopping if can_advance_shutdown(world, member) => {
                into.push((Step::AdvanceShutdown(m), 30));
            }
            _ => {}
        }
    }
}

/// Returns true if a stopping member can take another step.
fn can_advance_shutdown(world: &World, member: &Member) -> bool {
    let idle = member.core.is_all_quiet() && !member.is_committing();
    idle && (member.core.is_all_clean()
        || member.last_commit_try_at != Some(world.now)
        || !world.faults_stopped)
}

/// Returns the members that a partition can be assigned to.
fn assignable_members(world: &World, partition: usize) -> Vec<usize> {
    let fits = |member: &Member| {
        member.mode == Mode::Running
            && !member.evicted
            && member.membership.is_reachable()
            && member.partitions[partition].assignment.is_none()
    };
    (0..world.members.len())
        .filter(|m| fits(&world.members[*m]))
        .collect()
}

/// Ends a rebalance: all remaining members get the new generation.
fn next_generation(world: &mut World) {
    world.broker.generation += 1;
    let generation = world.broker.generation;
    for member in world.members.iter_mut().filter(|member| !member.evicted) {
        member.generation = generation;
    }
}

pub(super) fn assign(world: &mut World, partition: usize) -> Check {
    let assignable_members = assignable_members(world, partition);
    let m = world.rng.pick(&assignable_members);
    next_generation(world);
    let map = committed_map(world, partition)?;
    let rider = committed_rider(world, partition);
    let committed = world.broker.committed[partition].clone();
    let log = &world.broker.logs[partition];
    let past = &mut world.history.partitions[partition];
    let start = match &committed {
        Some(committed) => committed.offset.get().max(log.start),
        None => {
            world.coverage.hit(Event::NoCommittedOffset);
            let start = if world.scenario.start_latest {
                world.coverage.hit(Event::StartLatest);
                log.end()
            } else {
                log.start
            };
            past.start_offset = past.start_offset.max(start);
            start
        }
    };
    if committed
        .as_ref()
        .is_some_and(|committed| committed.offset.get() < start)
    {
        world.coverage.hit(Event::RestoredLogStart);
    }
    if map.as_ref().is_some_and(|map| !map.is_caught_up()) {
        world.coverage.hit(Event::RestoredHoles);
    }
    let restored = Restored {
        committed: committed.as_ref().map(|committed| committed.offset),
        start: offset_of(start),
        progress: map.clone().map(Into::into),
        leader_epoch: committed
            .as_ref()
            .and_then(|committed| committed.leader_epoch),
        rider,
    };
    let id = world.next_id();
    let now = world.now;
    match world.last_owner[partition].replace(m) {
        Some(last) if last == m => world.coverage.hit(Event::ReassignedSame),
        Some(_) => world.coverage.hit(Event::Moved),
        None => {}
    }
    world.broker.owner[partition] = Some(m);
    let member = &mut world.members[m];
    if world.rng.chance(500) {
        member.free_slots()?;
    }
    if member.allocate_slot(partition, world.scenario.route(partition)) {
        world.coverage.hit(Event::SlotReused);
    }
    let slot = member.slot_of(partition);
    member.confirm_membership(now, now);
    let rider_state = RiderChecksum::restored(&restored.rider);
    let has_state = world.scenario.core.riders == RiderSource::State;
    let cell = has_state.then(|| StateCell::new(rider_state.clone()));
    let place = MergePlace {
        partition: 0,
        topic: partition,
    };
    let epoch = member
        .core
        .assigned(slot, &restored, cell, Some(place), now);
    member.core.topic_identified(slot);
    member.last_assigned_at = now;
    if rider_state != RiderChecksum::default() {
        world.coverage.hit(Event::RiderRestored);
    }
    let map = map.unwrap_or_else(|| keyway_offsets::HoleMap::caught_up(restored.start));
    let state = &mut member.partitions[partition];
    let stored = committed.clone().map(|committed| Entry {
        partition,
        epoch,
        offset: committed.offset,
        inner_chars: 0,
        text: committed.text,
        leader_epoch: committed.leader_epoch,
        stripped: false,
        commit_count: 0,
    });
    let assignment = state.assignment.insert(Assignment {
        stored,
        ..Assignment::new(id, epoch, map, start, rider_state)
    });
    assignment.sequence.failed = std::mem::take(&mut state.failed);
    state.position = start;
    state.paused = false;
    state.paused_by_user = false;
    state.revoke_until = None;
    if committed.is_none() {
        let in_flight = member.core.commit_in_flight().is_some();
        deadlines::check_first_commit_is_due(now, member.core.next_deadline(), in_flight)?;
    }
    execute_actions(world, m)
}

pub(super) fn revoke(world: &mut World, partition: usize) -> Check {
    let Some(m) = world.broker.owner[partition] else {
        return Ok(());
    };
    let until = world.now.after(world.scenario.revoke_wait);
    let member = &mut world.members[m];
    member.last_commit_try_at = None;
    let slot = member.slot_of(partition);
    member.core.revoking(slot);
    let slot = &mut member.partitions[partition];
    slot.revoke_until = Some(until);
    if let Some(assignment) = &mut slot.assignment {
        assignment.revoking = true;
        assignment.held_by_gate.clear();
    }
    execute_actions(world, m)
}

/// Returns true if a revoke can take another step.
fn can_advance_revoke(world: &World, member: &Member, partition: usize) -> bool {
    let slot = member.slot_of(partition);
    let over = member.partitions[partition]
        .revoke_until
        .is_some_and(|until| until <= world.now);
    let can_commit = !member.is_committing() && member.last_commit_try_at != Some(world.now);
    over || (member.core.is_quiet(slot) && (is_done(member, slot) || can_commit))
}

/// Returns true if nothing is left to commit, and no keep-alive of the partition is in flight.
fn is_done(member: &Member, slot: PartitionSlot) -> bool {
    member.core.is_clean(slot) && member.core.is_settled(slot)
}

/// Takes one step of a revoke: commits, or releases the partition once everything is committed or the wait has timed
/// out.
pub(super) fn advance_revoke(world: &mut World, m: usize, partition: usize) -> Check {
    let now = world.now;
    let member = &mut world.members[m];
    let slot = member.slot_of(partition);
    let clean = is_done(member, slot);
    let over = member.partitions[partition]
        .revoke_until
        .is_some_and(|until| until <= now);
    if !clean && !over {
        member.last_commit_try_at = Some(now);
        if member.request.is_none() {
            member
                .core
                .commit_now(CommitReason::Revoke, Some(&[slot]), now);
        }
        return execute_actions(world, m);
    }
    if clean && member.core.is_quiet(slot) {
        world.coverage.hit(Event::RevokedClean);
        let committed = committed_map(world, partition)?;
        let commit_regressed = world.commit_regressed[partition] || !world.late_commits.is_empty();
        if let (Some(committed), Some(assignment), false) = (
            committed,
            &world.members[m].partitions[partition].assignment,
            commit_regressed,
        ) {
            window::all_committed(assignment, partition, &committed)?;
        }
    }
    world.members[m].core.revoked(slot);
    world.broker.owner[partition] = None;
    world.end_assignment(m, partition, false);
    execute_actions(world, m)
}

/// Evicts a member from the group, and frees its partitions for others before it notices.
pub(super) fn evict(world: &mut World, m: usize) -> Check {
    world.coverage.hit(Event::Evicted);
    world.members[m].evicted = true;
    for owner in &mut world.broker.owner {
        if *owner == Some(m) {
            *owner = None;
        }
    }
    for slot in &world.members[m].partitions {
        if let Some(assignment) = &slot.assignment {
            world.history.outlived_assignments.insert(assignment.id);
        }
    }
    next_generation(world);
    Ok(())
}

pub(super) fn detect_eviction(world: &mut World, m: usize) -> Check {
    for partition in 0..world.scenario.partitions {
        if world.members[m].partitions[partition].assignment.is_some() {
            let slot = world.members[m].slot_of(partition);
            world.members[m].core.revoked(slot);
            world.end_assignment(m, partition, true);
        }
    }
    world.members[m].evicted = false;
    world.members[m].membership.has_timed_out = false;
    world.members[m].generation = world.broker.generation;
    execute_actions(world, m)
}

impl World {
    fn end_assignment(&mut self, m: usize, partition: usize, lost: bool) {
        let slot = &mut self.members[m].partitions[partition];
        slot.revoke_until = None;
        slot.paused = false;
        let Some(assignment) = slot.assignment.take() else {
            return;
        };
        slot.failed.clone_from(&assignment.sequence.failed);
        slot.failed.extend(assignment.retries.keys());
        if !assignment.in_flight.is_empty() {
            self.history.outlived_assignments.insert(assignment.id);
            if !lost {
                self.coverage.hit(Event::RevokeOutlived);
            }
        }
    }
}

pub(super) fn crash(world: &mut World, m: usize) -> Check {
    world.coverage.hit(Event::Crashed);
    if !world.members[m].core.is_all_clean() {
        world.coverage.hit(Event::CrashedDirty);
    }
    world.collect_counters(m);
    let member = &mut world.members[m];
    world.history.crashed(member.incarnation);
    let request = member.request.take();
    if world.scenario.transactional() {
        super::transactions::resolve_after_crash(world, m, request)?;
    } else if let Some(Request::Sent {
        entries,
        generation,
        ..
    }) = request
    {
        world.delay_commit(generation, entries);
    }
    go_down(world, m);
    world.scenario.lower_broker_cap();
    Ok(())
}

fn go_down(world: &mut World, m: usize) {
    for owner in &mut world.broker.owner {
        if *owner == Some(m) {
            *owner = None;
        }
    }
    world.members[m] = Member::down(&world.scenario);
}

pub(super) fn restart(world: &mut World, m: usize) -> Check {
    let incarnation = world.next_id();
    let seed = world.rng.number();
    let mut member = Member::start(&world.scenario, incarnation, seed);
    if !world.faults_stopped && world.rng.chance(world.scenario.start_limit_rate) {
        let limit = world.rng.between(1, 30) as u64;
        member.core.limit_starts(limit);
        member.starts_left = Some(limit);
    }
    member.generation = world.broker.generation;
    world.members[m] = member;
    Ok(())
}

pub(super) fn drain(world: &mut World, m: usize) -> Check {
    world.coverage.hit(Event::Drained);
    let now = world.now;
    world.members[m].mode = Mode::Draining;
    world.members[m].core.begin_drain(now);
    execute_actions(world, m)
}

pub(crate) fn begin_stop(world: &mut World, m: usize) {
    if world.members[m].starts_left == Some(0) {
        world.coverage.hit(Event::LimitReached);
    }
    let member = &mut world.members[m];
    member.mode = Mode::Stopping;
    member.last_commit_try_at = None;
    member.core.begin_stop();
}

/// Takes one step of a shutdown: commits once nothing is in flight, then leaves the group.
pub(super) fn advance_shutdown(world: &mut World, m: usize) -> Check {
    let now = world.now;
    let member = &mut world.members[m];
    member.core.begin_last_commit();
    if !member.core.is_all_clean() && member.shutdown_commit_tries < MAX_FINAL_COMMITS {
        member.last_commit_try_at = Some(now);
        if member
            .core
            .commit_now(CommitReason::Shutdown, None, now)
            .is_none()
        {
            // Waiting for a commit with an unknown outcome does not use up a try.
            member.shutdown_commit_tries += u32::from(member.core.is_all_settled());
        } else {
            member.shutdown_commit_tries += 1;
        }
        // Even a plan that commits nothing may roll records back.
        return execute_actions(world, m);
    }
    for partition in 0..world.scenario.partitions {
        if world.members[m].partitions[partition].assignment.is_some() {
            let slot = world.members[m].slot_of(partition);
            world.members[m].core.revoked(slot);
            world.end_assignment(m, partition, false);
        }
    }
    execute_actions(world, m)?;
    world.coverage.hit(Event::Stopped);
    world.collect_counters(m);
    go_down(world, m);
    Ok(())
}
