//! The steps that change the logs: producers that read and write, transaction markers and compaction.

use super::Step;
use crate::broker::Entry;
use crate::coverage::Event;
use crate::invariants::Check;
use crate::record::{Headers, TrueCauses};
use crate::world::World;

pub(super) fn enabled(world: &World, into: &mut Vec<(Step, u32)>) {
    if world.faults_stopped {
        return;
    }
    let weights = &world.scenario.weights;
    for producer in 0..world.producers.len() {
        if !world.records.is_empty() {
            into.push((Step::Observe(producer), 12));
        }
        if world.produced < world.scenario.records {
            into.push((Step::Produce(producer), 10));
        }
    }
    for chan in 0..world.broker.channels.len() {
        into.push((Step::Marker(chan), weights.marker));
        into.push((Step::Compact(chan), weights.compact));
    }
    if !world.records.iter().any(|record| record.is_malformed) {
        for p in 0..world.broker.consumed_partitions {
            into.push((Step::ProduceMalformed(p), weights.malformed));
        }
    }
}

/// Writes the records that exist before the group starts.
pub(crate) fn produce_initial_records(world: &mut World) {
    for _ in 0..world.scenario.preexisting_records {
        for producer in 0..world.producers.len() {
            let _ = observe(world, producer);
            let _ = produce(world, producer);
        }
    }
    if world.scenario.starts_latest {
        for p in 0..world.broker.consumed_partitions {
            world.broker.start_offset[p] = world.broker.channels[p].end();
            if world.broker.start_offset[p] > 0 {
                world.coverage.hit(Event::StartedLatest);
            }
        }
    }
}

/// Lets a producer read a random record of any topic.
pub(super) fn observe(world: &mut World, producer: usize) -> Check {
    if world.records.is_empty() {
        return Ok(());
    }
    // Recent records are preferred, since they make long chains of causes.
    let span = world.rng.pick(&[3, 8, usize::MAX]).min(world.records.len());
    let number = world.records.len() - 1 - world.rng.below(span);
    let record = &world.records[number];
    let chan = &world.broker.channels[record.chan];
    if world.is_in_log(number) && !record.is_malformed {
        world.producers[producer].observe(number, record, chan.channel);
    }
    Ok(())
}

pub(super) fn produce(world: &mut World, producer: usize) -> Check {
    let chan = if world.rng.chance(800) {
        world.rng.below(world.broker.consumed_partitions)
    } else {
        world.rng.below(world.broker.channels.len())
    };
    let may_be_missing = world.rng.chance(world.scenario.rates.no_header);
    let (headers, causes) = if world.scenario.has_lineages && world.rng.chance(900) {
        super::lineages::next_request(world, producer)?
    } else {
        let producer = &world.producers[producer];
        (
            producer.headers(may_be_missing),
            TrueCauses::all_of(&producer.dependencies),
        )
    };
    world.append(chan, headers, causes);
    world.produced += 1;
    Ok(())
}

pub(super) fn produce_malformed(world: &mut World, p: usize) -> Check {
    let number = world.append(p, Headers::stamped(&b"\x01\xff"[..]), TrueCauses::default());
    world.records[number].is_malformed = true;
    Ok(())
}

pub(super) fn marker(world: &mut World, chan: usize) -> Check {
    world.broker.channels[chan].log.push(Entry::Marker);
    Ok(())
}

/// Compacts a record away, unless its header is undecodable or the owner of its partition has read it.
pub(super) fn compact(world: &mut World, chan: usize) -> Check {
    let log = world.broker.channels[chan].log.iter().enumerate();
    let records: Vec<_> = log
        .filter_map(|(offset, entry)| match entry {
            Entry::Record(number) => Some((offset, *number)),
            Entry::Marker | Entry::Compacted => None,
        })
        .collect();
    if records.is_empty() {
        return Ok(());
    }
    let (offset, number) = world.rng.pick(&records);
    let is_read = |member: &crate::member::Member| {
        let slot = member.slots.get(chan);
        slot.is_some_and(|slot| slot.assignment.is_some() && slot.position > offset as i64)
    };
    if world.records[number].is_malformed || world.members.iter().any(is_read) {
        return Ok(());
    }
    world.broker.channels[chan].log[offset] = Entry::Compacted;
    world.coverage.hit(Event::Compacted);
    Ok(())
}
