//! Finds the partitions that fall behind.
//!
//! A backlog alone is no trouble, since it may be shrinking. Nor are old records, which a replay has too. A partition falls
//! behind if both grow. While its buffers are full the end of its log is not known, and the age decides alone.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use keyway_core::Timestamp;

use crate::kafka::TopicPartition;
use crate::status::{PartitionStatus, Status, Trouble, TroubleKind};

/// The least age of a record that counts as late: more than a burst or a rebalance causes.
const LATE: Duration = Duration::from_secs(10);

/// The number of samples, 10 s apart, after which a partition is compared with itself.
const SAMPLES: usize = 3;

#[derive(Default)]
pub(super) struct Trends(HashMap<TopicPartition, Trend>);

#[derive(Default)]
struct Trend {
    /// The time, the age and the backlog at the last samples.
    samples: VecDeque<(Timestamp, Duration, u64)>,
    /// The time since which the partition has fallen behind.
    since: Option<Timestamp>,
    /// The offsets by which its backlog grows each second, if that is known.
    growth: Option<f64>,
}

/// Returns the offsets that are left, without those of failing keys.
fn backlog(part: &PartitionStatus) -> u64 {
    let failing = (part.keys_failing + part.behind_failures) as u64;
    part.lag().unwrap_or(0).saturating_sub(failing)
}

/// Returns the partitions that are neither paused by the user nor stopped by a circuit, which explain themselves.
fn moving(status: &Status) -> impl Iterator<Item = &PartitionStatus> {
    let parts = status.partitions.iter();
    parts.filter(|part| !part.paused_by_user && !status.routes[part.route.index()].is_stopped())
}

impl Trend {
    fn note(&mut self, late: Duration, left: u64, is_full: bool, now: Timestamp) {
        self.samples.push_back((now, late, left));
        if self.samples.len() <= SAMPLES {
            return;
        }
        if let Some((then, late_then, left_then)) = self.samples.pop_front() {
            self.growth = (left > left_then)
                .then(|| (left - left_then) as f64 / now.since(then).as_secs_f64());
            let falls = late > late_then.max(LATE) && (self.growth.is_some() || is_full);
            self.since = falls.then(|| self.since.unwrap_or(then));
        }
    }
}

impl Trends {
    /// Takes a sample of each partition.
    pub(super) fn note(&mut self, status: &Status, now: Timestamp) {
        let mut before = std::mem::take(&mut self.0);
        for part in moving(status) {
            let mut trend = before.remove(&part.partition).unwrap_or_default();
            trend.note(
                part.late.unwrap_or_default(),
                backlog(part),
                part.paused || status.full,
                now,
            );
            self.0.insert(part.partition.clone(), trend);
        }
    }

    /// Returns a trouble for each topic with partitions that fall behind.
    pub(super) fn troubles(&self, status: &Status, now: Timestamp) -> Vec<Trouble> {
        let mut topics = BTreeMap::new();
        for part in moving(status).filter(|part| part.late > Some(LATE)) {
            let Some(Trend {
                since: Some(since),
                growth,
                ..
            }) = self.0.get(&part.partition)
            else {
                continue;
            };
            let trouble = topics
                .entry(&part.partition.topic)
                .or_insert_with(|| Trouble {
                    topic: Some(part.partition.topic.clone()),
                    ..Trouble::new(TroubleKind::FallsBehind, Duration::ZERO)
                });
            trouble.lasting = trouble.lasting.max(now.since(*since));
            trouble.partitions.push(part.partition.partition);
            *trouble.behind.get_or_insert(0) += backlog(part);
            if let Some(growth) = growth {
                *trouble.growth.get_or_insert(0.0) += growth;
            }
        }
        topics
            .values_mut()
            .for_each(|trouble| trouble.partitions.sort_unstable());
        topics.into_values().collect()
    }
}
