//! The last failure of each record. It is stored in the lane, since the record is at a worker during its next attempt.
//!
//! Completing a record does not remove its failure entry. An entry is valid only while its offset is incomplete.

use std::sync::Arc;

use keyway_offsets::Offset;

use super::Lane;
use crate::base::{Pushback, ResultKind, TaskRef, Timestamp};
use crate::resilience::{AttemptCount, Call, LastFailure, SuccessCounters};

/// The last failure of a record.
#[derive(Clone, Debug)]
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
    pub(crate) successes: SuccessCounters,
    /// True if the failure used an attempt, which is refunded if the circuit breaker opens.
    pub(crate) is_refundable: bool,
    /// See [`LastFailure::spared`].
    pub(crate) spared: u32,
    /// See [`LastFailure::count`].
    pub(crate) count: Option<AttemptCount>,
    /// If that has lengthened the current backoff, when it would have ended.
    pub(crate) usual_retry_at: Option<Timestamp>,
}

/// The calls of one record that were rejected or found the dependency unavailable. They are no failed attempts.
#[derive(Debug)]
pub(crate) struct Pushbacks {
    pub(crate) offset: Offset,
    pub(crate) since: Timestamp,
    pub(crate) is_repeated: bool,
    /// `None` if the latest call has ended otherwise.
    latest: Option<Pushback>,
}

impl<P> Lane<P> {
    pub(crate) fn record_pushback(&mut self, offset: Offset, now: Timestamp) {
        // The later records of a batch return with the first.
        let is_first = self.failed_at() == Some(offset);
        match &mut self.pushbacks {
            Some(known) if known.offset == offset => known.is_repeated = true,
            pushbacks if is_first => {
                *pushbacks = Some(Box::new(Pushbacks {
                    offset,
                    since: now,
                    is_repeated: false,
                    latest: None,
                }));
            }
            _ => {}
        }
    }

    /// Records how a record's latest call has ended, for [`Self::front_pushback`].
    pub(crate) fn set_latest_pushback(&mut self, offset: Offset, latest: Option<Pushback>) {
        if let Some(pushbacks) = self
            .pushbacks
            .as_mut()
            .filter(|pushbacks| pushbacks.offset == offset)
        {
            pushbacks.latest = latest;
        }
    }

    /// Returns the pushback of the latest call of the lane's first waiting record.
    pub(crate) fn front_pushback(&self) -> Option<Pushback> {
        if !self.has_pushed_back_front() {
            return None;
        }
        self.pushbacks.as_ref()?.latest
    }

    pub(crate) fn failure_index(&self, offset: Offset) -> Result<usize, usize> {
        self.failures
            .binary_search_by_key(&offset, |failure| failure.offset)
    }

    /// Returns true if the lane's first record has failed before.
    pub(crate) fn has_failed_front(&self) -> bool {
        self.front()
            .is_some_and(|offset| self.failure_index(offset).is_ok())
    }

    /// Returns true if the retry policy has put the lane's first record on hold.
    #[inline]
    pub(crate) fn has_held_front(&self) -> bool {
        self.is_on_hold()
            && self
                .failures
                .iter()
                .any(|failure| failure.is_on_hold && Some(failure.offset) == self.front())
    }

    /// Returns true if a call of the lane's first record was rejected or found the dependency unavailable.
    pub(crate) fn has_pushed_back_front(&self) -> bool {
        let pushbacks = self.pushbacks.as_ref();
        pushbacks.is_some_and(|pushbacks| self.front() == Some(pushbacks.offset))
    }

    /// Describes the call of one of the lane's records for the failure policy.
    #[inline]
    pub(crate) fn call(&self, at: TaskRef, kind: ResultKind, is_current: bool) -> Call {
        let failure = self.failure_index(at.offset).ok();
        Call {
            at,
            kind,
            symptom: None,
            is_current,
            lane: self.id,
            tenant: self.tenant,
            dispatched_at: self.dispatched_at,
            last_failure: failure.map(|index| LastFailure {
                first_failed_at: self.failures[index].first_failed_at,
                successes: self.failures[index].successes,
                spared: self.failures[index].spared,
                count: self.failures[index].count,
                has_new_successor: self
                    .waiting
                    .front()
                    .is_some_and(|next| self.failure_index(next.task.at.offset).is_err()),
            }),
        }
    }

    /// Forgets that the lane's records were victims of an outage. Returns the usual end of a backoff that this has lengthened.
    pub(crate) fn forget_outage(&mut self) -> Option<Timestamp> {
        self.failures
            .iter_mut()
            .for_each(|failure| failure.spared = 0);
        let first = self.failure_index(self.front()?).ok()?;
        self.failures[first].usual_retry_at.take()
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
