//! Outputs of records, at least once.
//!
//! ```text
//!   handler finished --Send--> acknowledged: complete
//!                         \--> failed: an attempt that failed, with all that follows one
//! ```
//!
//! The next record of the lane starts only when the broker has acknowledged the outputs of the one before. Otherwise,
//! outputs that have to be sent again would come after those of a later record.

use std::time::Duration;

use keyway_rider::Update;

use crate::command::Command;
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::Timestamp;
use crate::mutant::{Mutant, mutated};
use crate::work::{Finished, TaskRef, Verdict};
use crate::writes::Written;

/// A record whose handler is done and whose outputs, in its payload, are to be sent.
#[derive(Debug, PartialEq, Eq)]
pub struct Sending<P> {
    /// The record.
    pub at: TaskRef,
    /// The payload with the outputs. It goes back to the record's lane if they can't be sent.
    pub payload: P,
    /// The change to the state of its partition, made once the record is complete.
    pub update: Option<Update>,
    /// The bytes of its outputs, as [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes) counts them.
    pub bytes: u32,
    /// True if an earlier record of the lane has to run again, which happens in batches. Then don't send these outputs;
    /// answer with [`Core::outputs_not_sent`].
    pub held_back: bool,
}

/// A record whose outputs the broker has all acknowledged.
#[derive(Debug, PartialEq, Eq)]
pub struct Sent {
    /// The record.
    pub at: TaskRef,
    /// As in its [`Sending`].
    pub update: Option<Update>,
    /// As in its [`Sending`].
    pub bytes: u32,
}

/// The outputs under way, and the room that they leave for more.
#[derive(Debug)]
pub(crate) struct Outputs {
    /// As in [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes).
    bound: usize,
    /// The bytes of outputs that are being sent or staged.
    bytes: usize,
    /// The mean size of a record's outputs in recent reports.
    mean_bytes: usize,
    /// True if records could not start because too many outputs were under way.
    are_waited_for: bool,
    /// Records whose outputs or dead letter are being written, those of ended assignments included.
    writes: usize,
}

impl Outputs {
    pub(crate) fn new(bound: usize) -> Self {
        Self {
            bound,
            bytes: 0,
            mean_bytes: 0,
            are_waited_for: false,
            writes: 0,
        }
    }

    pub(crate) fn add(&mut self, bytes: u32) {
        self.bytes += bytes as usize;
    }

