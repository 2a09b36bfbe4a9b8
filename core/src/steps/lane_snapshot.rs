//! A snapshot of the lanes: which are blocked by failures, and the time lag of the others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use keyway_offsets::Offset;

use crate::base::{
    LaneIndex, PartitionSlot, Pushback, RetryPolicy, Shape, TaskRef, TenantStatus, Timestamp, Waits,
};
use crate::parts::stats::{PayloadAccessors, WallClock};
use crate::state::lanes::failures::Failure;
use crate::state::lanes::{Blocker, Lane, LaneState, LaneTable};
use crate::state::partition::{Partition, Phase};
use crate::state::route::Route;

/// The max number of lanes in [`LaneSnapshot::longest`].
const MAX_LONG_LANES: usize = 5;

/// The min number of records of a lane in [`LaneSnapshot::longest`]. Shorter lanes come and go between two snapshots.
const MIN_LONG_LANE_RECORDS: usize = 10;

/// A snapshot of all lanes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[doc(alias = "lane snapshot")]
pub struct LaneSnapshot {
    /// One snapshot per partition, indexed by partition slot.
    pub partitions: Vec<PartitionSurvey>,
    /// Lanes whose first record has failed: those on hold first, then the oldest first. Excludes lanes that wait for a
    /// dead letter or for the circuit breaker of their route or tenant. Lanes on hold leave the last of several entries to
    /// one that is retried.
    pub failing: Vec<FailingLane>,
    /// The number of further failing lanes that were truncated from `failing`.
    pub more_failing: usize,
    /// The number of records that wait behind each hanging call.
    pub behind_hanging: BTreeMap<(PartitionSlot, Offset), usize>,
    /// The longest lanes whose first record has not failed, the longest first.
    pub longest: Vec<LongLane>,
    /// The tenants in trouble, the worst first, and then the largest of the others.
    pub tenants: Vec<TenantStatus>,
}

/// A lane with many records: a hot or slow key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LongLane {
    /// The lane's partition.
    pub slot: PartitionSlot,
    /// The offset of its next record; `None` if no record waits in memory.
    pub offset: Option<Offset>,
    /// The key of that record, if it may be shown.
    pub key: Option<Arc<str>>,
    /// The number of its incomplete records.
    pub records: usize,
}

/// A snapshot of one partition's lanes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[doc(alias = "partition lane snapshot")]
pub struct PartitionSurvey {
    /// The first offset of each lane whose first record has failed, in no order.
    pub failing: Vec<Offset>,
    /// The number of records blocked behind the failing ones.
    pub behind_failures: usize,
    /// The time of the earliest first failure among the failing lanes.
    pub failing_since: Option<Timestamp>,
    /// The error of the record that most recently began to fail, with the time of its first failure.
    pub newest_error: Option<(Timestamp, Arc<str>)>,
    /// The lowest offset in any lane that is neither failing nor blocked by a hanging call or its tenant's breaker.
    pub first_moving: Option<Offset>,
    /// The time lag: the age of the record at `first_moving` or, if there is none, of the last record received. `None`
    /// if the record has no timestamp.
    pub age: Option<Duration>,
    /// The error of a record that waits for an unavailable dependency.
    pub unavailable: Option<Arc<str>>,
    /// The age of the oldest incomplete record that was received, unless its timestamp is missing or in 1970.
    pub oldest_age: Option<Duration>,
    /// The same among the records of deferred keys.
    pub oldest_deferred_age: Option<Duration>,
    /// True if a record of this assignment had a timestamp in 1970.
    pub has_timestamp_in_1970: bool,
    /// The records that were received and are not at a worker, with those of deferred keys that are left in the log.
    pub waits: Waits,
    /// The error of a waiting record whose last call was rejected as overloaded.
    pub overloaded: Option<Arc<str>>,
}

/// A lane whose first record has failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailingLane {
    /// The record's partition.
    pub slot: PartitionSlot,
    /// The failing record's offset.
    pub offset: Offset,
    /// The number of the attempt that failed last.
    pub attempt: u32,
    /// The time of the record's first failure.
    pub since: Timestamp,
    /// The error of the last failed attempt.
    pub error: Option<Arc<str>>,
    /// The record's key, if it may be shown.
    pub key: Option<Arc<str>>,
    /// The number of records blocked behind the failing record.
    pub behind: usize,
    /// When the record is attempted next.
    pub next: NextAttempt,
    /// The retry policy of the record's route.
    pub policy: RetryPolicy,
    /// The number of lanes, listed or not, with this error that are also on hold or also not. It includes this one.
    pub similar: usize,
}

