//! The released names of items that now have standard ones.

use std::collections::BTreeSet;

use keyway_offsets::Offset;

use super::super::Core;
use crate::base::{Gate, PartitionSlot, RouteId, Timestamp, WorkerIndex};
pub use crate::parts::flow_control::rate_limit::{
    RateLimitDecision as Turn, RateLimitPolicy as Pace, RateLimitScope as Whose,
};
pub use crate::parts::stats::{PartitionStats as Tally, PayloadAccessors as Lens};
pub use crate::steps::lane_snapshot::LaneSnapshot as Survey;

impl<P, G: Gate<P>> Core<P, G> {
    /// Calls `visit` with the payload of each long-lived record: a record that waits in the core and had already
    /// arrived at the previous call.
    #[doc(alias = "long-lived records")]
    pub fn visit_lingering(&mut self, visit: impl FnMut(&mut P)) {
        self.for_each_long_lived(visit);
    }

    /// Returns true if some worker has records queued behind the running one.
    #[doc(alias = "backlog")]
    pub fn is_laden(&self) -> bool {
        self.has_backlogged_worker()
    }

    /// Returns a worker that has records queued behind a slow attempt, as decided by `is_slow`.
    #[doc(alias = "backlogged worker")]
    pub fn next_laden(
        &self,
        is_slow: impl Fn(RouteId, WorkerIndex) -> bool,
    ) -> Option<(RouteId, WorkerIndex)> {
        self.find_backlogged_worker(is_slow)
    }

    /// Sets the number of a route's hanging calls. That many extra calls are allowed beyond its concurrency.
    #[doc(alias = "extra concurrency")]
    pub fn set_surplus(&mut self, route: RouteId, calls: u32, now: Timestamp) {
        self.set_extra_concurrency(route, calls, now);
    }

    /// Sets the rate limiter; `None` for no limit. Delays in progress are kept.
    #[doc(alias = "set_rate_limiter")]
    pub fn set_pace(&mut self, pace: Option<Box<dyn Pace<P> + Send>>) {
        self.set_rate_limiter(pace);
    }

    /// Returns how many records to fetch so that they fit without a pause.
    #[doc(alias = "capacity")]
    pub fn room_for_records(&self) -> usize {
        self.max_records_to_fetch()
    }

    /// Forces a redundant commit of one partition, to test whether the broker accepts commits. Does nothing if a
    /// partition has something to commit anyway.
    #[doc(alias = "force commit")]
    pub fn commit_again(&mut self, now: Timestamp) {
        self.force_commit(now);
    }

    /// Releases the records that the gate has unblocked.
    #[doc(alias = "poll_gate")]
    pub fn pass_gate(&mut self, now: Timestamp) {
        self.poll_gate(now);
    }

    /// Takes the non-empty statistics of each partition slot. Also call this before [`Core::free_slots`], or the
    /// statistics are attributed to the slot's next partition.
    #[doc(alias = "take_statistics")]
    pub fn take_tallies(&mut self) -> impl Iterator<Item = (PartitionSlot, Tally)> + '_ {
        self.take_partition_stats()
    }

    /// Event: writes are permanently disabled for this member. Finished records without outputs are still committed, up
    /// to the first record with outputs. [`Core::is_settled`] is true for a partition when only uncommittable records
    /// remain.
    #[doc(alias = "disable_writes")]
    pub fn nothing_may_be_written(&mut self) {
        self.disable_writes();
    }

    /// Returns a snapshot of all lanes, listing up to `max_failing` failing ones. `hanging` are the records whose
    /// handler calls hang.
    ///
    /// The cost grows with the lanes and the records at workers, and not with the records that wait.
    #[doc(alias = "lane snapshot")]
    pub fn survey(
        &self,
        hanging: &BTreeSet<(PartitionSlot, Offset)>,
        max_failing: usize,
        now: Timestamp,
    ) -> Survey {
        self.lane_snapshot(hanging, max_failing, now)
    }
}
