//! Handlers that keep a row for each key, with `per_key`. A key is a record's lane number, in whichever partition.

use keyway_causal::{Lineage, Position};
use keyway_core::{Mutant, mutated};

use crate::bits::BitSet;
use crate::coverage::Event;
use crate::record::{Past, Payload};
use crate::world::World;

/// Returns the lineage of a record that depends on `input` alone.
pub(super) fn lineage_of(world: &World, input: &Payload) -> Lineage {
    let record = &world.records[input.record];
    let channel = world.broker.channels[record.chan].channel;
    let position = Position::new(record.offset).expect("a valid log offset");
    let (mut lineage, headers) = (Lineage::default(), Vec::from_iter(input.headers.iter()));
    if lineage.add_input(channel, position, &headers).is_err() {
        lineage.add_record(channel, position);
    }
    lineage
}

/// Begins an attempt. It may change its key's row, whatever its result.
pub(super) fn begin_call(world: &mut World, m: usize, input: &mut Payload) {
    let record = &world.records[input.record];
    let past = world.members[m].key_pasts.entry(record.lane).or_default();
    past.add_all(&record.causes.ancestors);
    past.insert(input.record);
    if !mutated(Mutant::KeyJoinedForOutputsOnly) {
        join(world, m, input);
    }
    if mutated(Mutant::KeyReadBeforeCall) {
        input.past = read_row(world, m, input);
    }
}

/// Ends an attempt that has outputs. They depend on the row as it is now.
pub(super) fn return_outputs(world: &mut World, m: usize, input: &mut Payload) {
    if mutated(Mutant::KeyJoinedForOutputsOnly) {
        join(world, m, input);
    }
    let Some(mut past) = read_row(world, m, input) else {
        return;
    };
    if let Some(earlier) = input
        .past
        .take()
        .filter(|_| mutated(Mutant::KeyReadBeforeCall))
    {
        past.lineage = earlier.lineage;
    }
    let own = &world.records[input.record].causes.ancestors;
    if past.ancestors.iter().count() > own.iter().count() + 1 {
        world.coverage.hit(Event::KeyHadHistory);
    }
    input.past = Some(past);
}

fn join(world: &World, m: usize, input: &Payload) {
    if let Some(histories) = &world.members[m].histories {
        let key = world.records[input.record].lane;
        histories.join(&[key], lineage_of(world, input));
    }
}

fn read_row(world: &World, m: usize, input: &Payload) -> Option<Box<Past>> {
    let (member, key) = (&world.members[m], world.records[input.record].lane);
    Some(Box::new(Past {
        lineage: member.histories.as_ref()?.lineage_of(&[key]),
        ancestors: member.key_pasts[&key].clone(),
    }))
}

/// Takes over the rows that a partition's committed records have changed, as far as any stamp can know their causes.
pub(super) fn inherit(world: &mut World, m: usize, complete: &BitSet) {
    let member = &mut world.members[m];
    if member.histories.is_none() {
        return;
    }
    for number in complete.iter() {
        let record = &world.records[number];
        let past = member.key_pasts.entry(record.lane).or_default();
        if !past.contains(number) {
            world.coverage.hit(Event::KeyInherited);
        }
        let all = record.causes.ancestors.iter().chain([number]);
        all.filter(|cause| member.dependencies.contains(*cause))
            .for_each(|cause| past.insert(cause));
    }
}
