//! A partition's state under sequential dispatch, and as the input of a merge.

pub(crate) mod held;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use keyway_offsets::Offset;

use self::held::HeldRecords;
use super::{Partition, Phase};
use crate::base::{LaneIndex, MergePlace, Mutant, PartitionSlot, Timestamp, WorkerIndex, mutated};
use crate::parts::flow_control::buffers::RESUME_DIVISOR;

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
    /// Set while a causal merge waits for a result: one of its partitions, and how many records that has in flight.
    pub(crate) awaits_result: Option<(PartitionSlot, usize)>,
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

/// The proof that a partition has, below `end`, everything that the upstream stages make of the records that they had to
/// read at `began`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    pub(crate) held: HeldRecords,
    /// In a causal merge, the timestamps of the last records that started, including all that are in flight.
    pub(crate) started: VecDeque<Option<i64>>,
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

    pub(crate) fn held_mut(&mut self) -> Option<&mut HeldRecords> {
        Some(&mut self.sequence.merge_input.as_mut()?.held)
    }

    /// Returns true if a record waits for its causes, and keeps its place in the merge.
    pub(crate) fn is_next_held(&self) -> bool {
        let input = self.sequence.merge_input.as_ref();
        input.is_some_and(|input| input.held.first_awaited().is_some())
    }

    /// Returns true if waiting records fill the buffer or the hole map, so that no result or commit makes way for others.
    pub(crate) fn is_clogged(&self) -> bool {
        let waiting = (self.tracker.incomplete_received() as usize).saturating_sub(self.in_flight);
        (self.is_paused_as_full() && waiting > self.buffered.records() / RESUME_DIVISOR)
            || (self.queue.lanes_behind_map() > 0 && self.in_flight == 0)
    }

    /// Returns true if no more records can come before the causes of overtaken ones have run.
    pub(crate) fn is_clogged_by_causes(&self) -> bool {
        let input = self.sequence.merge_input.as_ref();
        input.is_some_and(|input| input.held.has_overtaken()) && self.is_clogged()
    }

    /// Records the timestamp of a record that is about to start.
    pub(crate) fn advance_merge_time(&mut self, timestamp: Option<i64>) {
        if let Some(MergeInput { started, .. }) = &mut self.sequence.merge_input {
            started.drain(..started.len().saturating_sub(self.in_flight));
            started.push_back(timestamp);
        }
    }

    /// Returns the timestamp of the first record in flight, or else of the last one that ran.
    pub(crate) fn merge_time(&self) -> Option<i64> {
        let started = &self.sequence.merge_input.as_ref()?.started;
        *started.get(started.len().saturating_sub(self.in_flight.max(1)))?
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
