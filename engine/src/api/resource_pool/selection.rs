//! Chooses among the idle values, and records what their calls have shown. It neither locks nor waits.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use keyway_core::Timestamp;

use super::{Choice, Ejection, Entry, Evidence, FAILING_STREAK, FailedCall, Position, State};
use crate::api::record::Record;

/// Failing values are outliers while at most one in this many fails. More suggest an outage, or bad records.
const VALUES_PER_OUTLIER: usize = 4;

/// A dormant value replaces a broken one only from this streak on. A flaky dependency also makes values look broken, but rarely for so long.
const SUBSTITUTION_STREAK: u32 = 10;

/// The first ejection is short, so that a few bad records in a row cost nearly nothing.
pub(super) const MIN_EJECTION: Duration = Duration::from_millis(1);

/// The max length of an ejection, and of a call's wait if the idle values are known to be broken.
pub(super) const MAX_EJECTION: Duration = Duration::from_secs(30);

/// The max wait for another value otherwise. The records may be bad, and the wait takes a worker from healthy ones.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);

/// The idle time after which a failure makes a value dormant. Under load, values are idle only for moments, and must not be skipped.
pub(super) const DORMANT_AFTER: Duration = Duration::from_secs(1);

/// The max number of failed records that are remembered. One that is forgotten may fail on the same value once more.
pub(super) const MAX_FAILED_RECORDS: usize = 10_000;

impl<S> State<S> {
    /// Follows the parent module's list, for a call that has waited `since` then.
    pub(super) fn choose(
        &mut self,
        records: &[Record],
        since: Timestamp,
        now: Timestamp,
    ) -> Choice<S> {
        let failures = records
            .iter()
            .filter_map(|record| self.failed_on.get(&record.position()));
        let retried = failures.filter(|call| records.len() >= call.min_retry_size);
        let failed_at = retried.clone().map(|call| call.at).max();
        let avoided = Vec::from_iter(retried.map(|call| call.value_id));
        if self.is_failing {
            self.collect_dormant(failed_at, now);
            // The value that has just failed may have reconnected, while the healthy ones have yet to.
            let is_tried_again = avoided.is_empty()
                && !self.healthy.is_empty()
                && self.failed.back().is_some_and(|last| !last.is_failing());
            if let Some(entry) = is_tried_again.then(|| self.failed.pop_back()).flatten() {
                return Choice::Idle(entry);
            }
        }
        if let Some(entry) = self.healthy.pop() {
            return Choice::Idle(entry);
        }
        let in_use = self.values - self.failed.len() - self.dormant.len();
        let calls = in_use + self.waiting_calls - self.reserved.len() + 1;
        if calls > self.values - self.dormant.len() {
            return self.dormant.pop_back().map_or(Choice::New, Choice::Idle);
        }
        let are_broken = self.failed.iter().all(|entry| entry.is_broken);
        // After an outage, too, records succeed on another value than the one that failed them. But that ejects none.
        let is_outlier =
            |entry: &Entry<S>| entry.ejection.is_some() && entry.streak >= SUBSTITUTION_STREAK;
        let are_useless = are_broken && self.failed.iter().all(|entry| is_outlier(entry));
        if let Some(entry) = are_useless.then(|| self.dormant.pop_back()).flatten() {
            return Choice::Idle(entry);
        }
        let is_other = |index: &usize| !avoided.contains(&self.failed[*index].id);
        let deadline = since.after(if are_broken { MAX_EJECTION } else { MAX_WAIT });
        let index = match self.last_usable(is_other, now) {
            Some(index) => index,
            None if in_use > 0 && now < deadline && self.fallback.is_none() => return Choice::Wait,
            // Bad records may have ejected a healthy value.
            None => (0..self.failed.len()).find(is_other).unwrap_or(0),
        };
        if now >= deadline {
            self.fallback = self.failed.get(index).map(|entry| entry.id);
        }
        self.failed.remove(index).map_or(Choice::New, Choice::Idle)
    }

    /// The value that has failed last stays, and so does a broken one, which is ejected there.
    ///
    /// With a short backoff, a retry could use up its attempts on values that were in use until a moment ago. So a healthy value
    /// also becomes dormant if it has been idle since the record failed.
    pub(super) fn collect_dormant(&mut self, record_failed_at: Option<Timestamp>, now: Timestamp) {
        let is_long_idle = |entry: &Entry<S>| now.since(entry.used_at) > DORMANT_AFTER;
        let last = self.failed.pop_back();
        let (dormant, failed): (VecDeque<_>, _) = self
            .failed
            .drain(..)
            .partition(|entry| is_long_idle(entry) && !entry.is_broken);
        self.failed = failed;
        self.failed.extend(last);
        self.dormant.extend(dormant);
        let count = self.healthy.partition_point(|entry| {
            is_long_idle(entry) || Some(entry.used_at) <= record_failed_at
        });
        self.dormant.extend(self.healthy.drain(..count));
    }

    /// Returns the index of the value that failed last and is not ejected. An ejection never expires for a record that has just
    /// failed on that value, for which `is_other` is false.
    ///
    /// After an outage each value may fail once more, so taking them in turn would delay the recovery.
    fn last_usable(&self, is_other: impl Fn(&usize) -> bool, now: Timestamp) -> Option<usize> {
        let is_usable = |index: &usize| {
            let ejection = self.failed[*index]
                .ejection
                .filter(|_| self.has_few_failing());
            ejection.is_none_or(|it| is_other(index) && now.since(it.since) >= it.length)
        };
        (0..self.failed.len()).rfind(is_usable)
    }

    fn has_few_failing(&self) -> bool {
        let active = self.values - self.dormant.len();
        active > 1 && self.failing_values <= active.div_ceil(VALUES_PER_OUTLIER)
    }

    #[cold]
    pub(super) fn record_success(
        &mut self,
        entry: &mut Entry<S>,
        records: impl IntoIterator<Item = Position>,
    ) {
        self.failing_values -= usize::from(entry.is_failing());
        (entry.streak, entry.ejection, entry.is_broken) = (0, None, false);
        for call in records
            .into_iter()
            .filter_map(|record| self.failed_on.remove(&record))
        {
            // The healthy part of a split batch succeeds anywhere.
            if call.remaining.fetch_sub(1, Ordering::Relaxed) > 1 {
                continue;
            }
            if let Some(other) = self
                .failed
                .iter_mut()
                .find(|other| other.id == call.value_id)
            {
                other.is_broken = other.is_failing();
            }
        }
    }

    #[cold]
    pub(super) fn record_failure(
        &mut self,
        entry: &mut Entry<S>,
        evidence: Evidence,
        records: impl IntoIterator<Item = Position>,
        now: Timestamp,
    ) {
        self.is_failing = true;
        entry.streak = entry.streak.saturating_add(1);
        self.failing_values += usize::from(entry.streak == FAILING_STREAK);
        let length = entry
            .ejection
            .map_or(MIN_EJECTION, |last| MAX_EJECTION.min(2 * last.length));
        let is_outlier = entry.is_failing() && self.has_few_failing();
        entry.ejection = is_outlier.then_some(Ejection { since: now, length });
        if self.failed_on.len() >= MAX_FAILED_RECORDS {
            self.failed_on.clear();
        }
        let records = Vec::from_iter(records);
        let call = Arc::new(FailedCall {
            value_id: entry.id,
            at: now,
            min_retry_size: if evidence == Evidence::BatchFailure {
                records.len()
            } else {
                1
            },
            remaining: AtomicUsize::new(records.len()),
        });
        for record in records {
            self.failed_on.insert(record, Arc::clone(&call));
        }
    }
}
