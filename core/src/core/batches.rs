//! The results of batches: reports them to the [failure policy](crate::resilience), and merges their parts when it says so.

use std::time::Duration;

use super::Core;
use crate::base::{
    BatchLimit, EndedBatch, Gate, RouteId, Streak, TaskRef, Timestamp, Verdict, WorkerReport,
};
use crate::state::lanes::Lane;

impl<P, G: Gate<P>> Core<P, G> {
    /// Records the end of a batch's call, before its results are applied. `done` has its successes that are not in
    /// `report`. Returns `None` if the report is of no batch.
    #[inline]
    pub(super) fn end_batch(
        &mut self,
        report: &mut WorkerReport<P>,
        done: &[TaskRef],
        now: Timestamp,
    ) -> Option<EndedBatch> {
        let route = &mut self.routes[report.route.index()];
        route.config.batch?;
        let finished = report.finished.iter();
        // Only the policy knows whether a bare 503 is a rejection, which splits no batch.
        let is_rejection = |result| route.resilience.classify(result, now).0.is_rejection();
        report.batch_failed = report.batch_failed && !finished.clone().any(is_rejection);
        let mut started =
            finished.filter(|result| !matches!(result.verdict, Verdict::Returned { .. }));
        let first = done
            .first()
            .copied()
            .or(started.clone().next().map(|result| result.at))?;
        let failed_size = report.batch_failed.then(|| started.clone().count() as u32);
        let mut batch = EndedBatch {
            first,
            failed_size,
            whole_retries: 0,
        };
        if failed_size == Some(1) {
            route.batching.record_single_failure();
        }
        if report.batch_failed
            || !done.is_empty()
            || started.clone().any(|result| result.verdict.is_success())
        {
            let split = self.lanes.get(first.lane).split;
            if let Some(streak) = route.resilience.on_batch_end(&mut batch, split) {
                self.merge_split_batches(report.route, streak, now);
            }
        }
        // A retry without delay means that a record is known to be bad.
        let is_bad = |verdict: &Verdict<P>| {
            matches!(
                verdict,
                Verdict::Failed {
                    after: Some(Duration::ZERO),
                    ..
                }
            )
        };
        if report.batch_failed && started.any(|result| is_bad(&result.verdict)) {
            batch.whole_retries = 0;
        }
        Some(batch)
    }

    /// Lets the records that were split in a streak share batches again, and ends their backoff.
    fn merge_split_batches(&mut self, route: RouteId, streak: Streak, now: Timestamp) {
        let merge = |lane: &mut Lane<P>| {
            let split = lane.split.filter(|split| split.streak == streak)?;
            lane.merge_split();
            (!split.keeps_delay).then_some(now)
        };
        self.shorten_backoffs(route, merge, now);
    }

    /// Returns what has cut most of a route's recent batches, and the size of the last one.
    pub fn batch_limit(&self, route: RouteId, now: Timestamp) -> Option<(BatchLimit, usize)> {
        let state = &self.routes[route.index()];
        state.batching.limit(state.batch_wait(), now)
    }
}
