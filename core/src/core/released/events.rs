//! The released forms of events. Each converts its arguments for the method that the engine calls.

use std::time::Duration;

use keyway_rider::{StateCell, Update};

use super::super::Core;
use super::super::transactions::written_bytes;
use super::super::writes::Responses;
use crate::base::{
    CommitFinished, Epoch, Gate, PartitionSlot, Restored, RouteId, Speed, Staged, TaskRef,
    TaskResult, Timestamp, TransactionEnd, Verdict, WorkerIndex, WorkerReport,
};

/// A task with its result.
#[derive(Debug, PartialEq, Eq)]
pub struct Finished<P> {
    /// The task.
    pub at: TaskRef,
    /// The task's result.
    pub verdict: Verdict<P>,
}

/// The results that a worker reports at once.
#[derive(Debug)]
pub struct Report<P> {
    /// The route of the worker.
    pub route: RouteId,
    /// The worker, for routes whose lanes are pinned.
    pub worker: Option<WorkerIndex>,
    /// The results, in completion order.
    pub finished: Vec<Finished<P>>,
    /// Time spent in handlers for these results, all attempts together.
    pub busy: Duration,
    /// The number of attempts that took longer than [`SLOW_ATTEMPT`](crate::SLOW_ATTEMPT).
    pub slow: u32,
    /// True if the call of a batch failed as a whole, with an error or a panic. The next attempt splits the batch.
    pub batch_failed: bool,
}

impl<P> Report<P> {
    /// Moves the results into a [`WorkerReport`], where 0 bytes always mean that a record has no outputs.
    fn take(&mut self, is_transactional: bool, is_partial: bool) -> WorkerReport<P> {
        for finished in &mut self.finished {
            match &mut finished.verdict {
                Verdict::Staged {
                    bytes: bytes @ 0, ..
                } if is_transactional => *bytes = 1,
                _ => {}
            }
        }
        let results = self.finished.drain(..);
        WorkerReport {
            route: self.route,
            worker: self.worker,
            finished: results
                .map(|Finished { at, verdict }| TaskResult::new(at, verdict))
                .collect(),
            busy: self.busy,
            slow: self.slow,
            batch_failed: self.batch_failed,
            is_partial,
        }
    }
}

/// A record whose outputs the broker has all acknowledged.
#[derive(Debug, PartialEq, Eq)]
#[doc(alias = "acknowledged outputs")]
pub struct Sent {
    /// The record.
    pub at: TaskRef,
    /// The state update, copied from [`Sending::update`](crate::Sending::update).
    pub update: Option<Update>,
    /// The bytes of the outputs, copied from [`Sending::bytes`](crate::Sending::bytes).
    pub bytes: u32,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: the partition was assigned and starts from `restored`. All state of an earlier assignment is dropped,
    /// except the attempts on a route with crash isolation.
    pub fn assigned(&mut self, slot: PartitionSlot, restored: &Restored, now: Timestamp) -> Epoch {
        self.assigned_with(slot, restored.into(), now)
    }

    /// Sets the state that changes with the partition's completions, made from its restored rider. Call this right
    /// after [`Core::assigned`], before any record.
    pub fn attach_state(&mut self, slot: PartitionSlot, state: StateCell) {
        self.partitions[slot.index()].rider.attach(state);
    }

    /// Event: the partition was lost. Like [`Core::revoked`], but without a final commit.
    pub fn lost(&mut self, slot: PartitionSlot) {
        self.revoked(slot);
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
        self.reported(report.take(self.is_transactional(), false), done, now);
        report.finished
    }

    /// Event: a batch call returns some of its records and continues with the others. Returns the emptied vector for
    /// reuse.
    pub fn returned_early(&mut self, mut report: Report<P>, now: Timestamp) -> Vec<Finished<P>> {
        self.reported(report.take(self.is_transactional(), true), 0, now);
        report.finished
    }

    /// Event: the broker has acknowledged all outputs of this record, which makes it complete.
    pub fn outputs_acknowledged(&mut self, sent: Sent, now: Timestamp) {
        let mut responses = Responses::default();
        self.acknowledge(sent.at, sent.update, sent.bytes, &mut responses, now);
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
        self.staging.record_slow(written_bytes(staged));
    }

    /// Event: the transaction in flight was committed well within its timeout. If an earlier transaction was too slow,
    /// the size limit is doubled. Call this before [`Core::transaction_finished`].
    pub fn transaction_was_quick(&mut self) {
        self.staging.record_quick(self.buffer_config.output_bytes);
    }

    /// Event: the transaction in flight has ended, and returns its staged records. Either all are stored or none is. No
    /// partition's result may be [`CommitAnswer::Unknown`](crate::CommitAnswer::Unknown): the caller resolves the outcome first.
    pub fn transaction_finished(
        &mut self,
        finished: &CommitFinished,
        staged: Vec<Vec<Staged<P>>>,
        now: Timestamp,
    ) {
        let mut end = TransactionEnd {
            finished: finished.clone(),
            staged,
            speed: Speed::Usual,
        };
        self.transaction_ended(&mut end, now);
    }
}
