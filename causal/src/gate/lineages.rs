//! Decides whether a record waits for the ancestors in its lineage, or for its whole stamp.

use keyway_core::{IsComplete, Mutant, PartitionSlot, mutated};
use keyway_offsets::{HoleMap, Offset};

use super::CausalGate;
use super::dependency::{Dependency, Needs};
use crate::lineage::LineageValue;
use crate::{CausesView, Channel, Lineage};

/// The records that waited for their whole stamp although the gate follows lineages, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LineageFallbacks {
    /// The record had no lineage.
    pub missing: u64,
    /// Its lineage was repeated, malformed, of another version, or copied from another record.
    pub invalid: u64,
    /// The causes that it would not have waited for might not fit into a shard.
    pub shard_full: u64,
}

impl CausalGate {
    pub(super) fn follows_lineage(&self) -> bool {
        self.config.scope.follows_lineage
    }

    /// Returns the partition in this slot, if records may wait for single records of it.
    pub(super) fn tracked_channel(&self, slot: PartitionSlot) -> Option<Channel> {
        self.follows_lineage().then(|| self.channel(slot))?
    }

    /// Records the hole map in another member's commit, after [`CausalGate::foreign_committed`] has got its offset.
    /// Returns true if the map has changed.
    pub fn foreign_map(&mut self, channel: Channel, map: HoleMap) -> bool {
        // A response whose offset was not accepted is stale.
        self.follows_lineage()
            && !mutated(Mutant::ForeignMapIgnored)
            && self.commits.get(channel) == Some(map.base())
            && !self.owns(channel)
            && self.channels.record_map(channel, map)
    }

    /// Returns the dependencies of the record at `at` under its lineage, given those under its stamp.
    pub(super) fn apply_lineage(
        &mut self,
        at: (Channel, Offset),
        dependencies: Vec<Dependency>,
        stamp: &CausesView<'_>,
        value: LineageValue<'_>,
        is_complete: IsComplete<'_>,
    ) -> Vec<Dependency> {
        if !dependencies.iter().any(|it| it.needs == Needs::Prefix) {
            return dependencies;
        }
        let fallbacks = &mut self.lineage_fallbacks;
        let fits = self.frontier.fits_one_shard(self.config.shard_budget)
            || mutated(Mutant::NarrowedBeyondShard);
        match value
            .transpose()
            .map(|value| Lineage::decode(value?, stamp))
        {
            None => fallbacks.missing += 1,
            Some(Err(_)) => fallbacks.invalid += 1,
            Some(Ok(_)) if !fits => fallbacks.shard_full += 1,
            Some(Ok(lineage)) => {
                let store = |channel, cause| self.frontier.store_out_of_scope(channel, cause);
                return self
                    .channels
                    .narrow(at, &dependencies, &lineage, is_complete, store);
            }
        }
        dependencies
    }
}
