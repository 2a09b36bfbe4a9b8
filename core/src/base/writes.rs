//! What a finished record writes: outputs, a dead letter, or either within a transaction.

use keyway_rider::Update;

use super::ids::LaneId;
use super::work::TaskRef;
#[cfg(doc)]
use crate::core::Core;

/// A record whose handler is done and whose outputs, in its payload, are to be sent.
#[derive(Debug, PartialEq, Eq)]
#[doc(alias = "pending outputs")]
pub struct Sending<P> {
    /// The record.
    pub at: TaskRef,
    /// The payload with the outputs. It goes back to the record's lane if they can't be sent.
    pub payload: P,
    /// The update to the partition's state, applied once the record is complete.
    pub update: Option<Update>,
    /// The bytes of the record's outputs, as [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes) counts
    /// them.
    pub bytes: u32,
    /// True if an earlier record of the lane must run again, which happens in batches. Then don't send these outputs;
    /// respond with [`Core::outputs_not_sent`].
    pub held_back: bool,
    /// True if an earlier send of the lane had no response yet when the core emitted this one. A lane rewinds only once all
    /// its sends have responses, so `false` tells the writer that the core knows of the lane's rejections.
    pub follows: bool,
}

impl<P> Sending<P> {
    pub(crate) fn new(at: TaskRef, payload: P, update: Option<Update>, bytes: u32) -> Self {
        Self {
            at,
            payload,
            update,
            bytes,
            held_back: false,
            follows: false,
        }
    }
}

/// A record that is to be written to its route's dead-letter topic.
#[derive(Debug, PartialEq, Eq)]
#[doc(alias = "DLQ")]
pub struct DeadLetter<P> {
    /// The record; its `attempt` is the number of attempts made.
    pub at: TaskRef,
    /// The record to write.
    pub payload: P,
    /// The number of this write attempt: 1 for the first under this assignment.
    pub tries: u32,
}

/// The output or dead letter that a finished record writes with its transaction.
#[derive(Debug, PartialEq, Eq)]
#[doc(alias = "staged write")]
pub enum Carried<P> {
    /// The record writes nothing.
    Nothing,
    /// The record writes the outputs in its payload. If they are rejected, the payload returns to the record's lane.
    Outputs(P),
    /// The record is written to the dead-letter topic.
    Letter {
        /// The record to write.
        payload: P,
        /// The number of this write attempt: 1 for the first under this assignment.
        tries: u32,
    },
}

/// A finished record, complete once its transaction is committed.
#[derive(Debug, PartialEq, Eq)]
pub struct Staged<P> {
    /// The record.
    pub at: TaskRef,
    /// The outputs or dead letter that the record writes.
    pub carried: Carried<P>,
    /// The bytes of the record's outputs, as [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes) counts
    /// them.
    pub bytes: u32,
    /// Set by the code that executes the transaction if the broker permanently rejects what this record writes.
    #[doc(alias = "rejected")]
    pub refused: bool,
    /// The update to the partition's state.
    pub(crate) update: Option<Update>,
    /// The id of the record's lane. The lane's index may have changed by the time the record is rolled back.
    pub(crate) lane: LaneId,
    /// The record's sequence number in the staging order.
    pub(crate) order: StageOrder,
}

impl<P> Staged<P> {
    /// Returns false if the broker can reject nothing of the record. It may still keep its payload for a rerun.
    pub fn has_writes(&self) -> bool {
        self.bytes > 0 || matches!(self.carried, Carried::Letter { .. })
    }

    /// Returns a key that sorts the records of all partitions as they were staged: each after its causes.
    pub fn order(&self) -> impl Ord + use<P> {
        self.order
    }

    /// Returns the bytes that the transaction writes for this record, as the buffers count them.
    pub(crate) fn written_bytes(&self) -> usize {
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

/// A sequence number in the order in which records are staged, across partitions. Within this member a record is
/// always staged after its causes, so every prefix of this order includes the causes of its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StageOrder(pub(crate) u64);

impl StageOrder {
    /// Later than every record that is ever staged.
    pub(crate) const END: Self = Self(u64::MAX);
}

/// What is being written for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    Outputs,
    DeadLetter,
}
