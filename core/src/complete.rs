//! Completing records: one alone, or a run that a worker has done one after another.
//!
//! A fast handler is done with thousands of records between two looks of this thread, mostly neighbours in their
//! partition. So what concerns the partition is done once for the run, and only the lanes are looked at one by one.

use keyway_offsets::OffsetRange;

use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{RouteId, Timestamp};
use crate::mutant::{Mutant, mutated};
use crate::partition::Phase;
use crate::work::TaskRef;

impl<P, G: Gate<P>> Core<P, G> {
    /// Takes in a run that a worker has done: records of one assignment, without outputs or updates.
    pub(crate) fn take_run(&mut self, route: RouteId, run: &[TaskRef], now: Timestamp) {
        let Some(first) = run.first() else { return };
        self.buffers.take_back(run.len());
        if self.results_count(first) {
            self.partitions[first.slot.index()].out -= run.len();
            self.complete(run, now);
        } else {
            self.counters.late_results += run.len() as u64;
            run.iter().for_each(|at| self.buffers.forget_late(at.bytes));
        }
        for at in run {
            self.lanes.get_mut(at.lane).out -= 1;
            self.after_result(route, at.lane, now);
        }
    }

    /// Returns true if the record's assignment still runs, so that its result counts.
    pub(crate) fn results_count(&self, at: &TaskRef) -> bool {
        let partition = &self.partitions[at.slot.index()];
        let dropped = mutated(Mutant::RevokeDropsCompletions) && partition.phase == Phase::Revoking;
        partition.counts(at.epoch) && !dropped
    }

    /// Completes records of one assignment whose outputs, if they have any, are acknowledged.
    pub(crate) fn complete(&mut self, records: &[TaskRef], now: Timestamp) {
        self.settle(records, now);
        self.count_complete(records, now);
    }

    /// Marks records of one assignment complete in the tracker. All that is left for this member to do is a commit.
    pub(crate) fn settle(&mut self, records: &[TaskRef], now: Timestamp) {
        let Some(first) = records.first() else { return };
        let slot = first.slot;
        let partition = &mut self.partitions[slot.index()];
        for neighbours in records.chunk_by(|one, next| next.offset == one.offset.next()) {
            let (first, last) = (neighbours[0], neighbours[neighbours.len() - 1]);
            partition.tracker.complete_range(OffsetRange {
                first: first.offset,
                last: last.offset,
            });
        }
        partition.committed.note_completion(now);
        for at in records {
            self.gate.completed(slot, at.offset);
        }
        self.settle_gate(slot);
        self.map_changed(slot, records.len() as u64, now);
        self.commits.note_change();
    }

    /// Takes complete records of one assignment out of the buffers.
    pub(crate) fn count_complete(&mut self, records: &[TaskRef], now: Timestamp) {
        let Some(first) = records.first() else { return };
        self.counters.completed += records.len() as u64;
        self.count_ages(first.slot, records, now);
        records.iter().for_each(|at| self.forget(at.slot, at.bytes));
        self.resume(first.slot);
    }
}
