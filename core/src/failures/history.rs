//! The last failure of each record. It is stored in the lane, since the record is at a worker during its next attempt.
//!
//! Completing a record does not remove its failure entry. An entry is valid only while its offset is incomplete.

use std::sync::Arc;

use keyway_offsets::Offset;

use super::FailureHandler;
use super::circuit::{Circuit, FailureKind, SuccessCounters};
use crate::ids::Timestamp;
use crate::scheduling::lanes::Lane;
use crate::stats::ErrorKind;
use crate::work::TaskRef;

/// The last failure of a record.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) offset: Offset,
    pub(crate) attempt: u32,
    /// The time of the first failure.
    pub(crate) first_failed_at: Timestamp,
    pub(crate) error: Option<Arc<str>>,
    pub(crate) key: Option<Arc<str>>,
    pub(crate) is_on_hold: bool,
    /// True if the record is not retried and only waits for its dead letter.
    pub(crate) is_dead_letter: bool,
    /// True if an operator has requested to give the record up, and the request is pending.
    pub(crate) is_given_up: bool,
    /// The route's success counters at the time of this failure. The circuit breaker classifies the record's next
    /// failure against them.
    successes: SuccessCounters,
    /// True if the failure used an attempt, which is refunded if the circuit breaker opens.
    pub(crate) is_refundable: bool,
}

impl<P> Lane<P> {
    fn failure_index(&self, offset: Offset) -> Result<usize, usize> {
        self.failures
            .binary_search_by_key(&offset, |failure| failure.offset)
    }

    /// Returns true if the lane's first record has failed before.
    pub(crate) fn has_failed_front(&self) -> bool {
        self.front()
            .is_some_and(|offset| self.failure_index(offset).is_ok())
    }

    /// Returns the route's success counters at the record's last failure; `None` if the record has not failed.
    pub(crate) fn successes_at_failure(&self, offset: Offset) -> Option<SuccessCounters> {
        let found_at = self.failure_index(offset).ok()?;
        Some(self.failures[found_at].successes)
    }

    /// Applies `mark` to the record's failure entry, if it has one.
    pub(crate) fn update_failure(&mut self, offset: Offset, mark: impl FnOnce(&mut Failure)) {
        if let Ok(found_at) = self.failure_index(offset) {
            mark(&mut self.failures[found_at]);
        }
    }

    /// Returns true if an operator has requested to give this record up.
    pub(crate) fn is_given_up(&self, offset: Offset) -> bool {
        let mut failures = self.failures.iter();
        failures.any(|failure| failure.is_given_up && failure.offset == offset)
    }

    /// Returns the key of a failed record, if it may be shown.
    pub(crate) fn failed_key(&self, offset: Offset) -> Option<&str> {
        let found_at = self.failure_index(offset).ok()?;
        self.failures[found_at].key.as_deref()
    }
}

impl<P> FailureHandler<'_, P> {
    /// Counts a failed attempt, and keeps its error.
    pub(crate) fn count_failed(
        &mut self,
        at: &TaskRef,
        payload: &P,
        uncounted: bool,
        now: Timestamp,
    ) {
        let kind = self.record_failure(at, payload, now);
        self.stats.count_failed(at, kind, uncounted);
    }

    /// Marks the record as waiting for its dead letter to be written.
    pub(crate) fn mark_dead_letter(&mut self, at: &TaskRef, payload: &P, now: Timestamp) {
        self.record_failure(at, payload, now);
        let lane = self.lanes.get_mut(at.lane);
        lane.update_failure(at.offset, |failure| failure.is_dead_letter = true);
    }

    /// Records the failure of the attempt `at`, and returns its kind.
    fn record_failure(&mut self, at: &TaskRef, payload: &P, now: Timestamp) -> ErrorKind {
        let error = (self.stats.lens().error)(payload);
        let route = &self.routes[self.partitions[at.slot.index()].route.index()];
        let successes = route
            .circuit
            .as_ref()
            .map(Circuit::successes)
            .unwrap_or_default();
        let lane = self.lanes.get_mut(at.lane);
        let is_refundable =
            successes.classify(lane.successes_at_failure(at.offset)) != FailureKind::Isolated;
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
                key: (self.stats.lens().key)(payload),
                is_on_hold: false,
                is_dead_letter: false,
                is_given_up: false,
                successes,
                is_refundable,
            };
            // Reserve exactly one entry: several records of a lane fail together only in a batch.
            lane.failures
                .reserve_exact(usize::from(lane.failures.is_empty()));
            lane.failures.insert(found_at, failure);
        }
        let kind = error.as_ref().map_or(ErrorKind::Failed, |error| error.kind);
        lane.update_failure(at.offset, |failure| {
            failure.attempt = at.attempt;
            failure.successes = successes;
            failure.is_refundable = is_refundable;
            failure.error = error.map(|error| error.text);
        });
        kind
    }
}
