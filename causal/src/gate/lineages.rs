//! Decides whether a record waits for the ancestors in its lineage, or for its whole stamp.

use keyway_core::{IsComplete, Mutant, PartitionSlot, mutated};
use keyway_offsets::{HoleMap, Offset};

use super::CausalGate;
use super::dependency::{Dependency, Needs};
use crate::lineage::LineageValue;
use crate::{CausesView, Channel, Lineage, Position};

/// Following lineages leaves the hole map at least a quarter of the metadata that the rider and the failure ledger leave.
const HOLE_MAP_SHARE_DIVISOR: usize = 4;

/// The records that waited for their whole stamp instead of their ancestors, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LineageFallbacks {
    /// The record had no lineage.
    pub missing: u64,
    /// Its lineage was repeated, malformed, of another version, or copied from another record.
    pub invalid: u64,
    /// The causes that it would not have waited for might not fit into a shard, beside the rider, the failure ledger and the hole map.
    pub shard_full: u64,
}

impl CausalGate {
    /// Sets how many bytes of a commit's metadata the application's rider and the failure ledger need. Lineages are followed
    /// only while the shard leaves those.
    pub fn reserve_beside_shard(&mut self, bytes: usize) {
        self.reserved_bytes = bytes;
    }

    /// Returns true if a shard has space for the causes that lineages leave out.
    pub(super) fn may_follow_lineages(&self) -> bool {
        let capacity = self.config.shard_budget.saturating_sub(self.reserved_bytes);
        self.frontier
            .fits_one_shard(capacity - capacity / HOLE_MAP_SHARE_DIVISOR)
    }

    /// Gives back the space that following lineages took, once the rider or the frontier has grown. A cause that is committed
    /// needs no entry, since its own partition's shard covers it.
    pub(super) fn shrink_shard_if_full(&mut self, slot: PartitionSlot) {
        if !self.config.scope.is_copartitioned && !self.may_follow_lineages() {
            let is_committed =
                |channel, cause: Position| self.commits.get(channel) >= Some(cause.next());
            self.frontier.remove_from_shard(slot, is_committed);
        }
    }

    /// Returns true if [`CausalGate::foreign_map`] is of use: a record has followed its lineage.
    pub fn needs_foreign_maps(&self) -> bool {
        self.channels.has_narrowed()
    }

    /// Records the hole map in another member's commit, after [`CausalGate::foreign_committed`] has got its offset.
    /// Returns true if the map has changed.
    pub fn foreign_map(&mut self, channel: Channel, map: HoleMap) -> bool {
        // A response whose offset was not accepted is stale.
        self.needs_foreign_maps()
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
        match value
            .transpose()
            .map(|value| Lineage::decode(value?, stamp))
        {
            None => self.lineage_fallbacks.missing += 1,
            Some(Err(_)) => self.lineage_fallbacks.invalid += 1,
            Some(Ok(_)) if !self.may_follow_lineages() && !mutated(Mutant::NarrowedBeyondShard) => {
                self.lineage_fallbacks.shard_full += 1;
            }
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
