//! Chooses the child for each call, and finds children that are broken but keep responding. It has no I/O and no clock.
//!
//! A broken child, a bad record and an outage give the same errors. So a call takes the most recently used child, as in a plain pool,
//! unless that keeps failing while another works. Its next call may be the one that reconnects, while the connections of idle children may be stale.
//!
//! A broken child fails fast, so it is often the only idle one. It is therefore throttled. It is not restarted: an outage that returns can make
//! a healthy child look broken, a restart may cost it expensive state, and its successor may wait for the dependency.
//!
//! ```text
//!   healthy --fails--> failing --a record that it failed succeeds on another--> on trial --keeps failing--> throttled
//!      ^------------------'-------------------- succeeds ---------------------------'---------------------------'
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use keyway::Outcome;

use crate::handlers::is_retryable_failure;
use crate::handlers::record_map::{RecordId, RecordMap};

/// A flaky dependency also gives evidence, but rarely a streak of this many calls.
const BROKEN_CALLS: u32 = 10;

/// The calls that a child with a stale connection may need for a success. It gets as many on trial, since an outage also gives evidence.
const CALLS_TO_RECONNECT: u32 = 3;

/// A throttled call lasts as long as this many successful ones, so that a broken child gets a small share even beside a single other.
const THROTTLE_FACTOR: u32 = 10;

/// The longest that throttling delays a failure, and so a child that has recovered meanwhile.
const MAX_THROTTLE: Duration = Duration::from_secs(1);

/// The idle time after which a child's past calls show nothing. Under load, children are idle only for moments.
const DORMANT_AFTER: Duration = Duration::from_secs(1);

/// What a child's calls have shown.
#[derive(Debug)]
pub(super) struct Health {
    /// When it started, or when a call last began or ended.
    used_at: Instant,
    /// True from a failed trial until its next success, also while it is dormant.
    is_throttled: bool,
    streak: Option<Streak>,
}

impl Health {
    pub(super) fn new(started_at: Instant) -> Self {
        Self {
            used_at: started_at,
            is_throttled: false,
            streak: None,
        }
    }

    fn is_dormant(&self, now: Instant) -> bool {
        now > self.used_at + DORMANT_AFTER
    }

    fn recent_failures(&self) -> Option<&RecentFailures> {
        self.streak.as_ref()?.recent.as_ref()
    }

    fn is_broken(&self) -> bool {
        self.is_throttled || self.has_failed_trial_calls(1)
    }

    fn has_failed_trial_calls(&self, calls: u32) -> bool {
        self.recent_failures()
            .is_some_and(|recent| recent.trial_calls >= calls && recent.calls >= BROKEN_CALLS)
    }
}

/// A child's failed calls since its last success.
#[derive(Debug, Default)]
struct Streak {
    evidence: Evidence,
    recent: Option<RecentFailures>,
}

/// The calls of a streak since its child was last dormant.
#[derive(Debug)]
struct RecentFailures {
    calls: u32,
    last_at: Instant,
    trial_calls: u32,
    /// A success that began earlier makes no further trial call.
    checked_at: Instant,
    /// True if the child has failed during a success on another, which ended before the current call. No outage explains that.
    follows_success: bool,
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
    evidence: Evidence,
    remaining: AtomicUsize,
}

impl FailedCall {
    fn record_success(&self) {
        if self.remaining.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.evidence.set();
        }
    }

    fn belongs_to(&self, streak: &Streak) -> bool {
        Arc::ptr_eq(&self.evidence.0, &streak.evidence.0)
    }
}

/// A record's failures in one streak.
#[derive(Debug, Default)]
struct FailedRecord {
    last_at: Option<Instant>,
    /// Retries form other batches, and on a broken child most of them fail again. So the first call is the soonest to give evidence.
    first_call: Arc<FailedCall>,
}

#[derive(Debug, Default)]
pub(super) struct Balancer {
    /// An attempt number can't identify a retry, since not all failures count.
    failed: RecordMap<FailedRecord>,
    /// When the latest call that has succeeded began.
    success_began_at: Option<Instant>,
    /// The duration of the last call that has succeeded.
    success_time: Duration,
}

/// A delay before a failed call returns, during which its child gets no other.
#[derive(Clone, Copy, Debug)]
pub(super) struct Throttle {
    pub(super) until: Instant,
    /// True if the call has ended the child's trial.
    pub(super) is_first: bool,
}

