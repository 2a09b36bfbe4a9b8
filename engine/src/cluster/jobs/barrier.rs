//! Waits until the groups upstream of a merged topic have processed what they had to read when the wait began.
//!
//! ```text
//!   for each group, the farthest first:  log ends of its sources --> its commits reach them
//!   then:                                log ends of the merged partitions
//! ```
//!
//! It reads only the cluster's state, so the groups may run in any process. Log ends are high watermarks: a transaction's
//! offsets may be visible before its markers are in the output topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Timestamp;
use keyway_core::internal::MAX_MERGE_WAIT;
use keyway_offsets::{DEFAULT_MAX_WINDOW, HoleMap, Offset};

use crate::config::sequencing::UpstreamGroup;
use crate::kafka::{ClientError, TopicPartition};

/// The queries of a barrier. Each is made by the client of `group`, and has one result per partition, in order.
pub(crate) trait UpstreamQueries {
    fn partitions(
        &mut self,
        group: &str,
        topics: &[Arc<str>],
    ) -> Result<Vec<TopicPartition>, ClientError>;

    fn log_ends(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<i64>, ClientError>;

    fn committed(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<HoleMap>>, ClientError>;

    /// Reports for how long the group's commits of these topics have stood still. They may come from a former coordinator.
    fn on_stall(&mut self, _group: &str, _topics: &[Arc<str>], _stalled_for: Duration) {}
}

/// The barrier of one merged topic. It is used again and again, and remembers which groups have stalled.
#[derive(Debug)]
pub(crate) struct Barrier {
    /// The index of the merged topic.
    pub(crate) topic: usize,
    groups: Vec<Upstream>,
    pub(crate) began: Timestamp,
    /// The merged partitions, each with its log end once the wait is over.
    pub(crate) ends: Vec<(TopicPartition, i64)>,
    /// The groups that this wait has given up on, each with the last error.
    pub(crate) timeouts: Vec<(String, Option<ClientError>)>,
    /// The index of the group that is awaited, or the number of groups when only `ends` are missing.
    step: usize,
    /// The log ends that the awaited group has not reached; `None` until they are known.
    targets: Option<BTreeMap<TopicPartition, Target>>,
    progress_at: Timestamp,
}

#[derive(Debug)]
struct Upstream {
    group: UpstreamGroup,
    /// The committed offset of each partition whose wait has timed out. It is awaited again once that offset has moved.
    stalled: BTreeMap<TopicPartition, Option<i64>>,
    /// True from a timeout with an error until a query succeeds. Meanwhile an error ends the wait.
    is_unreadable: bool,
}

#[derive(Debug)]
struct Target {
    end: i64,
    committed: Option<i64>,
    /// The incomplete offsets below `end`.
    remaining: u64,
}

impl Barrier {
    pub(crate) fn new(topic: usize, groups: &[UpstreamGroup]) -> Self {
        let upstream = |group: &UpstreamGroup| Upstream {
            group: group.clone(),
            stalled: BTreeMap::new(),
            is_unreadable: false,
        };
        Self {
            topic,
            groups: groups.iter().map(upstream).collect(),
            began: Timestamp::ZERO,
            ends: Vec::new(),
            timeouts: Vec::new(),
            step: 0,
            targets: None,
            progress_at: Timestamp::ZERO,
        }
    }

    /// Begins a wait for these merged partitions.
    pub(crate) fn begin(
        &mut self,
        partitions: impl Iterator<Item = TopicPartition>,
        now: Timestamp,
    ) {
        self.ends = partitions.map(|partition| (partition, 0)).collect();
        (self.began, self.progress_at, self.step) = (now, now, 0);
    }

    /// Advances as far as the groups have. Returns true when the wait is over.
    pub(crate) fn poll(&mut self, queries: &mut impl UpstreamQueries, now: Timestamp) -> bool {
        while self.step < self.groups.len() {
            let result = self.poll_group(queries, now);
            let upstream = &mut self.groups[self.step];
            let stalled_for = match result {
                Ok(false) => now.since(self.progress_at),
                // Partitions that are no longer awaited have stalled for longer than any wait.
                Ok(true) if !upstream.stalled.is_empty() => Duration::MAX,
                _ => Duration::ZERO,
            };
            queries.on_stall(&upstream.group.id, &upstream.group.sources, stalled_for);
            upstream.is_unreadable &= result.is_err();
            if !upstream.is_unreadable && !matches!(result, Ok(true)) {
                if now.since(self.progress_at) < MAX_MERGE_WAIT {
                    return false;
                }
                upstream.is_unreadable = result.is_err();
                let targets = self.targets.take().into_iter().flatten();
                upstream
                    .stalled
                    .extend(targets.map(|(partition, target)| (partition, target.committed)));
                self.timeouts
                    .push((upstream.group.id.clone(), result.err()));
            }
            (self.step, self.targets, self.progress_at) = (self.step + 1, None, now);
        }
        let Some(nearest) = self.groups.last() else {
            return true;
        };
        let partitions = Vec::from_iter(self.ends.iter().map(|(partition, _)| partition.clone()));
        match queries.log_ends(&nearest.group.id, &partitions) {
            Ok(ends) => {
                self.ends = partitions.into_iter().zip(ends).collect();
                true
            }
            Err(_) if nearest.is_unreadable => true,
            Err(error) => {
                let has_timed_out = now.since(self.progress_at) >= MAX_MERGE_WAIT;
                self.timeouts
                    .extend(has_timed_out.then(|| (nearest.group.id.clone(), Some(error))));
                has_timed_out
            }
        }
    }

    /// Returns true if the awaited group has reached its targets.
    fn poll_group(
        &mut self,
        queries: &mut impl UpstreamQueries,
        now: Timestamp,
    ) -> Result<bool, ClientError> {
        let Upstream { group, stalled, .. } = &mut self.groups[self.step];
        let targets = match &mut self.targets {
            Some(targets) => targets,
            None => self.targets.insert(targets_of(group, queries)?),
        };
        let partitions = Vec::from_iter(targets.keys().cloned());
        let maps = queries.committed(&group.id, &partitions)?;
        for ((partition, target), map) in targets.iter_mut().zip(maps) {
            target.committed = map.as_ref().map(|map| map.base().get());
            let mut remaining = incomplete_below(map.as_ref(), target.end);
            if stalled.get(partition) == Some(&target.committed) {
                remaining = 0;
            } else {
                stalled.remove(partition);
            }
            if remaining < target.remaining {
                (target.remaining, self.progress_at) = (remaining, now);
            }
        }
        targets.retain(|_, target| target.remaining > 0);
        Ok(targets.is_empty())
    }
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
    let targets = queries
        .log_ends(&group.id, &partitions)?
        .into_iter()
        .map(|end| Target {
            end,
            committed: None,
            remaining: incomplete_below(None, end),
        });
    Ok(partitions.into_iter().zip(targets).collect())
}

/// Counts the offsets below `end` that a commit leaves incomplete. Work above `end` is no progress of this wait.
fn incomplete_below(map: Option<&HoleMap>, end: i64) -> u64 {
    let count = |first: i64, until: i64| u64::try_from(until.min(end) - first).unwrap_or(0);
    let Some(map) = map else {
        return count(0, end);
    };
    let holes = map
        .holes()
        .iter()
        .map(|hole| count(hole.first.get(), hole.last.next().get()));
    holes.sum::<u64>() + count(map.highest().saturating_add(1), end)
}
