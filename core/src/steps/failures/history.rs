//! Records failed attempts in their lanes.

use super::FailureHandler;
use crate::base::{TaskRef, Timestamp};
use crate::parts::stats::ErrorKind;
use crate::resilience::Charge;
use crate::state::lanes::failures::Failure;

impl<P> FailureHandler<'_, P> {
    /// Counts a failed attempt, and keeps its error.
    pub(crate) fn count_failed(
        &mut self,
        at: &TaskRef,
        payload: &P,
        charge: Charge,
        now: Timestamp,
    ) {
        let kind = self.record_failure(at, payload, now);
        self.stats
            .count_failed(at, kind, matches!(charge, Charge::Spared | Charge::Victim));
        let is_refundable = charge == Charge::Refundable;
        let lane = self.lanes.get_mut(at.lane);
        lane.update_failure(at.offset, |failure| {
            failure.is_refundable = is_refundable;
            if charge == Charge::Victim {
                failure.spared += 1;
            }
        });
    }

    /// Marks the record as waiting for its dead letter to be written.
    pub(crate) fn mark_dead_letter(&mut self, at: &TaskRef, payload: &P, now: Timestamp) {
        self.record_failure(at, payload, now);
        let lane = self.lanes.get_mut(at.lane);
        lane.update_failure(at.offset, |failure| failure.is_dead_letter = true);
    }

    /// Records the failure of the attempt `at`, and returns its kind.
    fn record_failure(&mut self, at: &TaskRef, payload: &P, now: Timestamp) -> ErrorKind {
        let error = (self.stats.accessors().error)(payload);
        let route = &self.routes[self.partitions[at.slot.index()].route.index()];
        let successes = route.resilience.successes();
        let lane = self.lanes.get_mut(at.lane);
        lane.set_latest_pushback(at.offset, None);
        if lane.failures.len() == lane.failures.capacity() {
            let (partition, id) = (&self.partitions[at.slot.index()], lane.id);
            lane.failures
                .retain(|failure| !partition.is_finished(id, failure.offset));
        }
        if let Err(found_at) = lane.failure_index(at.offset) {
            // Take the time of the first failure from the payload: a rolled-back record may have first failed in a lane
            // that no longer exists.
            let ago = error
                .as_ref()
                .map(|error| self.stats.wall().age(error.first_at, now));
            let ago = Timestamp::ZERO.after(ago.unwrap_or_default());
            let failure = Failure {
                offset: at.offset,
                attempt: at.attempt,
                first_failed_at: Timestamp::ZERO.after(now.since(ago)),
                error: None,
                key: None,
                is_on_hold: false,
                is_dead_letter: false,
                is_given_up: false,
                successes,
                is_refundable: false,
                spared: 0,
                count: None,
                usual_retry_at: None,
            };
            // Reserve exactly one entry: several records of a lane fail together only in a batch.
            if lane.failures.is_empty() {
                lane.failures.reserve_exact(1);
            }
            lane.failures.insert(found_at, failure);
        }
        let key = self.stats.accessors().key;
        let kind = error.as_ref().map_or(ErrorKind::Failed, |error| error.kind);
        lane.update_failure(at.offset, |failure| {
            failure.attempt = at.attempt;
            failure.key = failure.key.take().or_else(|| key(payload));
            failure.successes = successes;
            (failure.usual_retry_at, failure.count) = (None, None);
            failure.error = error.map(|error| error.text);
        });
        kind
    }
}
