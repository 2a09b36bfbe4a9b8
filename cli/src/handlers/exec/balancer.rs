//! Chooses the child for each call, and finds children that are broken but keep responding. It has no I/O and no clock.
//!
//! A broken child, a bad record and an outage give the same errors, and a restart may cost a child expensive state. So a child that has
//! failed is only used last, until there is evidence against it:
//!
//! ```text
//!   healthy --fails--> failing --a record that it failed succeeds on another--> on trial --keeps failing--> replaced
//!      ^------------------'-------------------- succeeds ---------------------------'
//! ```
//!
//! No child is started or ended without that evidence. In an outage a new child may wait for the dependency or for a lock, and so hold
//! the circuit breaker's probe.
//!
//! A child that has been idle since before a failure becomes *dormant*, and does not count as working. Its connections may be stale, so
//! that a call fails or hangs, while the child that has just failed may have reconnected. A child that has only ever failed may be unable to
//! connect, so its failures make none dormant.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use keyway::Outcome;

use crate::handlers::is_retryable_failure;
use crate::handlers::record_map::{RecordId, RecordMap};
use crate::handlers::token_bucket::TokenBucket;

/// A flaky dependency also gives evidence, but rarely a streak of this many calls.
const BROKEN_CALLS: u32 = 10;

/// The calls that a child with a stale connection may need for a success. It gets as many on trial, since an outage also gives evidence.
const CALLS_TO_RECONNECT: u32 = 3;

/// A child may reconnect on a timer, sooner than a new one would be ready. So a trial also lasts as long as this many starts.
const STARTS_TO_RECONNECT: u32 = 3;

/// In this period, one child may be replaced for each concurrent call.
const REPLACEMENT_PERIOD: Duration = Duration::from_secs(300);
const MIN_REPLACEMENTS_PER_PERIOD: u32 = 4;

/// The idle time after which a failure makes a child dormant. Under load, children are idle only for moments, and must not be skipped.
const DORMANT_AFTER: Duration = Duration::from_secs(1);

/// What a child's calls have shown.
#[derive(Debug)]
pub(super) struct Health {
    /// When its last call ended, or when it started.
    used_at: Instant,
    /// True once a call has not failed, even if it only skipped its record.
    has_worked: bool,
    streak: Option<Streak>,
}

impl Health {
    pub(super) fn new(started_at: Instant) -> Self {
        Self {
            used_at: started_at,
            has_worked: false,
            streak: None,
        }
    }

    fn is_new(&self) -> bool {
        !self.has_worked && self.streak.is_none()
    }
}

/// A child's failed calls since its last success.
#[derive(Debug, Default)]
struct Streak {
    evidence: Evidence,
    calls: u32,
    trial: Option<Trial>,
}

impl Streak {
    fn is_broken(&self) -> bool {
        self.trial.is_some() && self.calls >= BROKEN_CALLS
    }
}

/// The calls of a streak since there is evidence.
#[derive(Debug)]
struct Trial {
    since: Instant,
    calls: u32,
}

/// A flag that a streak shares with its records. It is set when those of one call have succeeded. Relaxed: the balancer's lock orders all accesses.
#[derive(Clone, Debug, Default)]
struct Evidence(Arc<AtomicBool>);

