//! How close each partition's oldest incomplete record is to being deleted.
//!
//! | the record | counts |
//! |---|---|
//! | fails, hangs, or has a deferred key | always, by an assumed retention if need be |
//! | is only late | with a known retention, and while it loses ground. So a replay from the log start is no risk |

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{LaneSnapshot, PartitionSurvey, Timestamp};

use crate::base::runbook;
use crate::cluster::retention::Retention;
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::member::topics::TopicSettings;
use crate::status::snapshot::{PartitionStatus, Status, Trouble, TroubleKind};

/// The used fraction of the retention that is a problem. `deploy/alerts.yml` has the same threshold.
const AT_RISK: f64 = 0.5;

/// A younger record needs no request for its topic's settings, and one that has failed for less is not stuck.
const MIN_WAIT: Duration = Duration::from_secs(5);

/// By how much the used fraction must change direction to count as rising or falling. Ages are known to 1 in 128.
const TREND_MARGIN: f64 = 0.02;

#[derive(Default)]
pub(super) struct RetentionWatch {
    /// The topics that had waiting records in the latest snapshot.
    waiting_topics: Vec<Arc<str>>,
    partitions: HashMap<TopicPartition, PartitionWatch>,
    /// The topics for which timestamps in 1970 were reported.
    in_1970: HashSet<Arc<str>>,
}

/// The history of a partition that has incomplete records.
struct PartitionWatch {
    base: i64,
    base_since: Timestamp,
    trend: Option<Trend>,
    at_risk_since: Option<Timestamp>,
    has_warned_of_tombstones: bool,
}

/// The direction of the used fraction, and its extreme since that last changed.
#[derive(Clone, Copy)]
enum Trend {
    Rising { peak: f64 },
    Falling { trough: f64 },
}

impl Trend {
    fn next(previous: Option<Self>, used: f64) -> Self {
        let margin = TREND_MARGIN * used.max(1.0);
        match previous {
            Some(Self::Rising { peak }) if used > peak - margin => Self::Rising {
                peak: peak.max(used),
            },
            Some(Self::Falling { trough }) if used >= trough + margin => {
                Self::Rising { peak: used }
            }
            Some(Self::Falling { trough }) => Self::Falling {
                trough: trough.min(used),
            },
            Some(Self::Rising { .. }) | None => Self::Falling { trough: used },
        }
    }
}

impl RetentionWatch {
    pub(super) fn take_waiting_topics(&mut self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.waiting_topics)
    }

    /// Fills in the used fractions of the partitions, and returns a problem for each that is at risk.
    pub(super) fn check(
        &mut self,
        status: &mut Status,
        lanes: &LaneSnapshot,
        settings: &TopicSettings,
        cx: &mut Context,
        now: Timestamp,
    ) -> Vec<Trouble> {
        let mut previous = std::mem::take(&mut self.partitions);
        let mut troubles = Vec::new();
        for part in &mut status.partitions {
            let lanes = &lanes.partitions[part.slot.index()];
            if lanes.has_timestamp_in_1970 && self.in_1970.insert(Arc::clone(&part.partition.topic))
            {
                warn_of_1970(cx, &part.partition.topic);
            }
            if part.buffered == 0 && part.lag().unwrap_or(0) == 0 {
                continue;
            }
            let mut watch =
                PartitionWatch::resume(previous.remove(&part.partition), part.base, now);
            let has_waited =
                lanes.oldest_age.max(Some(now.since(watch.base_since))) >= Some(MIN_WAIT);
            let is_watched = has_waited || part.deferred.is_some();
            // A failing or overloaded key may soon have to be deferred, which depends on the topic's cleanup policy.
            let may_block = part.keys_failing > 0 || part.paused;
            if is_watched || (may_block && status.member_info.defers_keys) {
                let topic = Arc::clone(&part.partition.topic);
                let log = part.log_start.zip(part.log_end);
                let log = log.map_or(0..0, |(start, end)| start..end);
                if let Some(retention) = settings.of(&topic).filter(|_| is_watched) {
                    watch.measure(part, lanes, retention, &log, cx, now);
                }
                troubles.extend(watch.trouble(part, log.start, now));
                self.waiting_topics.push(topic);
            }
            self.partitions.insert(part.partition.clone(), watch);
        }
        troubles
    }
}

impl PartitionWatch {
    fn resume(previous: Option<Self>, base: i64, now: Timestamp) -> Self {
        match previous {
            Some(watch) if watch.base == base => watch,
            Some(watch) => Self {
                base,
                base_since: now,
                ..watch
            },
            None => Self {
                base,
                base_since: now,
                trend: None,
                at_risk_since: None,
                has_warned_of_tombstones: false,
            },
        }
    }

