//! What has happened to each lane lately. It outlasts the lane's records, in a table of bounded size.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{CallResult, LaneResult, WaitList};
use crate::base::{Exhausted, LaneId, RetryPolicy, TaskRef, Timestamp};

/// How long a rejection, a slow failure or a success between rejections is remembered.
pub(crate) const MEMORY: Duration = Duration::from_secs(60);

/// A failure that takes this long makes its lane degraded.
pub(crate) const SLOW_FAILURE: Duration = Duration::from_secs(1);

/// The max number of lanes in each of the table's two generations: about 6 MB together.
const MAX_LANES: usize = 32_768;

/// The number of a key's own rejections in a row from which each uses an attempt. At a rejection rate of 3 %, a healthy
/// record gets there once in 40 million.
const OWN_REJECTIONS_PER_ATTEMPT: u8 = 4;

/// How often a rejected batch runs again as it was, without evidence against its keys. Its backoffs add up to 3 s.
const MAX_BATCH_REJECTIONS: u8 = 5;

/// The backoff of a rejected record, by its lane's number of rejections.
const BACKOFF: RetryPolicy = RetryPolicy {
    initial: Duration::from_millis(100),
    factor: 2.0,
    max: Duration::from_secs(5),
    jitter: 0.5,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// A route's successes, and the rejections that counted against it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RouteTotals {
    pub(super) successes: u64,
    pub(super) rejections: u64,
}

/// What has caused a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The route's load.
    Route,
    /// The key: it is rejected again while nearly all other calls succeed.
    Key,
    /// There is no evidence against either, or no rejection.
    Unknown,
}

/// The recent results of one lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// The rejections in a row, across records. Those of whole batches count as one.
    pub(super) rejections: u8,
    /// How many of the latest the key has caused.
    own_rejections: u8,
    /// True if the latest was ambiguous, and nothing shows that the key has caused it.
    may_be_outage: bool,
    /// The slow failures in a row. Those of whole batches count as one.
    slow_failures: u8,
    batching: Batching,
    /// True if the lane has been rejected twice in a row before its latest success.
    was_degraded: bool,
    /// The route's totals after the latest rejection.
    pub(super) totals: RouteTotals,
    /// The latest rejection that was not of a whole batch.
    rejected_at: Option<Timestamp>,
    /// The latest success after a rejection.
    succeeded_at: Option<Timestamp>,
}

/// How a lane is batched after its batch was rejected, or failed slowly, as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Batching {
    #[default]
    Any,
    /// The batch was rejected this many times, and runs again as it was. Under true overload, splitting would add calls.
    Together(u8),
    /// The batch was rejected at this size, probably because of a key, and is halved.
    Split(u32),
    /// The batch hung, and the retry policy halves it.
    Halved,
    /// A batch hung twice while other calls succeeded. Calls that succeed cost less than more halves that hang.
    Alone,
}

impl History {
    /// Returns where the lane waits; `None` for the ready queue.
    pub(crate) fn wait_list(self) -> Option<WaitList> {
        match (self.slow_failures, self.rejections) {
            (0, 0) => None,
            (0, 1) => Some(WaitList::Retry),
            (0, _) => Some(WaitList::Rejected),
            (1, _) => Some(WaitList::Slow),
            _ => Some(WaitList::Hanging),
        }
    }

    /// Returns true if the lane shares its batch with no other.
    pub(crate) fn runs_alone(self, now: Timestamp) -> bool {
        self.batching == Batching::Alone
            || self.is_over_quota(now)
            || match self.wait_list() {
                Some(WaitList::Rejected) => !self.may_be_outage,
                list => list == Some(WaitList::Hanging),
            }
    }

    /// Returns true if the lane has been degraded recently, and has succeeded since.
    fn is_over_quota(self, now: Timestamp) -> bool {
        self.was_degraded && is_recent(self.rejected_at, now)
    }

    /// Returns true if the latest result was that of a whole batch, and may well be another key's fault.
    pub(super) fn is_from_batch(self) -> bool {
        self.batching != Batching::Any
    }

    pub(crate) fn is_split(self) -> bool {
        self.split_batch_size().is_some()
    }

    /// Returns the size of the rejected batch that is to be halved.
    pub(crate) fn split_batch_size(self) -> Option<u32> {
        match self.batching {
            Batching::Split(size) => Some(size),
            _ => None,
        }
    }

    /// Returns true if the lane has succeeded since a recent rejection.
    pub(super) fn has_recovered(self, now: Timestamp) -> bool {
        self.rejections == 0 && is_recent(self.rejected_at, now)
    }

    /// Returns true if the latest rejection is a failed attempt. It is not while the lane has successes: then the key is
    /// only over its quota.
    pub(crate) fn uses_attempt(self, now: Timestamp) -> bool {
        self.own_rejections >= OWN_REJECTIONS_PER_ATTEMPT && !is_recent(self.succeeded_at, now)
    }

