//! The timestamps of the records at which a partition's committed offset may stop, for a rider supplier or state.
//!
//! The records themselves are spread over lanes, workers and transactions, so their timestamps are noted on arrival.

use std::collections::BTreeMap;

use keyway_core::{Arrival, CommitPlan, Epoch, PartitionSlot};
use keyway_offsets::{HoleMap, Offset};

use crate::api::record::Message;
use crate::config::resolved::Settings;
use crate::member::gate::EngineCore;

/// Fewer runs than this are not worth pruning.
const MIN_PRUNED_RUNS: usize = 64;

/// The record timestamps of all assignments.
pub(super) struct RecordTimestamps {
    by_slot: BTreeMap<PartitionSlot, (Epoch, Runs)>,
    /// True if a record that is complete in the core may still be left out of a commit. Such records are limited by the
    /// buffers, so it is enough to prune at each commit.
    is_transactional: bool,
}

impl RecordTimestamps {
    /// Returns `None` without a rider supplier or state.
    pub(super) fn new(settings: &Settings) -> Option<Self> {
        settings.riders.has_source().then(|| Self {
            by_slot: BTreeMap::new(),
            is_transactional: settings.commit.transactional,
        })
    }

    /// Notes the timestamps of records that are about to be passed to the core.
    pub(super) fn add(
        &mut self,
        core: &EngineCore,
        (slot, epoch): (PartitionSlot, Epoch),
        arrivals: &[Arrival<Message>],
    ) {
        let (known_epoch, runs) = self
            .by_slot
            .entry(slot)
            .or_insert_with(|| (epoch, Runs::default()));
        if *known_epoch != epoch {
            (*known_epoch, *runs) = (epoch, Runs::default());
        }
        if !self.is_transactional && runs.is_prune_due() {
            let progress = core.progress(slot);
            runs.prune(progress.committed(), progress.map());
        }
        for arrival in arrivals {
            runs.push(arrival.offset, arrival.payload.plausible_timestamp());
        }
    }

    /// Returns the known timestamps at the offsets of a commit plan.
    pub(super) fn at_offsets(&mut self, plan: &CommitPlan) -> BTreeMap<PartitionSlot, i64> {
        let known = plan.partitions.iter().filter_map(|part| {
            let (_, runs) = self
                .by_slot
                .get_mut(&part.slot)
                .filter(|(epoch, _)| *epoch == part.epoch)?;
            if self.is_transactional && runs.is_prune_due() {
                runs.prune(part.progress.committed(), &part.progress.clipped());
            }
            Some((part.slot, runs.timestamp_at(part.progress.committed())?))
        });
        known.collect()
    }
}

/// Consecutive records with the same timestamp.
#[derive(Clone, Copy, Debug)]
struct Run {
    first: Offset,
    last: Offset,
    timestamp: Option<i64>,
}

/// One partition's timestamps, in offset order. They cover its incomplete records and the last one received.
#[derive(Debug, Default)]
struct Runs {
    runs: Vec<Run>,
    /// The number of runs after the last pruning.
    kept: usize,
}

impl Runs {
    fn push(&mut self, offset: Offset, timestamp: Option<i64>) {
        match self.runs.last_mut() {
            // Fetched again after a rewind.
            Some(run) if offset <= run.last => {}
            Some(run) if run.timestamp == timestamp => run.last = offset,
            _ => self.runs.push(Run {
                first: offset,
                last: offset,
                timestamp,
            }),
        }
    }

    /// Pruning only when the runs have doubled takes constant time per record.
    fn is_prune_due(&self) -> bool {
        self.runs.len() >= MIN_PRUNED_RUNS.max(2 * self.kept)
    }

    /// Removes the runs without an incomplete record. `committed` is below the map's base if keys are deferred.
    fn prune(&mut self, committed: Offset, map: &HoleMap) {
        let newest = self.runs.last().map(|run| run.last);
        self.runs.retain(|run| {
            let holes = map.holes();
            let hole = holes.get(holes.partition_point(|hole| hole.last < run.first));
            hole.is_some_and(|hole| hole.first <= run.last)
                || !map.is_complete(run.last)
                || (run.first..=run.last).contains(&committed)
                || newest == Some(run.last)
        });
        self.kept = self.runs.len();
        self.runs.shrink_to(MIN_PRUNED_RUNS.max(2 * self.kept));
    }

    /// Returns the timestamp of the record at `offset`, or of the last record if all are below it.
    fn timestamp_at(&self, offset: Offset) -> Option<i64> {
        match self
            .runs
            .get(self.runs.partition_point(|run| run.last < offset))
        {
            // If the record's own run was pruned, a later one would be ahead of it.
            Some(run) => run.timestamp.filter(|_| run.first <= offset),
            None => self.runs.last()?.timestamp,
        }
    }
}

#[cfg(test)]
mod tests {
    use keyway_offsets::Tracker;

    use super::*;

    fn offset(number: i64) -> Offset {
        Offset::new(number).expect("not negative")
    }

    #[test]
    fn stuck_records_keep_their_timestamps_in_little_memory() {
        let (mut tracker, mut runs) = (Tracker::new(offset(0)), Runs::default());
        let stuck = [5, 1_000, 70_001];
        for number in 0..100_000 {
            if runs.is_prune_due() {
                runs.prune(tracker.base(), &tracker.snapshot());
            }
            runs.push(offset(number), Some(number / 2));
            tracker.receive(offset(number));
            if !stuck.contains(&number) {
                tracker.complete(offset(number));
            }
            assert!(runs.runs.len() <= MIN_PRUNED_RUNS);
        }
        for number in stuck {
            assert_eq!(runs.timestamp_at(tracker.base()), Some(number / 2));
            tracker.complete(offset(number));
        }
        assert_eq!(runs.timestamp_at(tracker.base()), Some(49_999));
    }

    #[test]
    fn pruned_record_has_no_timestamp() {
        let mut runs = Runs::default();
        for number in 0..10 {
            runs.push(offset(number), Some(number));
        }
        runs.prune(offset(8), &HoleMap::caught_up(offset(8)));
        let timestamps = [3, 8, 9, 10].map(|number| runs.timestamp_at(offset(number)));
        assert_eq!(timestamps, [None, Some(8), Some(9), Some(9)]);
    }
}