/// The next attempt at a record that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextAttempt {
    /// The attempt is due at this time, which may have passed.
    Due(Timestamp),
    /// The attempt is running.
    Running,
    /// There is no next attempt: the record is on hold.
    Never,
}

impl PartitionSurvey {
    fn record_progressing(&mut self, offset: Offset) {
        self.first_moving = Some(self.first_moving.map_or(offset, |first| first.min(offset)));
    }

    fn record_failing(&mut self, failure: &Failure, behind: usize) {
        let since = failure.first_failed_at;
        self.failing.push(failure.offset);
        self.behind_failures += behind;
        self.failing_since = Some(self.failing_since.map_or(since, |first| first.min(since)));
        if self.newest_error.as_ref().is_none_or(|(at, _)| *at < since) {
            self.newest_error = failure.error.clone().map(|error| (since, error));
        }
    }
}

/// Adds an entry to a heap that keeps the `max` smallest entries.
fn keep_smallest<T: Ord>(heap: &mut BinaryHeap<T>, entry: T, max: usize) {
    if heap.len() < max {
        heap.push(entry);
    } else if let Some(mut greatest) = heap.peek_mut().filter(|greatest| entry < **greatest) {
        *greatest = entry;
    }
}

/// What a scan has found in the lanes so far.
#[derive(Debug, Default)]
pub(super) struct LaneSums {
    pub(super) lane_snapshot: LaneSnapshot,
    /// The lanes of hanging calls.
    hung: BTreeSet<LaneIndex>,
    failing: Vec<LaneIndex>,
    /// The lanes for [`LaneSnapshot::failing`] and [`LaneSnapshot::longest`].
    worst: BinaryHeap<(bool, Timestamp, LaneIndex)>,
    longest: BinaryHeap<(Reverse<usize>, LaneIndex)>,
    /// The oldest candidate for `worst` that is not on hold.
    oldest_retried: Option<(bool, Timestamp, LaneIndex)>,
    /// For each partition, true if a lane waits on purpose.
    has_delayed: Vec<bool>,
}

impl LaneSums {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            lane_snapshot: LaneSnapshot {
                partitions: vec![PartitionSurvey::default(); partitions],
                ..LaneSnapshot::default()
            },
            has_delayed: vec![false; partitions],
            ..Self::default()
        }
    }
}

/// Read-only handler that takes a snapshot of the lanes.
pub(crate) struct LaneScanner<'a, P> {
    pub(crate) lanes: &'a LaneTable<P>,
    pub(crate) partitions: &'a [Partition<P>],
    pub(crate) routes: &'a [Route<P>],
    pub(crate) wall: WallClock,
    pub(crate) accessors: &'a PayloadAccessors<P>,
    /// The records whose handler calls hang, or whose database transactions keep conflicting.
    pub(crate) hanging: &'a BTreeSet<(PartitionSlot, Offset)>,
    /// The max number of lanes in [`LaneSnapshot::failing`].
    pub(crate) max_failing: usize,
}

