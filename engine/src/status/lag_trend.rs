//! The trend of consumer lag, for a member and for a whole group.
//!
//! A burst raises the backlog, but not its low-water mark. So a partition falls behind if the smallest backlog of its
//! last three samples is above that of the three before, which was significant already. Old timestamps alone prove
//! nothing, since mirrored and captured records have them too.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::kafka::TopicPartition;
use crate::status::snapshot::{Trouble, TroubleKind};

/// The min backlog that can count as falling behind, in offsets.
pub(super) const MIN_BACKLOG: u64 = 100;

/// A backlog is insignificant if it is done within this time, or if its time lag is no longer.
const MIN_TIME_LAG: Duration = Duration::from_secs(10);

/// The number of samples that make one low-water mark.
const WINDOW_SAMPLES: usize = 3;

/// The min time between samples: a little less than the usual 10 s, so that none is dropped for being early.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(9);

/// A partition has stopped falling behind after this many samples in a row without growth.
const RECOVERY_SAMPLES: u32 = 6;

/// One partition's lag at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    /// Incomplete offsets, without those that another problem explains.
    pub backlog: u64,
    /// Complete offsets, counted from any fixed origin.
    pub done: u64,
    /// The time lag, if it is known.
    pub time_lag: Option<Duration>,
}

/// The sum of the trends of all partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Trend {
    /// The backlog that has persisted for the last three samples.
    pub backlog: u64,
    /// Offsets completed per second in that time.
    pub throughput: f64,
    /// The change of the backlog in offsets per second; `None` for the first minute.
    pub growth: Option<f64>,
}

impl Trend {
    /// Returns the time until the backlog is gone, if it shrinks.
    pub fn catch_up(&self) -> Option<Duration> {
        let shrinkage = -self.growth.filter(|growth| *growth < 0.0)?;
        Duration::try_from_secs_f64(self.backlog as f64 / shrinkage).ok()
    }
}

/// The recent lag of each partition. Times count from any fixed origin.
#[derive(Debug, Default)]
pub struct LagTrends {
    partitions: BTreeMap<TopicPartition, PartitionTrend>,
    sampled_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct PartitionTrend {
    /// Two windows of samples, the oldest first.
    samples: VecDeque<(Duration, Lag)>,
    trend: Option<Trend>,
    /// Since when the partition has been falling behind.
    since: Option<Duration>,
    samples_without_growth: u32,
}

impl PartitionTrend {
    fn add_sample(&mut self, lag: Lag, now: Duration) {
        if self.samples.len() == 2 * WINDOW_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((now, lag));
        let samples = self.samples.make_contiguous();
        let Some(middle) = samples.len().checked_sub(WINDOW_SAMPLES) else {
            return;
        };
        let (earlier, later) = samples.split_at(middle);
        let low_water = |window: &[(Duration, Lag)]| {
            window.iter().map(|(_, lag)| lag.backlog).min().unwrap_or(0)
        };
        let (before, backlog) = (low_water(earlier), low_water(later));
        let ((first_at, _), (middle_at, at_middle)) = (samples[0], later[0]);
        let throughput =
            lag.done.saturating_sub(at_middle.done) as f64 / (now - middle_at).as_secs_f64();
        let growth = (earlier.len() == WINDOW_SAMPLES)
            .then(|| (backlog as f64 - before as f64) / (middle_at - first_at).as_secs_f64());
        let threshold = (throughput * MIN_TIME_LAG.as_secs_f64()).max(MIN_BACKLOG as f64);
        // After a burst from nothing, the low-water mark rises although the backlog shrinks.
        let (previous_at, previous) = later[WINDOW_SAMPLES - 2];
        let last_step =
            (lag.backlog as f64 - previous.backlog as f64) / (now - previous_at).as_secs_f64();
        let is_after_burst =
            (before as f64) < threshold && lag.backlog as f64 >= threshold && last_step < 0.0;
        self.trend = Some(if is_after_burst {
            Trend {
                backlog: lag.backlog,
                throughput,
                growth: Some(last_step),
            }
        } else {
            Trend {
                backlog,
                throughput,
                growth,
            }
        });

        let is_late = lag.time_lag.is_none_or(|time_lag| time_lag > MIN_TIME_LAG);
        if is_late && growth > Some(0.0) && before as f64 >= threshold {
            self.since.get_or_insert(first_at);
            self.samples_without_growth = 0;
        } else {
            self.samples_without_growth = self.samples_without_growth.saturating_add(1);
        }
        // Hysteresis: the problem ends at half of the backlog at which it begins.
        if self.samples_without_growth >= RECOVERY_SAMPLES || (lag.backlog as f64) < threshold / 2.0
        {
            self.since = None;
        }
    }
}

impl LagTrends {
    /// Takes a sample if one is due. Partitions that are not among `lags` are forgotten, also if none is due.
    pub fn update<'p>(
        &mut self,
        lags: impl Iterator<Item = (&'p TopicPartition, Lag)>,
        now: Duration,
    ) {
        let is_due = self
            .sampled_at
            .is_none_or(|at| now.saturating_sub(at) >= MIN_SAMPLE_INTERVAL);
        if is_due {
            self.sampled_at = Some(now);
        }
        let mut previous = std::mem::take(&mut self.partitions);
        for (partition, lag) in lags {
            let mut trend = previous.remove(partition).unwrap_or_default();
            if is_due {
                trend.add_sample(lag, now);
            }
            self.partitions.insert(partition.clone(), trend);
        }
    }

