//! The pool of values behind `handler_with`, which keeps calls away from a broken one.
//!
//! A failed call does not show whether its value, its record or the dependency is at fault. So no value is dropped for
//! it, and it only changes the order in which values are used. A call takes the first of these:
//!
//! ```text
//!   1. a value that has just failed, if the next one may be stale: see `affinity`
//!   2. an idle value that has not failed since its last success, the most recently used first
//!   3. a new value, if there are more calls than values
//!   4. the idle value that failed longest ago, unless the record failed on it or it is ejected
//!   5. a spare: one value more than the peak number of calls, if the route's concurrency allows it
//!   6. the next value that another call returns
//! ```
//!
//! When all workers are busy, the only idle value is the one that has just failed, and it would fail the whole backlog. So an
//! outlier is *ejected*, as in a load balancer: only a first attempt tries it again, with exponential backoff.

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};

use super::affinity::{attempts_left, prefers_failed_worker};
use super::factory::RouteLimits;
use crate::api::failure::Failure;
use crate::api::outcome::{BatchOutcome, Outcome};
use crate::api::record::Record;
use crate::base::clock::Clock;
use crate::base::panics::caught;

/// A value is failing from this many consecutive failures on.
const FAILING_STREAK: u32 = 3;

/// Failing values are outliers while at most one in this many fails. More suggest an outage, or bad records.
const VALUES_PER_OUTLIER: usize = 4;

/// The first ejection is short, so that a few bad records in a row cost nearly nothing.
const MIN_EJECTION: Duration = Duration::from_millis(1);

/// The max length of an ejection, and of a call's wait if the idle values are known to be broken.
const MAX_EJECTION: Duration = Duration::from_secs(30);

/// The max wait for another value otherwise. The records may be bad, and the wait takes a worker from healthy ones.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// How often a waiting call checks for its cancellation, and for the end of an ejection.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The delay after `init` has failed to create the spare, so that an outage causes no storm of connections.
const SPARE_BACKOFF: Duration = Duration::from_secs(1);

/// The max number of failed records that are remembered. One that is forgotten may fail on the same value once more.
const MAX_FAILED_RECORDS: usize = 10_000;

pub(super) type Init<S> = Arc<dyn Fn() -> Result<S, Failure> + Send + Sync>;

/// A record's partition and offset.
type Position = (PartitionSlot, i64);

/// The values of one route in one member.
pub(super) struct ResourcePool<S> {
    init: Init<S>,
    limits: RouteLimits,
    state: Mutex<State<S>>,
    returned: Condvar,
}

struct State<S> {
    /// Idle values without a failure since their last success.
    healthy: Vec<Box<Entry<S>>>,
    /// The other idle values, the least recently used first.
    failed: VecDeque<Box<Entry<S>>>,
    /// Healthy values for the waiting calls. The worker that returns one would otherwise take it again first.
    reserved: Vec<Box<Entry<S>>>,
    /// The id of the value on which each record failed last.
    failed_on: HashMap<Position, Arc<FailedCall>>,
    /// All values, including those in a call and those being created.
    values: usize,
    failing_values: usize,
    waiting_calls: usize,
    peak_calls: usize,
    last_id: u64,
    /// Counts the returned values, as a logical clock.
    ticks: u64,
    /// The tick at which a value last began to fail.
    last_streak_at: u64,
    next_spare_at: Timestamp,
    /// The id of the value that a call took after it had waited in vain. The other calls hang, so none waits until one returns.
    fallback: Option<u64>,
}

struct Entry<S> {
    value: S,
    id: u64,
    /// Failures since its last success.
    streak: u32,
    /// The tick of its last success, or of the first failure after that.
    since: u64,
    ejection: Option<Ejection>,
    /// True if it is failing, and one of its records has succeeded on another value.
    is_broken: bool,
}

#[derive(Clone, Copy)]
struct Ejection {
    since: Timestamp,
    length: Duration,
}

/// What a call gets if no healthy value is idle.
enum Choice<S> {
    Idle(Box<Entry<S>>),
    New,
    Spare,
    Wait,
}

/// What an outcome shows about the value. For a batch, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Nothing,
    Failure,
    /// A failure after which the batch may be split.
    BatchFailure,
    Success,
}

impl Evidence {
    #[inline]
    fn of(outcome: &Outcome) -> Self {
        match outcome {
            _ if outcome.is_done() => Self::Success,
            Outcome::Retry { .. }
            | Outcome::Failed(_)
            | Outcome::RetryAfter(..)
            | Outcome::Unavailable(_) => Self::Failure,
            _ => Self::Nothing,
        }
    }