impl<P> LaneScanner<'_, P> {
    /// Finds the hanging calls of pinned workers, whose lanes don't know the running record.
    pub(super) fn add_hung_workers(&self, sums: &mut LaneSums) {
        if !self.hanging.is_empty() {
            self.at_workers()
                .for_each(|at| self.add_if_hung(at.lane, (at.slot, at.offset), sums));
        }
    }

    fn add_if_hung(&self, index: LaneIndex, record: (PartitionSlot, Offset), sums: &mut LaneSums) {
        if self.hanging.contains(&record) {
            sums.hung.insert(index);
            let behind = self.records_behind_first(self.lanes.get(index));
            sums.lane_snapshot.behind_hanging.insert(record, behind);
        }
    }

    pub(super) fn add_lane(&self, index: LaneIndex, lane: &Lane<P>, sums: &mut LaneSums) {
        if lane.in_flight > 0 {
            self.add_if_hung(index, (lane.slot, lane.first_in_flight), sums);
        } else if !self.hanging.is_empty()
            && let Some(front) = lane.front()
        {
            self.add_if_hung(index, (lane.slot, front), sums);
        }
        let partition = &self.partitions[lane.slot.index()];
        let route = &self.routes[partition.route.index()];
        let found = &mut sums.lane_snapshot.partitions[lane.slot.index()];
        if partition.phase != Phase::Assigned {
            return;
        }
        // A snapshot is often taken when a timer has woken the member, just before the retry starts.
        if matches!(lane.state, LaneState::Blocked(Blocker::Backoff(_)))
            && found.unavailable.is_none()
        {
            found.unavailable = self.unavailable_error(lane);
        }
        let (failure, behind) = (
            partition.first_failure(lane),
            self.records_behind_first(lane),
        );
        if failure.is_none() && behind + 1 >= MIN_LONG_LANE_RECORDS {
            keep_smallest(
                &mut sums.longest,
                (Reverse(behind + 1), index),
                MAX_LONG_LANES,
            );
        }
        if let Some(failure) = failure {
            found.record_failing(failure, behind);
            sums.failing.push(index);
            let will_retry = !lane.is_on_hold();
            let awaits_breaker = route.resilience.is_breaker_tripped()
                || route.resilience.is_tenant_tripped(lane.tenant);
            if !(will_retry && (failure.is_dead_letter || awaits_breaker)) {
                sums.lane_snapshot.more_failing += 1;
                let entry = (will_retry, failure.first_failed_at, index);
                keep_smallest(&mut sums.worst, entry, self.max_failing);
                if will_retry && sums.oldest_retried.is_none_or(|oldest| entry < oldest) {
                    sums.oldest_retried = Some(entry);
                }
            }
        } else if matches!(
            lane.state,
            LaneState::Blocked(Blocker::Postponed(_) | Blocker::Delay(_))
        ) {
            sums.has_delayed[lane.slot.index()] = true;
        } else if let Some(first) = self.lowest_offset(lane, partition)
            && !sums.hung.contains(&index)
            && !route.resilience.is_tenant_tripped(lane.tenant)
        {
            found.record_progressing(first);
        }
    }

    /// Completes the snapshot after all lanes were added.
    pub(super) fn finish(&self, sums: LaneSums, now: Timestamp) -> LaneSnapshot {
        let LaneSums {
            mut lane_snapshot,
            hung,
            failing,
            worst,
            longest,
            oldest_retried,
            has_delayed,
        } = sums;
        self.scan_workers(&hung, &mut lane_snapshot);
        for ((found, partition), has_delayed) in lane_snapshot
            .partitions
            .iter_mut()
            .zip(self.partitions)
            .zip(has_delayed)
        {
            if let Some(oldest) = partition.backlog.front() {
                found.record_progressing(oldest.at.offset);
            }
            let age = |timestamp| self.wall.plausible_age(timestamp, now);
            found.oldest_deferred_age = partition.deferred.timestamps().filter_map(age).max();
            let first = partition.timestamps.at_or_after(partition.tracker.base());
            found.oldest_age = first.and_then(age).max(found.oldest_deferred_age);
            found.has_timestamp_in_1970 = partition.timestamps.has_implausible;
            let timestamp = match found.first_moving {
                Some(first) => partition.timestamps.at_or_after(first),
                None => partition.timestamps.last(),
            };
            // An intended wait is no lag.
            let intended = if has_delayed && found.first_moving.is_none() {
                Duration::MAX
            } else {
                self.routes[partition.route.index()].shedding.policy().delay
            };
            found.age =
                timestamp.map(|timestamp| self.wall.age(timestamp, now).saturating_sub(intended));
        }
        lane_snapshot.more_failing -= worst.len();
        let mut worst = worst.into_sorted_vec();
        if let ([_, .., last], Some(retried)) = (worst.as_mut_slice(), oldest_retried) {
            // `retried` sorts after `last` only if it is not listed.
            *last = retried.max(*last);
        }
        lane_snapshot.failing = worst
            .into_iter()
            .filter_map(|(_, _, index)| self.failing_lane(index))
            .collect();
        self.count_similar(&failing, &mut lane_snapshot.failing);
        let longest = longest.into_sorted_vec().into_iter();
        lane_snapshot.longest = longest
            .map(|(Reverse(records), index)| self.long_lane(index, records))
            .collect();
        lane_snapshot
    }

    /// Returns the error of the lane's next record, if that waits for an unavailable dependency.
    fn unavailable_error(&self, lane: &Lane<P>) -> Option<Arc<str>> {
        let payload = &lane.waiting.front()?.task.payload;
        if lane.front_pushback()? != Pushback::Unavailable {
            return None;
        }
        Some((self.accessors.error)(payload)?.text)
    }

    fn long_lane(&self, index: LaneIndex, records: usize) -> LongLane {
        let lane = self.lanes.get(index);
        let next = lane.waiting.front().map(|waiting| &waiting.task);
        LongLane {
            slot: lane.slot,
            offset: next.map(|task| task.at.offset),
            key: next.and_then(|task| (self.accessors.key)(&task.payload)),
            records,
        }
    }

    /// Fills in [`FailingLane::similar`]. Only listed errors are counted, since each record may have its own.
    fn count_similar(&self, failing: &[LaneIndex], listed: &mut [FailingLane]) {
        if listed.is_empty() {
            return;
        }
        let cause = |lane: &FailingLane| (lane.next == NextAttempt::Never, lane.error.clone());
        let mut counts: BTreeMap<_, usize> = listed.iter().map(|lane| (cause(lane), 0)).collect();
        for lane in failing.iter().map(|index| self.lanes.get(*index)) {
            let failure = self.partitions[lane.slot.index()].first_failure(lane);
            let cause = failure.map(|failure| (lane.is_on_hold(), failure.error.clone()));
            if let Some(count) = cause.and_then(|cause| counts.get_mut(&cause)) {
                *count += 1;
            }
        }
        for lane in listed {
            lane.similar = counts[&cause(lane)];
        }
    }

    /// Returns the number of records behind the lane's first one, including those left in the log.
    pub(super) fn records_behind_first(&self, lane: &Lane<P>) -> usize {
        let unread = self.partitions[lane.slot.index()]
            .deferred
            .unread_records(lane.id);
        let in_memory =
            lane.pipelined() + lane.in_flight as usize + lane.returned.len() + lane.waiting.len();
        in_memory.saturating_sub(1).saturating_add(unread as usize)
    }

    /// Returns the lane's lowest offset, ignoring records at a pinned worker, which `scan_workers` covers.
    fn lowest_offset(&self, lane: &Lane<P>, partition: &Partition<P>) -> Option<Offset> {
        if let Some(first) = lane.pipeline.first() {
            return Some(first);
        }
        let shape = self.routes[partition.route.index()].config.shape;
        let is_in_pool = lane.in_flight > 0 && matches!(shape, Shape::Pool { .. });
        if lane.in_flight_epoch == partition.epoch && (is_in_pool || lane.writes > 0) {
            Some(lane.first_in_flight)
        } else {
            lane.front()
        }
    }

    /// Returns the records of current assignments at pinned workers.
    fn at_workers(&self) -> impl Iterator<Item = &TaskRef> {
        let workers = self.routes.iter().flat_map(Route::workers);
        let records = workers.flat_map(|(_, worker)| worker.records());
        records.filter(|at| self.partitions[at.slot.index()].epoch == at.epoch)
    }

    fn scan_workers(&self, hung: &BTreeSet<LaneIndex>, lane_snapshot: &mut LaneSnapshot) {
        for at in self.at_workers() {
            let found = &mut lane_snapshot.partitions[at.slot.index()];
            let partition = &self.partitions[at.slot.index()];
            if found.first_moving.is_none_or(|first| at.offset < first)
                && !hung.contains(&at.lane)
                && partition.first_failure(self.lanes.get(at.lane)).is_none()
            {
                found.record_progressing(at.offset);
            }
        }
    }

    fn failing_lane(&self, index: LaneIndex) -> Option<FailingLane> {
        let lane = self.lanes.get(index);
        let partition = &self.partitions[lane.slot.index()];
        let failure = partition.first_failure(lane)?;
        Some(FailingLane {
            slot: lane.slot,
            offset: failure.offset,
            attempt: failure.attempt,
            since: failure.first_failed_at,
            error: failure.error.clone(),
            key: failure.key.clone(),
            behind: self.records_behind_first(lane),
            next: match lane.retry_at() {
                Timestamp::NEVER => NextAttempt::Never,
                _ if lane.in_flight > 0 && lane.failed_at().is_none() => NextAttempt::Running,
                due => NextAttempt::Due(due),
            },
            policy: self.routes[partition.route.index()].config.retry,
            similar: 1,
        })
    }
}
