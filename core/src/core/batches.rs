//! The results of batches: which failure splits one, and when [its parts are merged](crate::state::route::batching).

use std::time::Duration;

use super::Core;
use crate::base::{
    BatchLimit, EndedBatch, Gate, Report, RouteId, Split, Streak, TaskRef, Timestamp, Verdict,
};
use crate::state::lanes::{Blocker, LaneState};

impl<P, G: Gate<P>> Core<P, G> {
    /// Records the end of a batch's call, before its results are applied. `done` has its successes that are not in
    /// `report`. Returns `None` if the report is of no batch.
    pub(super) fn end_batch(
        &mut self,
        report: &Report<P>,
        done: &[TaskRef],
        now: Timestamp,
    ) -> Option<EndedBatch> {
        let route = &mut self.routes[report.route.index()];
        route.config.batch?;
        let finished = report.finished.iter();
        let mut started = finished.filter(|its| !matches!(its.verdict, Verdict::Returned { .. }));
        let first = done
            .first()
            .copied()
            .or(started.clone().next().map(|its| its.at))?;
        let failed_size = report.batch_failed.then(|| started.clone().count() as u32);
        let (split, mut whole_retries) = (self.lanes.get(first.lane).split, 0);
        if let Some(size) = failed_size {
            whole_retries = route.batching.record_failure(size, split);
            // A retry without delay means that a record is known to be bad.
            if started.any(|its| {
                matches!(
                    its.verdict,
                    Verdict::Failed {
                        after: Some(Duration::ZERO),
                        ..
                    }
                )
            }) {
                whole_retries = 0;
            }
        } else if !done.is_empty() || started.any(|its| its.verdict.is_success()) {
            if let Some(streak) = route.batching.record_success(split) {
                self.merge_split_batches(report.route, streak, now);
            }
        }
        Some(EndedBatch {
            first,
            failed_size,
            whole_retries,
        })
    }

    /// Records which failure has split a record's batch. One without delay is no outage.
    pub(super) fn record_split(
        &mut self,
        at: &TaskRef,
        batch: EndedBatch,
        after: Option<Duration>,
    ) {
        let streak = self.routes[self.partitions[at.slot.index()].route.index()]
            .batching
            .streak();
        let earlier = self
            .lanes
            .get(at.lane)
            .split
            .filter(|split| split.streak == streak);
        let failures = earlier.map_or(1, |split| split.failures.saturating_add(1));
        let split = Split {
            streak,
            failures,
            keeps_delay: after.is_some(),
            whole_retries: batch.whole_retries,
        };
        self.lanes.get_mut(at.lane).split = (after != Some(Duration::ZERO)).then_some(split);
    }

    /// Lets the records that were split in a streak share batches again, and ends their backoff.
    fn merge_split_batches(&mut self, route: RouteId, streak: Streak, now: Timestamp) {
        let mut due = Vec::new();
        for index in Vec::from_iter(self.lanes.with_records().map(|(index, _)| index)) {
            let lane = self.lanes.get_mut(index);
            let is_own = self.partitions[lane.slot.index()].route == route;
            let Some(split) = lane.split.filter(|split| is_own && split.streak == streak) else {
                continue;
            };
            lane.merge_split();
            let is_call = lane
                .waiting
                .front()
                .is_some_and(|its| !its.is_dead_letter());
            if matches!(lane.state, LaneState::Blocked(Blocker::Backoff(_)))
                && is_call
                && !split.keeps_delay
            {
                lane.end_backoff();
                lane.state = LaneState::Unqueued;
                due.push(index);
            }
        }
        let is_queued = |index| self.lanes.get(index).state != LaneState::Unqueued;
        // Otherwise a drain would wait for their timers.
        self.retries.retain(is_queued);
        due.sort_unstable_by_key(|index| self.lanes.get(*index).front());
        for index in due {
            self.queue_lane(index, now);
        }
    }

    /// Returns what has cut most of a route's recent batches, and the size of the last one.
    #[doc(hidden)]
    pub fn batch_limit(&self, route: RouteId, now: Timestamp) -> Option<(BatchLimit, usize)> {
        let state = &self.routes[route.index()];
        state.batching.limit(state.batch_wait(), now)
    }
}