    fn of_batch(outcome: &BatchOutcome) -> Self {
        match outcome {
            BatchOutcome::Each(outcomes) => {
                outcomes.iter().map(Self::of).max().unwrap_or(Self::Nothing)
            }
            BatchOutcome::All(outcome) => Self::of(outcome),
            BatchOutcome::OneFailed(failure)
                if Self::of(&failure.clone().into()) == Self::Nothing =>
            {
                Self::Nothing
            }
            BatchOutcome::Failed(_) | BatchOutcome::OneFailed(_) => Self::BatchFailure,
        }
    }
}

impl<S> ResourcePool<S> {
    pub(super) fn new(init: Init<S>, limits: RouteLimits) -> Self {
        let state = State {
            healthy: Vec::new(),
            failed: VecDeque::new(),
            reserved: Vec::new(),
            failed_on: HashMap::new(),
            values: 0,
            failing_values: 0,
            waiting_calls: 0,
            peak_calls: 0,
            last_id: 0,
            ticks: 0,
            last_streak_at: 0,
            next_spare_at: Timestamp::ZERO,
            fallback: None,
        };
        Self {
            init,
            limits,
            state: Mutex::new(state),
            returned: Condvar::new(),
        }
    }

    pub(super) fn call(&self, record: &Record, handler: impl FnOnce(&mut S) -> Outcome) -> Outcome {
        let mut entry = match self.take(std::slice::from_ref(record), record.clock()) {
            Ok(entry) => entry,
            Err(outcome) => return outcome,
        };
        let outcome = self.remove_on_panic(entry.is_failing(), || handler(&mut entry.value));
        let positions = std::iter::once_with(|| record.position());
        self.put(entry, Evidence::of(&outcome), positions, record.clock());
        outcome
    }

    pub(super) fn call_batch(
        &self,
        records: Vec<Record>,
        handler: impl FnOnce(&mut S, Vec<Record>) -> BatchOutcome,
    ) -> BatchOutcome {
        let Some(clock) = records.first().map(|first| first.clock().clone()) else {
            return BatchOutcome::All(Outcome::Done);
        };
        let mut entry = match self.take(&records, &clock) {
            Ok(entry) => entry,
            // No record caused this, so the batch is not split.
            Err(outcome) => return BatchOutcome::All(outcome),
        };
        let positions = Vec::from_iter(records.iter().map(Record::position));
        let outcome =
            self.remove_on_panic(entry.is_failing(), || handler(&mut entry.value, records));
        self.put(entry, Evidence::of_batch(&outcome), positions, &clock);
        outcome
    }

    fn lock(&self) -> MutexGuard<'_, State<S>> {
        // No application code runs under this lock, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a value for these records, or their outcome if there is none.
    #[inline]
    fn take(&self, records: &[Record], clock: &Clock) -> Result<Box<Entry<S>>, Outcome> {
        let healthy = self.lock().take_recent();
        healthy.map_or_else(|| self.take_slow(records, clock), Ok)
    }

    #[cold]
    fn take_slow(&self, records: &[Record], clock: &Clock) -> Result<Box<Entry<S>>, Outcome> {
        let since = clock.now();
        let mut state = self.lock();
        loop {
            match state.choose(records, self.limits, since, clock.now()) {
                Choice::Idle(entry) => return Ok(entry),
                Choice::New => return self.create(state).map_err(Outcome::from),
                Choice::Spare => {
                    // The call can do without the spare, so a failure of `init` is not its outcome.
                    if let Ok(Ok(entry)) = caught(|| self.create(state)) {
                        return Ok(entry);
                    }
                    state = self.lock();
                    state.next_spare_at = clock.now().after(SPARE_BACKOFF);
                }
                Choice::Wait => {
                    state.waiting_calls += 1;
                    let woken = self.returned.wait_timeout(state, POLL_INTERVAL);
                    state = woken.unwrap_or_else(PoisonError::into_inner).0;
                    state.waiting_calls -= 1;
                    let reserved = state.reserved.pop();
                    state.healthy.extend(reserved);
                }
            }
            if !records.iter().all(Record::may_start) {
                return Err(Outcome::Postpone(Duration::ZERO));
            }
        }
    }

    fn create(&self, mut state: MutexGuard<'_, State<S>>) -> Result<Box<Entry<S>>, Failure> {
        state.values += 1;
        state.last_id += 1;
        let id = state.last_id;
        drop(state);
        let created = self.remove_on_panic(false, &*self.init);
        let value = created.inspect_err(|_| self.lock().values -= 1)?;
        Ok(Box::new(Entry {
            value,
            id,
            streak: 0,
            since: 0,
            ejection: None,
            is_broken: false,
        }))
    }

