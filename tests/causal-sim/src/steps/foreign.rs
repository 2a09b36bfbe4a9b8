//! The steps that fetch other members' committed offsets, for the records that wait for them. They follow the engine's
//! `CommitPolls`.

use std::collections::BTreeSet;

use keyway_causal::{CausalGate, Channel, Reading};

use super::Step;
use super::actions::execute_actions;
use crate::coverage::Event;
use crate::invariants::Check;
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    for (m, member) in world.members.iter().enumerate() {
        if !member.is_up || member.is_evicted {
            continue;
        }
        if !polled(member.core.gate()).is_empty() {
            into.push((Step::ReadForeign(m), 10));
        }
        // Refetch only once the commit requests that were in flight have completed.
        if member.core.gate().suspects().next().is_some() && world.awaiting_repair.is_empty() {
            into.push((Step::RefetchSuspects(m), 2));
        }
    }
}

/// Returns the partitions of a regular poll: those that records wait for, and those whose commit seems to have decreased.
fn polled(gate: &CausalGate) -> BTreeSet<Channel> {
    let awaited = gate.foreign_waited_for().into_iter();
    awaited.chain(gate.suspects()).collect()
}

pub(super) fn read(world: &mut World, m: usize) -> Check {
    let channels = polled(world.members[m].core.gate());
    world.coverage.hit(Event::ForeignRead);
    fetch_committed(world, m, channels, Reading::First)
}

pub(super) fn read_suspects(world: &mut World, m: usize) -> Check {
    let channels = world.members[m].core.gate().suspects().collect();
    fetch_committed(world, m, channels, Reading::Again)
}

fn fetch_committed(
    world: &mut World,
    m: usize,
    channels: BTreeSet<Channel>,
    reading: Reading,
) -> Check {
    let now = world.now;
    let member = &mut world.members[m];
    let freed = member.core.gate().counters().freed;
    let mut maps = Vec::new();
    for channel in channels {
        let committed = world.broker.index_of(channel);
        let committed = committed.and_then(|p| world.broker.committed.get(p)?.as_ref());
        maps.extend(committed.map(|it| (channel, it.map(&world.scenario.core.limits))));
        let committed = committed.map(|committed| committed.offset);
        member
            .core
            .gate_mut()
            .foreign_committed(channel, committed, reading);
    }
    let mut has_new_map = false;
    for (channel, map) in maps {
        has_new_map |= member.core.gate_mut().foreign_map(channel, map);
    }
    // An offset releases a prefix wait at once. Ancestors are checked only when the core polls the gate.
    let by_offsets = member.core.gate().counters().freed;
    member.core.poll_gate(now);
    if by_offsets > freed {
        world.coverage.hit(Event::ForeignFreed);
    }
    if has_new_map && member.core.gate().counters().freed > by_offsets {
        world.coverage.hit(Event::ForeignMapFreed);
    }
    execute_actions(world, m)
}
