//! Invariant: no shard names a consumed partition that has no commit.
//!
//! The engine takes such a partition for a newly subscribed one, and may stop for it or skip its records. The simulated group
//! never changes its topics, so that would be wrong.

use keyway_causal::GroupPartition;

use super::{Check, ensure};
use crate::world::World;

pub(crate) fn check(world: &World, group: &[GroupPartition]) -> Check {
    let partitions = world.broker.channels.iter().zip(&world.broker.committed);
    for (partition, _) in partitions.filter(|(_, committed)| committed.is_none()) {
        let channel = partition.channel;
        let mut shards = group.iter().filter_map(GroupPartition::shard);
        let is_named = shards.any(|shard| shard.learned.get(channel).is_some());
        ensure(!is_named, "join", || {
            format!("a shard names {channel} before its first commit, so it looks newly subscribed")
        })?;
    }
    Ok(())
}
