//! Compares consecutive polls of a group, to find its throughput, the trend of its lag and its problems.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use keyway::__private::{Lag, LagTrends, Trend, trouble};
use keyway::{TopicPartition, Trouble, TroubleKind};

use crate::cluster::position::PartitionPosition;

/// A committed offset that hasn't advanced for this long is reported as stalled: twelve commits at Kafka's default
/// interval.
const STALL_THRESHOLD: Duration = Duration::from_secs(60);

/// Fewer remaining records than this in a single partition are what one stuck key leaves in a quiet topic.
const MIN_RECORDS_OF_OUTAGE: u64 = 20;

/// A group that should have members is abandoned if it has lacked them, and completed nothing, for this long. A deploy is shorter.
const ABANDONED_AFTER: Duration = Duration::from_secs(300);

/// What a poll shows beside the previous ones.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Offsets completed per second since the previous poll.
    pub(super) throughput: Option<f64>,
    pub(super) trend: Option<Trend>,
    /// The remaining offsets that are not due yet.
    pub(super) delayed: u64,
    /// For how long the members have had due records, and completed none.
    pub(super) stalled_for: Duration,
    /// The worst first.
    pub(super) troubles: Vec<Trouble>,
}

/// For a group with a delay, each partition's first offset that is not due yet.
pub(super) type DueEnds = HashMap<TopicPartition, i64>;

/// A partition's progress at the last poll that included it.
struct PartitionProgress {
    read_at: Duration,
    /// The log start offset if there is no commit.
    committed: i64,
    /// Set until the first commit: the log end offset when the partition was first seen assigned. A consumer that starts
    /// at the latest offset may commit nothing until a record arrives, so only later records show that it has work.
    first_end: Option<i64>,
    /// The log end offset minus the remaining offsets.
    completed: u64,
    /// The remaining offsets that are due.
    remaining: u64,
    delayed: u64,
    has_work: bool,
    /// When this committed offset was first seen while the group had members and remaining work.
    stalled_since: Option<Duration>,
}

/// A group's progress. Times count from any fixed origin.
#[derive(Default)]
pub(super) struct Progress {
    partitions: HashMap<TopicPartition, PartitionProgress>,
    trends: LagTrends,
    /// When an offset was last seen to complete.
    advanced_at: Duration,
    /// Since when the group has completed none of its due records, counted from a poll that found no member. Members that
    /// crash in a loop come and go.
    unattended_since: Option<Duration>,
}

/// What is known about a group's members.
#[derive(Clone, Copy)]
pub(super) struct Members {
    pub(super) are_present: bool,
    pub(super) are_expected: bool,
}

