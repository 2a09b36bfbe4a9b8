//! The pool of values behind `handler_with`, which keeps calls away from a broken one.
//!
//! A failed call does not show whether its value, its record or the dependency is at fault. So no value is dropped or
//! created for it, and it only changes the order in which values are used. A call takes the first of these:
//!
//! ```text
//!   1. an idle value that has not failed since its last success, the most recently used first
//!   2. a new value, if there are more calls than values
//!   3. the idle value that failed last and is not ejected
//!   4. the next value that another call returns
//! ```
//!
//! When all workers are busy, the only idle value is the one that has just failed, and it would fail the whole backlog. So an
//! outlier is *ejected*, as in a load balancer: it is tried again with exponential backoff, by a record that has not just failed on it.
//! That includes retries, since after an outage there may be nothing else.
//!
//! A value that has been idle since before a failure becomes *dormant*. Its connection may be stale, so that a call fails or hangs,
//! while the value that has just failed may have reconnected. So a dormant value is used only in place of a new one, or of one
//! that is known to be broken.

mod selection;

use std::collections::{HashMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};

use super::failure::{Failure, FailureAction};
use super::outcome::{BatchOutcome, Outcome};
use super::record::Record;
use crate::base::clock::Clock;

/// A value is failing from this many consecutive failures on.
const FAILING_STREAK: u32 = 3;

/// How often a waiting call checks for its cancellation, and for the end of an ejection.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) type Init<S> = Arc<dyn Fn() -> Result<S, Failure> + Send + Sync>;

/// A record's partition and offset.
type Position = (PartitionSlot, i64);

/// The values of one route in one member.
pub(crate) struct ResourcePool<S> {
    init: Init<S>,
    state: Mutex<State<S>>,
    returned: Condvar,
}

struct State<S> {
    /// Idle values without a failure since their last success.
    healthy: Vec<Box<Entry<S>>>,
    /// The other idle values, the least recently used first.
    failed: VecDeque<Box<Entry<S>>>,
    /// The least recently used first. They are in neither of the lists above.
    dormant: VecDeque<Box<Entry<S>>>,
    /// Healthy values for the waiting calls. The worker that returns one would otherwise take it again first.
    reserved: Vec<Box<Entry<S>>>,
    /// The id of the value on which each record failed last.
    failed_on: HashMap<Position, Arc<FailedCall>>,
    /// All values, including those in a call and those being created.
    values: usize,
    failing_values: usize,
    waiting_calls: usize,
    last_id: u64,
    /// True if the last result was a failure.
    is_failing: bool,
    /// The id of the value that a call took after it had waited in vain. The other calls hang, so none waits until one returns.
    fallback: Option<u64>,
}

struct Entry<S> {
    value: S,
    id: u64,
    used_at: Timestamp,
    /// Failures since its last success.
    streak: u32,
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
            Outcome::Failed(failure) if Self::may_be_broken(failure) => Self::Failure,
            _ => Self::Nothing,
        }
    }

    fn may_be_broken(failure: &Failure) -> bool {
        matches!(
            failure.action(),
            FailureAction::Retry(_) | FailureAction::Unavailable
        )
    }

    fn of_batch(outcome: &BatchOutcome) -> Self {
        match outcome {
            BatchOutcome::Each(outcomes) => {
                outcomes.iter().map(Self::of).max().unwrap_or(Self::Nothing)
            }
            BatchOutcome::All(outcome) => Self::of(outcome),
            BatchOutcome::Failed(failure) if Self::may_be_broken(failure) => Self::BatchFailure,
            BatchOutcome::Failed(_) => Self::Nothing,
        }
    }
}

impl<S> ResourcePool<S> {
    pub(crate) fn new(init: Init<S>) -> Self {
        let state = State {
            healthy: Vec::new(),
            failed: VecDeque::new(),
            dormant: VecDeque::new(),
            reserved: Vec::new(),
            failed_on: HashMap::new(),
            values: 0,
            failing_values: 0,
            waiting_calls: 0,
            last_id: 0,
            is_failing: false,
            fallback: None,
        };
        Self {
            init,
            state: Mutex::new(state),
            returned: Condvar::new(),
        }
    }

    pub(crate) fn call(&self, record: &Record, handler: impl FnOnce(&mut S) -> Outcome) -> Outcome {
        let mut entry = match self.take(std::slice::from_ref(record), record.clock()) {
            Ok(entry) => entry,
            Err(outcome) => return outcome,
        };
        let outcome = self.remove_on_panic(entry.is_failing(), || handler(&mut entry.value));
        let positions = std::iter::once_with(|| record.position());
        self.put(entry, Evidence::of(&outcome), positions, record.clock());
        outcome
    }

    pub(crate) fn call_batch(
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
        let mut state = self.lock();
        let healthy = if state.is_failing {
            None
        } else {
            state.healthy.pop()
        };
        drop(state);
        healthy.map_or_else(|| self.take_slow(records, clock), Ok)
    }

    #[cold]
    fn take_slow(&self, records: &[Record], clock: &Clock) -> Result<Box<Entry<S>>, Outcome> {
        let since = clock.now();
        let mut state = self.lock();
        loop {
            match state.choose(records, since, clock.now()) {
                Choice::Idle(entry) => return Ok(entry),
                Choice::New => return self.create(state).map_err(Outcome::from),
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
            used_at: Timestamp::ZERO,
            streak: 0,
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
        let now = clock.now();
        entry.used_at = now;
        let mut state = self.lock();
        state.is_failing &= evidence != Evidence::Success;
        match evidence {
            Evidence::Success if entry.streak > 0 || state.failing_values > 0 => {
                state.record_success(&mut entry, records);
            }
            Evidence::Failure | Evidence::BatchFailure => {
                state.record_failure(&mut entry, evidence, records, now);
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
        if state.is_failing {
            state.collect_dormant(None, now);
        }
        drop(state);
        if is_awaited {
            self.returned.notify_one();
        }
    }
}

struct FailedCall {
    value_id: u64,
    at: Timestamp,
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

#[cfg(test)]
mod tests;
