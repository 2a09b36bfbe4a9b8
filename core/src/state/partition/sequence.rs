//! A partition's state under sequential dispatch, and as the input of a merge.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use keyway_offsets::Offset;

use super::{Partition, Phase};
use crate::base::{LaneIndex, Mutant, Timestamp, WorkerIndex, mutated};

/// The state of one partition under sequential dispatch.
#[derive(Debug, Default)]
pub(crate) struct SequenceState {
    /// The worker that has the partition's in-flight records, if there are any.
    pub(crate) worker: Option<WorkerIndex>,
    /// True if the worker may have declined in-flight records. Nothing more starts before all of them have returned.
    pub(crate) is_interrupted: bool,
    /// The number of in-flight records of ended assignments. Their lanes must wait for them, so the whole sequence does.
    pub(crate) stale_records: usize,
    /// Records that wait in a lane with records in flight. Such lanes are in no queue. Outdated entries are skipped.
    pub(crate) in_flight_lanes: BinaryHeap<Reverse<(Offset, LaneIndex)>>,
    /// Set if the partition is merged with others.
    pub(crate) merge_input: Option<MergeInput>,
}

impl SequenceState {
    /// Returns the state for the slot's next assignment, after one has ended with records `in_flight`.
    pub(crate) fn after_assignment(&self, in_flight: usize) -> Self {
        Self {
            stale_records: self.stale_records + in_flight,
            ..Self::default()
        }
    }

    pub(crate) fn record_stale_result(&mut self) {
        self.stale_records = self.stale_records.saturating_sub(1);
    }

    /// Records that the membership lease has expired.
    pub(crate) fn interrupt(&mut self) {
        self.is_interrupted = !mutated(Mutant::SequenceContinuesAfterExpiry);
    }

    /// Records that the record at `offset` waits in a lane that has records in flight.
    pub(crate) fn record_waiting(&mut self, offset: Offset, lane: LaneIndex) {
        self.in_flight_lanes.push(Reverse((offset, lane)));
    }
}

/// The place of a partition in a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct MergePlace {
    /// The partition number, which co-partitioned partitions share.
    pub partition: i32,
    /// The index of the topic. Of records with equal timestamps, that of the lower index starts first.
    pub topic: usize,
}

/// The proof that a partition has, below `end`, everything that the upstream stages make of the records that they had to
/// read at `began`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct UpstreamBarrier {
    /// When the wait for the upstream stages began.
    pub began: Timestamp,
    /// The partition's log end after that wait.
    pub end: Offset,
}

/// The state of one assignment of a merged partition.
#[derive(Debug)]
pub(crate) struct MergeInput {
    pub(crate) place: MergePlace,
    /// The last log end that the consumer has reached.
    pub(crate) log_end: Option<Offset>,
    pub(crate) barrier: Option<UpstreamBarrier>,
    /// The first offset of each fetch, and when its idle wait ends.
    pub(crate) idle_waits: VecDeque<(Offset, Timestamp)>,
    /// When the idle wait of the last fetch that was removed from `idle_waits` ends.
    pub(crate) older_idle_until: Timestamp,
}

impl MergeInput {
    /// Returns when the idle wait of the record at `offset` ends, at the latest.
    pub(crate) fn idle_until(&self, offset: Offset) -> Timestamp {
        let later = self
            .idle_waits
            .partition_point(|(first, _)| *first <= offset);
        later
            .checked_sub(1)
            .map_or(self.older_idle_until, |fetch| self.idle_waits[fetch].1)
    }

    /// Forgets the fetches before the one of a record that starts, once their idle waits have ended.
    pub(crate) fn record_start(&mut self, offset: Offset, now: Timestamp) {
        while self
            .idle_waits
            .get(1)
            .is_some_and(|(next, _)| *next <= offset)
            && self.idle_waits[0].1 <= now
        {
            self.older_idle_until = self.idle_waits[0].1;
            self.idle_waits.pop_front();
        }
    }
}

impl<P> Partition<P> {
    /// Records that the consumer has reached the log end. Returns true if the partition is merged.
    pub(crate) fn record_log_end(&mut self, end: Offset) -> bool {
        let input = self.sequence.merge_input.as_mut();
        input.map(|input| input.log_end = Some(end)).is_some()
    }

    pub(crate) fn record_barrier(&mut self, barrier: UpstreamBarrier) {
        if let Some(input) = &mut self.sequence.merge_input {
            input.barrier = Some(barrier);
        }
    }

    /// Forgets the log end, since records may have been written while nothing was fetched. A resumed consumer reports it
    /// again.
    pub(crate) fn forget_log_end(&mut self) {
        if let Some(input) = &mut self.sequence.merge_input {
            input.log_end = None;
        }
    }

    pub(crate) fn merge_place(&self) -> Option<MergePlace> {
        self.sequence.merge_input.as_ref().map(|input| input.place)
    }

    /// Returns true if everything in the log was received, as far as is known, and the hole map blocks none of it.
    pub(crate) fn is_idle(&self) -> bool {
        let input = self.sequence.merge_input.as_ref();
        let end = input.and_then(|input| input.log_end);
        let barrier = input.and_then(|input| input.barrier);
        self.phase == Phase::Assigned
            && !self.is_paused()
            && (self.queue.lanes_behind_map() == 0 || mutated(Mutant::MergeIgnoresHoleMap))
            && end.is_some_and(|end| end >= self.tracker.next())
            && barrier.is_none_or(|barrier| barrier.end <= self.tracker.next())
    }
}
