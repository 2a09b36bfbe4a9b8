//! The entry points of a [merge by timestamp](crate::state::route::merge).

use super::Core;
use crate::base::{Arrival, Gate, PartitionSlot, Timestamp};
use crate::state::partition::sequence::{MergePlace, UpstreamBarrier};
use crate::state::route::Route;
use crate::state::route::merge::Merge;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns a merged topic for which a record needs a barrier that begins now. Ignore it if one is in flight: the
    /// request is repeated after [`Core::upstream_caught_up`].
    #[doc(hidden)]
    pub fn next_barrier_request(&mut self) -> Option<usize> {
        let mut merges = self.routes.iter_mut().filter_map(Route::merge_mut);
        merges.find_map(|merge| merge.barrier_requests.pop_first())
    }

    /// Event: a barrier has ended, with a result for each of its partitions that is assigned.
    #[doc(hidden)]
    pub fn upstream_caught_up(
        &mut self,
        barriers: &[(PartitionSlot, UpstreamBarrier)],
        now: Timestamp,
    ) {
        for (slot, barrier) in barriers {
            self.partitions[slot.index()].record_barrier(*barrier);
        }
        self.dispatch_all(now);
    }

    /// Adds a partition to its route's merge. Call it after each [`Core::assigned`].
    #[doc(hidden)]
    pub fn join_merge(&mut self, slot: PartitionSlot, place: MergePlace) {
        let partition = &mut self.partitions[slot.index()];
        if let Some(merge) = self.routes[partition.route.index()].merge_mut() {
            merge.join(slot, partition, place);
        }
    }

    /// Starts the time for which these records wait for the merge's idle partitions.
    #[inline]
    pub(super) fn record_merge_arrival(
        &mut self,
        slot: PartitionSlot,
        arrivals: &[Arrival<P>],
        now: Timestamp,
    ) {
        let partition = &mut self.partitions[slot.index()];
        if let (Some(merge), Some(first)) = (
            self.routes[partition.route.index()].merge(),
            arrivals.first(),
        ) {
            merge.record_arrival(partition, first.offset, now);
        }
    }

    /// Returns the partitions that a merge has stopped waiting for since the last call.
    #[doc(hidden)]
    pub fn take_merge_timeouts(&mut self) -> Vec<MergePlace> {
        self.routes
            .iter_mut()
            .filter_map(Route::merge_mut)
            .flat_map(Merge::take_timeouts)
            .collect()
    }
}