    /// Runs application code for a value, which no longer counts if that panics.
    #[inline]
    fn remove_on_panic<T>(&self, is_failing: bool, run: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            let mut state = self.lock();
            state.values -= 1;
            state.failing_values -= usize::from(is_failing);
            drop(state);
            resume_unwind(panic)
        })
    }

    #[inline]
    fn put(
        &self,
        mut entry: Box<Entry<S>>,
        evidence: Evidence,
        records: impl IntoIterator<Item = Position>,
        clock: &Clock,
    ) {
        let mut state = self.lock();
        state.ticks += 1;
        if evidence == Evidence::Success {
            entry.since = state.ticks;
        }
        match evidence {
            Evidence::Success if entry.streak > 0 || state.failing_values > 0 => {
                state.record_success(&mut entry, records);
            }
            Evidence::Failure | Evidence::BatchFailure => {
                state.record_failure(&mut entry, evidence, records, clock.now())
            }
            Evidence::Success | Evidence::Nothing => {}
        }
        state.fallback.take_if(|id| *id != entry.id);
        let is_awaited = state.waiting_calls > state.reserved.len();
        match entry.streak {
            0 if is_awaited => state.reserved.push(entry),
            0 => state.healthy.push(entry),
            _ => state.failed.push_back(entry),
        }
        drop(state);
        if is_awaited {
            self.returned.notify_one();
        }
    }
}

struct FailedCall {
    value_id: u64,
    /// A smaller call is a part of the split batch. It may use that value, or the search for a bad record would run on one worker.
    min_retry_size: usize,
    /// The number of its records that have not succeeded since.
    remaining: AtomicUsize,
}

impl<S> Entry<S> {
    fn is_failing(&self) -> bool {
        self.streak >= FAILING_STREAK
    }
}

impl<S> State<S> {
    /// Takes the most recently used healthy value, unless another has begun to fail since its success.
    #[inline]
    fn take_recent(&mut self) -> Option<Box<Entry<S>>> {
        if self.healthy.last()?.since < self.last_streak_at {
            return None;
        }
        self.healthy.pop()
    }

    /// Follows the module's list, for a call that has waited `since` then.
    fn choose(
        &mut self,
        records: &[Record],
        limits: RouteLimits,
        since: Timestamp,
        now: Timestamp,
    ) -> Choice<S> {
        let calls = records
            .iter()
            .filter_map(|record| self.failed_on.get(&record.position()));
        let retried = calls.filter(|call| records.len() >= call.min_retry_size);
        let avoided = Vec::from_iter(retried.map(|call| call.value_id));
        let attempts_left = attempts_left(limits.max_attempts, records);
        let preferred = self.take_preferred(&avoided, attempts_left);
        if let Some(entry) = preferred.or_else(|| self.healthy.pop()) {
            return Choice::Idle(entry);
        }
        let in_use = self.values - self.failed.len();
        let calls = in_use + self.waiting_calls - self.reserved.len() + 1;
        self.peak_calls = self.peak_calls.max(calls);
        if calls > self.values {
            return Choice::New;
        }
        let max_values = (limits.concurrency as usize).min(self.peak_calls + 1);
        let may_add_spare = self.values < max_values && now >= self.next_spare_at;
        let is_other = |index: &usize| !avoided.contains(&self.failed[*index].id);
        let are_broken = self.failed.iter().all(|entry| entry.is_broken);
        let deadline = since.after(if are_broken { MAX_EJECTION } else { MAX_WAIT });
        let index = match self.first_usable(&avoided, now) {
            Some(index) if !self.failed[index].is_failing() => index,
            _ if may_add_spare => return Choice::Spare,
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

    /// Takes a failed value that is a better choice than the next healthy one. The call's records failed last on the values `failed_on`.
    fn take_preferred(
        &mut self,
        failed_on: &[u64],
        attempts_left: Option<u32>,
    ) -> Option<Box<Entry<S>>> {
        let idle_since = self.healthy.last()?.since;
        let index = self.failed.iter().rposition(|entry| {
            let attempts_left = attempts_left.filter(|_| failed_on.contains(&entry.id));
            entry.since > idle_since
                && !entry.is_broken
                && prefers_failed_worker(entry.streak, attempts_left)
        })?;
        self.failed.remove(index)
    }

    /// Returns the index of the first failed value that a call may use. Its records failed last on the values `avoided`.
    fn first_usable(&self, avoided: &[u64], now: Timestamp) -> Option<usize> {
        let is_retry = !avoided.is_empty();
        self.failed.iter().position(|entry| {
            match entry.ejection.filter(|_| self.has_few_failing()) {
                Some(ejection) => !is_retry && now.since(ejection.since) >= ejection.length,
                None => !avoided.contains(&entry.id),
            }
        })
    }

    fn has_few_failing(&self) -> bool {
        self.values > 1 && self.failing_values <= self.values.div_ceil(VALUES_PER_OUTLIER)
    }

    #[cold]
    fn record_success(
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
    fn record_failure(
        &mut self,
        entry: &mut Entry<S>,
        evidence: Evidence,
        records: impl IntoIterator<Item = Position>,
        now: Timestamp,
    ) {
        if entry.streak == 0 {
            (entry.since, self.last_streak_at) = (self.ticks, self.ticks);
        }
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

#[cfg(test)]
mod tests;
