//! The released forms of events.

use keyway_offsets::HoleMap;
use keyway_rider::StateCell;

use super::super::Core;
use super::super::writes::Responses;
use crate::base::{
    CommitFinished, Epoch, Finished, Gate, PartitionSlot, Report, Restored, Sent, Staged, Timestamp,
};

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: the partition was assigned and starts from `restored`. All state of an earlier assignment is dropped,
    /// except the attempts on a route with crash isolation.
    pub fn assigned(&mut self, slot: PartitionSlot, restored: &Restored, now: Timestamp) -> Epoch {
        let map = restored
            .map
            .clone()
            .unwrap_or(HoleMap::caught_up(restored.start));
        self.assigned_with(slot, restored, &map.into(), now)
    }

    /// Sets the state that changes with the partition's completions, made from its restored rider. Call this right
    /// after [`Core::assigned`], before any record.
    pub fn attach_state(&mut self, slot: PartitionSlot, state: StateCell) {
        self.partitions[slot.index()].rider.attach(state);
    }

    /// Event: the partition was lost. Like [`Core::revoked`], but without a final commit.
    pub fn lost(&mut self, slot: PartitionSlot) {
        self.end_assignment(slot);
    }

    /// Event: a worker reports results. Returns the emptied vector for reuse.
    pub fn completed(&mut self, report: Report<P>, now: Timestamp) -> Vec<Finished<P>> {
        self.completed_after(0, report, now)
    }

    /// Event: a worker with pinned lanes reports that its first `done` records succeeded without outputs or state
    /// updates. `report` has the results of the records after those. Returns the report's emptied vector for reuse.
    pub fn completed_after(
        &mut self,
        done: usize,
        mut report: Report<P>,
        now: Timestamp,
    ) -> Vec<Finished<P>> {
        self.reported(done, report.take(self.is_transactional()), now);
        report.finished
    }

    /// Event: a batch call returns some of its records and continues with the others. Returns the emptied vector for
    /// reuse.
    pub fn returned_early(&mut self, mut report: Report<P>, now: Timestamp) -> Vec<Finished<P>> {
        self.reported_early(report.take(self.is_transactional()), now);
        report.finished
    }

    /// Event: the broker has acknowledged all outputs of this record, which makes it complete.
    pub fn outputs_acknowledged(&mut self, sent: Sent, now: Timestamp) {
        let mut responses = Responses::default();
        self.acknowledge(sent, &mut responses, now);
        self.after_responses(responses, now);
    }

    /// Returns true if some buffered records wait for a broker's acknowledgement.
    pub fn is_writing(&self) -> bool {
        self.outputs.have_writes_in_flight()
            || (self.is_transactional() && self.commit_in_flight().is_some())
    }

    /// Event: the transaction in flight could not be written within its timeout. The next one carries half the bytes of
    /// `staged`. Call this before [`Core::transaction_finished`].
    pub fn transaction_was_slow(&mut self, staged: &[Vec<Staged<P>>]) {
        let written = staged.iter().flatten().map(Staged::written_bytes);
        self.staging.record_slow(written.sum());
    }

    /// Event: the transaction in flight was committed well within its timeout. If an earlier transaction was too slow,
    /// the size limit is doubled. Call this before [`Core::transaction_finished`].
    pub fn transaction_was_quick(&mut self) {
        self.staging.record_quick(self.buffer_config.output_bytes);
    }

    /// Event: the transaction in flight has ended, and returns its staged records. Either all are stored or none is. No
    /// partition's result may be [`CommitAnswer::Unknown`]: the caller resolves the outcome first.
    pub fn transaction_finished(
        &mut self,
        finished: &CommitFinished,
        mut staged: Vec<Vec<Staged<P>>>,
        now: Timestamp,
    ) {
        self.transaction_finished_with(finished, &mut staged, now);
    }
}
