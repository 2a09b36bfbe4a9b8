//! The state of a route's batches: the one that is filling up, and the parts of those that have failed.
//!
//! A batch that fails as a whole is *split* to find its bad record: each half runs as a batch of its own, without new
//! records. An outage looks the same and splits batches down to single records. So once parts that failed together
//! succeed, the rest of them is *merged* again.
//!
//! A random failure looks the same too, and two halves cost twice the calls of a plain retry. So a new batch is first retried
//! as it is. While such retries succeed, there are up to two, and for the parts as well.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::base::{BatchLimit, LaneIndex, Mutant, Split, Streak, Timestamp, mutated};
use crate::state::partition::queue::LANES_PER_RETRY;

/// The number of parts that must succeed, with no failure between them, before the others of their streak are merged. One
/// bad record lets one part succeed in each round, and two let two.
const SUCCESSES_BEFORE_MERGE: u32 = 3;

/// The max number of streaks whose successes are counted. More have parts waiting only under constant failures.
const MAX_COUNTED_STREAKS: usize = 64;

/// The number of recent batches among which a limit must cut most to be reported.
const RECENT_BATCHES: usize = 8;

/// The min number of those that it must have cut.
const MIN_CUT_BATCHES: usize = 3;

/// How long a limit is reported after the last batch, beyond the linger time.
const LIMIT_TTL: Duration = Duration::from_secs(60);

/// The max of [`Batching::noise`]. Each two allow a whole retry.
const MAX_NOISE: u8 = 4;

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
    streak: Streak,
    failures_in_streak: u8,
    /// The evidence that failures are random: the recent whole retries that succeeded, less those that failed.
    noise: u8,
    /// The successful parts of each streak, since the last failure.
    recovered: BTreeMap<Streak, u32>,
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
        self.due
            .filter(|_| self.is_lingering())
            .unwrap_or(Timestamp::NEVER)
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

    pub(crate) fn streak(&self) -> Streak {
        self.streak
    }

    /// Records that a batch has failed as a whole. Records that keep failing alone get no more turns than other retries.
    /// Returns its [`Split::whole_retries`].
    pub(crate) fn record_failure(&mut self, records: u32, split: Option<Split>) -> u8 {
        self.recovered.clear();
        self.failures_in_streak = self.failures_in_streak.saturating_add(1);
        if records == 1 {
            self.turns_of_new = LANES_PER_RETRY;
            return 0;
        }
        let retries = split.map_or(0, |split| split.whole_retries);
        let allowed = self.noise.div_ceil(2).max(split.is_none().into());
        self.noise = self.noise.saturating_sub((retries > 0).into());
        match retries < allowed && !mutated(Mutant::SplitsAtOnce) {
            true => retries + 1,
            false => 0,
        }
    }

    /// Returns true if the failures since the last success are few enough to be random.
    pub(crate) fn may_be_noise(&self) -> bool {
        self.failures_in_streak <= 1 + self.noise
    }

    /// Records that a batch has succeeded, which was a part if it has a `split`. Returns the streak to merge.
    pub(crate) fn record_success(&mut self, split: Option<Split>) -> Option<Streak> {
        self.streak.0 = self.streak.0.wrapping_add(1);
        self.failures_in_streak = 0;
        let Split {
            streak,
            whole_retries,
            ..
        } = split?;
        self.noise = MAX_NOISE.min(self.noise + u8::from(whole_retries > 0));
        if self.recovered.len() >= MAX_COUNTED_STREAKS {
            self.recovered.pop_first();
        }
        let successes = self.recovered.entry(streak).or_default();
        *successes += 1;
        (*successes == SUCCESSES_BEFORE_MERGE && !mutated(Mutant::SplitsNotMerged))
            .then_some(streak)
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
