//! Waits until the groups upstream of a merged topic have processed what they had to read when the wait began.
//!
//! ```text
//!   for each group, the farthest first:  log ends of its sources --> its commits reach them
//!   then:                                log ends of the merged partitions
//! ```
//!
//! It reads only the cluster's state, so the groups may run in any process. Log ends are high watermarks: a transaction's
//! offsets may be visible before its markers are in the output topic.
//!
//! The wait has no limit, since going on would give wrong joins. So a long one returns to the member now and then, which
//! reports it, and resumes it if records still wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Timestamp;
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};

use crate::config::sequencing::UpstreamGroup;
use crate::kafka::{ClientError, DeniedWhat, LogRange, TopicPartition};

/// How long a barrier is polled before it returns unfinished.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The queries of a barrier. Each is made by the client of `group`, and has one result per partition, in order.
pub(crate) trait UpstreamQueries {
    /// Returns the partitions of those topics that exist.
    fn partitions(
        &mut self,
        group: &str,
        topics: &[Arc<str>],
    ) -> Result<Vec<TopicPartition>, ClientError>;

    fn log_ranges(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<LogRange>, ClientError>;

    fn committed(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<HoleMap>>, ClientError>;

    /// Reports for how long the group's commits of these topics have stood still. They may come from a former coordinator.
    fn on_stall(&mut self, _group: &str, _topics: &[Arc<str>], _stalled_for: Duration) {}
}

/// The barrier of one merged topic. It is used again and again.
#[derive(Debug)]
pub(crate) struct Barrier {
    /// The index of the merged topic.
    pub(crate) topic: usize,
    groups: Vec<UpstreamGroup>,
    pub(crate) began: Timestamp,
    /// The merged partitions.
    partitions: Vec<TopicPartition>,
    /// Why the barrier has returned to the member.
    pub(crate) outcome: Option<BarrierOutcome>,
    /// The index of the group that is awaited, or the number of groups when only the merged log ends are missing.
    step: usize,
    /// The log ends that the awaited group has not reached; `None` until they are known.
    targets: Option<BTreeMap<TopicPartition, Target>>,
    /// True after a resume, until the logs were looked up again. Retention or a deletion may have removed awaited records.
    has_stale_logs: bool,
    progress_at: Timestamp,
    report_at: Timestamp,
}

#[derive(Debug)]
pub(crate) enum BarrierOutcome {
    /// The wait is over, and the merged partitions have these log ends.
    Passed(Vec<(TopicPartition, i64)>),
    Unfinished(UpstreamWait),
    /// An ACL hides the group's progress.
    Denied {
        group: String,
        error: ClientError,
    },
}

/// What an unfinished barrier waits for.
#[derive(Clone, Debug)]
pub(crate) struct UpstreamWait {
    pub(crate) group: String,
    /// The first partition in which the group has records to process.
    pub(crate) partition: Option<TopicPartition>,
    /// The error of the last poll.
    pub(crate) error: Option<ClientError>,
    pub(crate) progress_at: Timestamp,
}

#[derive(Debug)]
struct Target {
    log: LogRange,
    /// The incomplete offsets in `log`.
    remaining: u64,
}

impl Barrier {
    pub(crate) fn new(topic: usize, groups: &[UpstreamGroup]) -> Self {
        Self {
            topic,
            groups: groups.to_vec(),
            began: Timestamp::ZERO,
            partitions: Vec::new(),
            outcome: None,
            step: 0,
            targets: None,
            has_stale_logs: false,
            progress_at: Timestamp::ZERO,
            report_at: Timestamp::ZERO,
        }
    }

    /// Begins a wait for these merged partitions, or resumes an unfinished one.
    pub(crate) fn begin(
        &mut self,
        partitions: impl Iterator<Item = TopicPartition>,
        now: Timestamp,
    ) {
        self.partitions = partitions.collect();
        self.report_at = now.after(REPORT_INTERVAL);
        self.has_stale_logs = matches!(self.outcome.take(), Some(BarrierOutcome::Unfinished(_)));
        if !self.has_stale_logs {
            (self.began, self.progress_at, self.step, self.targets) = (now, now, 0, None);
        }
    }

    /// Advances as far as the groups have. Returns true if the barrier has an outcome for the member.
    pub(crate) fn poll(&mut self, queries: &mut impl UpstreamQueries, now: Timestamp) -> bool {
        let result = self.advance(queries, now);
        let awaited = self.groups.get(self.step).or(self.groups.last());
        let group = awaited.map(|group| group.id.clone()).unwrap_or_default();
        self.outcome = match result {
            Ok(Some(ends)) => Some(BarrierOutcome::Passed(ends)),
            Err(error) if is_unauthorized(&error) => Some(BarrierOutcome::Denied { group, error }),
            _ if now < self.report_at => None,
            _ => Some(BarrierOutcome::Unfinished(UpstreamWait {
                group,
                partition: self.targets.iter().flat_map(BTreeMap::keys).next().cloned(),
                error: result.err(),
                progress_at: self.progress_at,
            })),
        };
        self.outcome.is_some()
    }

    /// Returns the log ends of the merged partitions, once all groups have reached their targets.
    fn advance(
        &mut self,
        queries: &mut impl UpstreamQueries,
        now: Timestamp,
    ) -> Result<Option<Vec<(TopicPartition, i64)>>, ClientError> {
        while self.step < self.groups.len() {
            if !self.poll_group(queries, now)? {
                self.has_stale_logs = false;
                let group = &self.groups[self.step];
                queries.on_stall(&group.id, &group.sources, now.since(self.progress_at));
                return Ok(None);
            }
            (self.step, self.targets, self.progress_at) = (self.step + 1, None, now);
        }
        let (Some(nearest), Some(merged)) = (self.groups.last(), self.partitions.first()) else {
            return Ok(Some(Vec::new()));
        };
        if self.has_stale_logs {
            let existing = queries.partitions(&nearest.id, std::slice::from_ref(&merged.topic))?;
            self.partitions
                .retain(|partition| existing.contains(partition));
        }
        let logs = queries.log_ranges(&nearest.id, &self.partitions)?;
        let ends = logs.into_iter().map(|log| log.end);
        Ok(Some(self.partitions.iter().cloned().zip(ends).collect()))
    }

    /// Returns true if the awaited group has reached its targets.
    fn poll_group(
        &mut self,
        queries: &mut impl UpstreamQueries,
        now: Timestamp,
    ) -> Result<bool, ClientError> {
        let group = &self.groups[self.step];
        let targets = match &mut self.targets {
            Some(targets) if self.has_stale_logs => {
                let current = targets_of(group, queries)?;
                targets.retain(|partition, target| {
                    let Some(Target { log, .. }) = current.get(partition) else {
                        return false;
                    };
                    (target.log.start, target.log.end) = (log.start, log.end.min(target.log.end));
                    true
                });
                targets
            }
            Some(targets) => targets,
            None => self.targets.insert(targets_of(group, queries)?),
        };
        let partitions = Vec::from_iter(targets.keys().cloned());
        let maps = queries.committed(&group.id, &partitions)?;
        for (target, map) in targets.values_mut().zip(maps) {
            let remaining = incomplete_in(map.as_ref(), target.log);
            if remaining < target.remaining {
                (target.remaining, self.progress_at) = (remaining, now);
            }
        }
        targets.retain(|_, target| target.remaining > 0);
        Ok(targets.is_empty())
    }
}

/// Returns true for a missing ACL. A rejected login is retried, as by the member's other clients: a token may be renewed.
fn is_unauthorized(error: &ClientError) -> bool {
    matches!(
        error.denied_what(),
        Some(DeniedWhat::Group | DeniedWhat::Topic(_) | DeniedWhat::Cluster)
    )
}

/// Returns the hole map of another group's commit. One that can't be read counts as empty.
pub(crate) fn committed_map(offset: Offset, metadata: &[u8]) -> HoleMap {
    let read = keyway_rider::read(offset, metadata, DEFAULT_MAX_WINDOW).map;
    read.map_or(HoleMap::caught_up(offset), |read| read.map)
}

fn targets_of(
    group: &UpstreamGroup,
    queries: &mut impl UpstreamQueries,
) -> Result<BTreeMap<TopicPartition, Target>, ClientError> {
    let partitions = queries.partitions(&group.id, &group.sources)?;
    let logs = queries.log_ranges(&group.id, &partitions)?;
    let targets = logs.into_iter().map(|log| Target {
        log,
        remaining: incomplete_in(None, log),
    });
    Ok(partitions.into_iter().zip(targets).collect())
}

/// Counts the offsets of `log` that a commit leaves incomplete. Those below it are deleted, and work above it is no
/// progress of this wait.
fn incomplete_in(map: Option<&HoleMap>, log: LogRange) -> u64 {
    let count = |first: i64, until: i64| {
        u64::try_from(until.min(log.end) - first.max(log.start)).unwrap_or(0)
    };
    let Some(map) = map else {
        return count(log.start, log.end);
    };
    let holes = map
        .holes()
        .iter()
        .map(|hole| count(hole.first.get(), hole.last.next().get()));
    holes.sum::<u64>() + count(map.highest().saturating_add(1), log.end)
}

#[cfg(test)]
mod tests;