    /// Returns the sum over all partitions; `None` until one has three samples.
    pub fn total(&self) -> Option<Trend> {
        let trends = self
            .partitions
            .values()
            .filter_map(|partition| partition.trend);
        trends.reduce(|sum, trend| Trend {
            backlog: sum.backlog.saturating_add(trend.backlog),
            throughput: sum.throughput + trend.throughput,
            growth: [sum.growth, trend.growth]
                .into_iter()
                .flatten()
                .reduce(|one, other| one + other),
        })
    }

    /// Returns one problem for each topic with partitions that fall behind. `backlog` returns a partition's current
    /// backlog, or `None` to leave it out.
    pub fn troubles(
        &self,
        backlog: impl Fn(&TopicPartition) -> Option<u64>,
        now: Duration,
    ) -> Vec<Trouble> {
        let mut topics = BTreeMap::new();
        for (partition, state) in &self.partitions {
            let Some((since, backlog)) = state
                .since
                .and_then(|since| Some((since, backlog(partition)?)))
            else {
                continue;
            };
            let trouble = topics.entry(&partition.topic).or_insert_with(|| Trouble {
                topic: Some(partition.topic.clone()),
                ..Trouble::new(TroubleKind::FallsBehind, Duration::ZERO)
            });
            trouble.lasting = trouble.lasting.max(now.saturating_sub(since));
            trouble.partitions.push(partition.partition);
            *trouble.behind.get_or_insert(0) += backlog;
            if let Some(growth) = state.trend.and_then(|trend| trend.growth) {
                *trouble.growth.get_or_insert(0.0) += growth;
            }
        }
        topics.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples these backlogs 10 s apart, at a throughput of 10/s. Returns whether each sample falls behind.
    fn falls_behind(backlogs: &[u64]) -> Vec<bool> {
        let (mut trends, partition) = (LagTrends::default(), TopicPartition::new("t", 0));
        let sample = |(step, &backlog): (u64, &u64)| {
            let (now, done, time_lag) = (Duration::from_secs(10 * step), 100 * step, None);
            trends.update(
                [(
                    &partition,
                    Lag {
                        backlog,
                        done,
                        time_lag,
                    },
                )]
                .into_iter(),
                now,
            );
            !trends.troubles(|_| Some(backlog), now).is_empty()
        };
        (0..).zip(backlogs).map(sample).collect()
    }

    #[test]
    fn bursts_and_small_backlogs_are_no_growth() {
        for backlogs in [
            [0, 1, 2, 900, 800, 700, 600, 500, 400],
            [10, 20, 30, 40, 50, 60, 70, 80, 90],
        ] {
            assert_eq!(falls_behind(&backlogs), [false; 9], "{backlogs:?}");
        }
    }

    #[test]
    fn backlog_after_a_burst_shrinks() {
        let (mut trends, partition) = (LagTrends::default(), TopicPartition::new("t", 0));
        for step in 0..20_u64 {
            let backlog = if step < 8 { 0 } else { 200_000 - 1_000 * step };
            let lag = Lag {
                backlog,
                done: 1_000 * step,
                time_lag: None,
            };
            trends.update(
                [(&partition, lag)].into_iter(),
                Duration::from_secs(10 * step),
            );
            let growth = trends.total().and_then(|trend| trend.growth);
            assert!(step < 9 || growth == Some(-100.0), "{growth:?} at {step}");
        }
    }

    #[test]
    fn uneven_growth_is_one_problem() {
        let found = falls_behind(&[
            500, 400, 300, 700, 600, 500, 600, 500, 400, 900, 800, 700, 40,
        ]);
        assert_eq!(
            found,
            [[false; 5].as_slice(), &[true; 7], &[false]].concat()
        );
    }
}
