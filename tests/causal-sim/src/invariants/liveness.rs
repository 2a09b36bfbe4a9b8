//! Without faults, all records are completed and committed. While a poison record keeps failing, so are all records
//! that don't wait for it.

use keyway_causal::{CausesView, Lineage};
use keyway_offsets::Offset;

use super::Violation;
use crate::broker::Entry;
use crate::world::World;

/// Returns the maximum number of fault-free steps until everything must be done.
pub(crate) fn max_fault_free_steps(records: usize) -> usize {
    3_000 + 120 * records
}

/// Returns true if all records are committed as complete.
pub(crate) fn is_all_done(world: &World) -> bool {
    incomplete(world).next().is_none()
}

fn incomplete(world: &World) -> impl Iterator<Item = usize> + '_ {
    let limits = &world.scenario.core.limits;
    (0..world.broker.consumed_partitions).flat_map(move |p| {
        let map = world.broker.committed[p]
            .as_ref()
            .map(|committed| committed.map(limits));
        let log = world.broker.channels[p].log.iter().enumerate();
        let records = log.filter_map(|(offset, entry)| match entry {
            Entry::Record(record) => Some((offset as i64, *record)),
            Entry::Marker | Entry::Compacted => None,
        });
        let start_offset = world.broker.start_offset[p];
        records
            .filter(move |(offset, _)| *offset >= start_offset)
            .filter_map(move |(offset, record)| {
                let at = Offset::new(offset)?;
                let is_complete = map.as_ref().is_some_and(|map| map.is_complete(at));
                (!is_complete).then_some(record)
            })
    })
}

/// Picks an incomplete record as the poison record, which will keep failing. Half of the runs have none.
pub(crate) fn pick_poison(world: &mut World) -> Option<usize> {
    let incomplete: Vec<usize> = incomplete(world).collect();
    let is_drawn = !incomplete.is_empty() && world.rng.chance(500);
    is_drawn.then(|| world.rng.pick(&incomplete))
}

/// Returns true if every incomplete record waits for the poison record. A record waits if its header covers the poison
/// record, or if it comes later in the same partition, where the buffers may be full. Headers cover everything that
/// their sender has seen, so without lineages more records wait than really depend on the poison record.
pub(crate) fn only_poison_dependents_remain(world: &World) -> bool {
    let mut incomplete: Vec<usize> = incomplete(world).collect();
    let mut waited_for: Vec<usize> = world.poison.into_iter().collect();
    while let Some(blocker) = waited_for.pop() {
        let (waits, rest) = incomplete
            .into_iter()
            .partition::<Vec<_>, _>(|record| waits_for_blocker(world, *record, blocker));
        waited_for.extend(waits.into_iter().filter(|record| *record != blocker));
        incomplete = rest;
    }
    incomplete.is_empty()
}

fn waits_for_blocker(world: &World, record: usize, blocker: usize) -> bool {
    if !world.is_in_scope(record, blocker) {
        return false;
    }
    let (this_record, blocker) = (&world.records[record], &world.records[blocker]);
    if this_record.chan == blocker.chan && this_record.offset >= blocker.offset {
        return true;
    }
    let stamp = this_record.headers.stamp.as_deref();
    let Some(stamp) = stamp.and_then(|stamp| CausesView::parse(stamp).ok()) else {
        return false;
    };
    let channel = world.broker.channels[blocker.chan].channel;
    let reaches = |named, position: keyway_causal::Position| {
        named == channel && position.get() >= blocker.offset
    };
    let Ok(Some(lineage)) = Lineage::find(this_record.headers.iter(), &stamp) else {
        return stamp
            .iter()
            .any(|(named, position)| reaches(named, position));
    };
    // An ancestor after the blocker is no obstacle once a committed map has it.
    let committed = world.broker.committed[blocker.chan].as_ref();
    let map = committed.map(|committed| committed.map(&world.scenario.core.limits));
    let is_committed = |offset| map.as_ref().is_some_and(|map| map.is_complete(offset));
    lineage.ancestors().any(|it| {
        reaches(it.channel, it.position) && (it.is_prefix || !is_committed(it.position.offset()))
    })
}

/// Returns a violation that lists the records that are not done.
pub(crate) fn liveness_violation(world: &World) -> Violation {
    let names: Vec<_> = incomplete(world).map(|record| world.name(record)).collect();
    for (m, member) in world.members.iter().enumerate() {
        world.log(|_| {
            format!(
                "{m}: {:#?}\n{:#?}",
                member.core.gate().status(),
                member.core.status()
            )
        });
    }
    Violation {
        invariant: "liveness",
        detail: format!("never complete: {}", names.join(", ")),
    }
}