    pub(crate) fn remove(&mut self, bytes: u32) {
        self.bytes -= bytes as usize;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn begin_write(&mut self) {
        self.writes += 1;
    }

    pub(crate) fn end_write(&mut self) {
        self.writes -= 1;
    }

    /// Returns true if a broker's answer to outputs or to a dead letter is due.
    pub(crate) fn are_written(&self) -> bool {
        self.writes > 0
    }

    /// Returns true if recent records had outputs.
    pub(crate) fn are_expected(&self) -> bool {
        self.mean_bytes > 0
    }

    pub(crate) fn are_within_bound(&self) -> bool {
        self.bytes < self.bound
    }

    /// Returns true if no record starts until some are acknowledged.
    pub(crate) fn are_full(&self) -> bool {
        self.are_waited_for || !self.are_within_bound()
    }

    /// Returns true while another record may start. Handlers that run already may go beyond the bound. If false,
    /// [`Outputs::take_waiting`] tells that a record waits.
    pub(crate) fn have_room(&mut self) -> bool {
        let has_room = self.are_within_bound();
        self.are_waited_for |= !has_room;
        has_room
    }

    /// Returns true if records may queue behind others at a worker. Fast handlers have hundreds of records at their
    /// workers, so the outputs that these `running` ones are likely to add are counted as well as those under way.
    pub(crate) fn allow_a_queue(&mut self, running: usize) -> bool {
        let expected = running.saturating_mul(self.mean_bytes);
        let allowed = self.bytes.saturating_add(expected) < self.bound;
        self.are_waited_for |= !allowed;
        allowed
    }

    /// Returns true if a record has waited for room since the last call.
    pub(crate) fn take_waiting(&mut self) -> bool {
        std::mem::take(&mut self.are_waited_for)
    }

    /// Updates the mean size from a report. Attempts without outputs count too.
    fn note_report(&mut self, bytes: usize, attempts: usize) {
        if attempts > 0 && (bytes > 0 || self.mean_bytes > 0) {
            let mean = bytes / attempts;
            // The new value has a weight of a quarter, so that a few reports are enough to adapt.
            self.mean_bytes = (self.mean_bytes * 3 + mean) / 4;
        }
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Sends a record's outputs. Its lane waits until they are acknowledged.
    pub(crate) fn send(&mut self, mut sending: Sending<P>, now: Timestamp) {
        let at = sending.at;
        sending.held_back = self.is_behind_a_failure(&at);
        if mutated(Mutant::OutputsNotAwaited) {
            self.commands.push_back(Command::Send(sending));
            self.complete(&[at], now);
            return;
        }
        self.await_outputs(sending);
    }

    /// Returns true if an earlier record of the lane has to run again. Outputs of this one would come before that
    /// one's.
    pub(crate) fn is_behind_a_failure(&self, at: &TaskRef) -> bool {
        let failed = self.lanes.get(at.lane).failed_at;
        failed.is_some_and(|failed| failed < at.offset)
            && !mutated(Mutant::OutputsBeforeEarlierOnes)
    }

    /// Makes the record's lane wait for the answer about its outputs.
    pub(crate) fn await_outputs(&mut self, sending: Sending<P>) {
        self.begin_write(&sending.at, Written::Outputs);
        self.outputs.add(sending.bytes);
        self.commands.push_back(Command::Send(sending));
    }

    /// Event: the broker has acknowledged all outputs of this record, which makes it complete.
    pub fn outputs_acknowledged(&mut self, sent: Sent, now: Timestamp) {
        let Sent { at, update, bytes } = sent;
        if mutated(Mutant::OutputsNotAwaited) {
            return;
        }
        if self.end_send(&at, bytes) {
            self.count_sent(&at);
            if let Some(update) = &update {
                self.apply(at, update);
            }
            self.complete(&[at], now);
        }
        self.after_write(&at, now);
    }

    /// Event: outputs of this record could not be sent. That counts as a failed attempt.
    pub fn outputs_failed(&mut self, sending: Sending<P>, now: Timestamp) {
        let Sending {
            at, payload, bytes, ..
        } = sending;
        if mutated(Mutant::OutputsNotAwaited) {
            return;
        }
        if self.end_send(&at, bytes) {
            self.counters.sends_failed += 1;
            if mutated(Mutant::FailedSendForgotten) {
                self.complete(&[at], now);
            } else {
                let verdict = Verdict::Failed {
                    payload,
                    after: None,
                };
                self.take_verdict(at, verdict, 0, false, now);
            }
        }
        self.after_write(&at, now);
    }

    /// Runs a record again that did not fail. Its retry policy is not asked, and no attempt is spent.
    pub(crate) fn run_again(&mut self, at: TaskRef, payload: P, now: Timestamp) {
        self.give_starts_back(u64::from(at.attempt == 1), now);
        // The next attempt has the same number.
        let at = TaskRef {
            attempt: at.attempt.saturating_sub(1),
            ..at
        };
        self.fail(at, payload, Duration::ZERO, 0, now);
    }

    /// Event: outputs of this record were not sent, since an earlier record of its lane has to run again. This one runs
    /// after it. No attempt is spent, because nothing is wrong with the record.
    pub fn outputs_not_sent(&mut self, sending: Sending<P>, now: Timestamp) {
        let Sending {
            at, payload, bytes, ..
        } = sending;
        if self.end_send(&at, bytes) {
            self.run_again(at, payload, now);
        }
        self.after_write(&at, now);
    }

    fn end_send(&mut self, at: &TaskRef, bytes: u32) -> bool {
        self.outputs.remove(bytes);
        self.end_write(at, Written::Outputs)
    }

    /// Notes the outputs of a report with so many attempts.
    pub(crate) fn note_output_bytes(&mut self, finished: &[Finished<P>], attempts: usize) {
        let bytes = finished.iter().map(|finished| match finished.verdict {
            Verdict::Outputs { bytes, .. } | Verdict::Staged { bytes, .. } => bytes as usize,
            _ => 0,
        });
        self.outputs.note_report(bytes.sum(), attempts);
    }
}