impl Progress {
    pub(super) fn compare(
        &mut self,
        positions: &[PartitionPosition],
        due_ends: &DueEnds,
        members: Members,
        now: Duration,
    ) -> Findings {
        let is_live = members.are_present;
        let throughput = self.advance(positions, due_ends, is_live, now);
        let mut stalled: Vec<_> = self
            .partitions
            .iter()
            .filter_map(|(tp, progress)| {
                let lasting = now - progress.stalled_since?;
                (lasting >= STALL_THRESHOLD).then_some((tp, progress, lasting))
            })
            .collect();
        stalled.sort_by_key(|(tp, _, lasting)| (Reverse(*lasting), *tp));

        // A stalled partition's lag grows because of the stuck record, which is a problem of its own.
        let explained: HashSet<_> = stalled.iter().map(|(tp, ..)| *tp).collect();
        let moving = self.partitions.iter().filter(|(tp, progress)| {
            is_live && progress.first_end.is_none() && !explained.contains(tp)
        });
        let lag = |progress: &PartitionProgress| Lag {
            backlog: progress.remaining,
            done: progress.completed,
            time_lag: None,
        };
        self.trends
            .update(moving.map(|(tp, progress)| (tp, lag(progress))), now);
        let mut troubles = self
            .trends
            .troubles(|tp| Some(self.partitions.get(tp)?.remaining), now);

        let remaining: u64 = self
            .partitions
            .values()
            .map(|progress| progress.remaining)
            .sum();
        let idle_for = stalled
            .first()
            .map_or(Duration::ZERO, |(.., lasting)| *lasting)
            .min(now - self.advanced_at);
        let is_unattended =
            members.are_expected && self.partitions.values().any(|progress| progress.has_work);
        let ongoing = self
            .unattended_since
            .filter(|since| *since >= self.advanced_at);
        self.unattended_since = ongoing
            .or((!is_live).then_some(now))
            .filter(|_| is_unattended);
        let abandoned_for = self
            .unattended_since
            .map(|since| now - since)
            .filter(|time| *time >= ABANDONED_AFTER);
        let is_outage = idle_for >= STALL_THRESHOLD
            && (stalled.len() > 1 || remaining >= MIN_RECORDS_OF_OUTAGE);
        if let Some(idle_for) = abandoned_for.or(is_outage.then_some(idle_for)) {
            // No single record is to blame, so none is named.
            let mut outage = trouble(TroubleKind::NoProgress, idle_for);
            outage.behind = Some(remaining);
            troubles = vec![outage];
        } else {
            troubles.extend(stalled.iter().map(|(tp, progress, lasting)| {
                let mut stall = trouble(TroubleKind::CommitStands, *lasting);
                (stall.topic, stall.partitions) = (Some(Arc::clone(&tp.topic)), vec![tp.partition]);
                (stall.offset, stall.behind) =
                    (Some(progress.committed), Some(progress.remaining - 1));
                stall
            }));
        }
        let first_stall = self
            .partitions
            .values()
            .filter_map(|progress| progress.stalled_since)
            .min();
        Findings {
            throughput,
            delayed: self
                .partitions
                .values()
                .map(|progress| progress.delayed)
                .sum(),
            stalled_for: first_stall
                .map_or(Duration::ZERO, |since| now - since.max(self.advanced_at)),
            trend: self.trends.total(),
            troubles,
        }
    }

    /// Replaces each partition's progress, and returns the throughput.
    fn advance(
        &mut self,
        positions: &[PartitionPosition],
        due_ends: &DueEnds,
        is_live: bool,
        now: Duration,
    ) -> Option<f64> {
        let (previous, mut throughput) = (std::mem::take(&mut self.partitions), None);
        for position in positions {
            let (Ok(log), Some(remaining)) = (&position.log, position.remaining()) else {
                continue;
            };
            let (end, before) = (log.end, previous.get(&position.tp));
            let (committed, first_end) = match (
                position.committed(),
                before.and_then(|before| before.first_end),
            ) {
                (Some(commit), _) => (commit.offset, None),
                // Until a member has had the partition, the group may not read it at all.
                (None, None) if position.owner.is_none() => continue,
                (None, first_end) => (log.start, Some(first_end.unwrap_or(end).min(end))),
            };
            let completed = end.unsigned_abs().saturating_sub(remaining);
            let due_end = due_ends.get(&position.tp).map_or(end, |due| end.min(*due));
            let delayed = remaining.min((end - due_end).unsigned_abs());
            let remaining = remaining - delayed;
            if first_end.is_none() && before.is_some_and(|before| before.first_end.is_some()) {
                self.advanced_at = now;
            }
            let before = before.filter(|before| before.first_end.is_some() == first_end.is_some());
            // Throughput takes two commits, since the offset at which the group started is unknown.
            if let Some(before) =
                before.filter(|before| first_end.is_none() && before.read_at < now)
            {
                let done = completed.saturating_sub(before.completed);
                *throughput.get_or_insert(0.0) +=
                    done as f64 / (now - before.read_at).as_secs_f64();
                if done > 0 {
                    self.advanced_at = now;
                }
            }
            // A lag of 1 is usually a transaction marker, which plain consumers never commit.
            let has_work = remaining > 0 && due_end - first_end.unwrap_or(committed) > 1;
            let remaining = if has_work || first_end.is_none() {
                remaining
            } else {
                0
            };
            let unmoved =
                before.filter(|before| first_end.is_some() || before.committed == committed);
            let stalled_since = (is_live && has_work).then(|| {
                unmoved
                    .and_then(|before| before.stalled_since)
                    .unwrap_or(now)
            });
            self.partitions.insert(
                position.tp.clone(),
                PartitionProgress {
                    read_at: now,
                    committed,
                    first_end,
                    completed,
                    remaining,
                    delayed,
                    has_work,
                    stalled_since,
                },
            );
        }
        throughput
    }
}
