//! One walk over the lanes: which of them stand still, and how late the others are.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use keyway_offsets::Offset;

use super::Failure;
use crate::config::Shape;
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{LaneIndex, PartitionSlot, Timestamp};
use crate::lanes::Lane;
use crate::partition::{Partition, Phase};
use crate::retry::RetryPolicy;
use crate::work::TaskRef;

/// The lanes at one moment.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Survey {
    /// One for each slot, by its index.
    pub partitions: Vec<PartitionSurvey>,
    /// Lanes whose first record has failed: those on hold first, then the oldest first. Left out are those that wait for
    /// a dead letter, or for their route's circuit.
    pub failing: Vec<FailingLane>,
    /// The number of further lanes for which that list had no room.
    pub more_failing: usize,
    /// The number of records that wait behind each hanging call.
    pub behind_hanging: BTreeMap<(PartitionSlot, Offset), usize>,
}

/// The lanes of one partition.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PartitionSurvey {
    /// The first offset of each lane whose first record has failed, in no order.
    pub failing: Vec<Offset>,
    /// The records that wait behind those.
    pub behind_failures: usize,
    /// The time of the oldest of these failures.
    pub failing_since: Option<Timestamp>,
    /// The error of the record that began to fail last, and when it began.
    pub newest_error: Option<(Timestamp, Arc<str>)>,
    /// The lowest offset in a lane that neither fails nor hangs.
    pub first_moving: Option<Offset>,
    /// The age of that record; without one, of the last that was received. `None` if it has no timestamp.
    pub age: Option<Duration>,
}

/// A lane whose first record has failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailingLane {
    /// The record's partition.
    pub slot: PartitionSlot,
    /// Its offset.
    pub offset: Offset,
    /// The number of the attempt that failed last.
    pub attempt: u32,
    /// The time of its first failure.
    pub since: Timestamp,
    /// The error of that attempt.
    pub error: Option<Arc<str>>,
    /// Its key, if that may be shown.
    pub key: Option<Arc<str>>,
    /// The records that wait behind it.
    pub behind: usize,
    /// Its next attempt.
    pub next: NextAttempt,
    /// The policy of its route.
    pub policy: RetryPolicy,
}

/// The next attempt at a record that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextAttempt {
    /// The attempt is due at this time, which may have passed.
    Due(Timestamp),
    /// The attempt is running.
    Running,
    /// There is none: the record is on hold.
    Never,
}

impl PartitionSurvey {
    fn note_moving(&mut self, offset: Offset) {
        self.first_moving = Some(self.first_moving.map_or(offset, |first| first.min(offset)));
    }

    fn note_failing(&mut self, failure: &Failure, behind: usize) {
        let since = failure.since;
        self.failing.push(failure.offset);
        self.behind_failures += behind;
        self.failing_since = Some(self.failing_since.map_or(since, |first| first.min(since)));
        if self.newest_error.as_ref().is_none_or(|(at, _)| *at < since) {
            self.newest_error = failure.error.clone().map(|error| (since, error));
        }
    }
}

