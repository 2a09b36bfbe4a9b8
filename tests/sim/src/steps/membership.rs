//! The steps of sessions and offset retention: disconnects, session timeouts and keep-alive commits.

use keyway_core::{CommitAnswer, CommitFinished, KeepAlive};

use super::actions::execute_actions;
use super::commit::{commit_result, store};
use super::{Step, group};
use crate::coverage::Event;
use crate::invariants::{Check, Violation, plans};
use crate::member::Entry;
use crate::membership::KeepAliveRequest;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    let Some(timeouts) = world.scenario.timeouts else {
        return;
    };
    for (m, member) in world.members.iter().enumerate() {
        let membership = &member.membership;
        match membership.disconnected_at {
            Some(since) => {
                into.push((
                    Step::Reconnect(m),
                    if world.faults_stopped { 30 } else { 1 },
                ));
                if !member.evicted && world.now >= since.after(timeouts.session) {
                    into.push((Step::TimeOut(m), 60));
                }
            }
            None if !world.faults_stopped
                && timeouts.lease.is_some()
                && member.has_assignments() =>
            {
                into.push((Step::Disconnect(m), 1));
            }
            None => {}
        }
        match membership.keep_alive {
            Some(KeepAliveRequest::Sent { .. }) if membership.is_reachable() => {
                into.push((Step::ApplyKeepAlive(m), 50));
                if !world.faults_stopped {
                    into.push((
                        Step::LoseKeepAlive(m),
                        world.scenario.rates.response_lost / 10,
                    ));
                }
            }
            Some(KeepAliveRequest::Responded(..)) => into.push((Step::RespondToKeepAlive(m), 50)),
            _ => {}
        }
    }
}

pub(super) fn set_disconnected(world: &mut World, m: usize, is_disconnected: bool) -> Check {
    if is_disconnected {
        world.coverage.hit(Event::Disconnected);
    }
    world.members[m].membership.disconnected_at = is_disconnected.then_some(world.now);
    Ok(())
}

/// Evicts a member whose session has expired. It does not find out while it is disconnected.
pub(super) fn time_out(world: &mut World, m: usize) -> Check {
    world.coverage.hit(Event::SessionExpired);
    world.members[m].membership.has_timed_out = true;
    group::evict(world, m)
}

/// Stores the acknowledged commits, which keep-alives resend, and renews the membership lease. Call this before the
/// core gets the response.
pub(super) fn acknowledged(world: &mut World, m: usize, finished: &CommitFinished) {
    let member = &mut world.members[m];
    let mut is_proof = false;
    for entry in std::mem::take(&mut member.membership.sent) {
        let mut parts = finished.partitions.iter();
        let stored = parts.find(|it| it.epoch == entry.epoch && it.answer == CommitAnswer::Stored);
        is_proof |= stored.is_some();
        if let Some(assignment) = stored.and_then(|it| member.current(it.slot, it.epoch)) {
            assignment.stored = Some(entry);
        }
    }
    if is_proof {
        member.confirm_membership(member.membership.sent_at, world.now);
    }
}

pub(super) fn send_keep_alive(world: &mut World, m: usize, plan: KeepAlive) -> Check {
    let member = &mut world.members[m];
    plans::check_no_commit_in_flight(member, plan.id)?;
    let stored = |&(slot, epoch): &_| member.current(slot, epoch)?.stored.clone();
    let entries: Option<Vec<Entry>> = plan.partitions.iter().map(stored).collect();
    let entries = entries.ok_or_else(|| Violation {
        invariant: "keep-alive",
        detail: format!("{plan:?} includes a partition without a stored commit"),
    })?;
    member.membership.sent_at = world.now;
    member.membership.keep_alive = Some(KeepAliveRequest::Sent {
        plan,
        entries,
        generation: member.generation,
    });
    Ok(())
}

/// Lets the broker store or reject a keep-alive commit. If the response is lost (`is_lost`), a non-transactional
/// keep-alive may be stored later instead.
pub(super) fn apply_keep_alive(world: &mut World, m: usize, is_lost: bool) -> Check {
    let Some(KeepAliveRequest::Sent {
        plan,
        entries,
        generation,
    }) = world.members[m].membership.keep_alive.take()
    else {
        return Ok(());
    };
    let mut results = vec![CommitAnswer::Unknown; entries.len()];
    if is_lost {
        world.coverage.hit(Event::KeepAliveLost);
    }
    if is_lost && !world.scenario.transactional() && world.rng.chance(700) {
        world.delay_commit(generation, entries);
    } else {
        for (entry, result) in entries.iter().zip(&mut results) {
            let outcome = commit_result(world, m, entry, generation);
            if outcome == CommitAnswer::Stored {
                world.coverage.hit(Event::KeepAliveStored);
                store(world, entry, false)?;
            }
            *result = match (is_lost, world.scenario.transactional()) {
                (false, _) => outcome,
                (true, true) => CommitAnswer::Repeat,
                (true, false) => CommitAnswer::Unknown,
            };
        }
    }
    world.members[m].membership.keep_alive = Some(KeepAliveRequest::Responded(plan, results));
    Ok(())
}

pub(super) fn respond_to_keep_alive(world: &mut World, m: usize) -> Check {
    let member = &mut world.members[m];
    let Some(KeepAliveRequest::Responded(plan, results)) = member.membership.keep_alive.take()
    else {
        return Ok(());
    };
    if results.contains(&CommitAnswer::Stored) {
        member.confirm_membership(member.membership.sent_at, world.now);
    }
    member.core.keep_alive_finished(&plan, &results, world.now);
    execute_actions(world, m)
}
