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
//! There is no evidence without a working child. After a long streak, a *spare* then tests whether a new child helps. That is a guess,
//! so the failing child stays, and a spare that fails is ended and uses no attempt. A program that has only ever run once at a time gets
//! no spare, since it may hold a lock or write to one file.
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

/// After an outage, too, records succeed on another child than the one that failed them. So a child has to fail this many further calls.
const TRIAL_CALLS: u32 = 3;

/// A flaky dependency also gives evidence, but rarely a streak of this many calls.
const BROKEN_CALLS: u32 = 10;

/// In this period, evidence may replace one child for each concurrent call. A flaky dependency gives false evidence now and then.
const REPLACEMENT_PERIOD: Duration = Duration::from_secs(300);
const MIN_REPLACEMENTS_PER_PERIOD: u32 = 4;

/// A streak this long allows a speculative start although no other child succeeds. One bad record with the default attempts is shorter.
const LONG_STREAK_CALLS: u32 = 10;
const LONG_STREAK_TIME: Duration = Duration::from_secs(3);

/// The backoff after a speculative start that has not helped. It grows, since each bad record on a quiet topic looks like a broken child.
const INITIAL_BACKOFF: Duration = Duration::from_secs(60);
const BACKOFF_FACTOR: u32 = 4;
const MAX_BACKOFF: Duration = Duration::from_secs(3_600);

/// The idle time after which a failure makes a child dormant. Under load, children are idle only for moments, and must not be skipped.
const DORMANT_AFTER: Duration = Duration::from_secs(1);

/// The calls that a child with a stale connection may need for a success.
const CALLS_TO_RECONNECT: u32 = 3;

/// A child may reconnect on a timer, sooner than a new one would be ready. So it also gets as long as this many starts.
const STARTS_TO_RECONNECT: u32 = 3;

/// A spare may wait for the failed dependency or for a lock, and hold up its record. So it has to read that within this many starts.
const START_TIMEOUT_STARTS: u32 = 3;
const MIN_START_TIMEOUT: Duration = Duration::from_secs(1);

/// A record waits for its spare's start, perhaps just as an outage ends. So the streak must also have lasted as long as this many starts.
const LONG_STREAK_STARTS: u32 = 10;

/// A child that fails this many new records in a row while another succeeds is an outlier. Fewer may well be bad records.
const OUTLIER_RECORDS: u32 = 10;

/// A child's failed calls since its last success.
#[derive(Debug)]
pub(super) struct Streak {
    evidence: Evidence,
    first_at: Instant,
    last_at: Instant,
    calls: u32,
    /// The calls in which a record failed for the first time.
    calls_with_new_records: u32,
    /// The calls since another child has succeeded, and when the first of them ended.
    calls_after_success: u32,
    first_after_success_at: Instant,
    /// The calls since there is evidence.
    trial_calls: u32,
    /// True once a record has failed twice.
    has_repeat: bool,
    /// True if a call has not failed on the child, even if it only skipped its record.
    has_worked: bool,
}

impl Streak {
    fn new(now: Instant, has_worked: bool) -> Self {
        Self {
            has_worked,
            evidence: Evidence::default(),
            first_at: now,
            last_at: now,
            calls: 0,
            calls_with_new_records: 0,
            calls_after_success: 0,
            first_after_success_at: now,
            trial_calls: 0,
            has_repeat: false,
        }
    }

    /// Returns the state of a child before its first call.
    pub(super) fn of_new_child(now: Instant) -> Self {
        Self::new(now, false)
    }

    fn has_several_new_records(&self) -> bool {
        self.calls_with_new_records > 1
    }

    fn is_broken(&self) -> bool {
        self.trial_calls > 0 && self.calls >= BROKEN_CALLS
    }

    fn has_failed_to_reconnect(&self, start_time: Duration) -> bool {
        self.calls_after_success >= CALLS_TO_RECONNECT
            && self.last_at - self.first_after_success_at >= start_time * STARTS_TO_RECONNECT
    }

    fn is_long(&self, start_time: Duration) -> bool {
        let min_time = LONG_STREAK_TIME.max(start_time * LONG_STREAK_STARTS);
        self.calls >= LONG_STREAK_CALLS && self.last_at - self.first_at >= min_time
    }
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

    fn belongs_to(&self, streak: &Streak) -> bool {
        Arc::ptr_eq(&self.evidence.0, &streak.evidence.0)
    }
}

pub(super) struct IdleChild<'s> {
    pub(super) index: usize,
    pub(super) used_at: Instant,
    pub(super) streak: Option<&'s mut Streak>,
}

/// The child that gets a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The idle child at this index.
    Use(usize),
    /// A new child, in place of the one at this index.
    Replace(usize),
    /// An additional child.
    Start,
    /// A new child, although a failing one is idle. In a full pool, it evicts the least recently used of the others.
    Spare { evicts: Option<usize> },
}

