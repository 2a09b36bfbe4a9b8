//! The state of a route's batches: the one that is filling up, and the parts of those that the [failure policy](crate::resilience) has split.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::{BatchLimit, LaneIndex, Mutant, Timestamp, mutated};
use crate::state::partition::queue::LANES_PER_RETRY;

/// The number of recent batches among which a limit must cut most to be reported.
const RECENT_BATCHES: usize = 8;

/// The min number of those that it must have cut.
const MIN_CUT_BATCHES: usize = 3;

/// How long a limit is reported after the last batch, beyond the linger time.
const LIMIT_TTL: Duration = Duration::from_secs(60);

/// A lane that returns with this many records ends the linger time, since each needs a batch of its own. So no record waits
/// for more linger times than this. Keys that are not busy often have fewer by chance.
const BUSY_LANE_RECORDS: usize = 3;

/// A lane that returns with this many records has a backlog, whose last records don't linger either.
const BACKLOG_RECORDS: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Batching {
    /// The deadline of the batch that is filling up.
    pub(crate) due: Option<Timestamp>,
    /// True if a batch is ready but no worker has capacity. It then waits for a report instead of a deadline.
    pub(crate) waits_for_capacity: bool,
    /// The number of batches that the longest backlog of a lane still needs.
    backlog_batches: usize,
    /// The lanes of split batches whose backoff has ended.
    pub(crate) split_lanes: VecDeque<LaneIndex>,
    /// The number of batches of new records that go before the next part, if they are ready.
    turns_of_new: usize,
    /// What has cut each of the recent batches of new records, if anything.
    limits: VecDeque<Option<BatchLimit>>,
    /// The size of the last of them, and when it was formed.
    last: (usize, Timestamp),
}

impl Batching {
    /// Returns true while a batch waits for more records.
    pub(crate) fn is_lingering(&self) -> bool {
        self.due.is_some() && !self.waits_for_capacity
    }

    pub(crate) fn deadline(&self) -> Timestamp {
        match self.due {
            Some(due) if self.is_lingering() => due,
            _ => Timestamp::NEVER,
        }
    }

    /// Records that a lane has returned from a batch and is ready, with `records` that each need another.
    pub(crate) fn record_returned_lane(&mut self, records: usize, now: Timestamp) {
        if records >= BACKLOG_RECORDS {
            self.backlog_batches = self.backlog_batches.max(records);
        }
        if records >= BUSY_LANE_RECORDS || (1..=records).contains(&self.backlog_batches) {
            self.due = Some(now);
        }
    }

    /// Returns true if a part of a split batch goes before a batch of new records. They take turns.
    pub(crate) fn is_turn_of_part(&self) -> bool {
        self.turns_of_new == 0 && !mutated(Mutant::SplitBatchStarves)
    }

    pub(crate) fn record_part(&mut self) {
        self.turns_of_new = self.turns_of_new.max(1);
    }

    pub(crate) fn record_new(&mut self, records: usize, limit: Option<BatchLimit>, now: Timestamp) {
        self.turns_of_new = self.turns_of_new.saturating_sub(1);
        self.backlog_batches = self.backlog_batches.saturating_sub(1);
        self.limits.truncate(RECENT_BATCHES - 1);
        self.limits.push_front(limit);
        self.last = (records, now);
    }

    /// Records that a batch of one record has failed. Such records get no more turns than other retries.
    pub(crate) fn record_single_failure(&mut self) {
        self.turns_of_new = LANES_PER_RETRY;
    }

    /// Returns the limit that has cut most of the recent batches, and the size of the last batch.
    pub(crate) fn limit(&self, wait: Duration, now: Timestamp) -> Option<(BatchLimit, usize)> {
        let (records, formed_at) = self.last;
        let is_most = |limit: &BatchLimit| {
            let cut = self
                .limits
                .iter()
                .filter(|other| **other == Some(*limit))
                .count();
            cut >= MIN_CUT_BATCHES && 2 * cut > self.limits.len()
        };
        let limit = self.limits.iter().flatten().copied().find(is_most)?;
        (now.since(formed_at) <= wait.saturating_add(LIMIT_TTL)).then_some((limit, records))
    }
}
