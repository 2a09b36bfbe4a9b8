//! The entry points of a [merge by timestamp](crate::state::route::merge).

use super::Core;
use crate::base::{Action, Arrival, Gate, PartitionSlot, Timestamp};
use crate::state::partition::sequence::UpstreamBarrier;
use crate::state::route::Route;
use crate::state::route::merge::Merge;

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: a barrier has ended, with a result for each of its partitions that is assigned.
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

    /// Returns the merged partitions whose next records the others wait for, and since when.
    pub fn awaited_merge_inputs(&self) -> impl Iterator<Item = (PartitionSlot, Timestamp)> {
        let merges = self.routes.iter().filter_map(Route::merge);
        merges.flat_map(Merge::awaited_inputs).filter(|(slot, _)| {
            // Only a dispatch updates a wait, and a merge without records gets none.
            let partition = &self.partitions[slot.index()];
            partition.merge_place().is_some() && !partition.is_idle()
        })
    }

    /// Takes a merge's request for a barrier, or else one of its timeouts.
    #[inline]
    pub(super) fn next_merge_action(&mut self) -> Option<Action<P>> {
        let mut merges = self.routes.iter_mut().filter_map(Route::merge_mut);
        merges.find_map(|merge| {
            let barrier = merge.barrier_requests.pop_first();
            let barrier = barrier.map(|topic| Action::BeginBarrier { topic });
            barrier.or_else(|| merge.timeouts.pop_front().map(Action::MergeTimedOut))
        })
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
}