impl Choice {
    /// Returns true if these outcomes are a spare's, and all are failures. They are not to be recorded.
    pub(super) fn is_failed_spare(self, outcomes: &[Outcome]) -> bool {
        matches!(self, Self::Spare { .. }) && outcomes.iter().all(is_retryable_failure)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The calls in flight, including the current one.
    pub(super) calls: usize,
    pub(super) concurrency: u32,
}

#[derive(Debug)]
struct SpeculativeStart {
    at: Instant,
    backoff: Duration,
    /// That of the streak which caused the start.
    evidence: Evidence,
}

#[derive(Debug, Default)]
pub(super) struct Balancer {
    /// The call in which each record last failed. An attempt number can't identify a retry, since not all failures count.
    failed: RecordMap<Arc<FailedCall>>,
    replacements: TokenBucket,
    last_start: Option<SpeculativeStart>,
    /// When a child that has worked last failed.
    failed_at: Option<Instant>,
    /// True if that was the last result.
    is_failing: bool,
    succeeded_at: Option<Instant>,
    start_failed_at: Option<Instant>,
    /// The shortest time from a child's start to its first response.
    start_time: Option<Duration>,
    /// True once two children have responded and were still running.
    has_run_several: bool,
}

impl Balancer {
    /// Chooses the child for these records. `idle` begins with the least recently used.
    pub(super) fn choose<'s>(
        &mut self,
        idle: impl Iterator<Item = IdleChild<'s>>,
        records: &[RecordId],
        load: Load,
        now: Instant,
    ) -> Choice {
        let failures = Vec::from_iter(records.iter().filter_map(|id| self.failed.get(*id)));
        let records_failed_at = failures.iter().filter_map(|call| call.at).max();
        let (mut healthy, mut failing, mut dormant) = (None, Vec::new(), Vec::new());
        let mut substitute = None;
        for (position, child) in idle.enumerate() {
            self.has_run_several |= position > 0;
            let (index, is_dormant) =
                (child.index, self.is_dormant(&child, records_failed_at, now));
            match child.streak {
                streak if is_dormant => {
                    dormant.push(index);
                    if streak.is_none_or(|streak| streak.has_worked) {
                        substitute = Some(index);
                    }
                }
                None | Some(Streak { calls: 0, .. }) => healthy = Some(index),
                Some(streak) => {
                    // A child that has just failed may have reconnected, while those that were used before it have yet to.
                    if healthy.is_some()
                        && failures.is_empty()
                        && streak.has_worked
                        && streak.calls < CALLS_TO_RECONNECT
                    {
                        healthy = Some(index);
                    }
                    failing.push((index, streak));
                }
            }
        }
        let are_useless = failing
            .iter()
            .all(|(_, streak)| streak.is_broken() || !streak.has_worked);
        if let Some(index) = healthy.or(substitute.filter(|_| are_useless)) {
            return Choice::Use(index);
        }
        let last_dormant = dormant.last().copied();
        let indices = Vec::from_iter(failing.iter().map(|(index, _)| *index).chain(dormant));
        let has_capacity = indices.len() + load.calls <= load.concurrency as usize;
        // This is the most recently used. After an outage each child may fail once more, so taking them in turn would delay the recovery.
        let Some((index, streak)) = failing
            .into_iter()
            .max_by_key(|(_, streak)| streak.has_worked)
        else {
            return last_dormant.map_or(Choice::Start, Choice::Use);
        };
        let failed_here = failures.iter().any(|failure| failure.belongs_to(streak));
        let other_has_succeeded = self.succeeded_at > Some(streak.first_at);
        // After an outage every child has a long streak, until it has reconnected.
        if other_has_succeeded && !streak.has_failed_to_reconnect(self.start_time()) {
            return Choice::Use(index);
        }
        let is_outlier = other_has_succeeded && streak.calls_with_new_records >= OUTLIER_RECORDS;
        let looks_broken =
            streak.is_long(self.start_time()) || (is_outlier && failed_here && streak.has_repeat);
        let can_start = (self.has_run_several || is_outlier)
            && self
                .start_failed_at
                .is_none_or(|at| now >= at + MAX_BACKOFF);
        let start = match indices.into_iter().filter(|other| *other != index).min() {
            _ if can_start && has_capacity => Choice::Spare { evicts: None },
            _ if is_outlier => Choice::Replace(index),
            evicts @ Some(_) if can_start => Choice::Spare { evicts },
            _ => return Choice::Use(index),
        };
        if looks_broken && self.may_speculate(streak, load, now) {
            start
        } else {
            Choice::Use(index)
        }
    }