    fn measure(
        &mut self,
        part: &mut PartitionStatus,
        lanes: &PartitionSurvey,
        retention: Retention,
        log: &Range<i64>,
        cx: &mut Context,
        now: Timestamp,
    ) {
        let standing = now.since(self.base_since);
        let is_failing = part
            .window
            .failing
            .iter()
            .any(|offset| offset.get() == part.base);
        let is_stuck = part.deferred.is_some() || (is_failing && standing >= MIN_WAIT);
        // A compacted topic keeps old records, but not the tombstones behind them.
        let stalled = standing.max(part.failing_for.unwrap_or_default());
        let by_tombstones = retention.tombstone_time.filter(|_| is_stuck);
        let by_tombstones = by_tombstones.map(|time| fraction(stalled, time));
        let has_passed = by_tombstones >= Some(1.0);
        if !std::mem::replace(&mut self.has_warned_of_tombstones, has_passed) && has_passed {
            warn_of_tombstones(cx, &part.partition);
        }
        let base = part.base;
        let used = |age| {
            used_by_deletion(retention, age, base, log)
                .into_iter()
                .chain(by_tombstones)
                .reduce(f64::max)
        };
        if let Some(deferred) = &mut part.deferred {
            deferred.retention_used = used(lanes.oldest_deferred_age);
        }
        let used = used(lanes.oldest_age);
        self.trend = used.map(|used| Trend::next(self.trend, used));
        let loses_ground = retention.is_known && matches!(self.trend, Some(Trend::Rising { .. }));
        part.retention_used = used.filter(|_| is_stuck || loses_ground);
    }

    fn trouble(
        &mut self,
        part: &PartitionStatus,
        log_start: i64,
        now: Timestamp,
    ) -> Option<Trouble> {
        let waits = part.retention_used.is_some() || now.since(self.base_since) >= MIN_WAIT;
        let is_only_in_memory = waits && part.base < log_start && part.buffered > 0;
        let is_at_risk = is_only_in_memory || part.retention_used >= Some(AT_RISK);
        self.at_risk_since = is_at_risk.then(|| self.at_risk_since.unwrap_or(now));
        let error = "the log no longer has this record: a restart or a rebalance loses it";
        Some(Trouble {
            behind: part
                .deferred
                .as_ref()
                .map(|keys| keys.remaining)
                .or(part.lag()),
            error: is_only_in_memory.then(|| error.to_owned()),
            ..Trouble::new(TroubleKind::RetentionAtRisk, now.since(self.at_risk_since?))
                .at(&part.partition, part.base)
        })
    }
}

fn fraction(part: Duration, whole: Duration) -> f64 {
    part.div_duration_f64(whole.max(Duration::from_millis(1)))
}

/// Returns the fraction of `retention` that a record of this `age` and `offset` has used.
///
/// A log that has reached its size limit keeps about the same number of offsets. Until its start has moved, nothing shows
/// how far it is from that limit.
fn used_by_deletion(
    retention: Retention,
    age: Option<Duration>,
    offset: i64,
    log: &Range<i64>,
) -> Option<f64> {
    let by_time = age
        .zip(retention.time)
        .map(|(age, time)| fraction(age, time));
    let is_at_size_limit = retention.is_limited_by_size && log.start > 0 && !log.is_empty();
    let by_size =
        is_at_size_limit.then(|| (log.end - offset).max(0) as f64 / (log.end - log.start) as f64);
    by_time.into_iter().chain(by_size).reduce(f64::max)
}

fn warn_of_tombstones(cx: &mut Context, partition: &TopicPartition) {
    let text = format!(
        "a key of {partition} has made no progress for `delete.retention.ms`: compaction may remove its tombstone unread"
    );
    tracing::warn!(topic = &*partition.topic, %partition, runbook = runbook::RETENTION_AT_RISK, "{text}");
    cx.record_event("tombstones_at_risk", text);
}

fn warn_of_1970(cx: &mut Context, topic: &str) {
    let text = format!(
        "{topic} has timestamps in 1970, which expiry and retention warnings ignore: a producer may be writing seconds instead of milliseconds"
    );
    tracing::warn!(topic, runbook = runbook::EXPIRING, "{text}");
    cx.record_event("implausible_timestamps", text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_used_by_time_or_by_size() {
        let used = |seconds: Option<u64>, is_limited_by_size, log| {
            let retention = Retention {
                time: seconds.map(Duration::from_secs),
                is_limited_by_size,
                ..Retention::UNKNOWN
            };
            used_by_deletion(retention, Some(Duration::from_secs(25)), 200, &log)
        };
        assert_eq!(used(Some(100), false, 100..500), Some(0.25));
        assert_eq!(used(Some(100), true, 100..500), Some(0.75));
        assert_eq!(
            used(None, true, 0..500),
            None,
            "the log has not reached its limit"
        );
        assert_eq!(used(None, false, 100..500), None);
    }

    #[test]
    fn trend_ignores_the_noise_of_ages() {
        let mut trend = None;
        let is_rising = [1.0, 0.9, 0.91, 0.8, 0.83, 0.82, 0.9, 0.87].map(|used| {
            trend = Some(Trend::next(trend, used));
            matches!(trend, Some(Trend::Rising { .. }))
        });
        assert_eq!(
            is_rising,
            [false, false, false, false, true, true, true, false]
        );
    }
}
