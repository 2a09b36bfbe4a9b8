//! Offset commits. Each commit is described by a *plan*, which is built from one snapshot. One plan is in flight at a
//! time.
//!
//! A plan carries each partition's offset and hole map as of one moment. Later completions belong to the next plan, so
//! a success that races a commit is never missed. The response is handled per partition, because the broker may store
//! only part of a request.

pub(crate) mod bound;
pub(crate) mod plan;
pub(crate) mod response;

use std::collections::VecDeque;

use crate::base::{Action, CommitConfig, Counters, Epoch, Gate, PartitionSlot, RiderSource};
#[cfg(doc)]
use crate::core::Core;
use crate::parts::commits::schedule::Commits;
use crate::parts::commits::staging::Staging;
use crate::state::partition::Partition;

/// A marker for the completions that were uncommitted at one moment. [`Core::is_stored`] reports when they are
/// committed.
#[derive(Clone, Debug)]
#[doc(alias = "commit barrier")]
pub struct CommitMark(pub(crate) Vec<(PartitionSlot, Epoch, u64)>);

/// Handler that builds commit plans and applies their responses.
pub(crate) struct CommitHandler<'a, P, G> {
    pub(crate) config: &'a CommitConfig,
    pub(crate) rider_source: RiderSource,
    pub(crate) gate: &'a mut G,
    pub(crate) commits: &'a mut Commits,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) staging: &'a mut Staging,
    pub(crate) counters: &'a mut Counters,
    pub(crate) actions: &'a mut VecDeque<Action<P>>,
    pub(crate) has_ledgers: bool,
}

impl<P, G: Gate<P>> CommitHandler<'_, P, G> {
    fn slots(&self) -> impl Iterator<Item = PartitionSlot> + use<P, G> {
        PartitionSlot::range(self.partitions.len())
    }

    /// Returns true if the partition needs a commit for its rider, even if nothing else has changed.
    fn owes_rider(&self, slot: PartitionSlot) -> bool {
        self.partitions[slot.index()].owes_rider() || self.gate.owes_rider(slot)
    }

    /// Returns true if the partition has something to commit.
    fn needs_commit(&self, slot: PartitionSlot) -> bool {
        self.partitions[slot.index()].is_dirty() || self.owes_rider(slot)
    }
}