    fn is_dormant(
        &self,
        child: &IdleChild<'_>,
        records_failed_at: Option<Instant>,
        now: Instant,
    ) -> bool {
        let Some(failed_at) = self.failed_at.filter(|at| *at > child.used_at) else {
            return false;
        };
        let is_long_idle =
            child.used_at + DORMANT_AFTER < if self.is_failing { now } else { failed_at };
        match &child.streak {
            // With a short backoff, a record would otherwise use up its attempts on children that were in use until a moment ago.
            None | Some(Streak { calls: 0, .. }) => {
                is_long_idle || (self.is_failing && Some(child.used_at) < records_failed_at)
            }
            // A child that has failed on trial is no substitute for another.
            Some(streak) => is_long_idle && streak.trial_calls == 0,
        }
    }

    /// Records the outcomes of a call in its child's streak. Returns true if the child is to be replaced.
    pub(super) fn record(
        &mut self,
        streak: &mut Option<Streak>,
        records: &[RecordId],
        outcomes: &[Outcome],
        load: Load,
        now: Instant,
    ) -> bool {
        if let Some(new) = streak
            .as_ref()
            .filter(|streak| streak.calls == 0 && !streak.has_worked)
        {
            let time = now - new.first_at;
            self.start_time = Some(self.start_time.map_or(time, |min| min.min(time)));
        }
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
            (*streak, self.succeeded_at) = (None, Some(now));
            self.is_failing = false;
        }
        if has_succeeded || failed.is_empty() {
            if let Some(streak) = streak {
                streak.has_worked = true;
            }
            self.record_without_streak(&failed);
            return false;
        }
        let streak = streak.get_or_insert_with(|| Streak::new(now, true));
        self.is_failing = streak.has_worked;
        if streak.has_worked {
            self.failed_at = Some(now);
        }
        self.extend(streak, &failed, now);
        streak.is_broken()
            && streak.trial_calls >= TRIAL_CALLS
            && streak.has_failed_to_reconnect(self.start_time())
            && self.may_replace(load, now)
    }

    fn start_time(&self) -> Duration {
        self.start_time.unwrap_or_default()
    }

    /// Returns the time within which a spare has to read its request.
    pub(super) fn start_timeout(&self) -> Duration {
        MIN_START_TIMEOUT.max(self.start_time() * START_TIMEOUT_STARTS)
    }

    /// Records failures that count against no child, because it has ended or has handled the rest of the batch.
    pub(super) fn record_without_streak(&mut self, failed: &[RecordId]) {
        for id in failed {
            self.failed.insert(*id, Arc::default());
        }
    }

    /// Records that a spare did not respond. It may need a lock or a port that another child holds.
    pub(super) fn record_failed_start(&mut self, now: Instant) {
        self.start_failed_at = Some(now);
    }

    fn extend(&mut self, streak: &mut Streak, failed: &[RecordId], now: Instant) {
        let call = Arc::new(FailedCall {
            at: Some(now),
            evidence: streak.evidence.clone(),
            remaining: failed.len().into(),
        });
        let mut has_new_record = false;
        for id in failed {
            match self.failed.get(*id) {
                Some(failure) => streak.has_repeat |= failure.belongs_to(streak),
                None => has_new_record = true,
            }
            self.failed.insert(*id, Arc::clone(&call));
        }
        if streak.calls == 0 {
            streak.first_at = now;
        }
        if streak.calls_after_success == 0 {
            streak.first_after_success_at = now;
        }
        if self.succeeded_at > Some(streak.first_at) {
            streak.calls_after_success = streak.calls_after_success.saturating_add(1);
        }
        streak.last_at = now;
        streak.calls = streak.calls.saturating_add(1);
        streak.calls_with_new_records = streak
            .calls_with_new_records
            .saturating_add(has_new_record.into());
        streak.trial_calls = streak
            .trial_calls
            .saturating_add(streak.evidence.is_set().into());
    }

    fn may_replace(&mut self, load: Load, now: Instant) -> bool {
        let max = load.concurrency.max(MIN_REPLACEMENTS_PER_PERIOD);
        self.replacements.take(max, REPLACEMENT_PERIOD, now)
    }

    /// Returns true if a speculative start is due, and counts it.
    fn may_speculate(&mut self, streak: &Streak, load: Load, now: Instant) -> bool {
        // If the last one has helped, it counts as a replacement on evidence instead.
        let has_helped = self
            .last_start
            .as_ref()
            .is_some_and(|last| last.evidence.is_set());
        if has_helped && self.may_replace(load, now) {
            self.last_start = None;
        }
        let backoff = match &self.last_start {
            None => INITIAL_BACKOFF,
            Some(last) if now >= last.at + last.backoff => {
                MAX_BACKOFF.min(last.backoff * BACKOFF_FACTOR)
            }
            // One bad record can't explain this streak.
            Some(last) if streak.has_several_new_records() && now >= last.at + INITIAL_BACKOFF => {
                last.backoff
            }
            Some(_) => return false,
        };
        self.last_start = Some(SpeculativeStart {
            at: now,
            backoff,
            evidence: streak.evidence.clone(),
        });
        true
    }
}

#[cfg(test)]
mod tests;