/// Returns the number of records behind the lane's first one.
fn behind<P>(lane: &Lane<P>) -> usize {
    (lane.out as usize + lane.returned.len() + lane.waiting.len()).saturating_sub(1)
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Looks at all lanes, and lists up to `most` that fail. `hanging` are the records of calls that do not return.
    ///
    /// The cost grows with the lanes and the records at workers, and not with the records that wait.
    pub fn survey(
        &self,
        hanging: &BTreeSet<(PartitionSlot, Offset)>,
        most: usize,
        now: Timestamp,
    ) -> Survey {
        let mut survey = Survey {
            partitions: vec![PartitionSurvey::default(); self.partitions.len()],
            ..Survey::default()
        };
        let hung = self.hung_lanes(hanging, &mut survey);
        let mut worst = BinaryHeap::new();
        for (index, lane) in self.lanes.with_records() {
            let partition = &self.partitions[lane.slot.index()];
            let found = &mut survey.partitions[lane.slot.index()];
            if partition.phase != Phase::Assigned {
                continue;
            }
            if let Some(failure) = lane.first_failure(&partition.tracker) {
                found.note_failing(failure, behind(lane));
                let goes_on = lane.due != Timestamp::NEVER;
                if !(goes_on && (failure.is_letter || self.forgives(partition.route))) {
                    survey.more_failing += 1;
                    keep_least(&mut worst, (goes_on, failure.since, index), most);
                }
            } else if let Some(first) = self.first_of(lane, partition) {
                if !hung.contains(&index) {
                    found.note_moving(first);
                }
            }
        }
        self.survey_workers(&hung, &mut survey);
        for (found, partition) in survey.partitions.iter_mut().zip(&self.partitions) {
            let timestamp = match found.first_moving {
                Some(first) => partition.timestamps.at_or_after(first),
                None => partition.timestamps.last(),
            };
            found.age = timestamp.map(|timestamp| self.watch.wall.age(timestamp, now));
        }
        survey.more_failing -= worst.len();
        let worst = worst.into_sorted_vec().into_iter();
        survey.failing = worst
            .filter_map(|(_, _, index)| self.failing_lane(index))
            .collect();
        survey
    }

    /// Returns the lane's lowest offset, leaving out records at a pinned worker: that worker's list has them.
    fn first_of(&self, lane: &Lane<P>, partition: &Partition<P>) -> Option<Offset> {
        let shape = self.routes[partition.route.index()].config.shape;
        let is_in_pool = lane.out > 0 && matches!(shape, Shape::Pool { .. });
        match lane.out_epoch == partition.epoch && (is_in_pool || lane.writes > 0) {
            true => Some(lane.out_from),
            false => lane.front(),
        }
    }

    /// Returns the records of running assignments at pinned workers.
    fn at_workers(&self) -> impl Iterator<Item = &TaskRef> {
        let workers = self.routes.iter().flat_map(|route| &route.workers);
        let records = workers.flat_map(|worker| worker.handed.iter());
        records.filter(|at| self.partitions[at.slot.index()].epoch == at.epoch)
    }

    fn survey_workers(&self, hung: &BTreeSet<LaneIndex>, survey: &mut Survey) {
        for at in self.at_workers() {
            let found = &mut survey.partitions[at.slot.index()];
            let tracker = &self.partitions[at.slot.index()].tracker;
            if found.first_moving.is_none_or(|first| at.offset < first)
                && !hung.contains(&at.lane)
                && self.lanes.get(at.lane).first_failure(tracker).is_none()
            {
                found.note_moving(at.offset);
            }
        }
    }

    /// Finds the lanes of hanging calls, and notes what waits behind them.
    fn hung_lanes(
        &self,
        hanging: &BTreeSet<(PartitionSlot, Offset)>,
        survey: &mut Survey,
    ) -> BTreeSet<LaneIndex> {
        let mut hung = BTreeSet::new();
        if hanging.is_empty() {
            return hung;
        }
        let pinned = self.at_workers().map(|at| (at.lane, (at.slot, at.offset)));
        let out = self.lanes.with_records().filter(|(_, lane)| lane.out > 0);
        let in_pools = out.map(|(index, lane)| (index, (lane.slot, lane.out_from)));
        for (index, record) in pinned.chain(in_pools) {
            if hanging.contains(&record) {
                hung.insert(index);
                survey
                    .behind_hanging
                    .insert(record, behind(self.lanes.get(index)));
            }
        }
        hung
    }

    fn failing_lane(&self, index: LaneIndex) -> Option<FailingLane> {
        let lane = self.lanes.get(index);
        let partition = &self.partitions[lane.slot.index()];
        let failure = lane.first_failure(&partition.tracker)?;
        Some(FailingLane {
            slot: lane.slot,
            offset: failure.offset,
            attempt: failure.attempt,
            since: failure.since,
            error: failure.error.clone(),
            key: failure.key.clone(),
            behind: behind(lane),
            next: match lane.due {
                Timestamp::NEVER => NextAttempt::Never,
                _ if lane.out > 0 && lane.failed_at.is_none() => NextAttempt::Running,
                due => NextAttempt::Due(due),
            },
            policy: self.routes[partition.route.index()].config.retry,
        })
    }
}

/// Adds an entry to a heap that keeps the `most` least ones.
fn keep_least<T: Ord>(heap: &mut BinaryHeap<T>, entry: T, most: usize) {
    if heap.len() < most {
        heap.push(entry);
    } else if let Some(mut greatest) = heap.peek_mut().filter(|greatest| entry < **greatest) {
        *greatest = entry;
    }
}
