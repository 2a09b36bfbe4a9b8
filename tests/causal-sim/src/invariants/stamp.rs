//! Invariant: an output's causes header covers every record that the output depends on, and no record that has never
//! been read. Its lineage covers every ancestor.

use keyway_causal::{Causes, Lineage, Position, find_causes};

use super::{Check, ensure};
use crate::bits::BitSet;
use crate::broker::Entry;
use crate::record::Headers;
use crate::world::World;

/// Checks the lineage header of an output with these true ancestors.
pub(crate) fn check_lineage(world: &World, headers: &Headers, all: &BitSet) -> Check {
    let stamp = find_causes(headers.iter()).ok().flatten();
    let lineage = stamp.and_then(|stamp| Lineage::find(headers.iter(), &stamp).ok()?);
    let Some(named) = lineage.map(|it| Vec::from_iter(it.ancestors())) else {
        return World::violation("lineage", "an output has no usable lineage".to_owned());
    };
    for record in all.iter() {
        let at = &world.records[record];
        let channel = world.broker.channels[at.chan].channel;
        let is_named = named.iter().any(|it| {
            let offset = it.position.get();
            it.channel == channel && (offset == at.offset || it.is_prefix && offset > at.offset)
        });
        ensure(is_named, "lineage", || {
            let name = world.name(record);
            format!("an output's lineage omits the ancestor {name}")
        })?;
    }
    Ok(())
}

/// Checks the causes header of an output that is about to be appended to the partition `to`.
pub(crate) fn check_header(world: &World, m: usize, stamp: &[u8], to: usize) -> Check {
    let Ok(causes) = Causes::decode(stamp) else {
        return World::violation(
            "stamp",
            format!("member {m} sent an undecodable header: {stamp:?}"),
        );
    };
    for record in world.members[m].dependencies.iter() {
        let at = &world.records[record];
        let channel = world.broker.channels[at.chan].channel;
        let position = Position::new(at.offset);
        let is_covered = position.is_some_and(|position| causes.covers(channel, position));
        ensure(is_covered, "stamp", || {
            format!(
                "the causes header sent by member {m} omits the cause {}",
                world.name(record)
            )
        })?;
    }
    for (channel, position) in causes.iter() {
        let chan = world.broker.index_of(channel);
        let entry = chan.and_then(|chan| world.broker.channels[chan].entry(position.get()));
        // A record may have been read before it was compacted.
        let was_read = matches!(entry, Some(Entry::Record(_) | Entry::Compacted));
        ensure(was_read, "stamp", || {
            format!(
                "the causes header sent by member {m} lists {channel}@{}, where there is no record",
                position.get()
            )
        })?;
        let is_below = chan != Some(to) || position.get() < world.broker.channels[to].end();
        ensure(is_below, "stamp", || {
            format!(
                "the causes header sent by member {m} lists {channel}@{}, at or above the output's own offset",
                position.get()
            )
        })?;
    }
    Ok(())
}
