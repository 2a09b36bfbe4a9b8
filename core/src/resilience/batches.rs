//! Splits the batches that fail, and merges their parts again.
//!
//! A batch that fails as a whole is *split* to find its bad record: each half runs as a batch of its own, without new
//! records. An outage looks the same and splits batches down to single records. So once parts that failed together
//! succeed, the rest of them is *merged* again.
//!
//! A random failure looks the same too, and two halves cost twice the calls of a plain retry. So a new batch is first retried
//! as it is. While such retries succeed, there are up to two, and for the parts as well.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Resilience;
use super::outage::Outage;
use crate::base::{EndedBatch, Split, Streak};

/// The number of parts that must succeed, with no failure between them, before the others of their streak are merged. One
/// bad record lets one part succeed in each round, and two let two.
const SUCCESSES_BEFORE_MERGE: u32 = 3;

/// The max number of streaks whose successes are counted. More have parts waiting only under constant failures.
const MAX_COUNTED_STREAKS: usize = 64;

/// The max of [`Splits::noise`]. Each two allow a whole retry.
const MAX_NOISE: u8 = 4;

/// What a route has learned from the parts of its batches.
#[derive(Debug, Default)]
pub(super) struct Splits {
    /// The evidence that failures are random: the recent whole retries that succeeded, less those that failed.
    noise: u8,
    /// The successful parts of each streak, since the last failure.
    recovered: BTreeMap<Streak, u32>,
}

impl Splits {
    /// Returns true if the failures since the last success are few enough to be random.
    pub(super) fn may_be_noise(&self, outage: &Outage) -> bool {
        outage.failures() <= 1 + u32::from(self.noise)
    }

    /// Returns the batch's [`Split::whole_retries`].
    fn record_failure(&mut self, records: u32, split: Option<Split>) -> u8 {
        self.recovered.clear();
        if records == 1 {
            return 0;
        }
        let retries = split.map_or(0, |split| split.whole_retries);
        let min_allowed = if split.is_none() { 1 } else { 0 };
        let allowed = self.noise.div_ceil(2).max(min_allowed);
        if retries > 0 {
            self.noise = self.noise.saturating_sub(1);
        }
        if retries < allowed { retries + 1 } else { 0 }
    }

    /// Returns true if the other parts of the streak are to be merged.
    fn record_success(&mut self, split: Split) -> bool {
        if split.whole_retries > 0 {
            self.noise = MAX_NOISE.min(self.noise + 1);
        }
        if self.recovered.len() >= MAX_COUNTED_STREAKS {
            self.recovered.pop_first();
        }
        let successes = self.recovered.entry(split.streak).or_default();
        *successes += 1;
        *successes == SUCCESSES_BEFORE_MERGE
    }
}

impl Resilience {
    /// Records that a batch has succeeded or failed as a whole, before its report, and sets its whole retries. It was a part if
    /// it has a `split`. Returns the streak to merge.
    pub(crate) fn on_batch_end(
        &mut self,
        batch: &mut EndedBatch,
        split: Option<Split>,
    ) -> Option<Streak> {
        let Some(size) = batch.failed_size else {
            let split = split?;
            return self.splits.record_success(split).then_some(split.streak);
        };
        self.outage.record_failure();
        batch.whole_retries = self.splits.record_failure(size, split);
        None
    }

    /// Returns a lane's split after a call that did not succeed. `after` is the delay that the handler has chosen.
    pub(super) fn next_split(
        &self,
        split: Option<Split>,
        batch: Option<EndedBatch>,
        after: Option<Duration>,
    ) -> Option<Split> {
        let Some(batch) = batch.filter(|batch| batch.failed_size.is_some()) else {
            // A merge ends only the backoff of a failed batch.
            return split.map(|split| Split {
                keeps_delay: true,
                ..split
            });
        };
        let streak = self.outage.streak();
        let earlier = split.filter(|split| split.streak == streak);
        // A failure without delay is no outage.
        (after != Some(Duration::ZERO)).then(|| Split {
            streak,
            failures: earlier.map_or(1, |split| split.failures.saturating_add(1)),
            keeps_delay: after.is_some(),
            whole_retries: batch.whole_retries,
        })
    }
}