impl Evidence {
    fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A failed call, which its records share. One bad record can fail a whole batch, so only the success of all is evidence.
#[derive(Debug, Default)]
struct FailedCall {
    at: Option<Instant>,
    evidence: Evidence,
    remaining: AtomicUsize,
}

impl FailedCall {
    fn record_success(&self) {
        if self.remaining.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.evidence.set();
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Balancer {
    /// The call in which each record last failed. An attempt number can't identify a retry, since not all failures count.
    failed: RecordMap<Arc<FailedCall>>,
    replacements: TokenBucket,
    /// When a child that has worked last failed.
    failed_at: Option<Instant>,
    /// True if that was the last result.
    is_failing: bool,
    /// The shortest time from a child's start to its first response.
    start_time: Option<Duration>,
}

impl Balancer {
    /// Returns the index of the child for these records, unless none is idle. `idle` begins with the least recently used.
    pub(super) fn choose<'h>(
        &self,
        idle: impl Iterator<Item = (usize, &'h Health)>,
        records: &[RecordId],
        now: Instant,
    ) -> Option<usize> {
        let failures = records.iter().filter_map(|id| self.failed.get(*id));
        let is_retry = failures.clone().next().is_some();
        let records_failed_at = failures.filter_map(|call| call.at).max();
        // Each is the most recently used of its kind, and one that has worked comes first.
        // After an outage each child may fail once more, so taking them in turn would delay the recovery.
        let (mut healthy, mut failing, mut dormant, mut substitute) = (None, None, None, None);
        let mut are_useless = true;
        for (index, child) in idle {
            if self.is_dormant(child, records_failed_at, now) {
                dormant = Some(index);
                substitute = child.has_worked.then_some(index).or(substitute);
            } else if let Some(streak) = &child.streak {
                // A child that has just failed may have reconnected, while those that were used before it have yet to.
                if !is_retry && child.has_worked && streak.calls < CALLS_TO_RECONNECT {
                    healthy = healthy.and(Some(index));
                }
                failing = failing.max(Some((child.has_worked, index)));
                are_useless &= streak.is_broken() || !child.has_worked;
            } else {
                healthy = Some(index);
            }
        }
        healthy
            .or(substitute.filter(|_| are_useless))
            .or(failing.map(|(_, index)| index))
            .or(dormant)
    }

    fn is_dormant(&self, child: &Health, records_failed_at: Option<Instant>, now: Instant) -> bool {
        let Some(failed_at) = self.failed_at.filter(|at| *at > child.used_at) else {
            return false;
        };
        let is_long_idle =
            child.used_at + DORMANT_AFTER < if self.is_failing { now } else { failed_at };
        match &child.streak {
            // With a short backoff, a record would otherwise use up its attempts on children that were in use until a moment ago.
            None => is_long_idle || Some(child.used_at) < records_failed_at,
            // A child that has failed on trial is no substitute for another.
            Some(streak) => is_long_idle && streak.trial.is_none(),
        }
    }

    /// Records the outcomes of a child's call. Returns true if the child is to be replaced.
    pub(super) fn record(
        &mut self,
        child: &mut Health,
        records: &[RecordId],
        outcomes: &[Outcome],
        concurrency: u32,
        now: Instant,
    ) -> bool {
        if child.is_new() {
            let time = now - child.used_at;
            self.start_time = Some(self.start_time.map_or(time, |min| min.min(time)));
        }
        child.used_at = now;
        let (mut has_succeeded, mut failed) = (false, Vec::new());
        for (id, outcome) in records.iter().zip(outcomes) {
            if matches!(outcome, Outcome::Done | Outcome::Send(_)) {
                has_succeeded = true;
                if let Some(call) = self.failed.remove(*id) {
                    call.record_success();
                }
            } else if is_retryable_failure(outcome) {
                failed.push(*id);
            }
        }
        if has_succeeded {
            (child.streak, self.is_failing) = (None, false);
        }
        if has_succeeded || failed.is_empty() {
            child.has_worked = true;
            self.record_without_streak(&failed);
            return false;
        }
        self.is_failing = child.has_worked;
        if child.has_worked {
            self.failed_at = Some(now);
        }
        let streak = child.streak.get_or_insert_default();
        self.extend(streak, &failed, now);
        let max = concurrency.max(MIN_REPLACEMENTS_PER_PERIOD);
        self.has_failed_trial(streak, now) && self.replacements.take(max, REPLACEMENT_PERIOD, now)
    }

    /// Records failures that count against no child, because it has ended or has handled the rest of the batch.
    pub(super) fn record_without_streak(&mut self, failed: &[RecordId]) {
        for id in failed {
            self.failed.insert(*id, Arc::default());
        }
    }

    fn extend(&mut self, streak: &mut Streak, failed: &[RecordId], now: Instant) {
        let call = Arc::new(FailedCall {
            at: Some(now),
            evidence: streak.evidence.clone(),
            remaining: failed.len().into(),
        });
        for id in failed {
            self.failed.insert(*id, Arc::clone(&call));
        }
        streak.calls = streak.calls.saturating_add(1);
        if streak.evidence.is_set() {
            let trial = streak.trial.get_or_insert(Trial {
                since: now,
                calls: 0,
            });
            trial.calls = trial.calls.saturating_add(1);
        }
    }

    fn has_failed_trial(&self, streak: &Streak, now: Instant) -> bool {
        let min_time = self.start_time.unwrap_or_default() * STARTS_TO_RECONNECT;
        let is_over =
            |trial: &Trial| trial.calls >= CALLS_TO_RECONNECT && now - trial.since >= min_time;
        streak.is_broken() && streak.trial.as_ref().is_some_and(is_over)
    }
}

#[cfg(test)]
mod tests;
