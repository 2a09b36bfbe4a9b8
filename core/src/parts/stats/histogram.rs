//! A histogram of durations with fixed buckets, for one thread.

use std::time::Duration;

const BUCKETS: usize = Durations::BOUNDS.len() + 1;

/// A histogram of durations, with a count and a sum per bucket.
#[derive(Clone, Debug, Default, PartialEq)]
#[doc(alias = "histogram")]
pub struct Durations {
    /// The sample count and the sum in seconds of each bucket. The last bucket has no upper bound.
    buckets: [(u64, f64); BUCKETS],
}

impl Durations {
    /// The buckets' upper bounds in seconds: those of OpenTelemetry's messaging conventions, plus three for long waits.
    pub const BOUNDS: [f64; 17] = [
        0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0, 60.0,
        300.0, 3600.0,
    ];

    /// Adds `count` samples of `seconds` each.
    pub fn add(&mut self, seconds: f64, count: u64) {
        // Consecutive samples usually fall into the same bucket, so branch prediction makes this linear search cheap.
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

    /// Estimates the quantile `share` (0 to 1) as the mean of its bucket. `None` if the histogram is empty.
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