    /// Returns the delay before a rejected record runs again. It is added to a server's `retry_after`, so that the record
    /// does not meet the same end of a rate limit's window each time.
    pub(crate) fn backoff(self, at: &TaskRef, retry_after: Option<Duration>) -> Duration {
        // Jitter would scatter a batch.
        let (attempt, jitter) = match self.batching {
            Batching::Together(rejections) => (rejections.into(), 0.0),
            Batching::Split(_) => (1, 0.0),
            _ => (self.rejections.into(), BACKOFF.jitter),
        };
        let backoff = RetryPolicy { jitter, ..BACKOFF }.delay(&TaskRef { attempt, ..*at });
        backoff.saturating_add(retry_after.unwrap_or_default())
    }

    /// Returns the history after a result. `is_outage` is true for a slow one during which no call has succeeded.
    pub(super) fn after(
        self,
        of: LaneResult,
        cause: Cause,
        totals: RouteTotals,
        is_outage: bool,
        now: Timestamp,
    ) -> Self {
        let (result, batch_size) = (of.result, of.batch_size);
        let count = |before: u8| batch_size.map_or(before.saturating_add(1), |_| before.max(1));
        let is_slow = result.wasted_time().is_some();
        match result {
            CallResult::NoCall => self,
            CallResult::Success if !is_recent(self.rejected_at, now) => Self::default(),
            CallResult::Success => Self {
                rejected_at: self.rejected_at,
                succeeded_at: Some(now),
                was_degraded: self.was_degraded || (self.rejections > 1 && !self.may_be_outage),
                ..Self::default()
            },
            // The retry policy takes over, and splits a batch.
            CallResult::Failure(_) if !is_slow => Self::default(),
            CallResult::Failure(_) => Self {
                slow_failures: count(self.slow_failures),
                batching: match batch_size {
                    Some(_)
                        if self.slow_failures > 0
                            && !is_outage
                            && !of.may_be_noise
                            && of.is_worth_singles =>
                    {
                        Batching::Alone
                    }
                    Some(_) => Batching::Halved,
                    None => Batching::Any,
                },
                ..Self::default()
            },
            CallResult::Rejection(_) => Self {
                rejections: count(self.rejections),
                own_rejections: match cause {
                    Cause::Key => self.own_rejections.saturating_add(1),
                    Cause::Unknown => self.own_rejections.min(OWN_REJECTIONS_PER_ATTEMPT - 1),
                    Cause::Route => 0,
                },
                slow_failures: if is_slow && self.rejections > 0 {
                    count(self.slow_failures)
                } else {
                    0
                },
                batching: match (batch_size, self.batching) {
                    (None, _) => Batching::Any,
                    // After the server's own delay, true overload rarely rejects a call again.
                    (Some(size), _)
                        if self.rejections > 0 && (cause != Cause::Route || of.has_retry_after) =>
                    {
                        Batching::Split(size)
                    }
                    // Halves that ran again as they were could merge, and never get smaller.
                    (Some(size), Batching::Together(MAX_BATCH_REJECTIONS) | Batching::Split(_)) => {
                        Batching::Split(size)
                    }
                    (_, Batching::Together(rejections)) => Batching::Together(rejections + 1),
                    _ => Batching::Together(1),
                },
                may_be_outage: of.is_ambiguous && cause != Cause::Key && self.own_rejections == 0,
                totals,
                rejected_at: batch_size.map_or(Some(now), |_| self.rejected_at),
                ..self
            },
        }
    }
}

fn is_recent(time: Option<Timestamp>, now: Timestamp) -> bool {
    time.is_some_and(|at| now.since(at) < MEMORY)
}

/// The histories that are not empty. When the newer generation is full, the older one is dropped.
#[derive(Debug, Default)]
pub(super) struct Histories {
    newer: BTreeMap<LaneId, History>,
    older: BTreeMap<LaneId, History>,
}

impl Histories {
    pub(super) fn get(&self, lane: LaneId) -> History {
        let found = self.newer.get(&lane).or_else(|| self.older.get(&lane));
        found.copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, lane: LaneId, history: History) {
        if history == History::default() {
            return self.remove(lane);
        }
        if self.newer.len() >= MAX_LANES {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(lane, history);
    }

    pub(super) fn remove(&mut self, lane: LaneId) {
        self.newer.remove(&lane);
        self.older.remove(&lane);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_keeps_the_latest_lanes() {
        let (mut table, lanes) = (Histories::default(), 5 * MAX_LANES as u64);
        let rejected = History {
            rejections: 1,
            ..History::default()
        };
        (0..lanes).for_each(|lane| table.set(LaneId(lane), rejected));
        assert!(table.newer.len() + table.older.len() <= 2 * MAX_LANES);
        assert_eq!(table.get(LaneId(lanes - MAX_LANES as u64)), rejected);
        assert_eq!(table.get(LaneId(0)), History::default());
    }
}
