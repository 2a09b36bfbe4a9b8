//! Exactly once: a finished record waits on the *stage* of its partition until a transaction commits its offset
//! together with what it writes.
//!
//! ```text
//!   handler over --> stage --Transact--> committed: complete
//!                      ^        |
//!                      +-- aborted: back on the stage, as it was
//!                      |
//!   lane <-------------'-- refused by the broker: an attempt that failed
//! ```
//!
//! A staged record occupies neither its lane nor a worker, so the next record of its lane may run. The tracker counts
//! it as complete already, so that the next transaction can take its hole map from there. Where that map would not fit,
//! the transaction covers fewer records, those with the lowest offsets.

mod back;
mod bound;
mod chain;
mod cover;
mod staging;

use keyway_rider::Update;

pub(crate) use self::cover::{Cover, Stage, beside_rider};
pub(crate) use self::staging::{StageOrder, Staging};
use crate::command::CommitPlan;
use crate::core::Core;
use crate::dead_letter::DeadLetter;
use crate::gate::Gate;
use crate::ids::{LaneId, PartitionSlot, Timestamp};
use crate::output::Sending;
use crate::work::TaskRef;

/// The output or dead letter that a finished record writes with its transaction.
#[derive(Debug, PartialEq, Eq)]
pub enum Carried<P> {
    /// Nothing.
    Nothing,
    /// The outputs in its payload. When they are refused, the payload goes back to the record's lane.
    Outputs(P),
    /// Its dead letter.
    Letter {
        /// The record as it goes into the letter.
        payload: P,
        /// The number of this try at writing it: 1 for the first under this assignment.
        tries: u32,
    },
}

/// A finished record, complete once its transaction is committed.
#[derive(Debug, PartialEq, Eq)]
pub struct Staged<P> {
    /// The record.
    pub at: TaskRef,
    /// The output or dead letter that it writes.
    pub carried: Carried<P>,
    /// The bytes of its outputs, as [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes) counts them.
    pub bytes: u32,
    /// Set by whoever carries out the transaction: the broker refuses what this record writes, and would refuse it
    /// again.
    pub refused: bool,
    /// The change to the state of its partition.
    update: Option<Update>,
    /// The name of its lane. The lane may have another place in the table when the record comes back to it.
    lane: LaneId,
    /// Its place in the order of staging.
    order: StageOrder,
}

/// A commit whose offsets and outputs are stored together or not at all.
#[derive(Debug)]
pub struct Transaction<P> {
    /// The offsets and their hole maps.
    pub plan: CommitPlan,
    /// The records that each partition of the plan covers, in the order in which they are to be written.
    pub staged: Vec<Vec<Staged<P>>>,
}

/// The bytes for which a staged record without outputs counts in the buffers: its entry on the stage.
const WITHOUT_OUTPUTS: u32 = 64;

/// A quarter of a bound: once so much is staged, it is committed without waiting for the interval. The other three
/// quarters are for what is staged meanwhile.
const COMMITTED_EARLY: usize = 4;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns true if outputs and offsets are committed together.
    pub(crate) fn is_transactional(&self) -> bool {
        self.config.commit.transactional
    }

    /// Stages a record whose outputs go with a transaction.
    pub(crate) fn stage_outputs(&mut self, outputs: Sending<P>, now: Timestamp) {
        let Sending {
            at,
            payload,
            update,
            bytes,
            ..
        } = outputs;
        self.outputs.add(bytes);
        self.stage(at, Carried::Outputs(payload), update, bytes, now);
    }

    /// Stages a finished record: its lane is free at once, and the record is complete with its transaction.
    pub(crate) fn stage(
        &mut self,
        mut at: TaskRef,
        carried: Carried<P>,
        update: Option<Update>,
        bytes: u32,
        now: Timestamp,
    ) {
        if matches!(carried, Carried::Nothing) {
            let freed = at.bytes.saturating_sub(WITHOUT_OUTPUTS);
            at.bytes -= freed;
            let own = &mut self.partitions[at.slot.index()].buffered;
            self.buffers.shrink(own, freed);
        }
        let lane = self.lanes.get(at.lane).id;
        let order = self.staging.put_on((at.slot, at.offset), at.bytes);
        self.partitions[at.slot.index()].stage.push(Staged {
            at,
            carried,
            bytes,
            refused: false,
            update,
            lane,
            order,
        });
        self.settle(&[at], now);
        if self.stage_is_filling(at.slot) {
            self.commits.make_due(now);
        }
    }

    fn stage_is_filling(&self, slot: PartitionSlot) -> bool {
        let bounds = &self.config.buffers;
        let staged = self.partitions[slot.index()].stage.len();
        let is_much = |what: usize, bound: usize| what >= (bound / COMMITTED_EARLY).max(1);
        is_much(staged, bounds.partition_records)
            || is_much(self.staging.records(), bounds.total_records)
            || is_much(self.staging.bytes(), bounds.total_bytes)
            || is_much(self.outputs.bytes(), bounds.output_bytes)
    }

    /// Event: the transaction under way could not be written within its time. The next one carries half of what this
    /// one `staged`. Call it before [`Core::transaction_finished`].
    pub fn transaction_was_slow(&mut self, staged: &[Vec<Staged<P>>]) {
        let written = staged.iter().flatten().map(Staged::written_bytes);
        self.staging.note_slow(written.sum());
    }

    /// Event: the transaction under way was committed in a small part of its time. If an earlier one was too slow, the
    /// next may carry twice as much. Call it before [`Core::transaction_finished`].
    pub fn transaction_was_quick(&mut self) {
        self.staging.note_quick(self.config.buffers.output_bytes);
    }

    /// Event: this member may never write again. Finished records with nothing to write are committed all the same, up
    /// to the first that has something. A partition counts as settled when nothing else is left of it.
    pub fn nothing_may_be_written(&mut self) {
        self.staging.mute();
    }

    /// Returns true if records of the partition came back from the stage and are not staged again. What was staged
    /// after them must not be committed without them.
    pub(crate) fn has_come_back(&self, slot: PartitionSlot) -> bool {
        self.staging.has_return_of(slot)
    }

    /// Drops the partition's stage: its next owner runs these records again.
    pub(crate) fn drop_stage(&mut self, slot: PartitionSlot) {
        self.staging.forget_returns_of(slot);
        for staged in self.partitions[slot.index()].stage.take_all() {
            self.take_off(&staged);
            self.buffers.forget_late(staged.at.bytes);
        }
    }

    /// Takes a record that is neither staged nor in a transaction any more out of the sums.
    fn take_off(&mut self, staged: &Staged<P>) {
        self.staging.take_off(staged.at.bytes);
        self.outputs.remove(staged.bytes);
    }

    /// Stages a dead letter, to be written with a transaction.
    pub(crate) fn stage_letter(&mut self, letter: DeadLetter<P>, now: Timestamp) {
        let DeadLetter { at, payload, tries } = letter;
        self.stage(at, Carried::Letter { payload, tries }, None, 0, now);
    }
}

impl<P> Staged<P> {
    /// Returns a key that sorts the records of all partitions as they were staged: each after its causes.
    pub fn order(&self) -> impl Ord + use<P> {
        self.order
    }

    /// Returns the bytes that are written for it, as the buffers count them.
    fn written_bytes(&self) -> usize {
        let bytes = match self.carried {
            Carried::Nothing => 0,
            Carried::Outputs(_) => self.bytes,
            Carried::Letter { .. } => self.at.bytes,
        };
        bytes as usize
    }

    pub(crate) fn update(&self) -> Option<&Update> {
        self.update.as_ref()
    }
}