impl Balancer {
    /// Returns the index of the child for these records, unless none is idle. `idle` begins with the most recently used.
    pub(super) fn choose<'h>(
        &self,
        mut idle: impl Iterator<Item = (usize, &'h Health)>,
        records: &[RecordId],
        now: Instant,
    ) -> Option<usize> {
        let (last, child) = idle.next()?;
        if child.is_broken() {
            let better = idle.find(|(_, other)| !other.is_broken());
            return Some(better.map_or(last, |(index, _)| index));
        }
        let Some(recent) = child.recent_failures() else {
            return Some(last);
        };
        let failures = records.iter().filter_map(|id| self.failed.get(*id));
        let failed_at = failures.filter_map(|record| record.last_at).max();
        let is_better = |other: &Health| {
            // With a short backoff, a retry would otherwise use up its attempts on children that were in use until a moment ago.
            let is_due =
                failed_at.map_or(recent.calls >= CALLS_TO_RECONNECT, |at| other.used_at > at);
            is_due && other.streak.is_none() && !other.is_throttled && !other.is_dormant(now)
        };
        let better = idle.find(|(_, other)| is_better(other));
        Some(better.map_or(last, |(index, _)| index))
    }

    /// A dormant child's streak may be from an earlier outage. So only a retry of one of its records continues it, with new counts.
    pub(super) fn begin_call(&self, child: &mut Health, records: &[RecordId], now: Instant) {
        if child.is_dormant(now) {
            let mut failures = records.iter().filter_map(|id| self.failed.get(*id));
            let streak = child.streak.take();
            child.streak = streak
                .filter(|streak| failures.any(|record| record.first_call.belongs_to(streak)))
                .map(|streak| Streak {
                    recent: None,
                    ..streak
                });
        }
        if let Some(recent) = child.streak.as_mut().and_then(|it| it.recent.as_mut()) {
            if self.success_began_at > Some(recent.last_at) {
                // The child was idle then, perhaps between two outages.
                recent.checked_at = now;
            }
            recent.follows_success = self.success_began_at >= Some(recent.checked_at);
        }
        child.used_at = now;
    }

    /// Records the outcomes of a child's call.
    pub(super) fn record(
        &mut self,
        child: &mut Health,
        records: &[RecordId],
        outcomes: &[Outcome],
        now: Instant,
    ) -> Option<Throttle> {
        let began_at = std::mem::replace(&mut child.used_at, now);
        let (mut has_succeeded, mut failed) = (false, Vec::new());
        for (id, outcome) in records.iter().zip(outcomes) {
            if matches!(outcome, Outcome::Done | Outcome::Send(_)) {
                has_succeeded = true;
                if let Some(record) = self.failed.remove(*id) {
                    record.first_call.record_success();
                }
            } else if is_retryable_failure(outcome) {
                failed.push(*id);
            }
        }
        if has_succeeded {
            (child.streak, child.is_throttled) = (None, false);
            self.success_began_at = self.success_began_at.max(Some(began_at));
            self.success_time = now - began_at;
        }
        if has_succeeded || failed.is_empty() {
            self.record_without_streak(&failed);
            return None;
        }
        self.extend(child.streak.get_or_insert_default(), &failed, now);
        let is_first = !child.is_throttled && child.has_failed_trial_calls(CALLS_TO_RECONNECT);
        child.is_throttled |= is_first;
        if !child.is_throttled {
            return None;
        }
        let until = (began_at + self.success_time * THROTTLE_FACTOR).clamp(now, now + MAX_THROTTLE);
        child.used_at = until;
        Some(Throttle { until, is_first })
    }

    /// Records failures that count against no child, because it has ended or has handled the rest of the batch.
    pub(super) fn record_without_streak(&mut self, failed: &[RecordId]) {
        for id in failed {
            self.failed.insert(*id, FailedRecord::default());
        }
    }

    /// Adds a failed call to a streak.
    fn extend(&mut self, streak: &mut Streak, failed: &[RecordId], now: Instant) {
        let call = Arc::new(FailedCall {
            evidence: streak.evidence.clone(),
            remaining: failed.len().into(),
        });
        for id in failed {
            let earlier = self.failed.get(*id).map(|record| &record.first_call);
            let first_call = earlier.filter(|call| call.belongs_to(streak));
            let record = FailedRecord {
                last_at: Some(now),
                first_call: Arc::clone(first_call.unwrap_or(&call)),
            };
            self.failed.insert(*id, record);
        }
        let recent = streak.recent.get_or_insert(RecentFailures {
            calls: 0,
            last_at: now,
            trial_calls: 0,
            checked_at: now,
            follows_success: false,
        });
        (recent.calls, recent.last_at) = (recent.calls.saturating_add(1), now);
        if streak.evidence.is_set() && recent.follows_success {
            (recent.trial_calls, recent.checked_at) = (recent.trial_calls.saturating_add(1), now);
        }
    }
}

#[cfg(test)]
mod tests;
