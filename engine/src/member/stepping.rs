//! The interface for the test kit, which steps the loop and the workers by hand on a manual clock.

use keyway_core::Timestamp;

use super::Member;
use crate::cluster::Cluster;

impl<C: Cluster> Member<C> {
    pub(crate) fn cluster(&self) -> &C {
        &self.cluster
    }

    pub(crate) fn cluster_mut(&mut self) -> &mut C {
        &mut self.cluster
    }

    /// Returns the next time at which a timer fires. On a real clock most of these don't matter, because the loop
    /// never sleeps for long.
    pub(crate) fn next_deadline(&self) -> Timestamp {
        let now = self.cx.now();
        let deadlines = self
            .shutdown
            .deadlines()
            .chain(self.membership.deadlines())
            .chain(self.handlers.stream_deadlines())
            .chain(
                self.causal
                    .iter()
                    .flat_map(|causal| causal.deadlines(&self.core, now)),
            )
            .chain(self.records.deferred().rate_limited_until(now));
        // Ignore deadlines in the past: their owners are waiting for an event, not for time.
        let next = deadlines.filter(|at| *at > now).min();
        self.core
            .next_deadline()
            .min(next.unwrap_or(Timestamp::NEVER))
    }

    /// Returns true while the start offset of an assigned partition is unknown.
    pub(crate) fn is_restoring(&self) -> bool {
        self.partitions.is_restoring()
    }

    /// Publishes the current status, without running the periodic checks.
    pub(crate) fn publish_status_now(&mut self) {
        self.publish_status(self.cx.now());
    }

    /// Runs one step of each route's inline workers. Returns false if none made progress.
    pub(crate) fn step_workers(&mut self) -> bool {
        self.handlers.step_pools()
    }

    /// Returns the number of async handler calls in flight.
    pub(crate) fn async_calls_in_flight(&self) -> usize {
        self.handlers.async_calls_in_flight()
    }

    pub(crate) fn buffered_records(&self) -> usize {
        self.core.load().0
    }

    pub(crate) fn completed_records(&self) -> u64 {
        self.core.counters().completed
    }
}
