//! A histogram of durations with fixed buckets, for one thread.

use std::time::Duration;

const BUCKETS: usize = Durations::BOUNDS.len() + 1;

/// Durations, counted and summed by bucket.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Durations {
    /// The count and the seconds of each bucket. The last one has no bound.
    buckets: [(u64, f64); BUCKETS],
}

impl Durations {
    /// The upper bounds of the buckets in seconds: OpenTelemetry's for messaging, and three for records that wait.
    pub const BOUNDS: [f64; 17] = [
        0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0, 60.0,
        300.0, 3600.0,
    ];

    /// Adds `count` durations of so many seconds each.
    pub fn add(&mut self, seconds: f64, count: u64) {
        // Neighbours fall into the same bucket, so the processor predicts this search.
        let index = Self::BOUNDS.iter().position(|bound| seconds <= *bound);
        let bucket = &mut self.buckets[index.unwrap_or(BUCKETS - 1)];
        bucket.0 += count;
        bucket.1 += seconds * count as f64;
    }

    /// Adds all durations of another histogram.
    pub fn merge(&mut self, other: &Self) {
        for (own, other) in self.buckets.iter_mut().zip(&other.buckets) {
            *own = (own.0 + other.0, own.1 + other.1);
        }
    }

    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(count, _)| count).sum()
    }

    /// Returns the mean in seconds and the count of each bucket that is not empty, the shortest first.
    pub fn means(&self) -> impl Iterator<Item = (f64, u64)> + '_ {
        let bounds = Self::BOUNDS.into_iter().chain([f64::INFINITY]);
        let buckets = self.buckets.iter().zip(bounds);
        let filled = buckets.filter(|((count, _), _)| *count > 0);
        // Rounding must not lift a mean into the next bucket.
        filled.map(|((count, seconds), bound)| ((seconds / *count as f64).min(bound), *count))
    }

    /// Estimates the duration that this share of all stays within: the mean of its bucket. `None` without durations.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let rank = self.count() as f64 * share;
        let mut below = 0;
        let (mean, _) = self.means().find(|(_, count)| {
            below += count;
            below as f64 >= rank
        })?;
        Duration::try_from_secs_f64(mean).ok()
    }
}
