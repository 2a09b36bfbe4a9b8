//! The records that a transaction is about to complete, and the outputs that the application adds for them.

use std::cell::RefCell;
use std::fmt;

use keyway_core::{Carried, Staged};

use super::Completeness;
use crate::api::output::Output;
use crate::api::record::Message;
use crate::kafka::TopicPartition;

/// One partition's part of a transaction that is about to be attempted; see
/// [`Builder::commit_outputs`](crate::Builder::commit_outputs).
pub struct Completing<'t> {
    partition: &'t TopicPartition,
    records: &'t Completeness,
    staged: &'t [Staged<Message>],
    /// The added outputs, each with its record's index in `staged`.
    added: RefCell<Vec<(usize, Output)>>,
}

impl<'t> Completing<'t> {
    pub(crate) fn new(
        partition: &'t TopicPartition,
        records: &'t Completeness,
        staged: &'t [Staged<Message>],
    ) -> Self {
        Self {
            partition,
            records,
            staged,
            added: RefCell::default(),
        }
    }

    pub(crate) fn into_added(self) -> Vec<(usize, Output)> {
        self.added.into_inner()
    }

    /// Returns the partition of the records.
    pub fn partition(&self) -> &'t TopicPartition {
        self.partition
    }

    /// Returns the offset that the transaction commits.
    pub fn offset(&self) -> i64 {
        self.records.offset()
    }

    /// Returns true if this transaction or an earlier commit completes the record at `offset`.
    ///
    /// `key` is as for [`Stored::is_complete_for`](super::Stored::is_complete_for).
    #[doc(alias = "is_complete")]
    pub fn is_complete_for(&self, offset: i64, key: Option<&[u8]>) -> bool {
        self.records.is_complete_for(offset, key)
    }

    /// Returns the records that this transaction completes and whose handlers succeeded. Those of one key are in order.
    pub fn done(&self) -> impl DoubleEndedIterator<Item = DoneRecord<'_>> {
        let indexed = self.staged.iter().enumerate();
        indexed.filter_map(|(index, staged)| match &staged.carried {
            Carried::Outputs(message) => Some(DoneRecord {
                offset: staged.at.offset.get(),
                message,
                index,
                added: &self.added,
            }),
            Carried::Nothing | Carried::Letter { .. } => None,
        })
    }
}

impl fmt::Debug for Completing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Completing")
            .field("partition", self.partition)
            .field("records", &self.staged.len())
            .finish_non_exhaustive()
    }
}

/// A record of [`Completing::done`].
#[derive(Clone, Copy)]
pub struct DoneRecord<'t> {
    offset: i64,
    message: &'t Message,
    index: usize,
    added: &'t RefCell<Vec<(usize, Output)>>,
}

impl<'t> DoneRecord<'t> {
    /// Returns the record's offset.
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// Returns the record's key; `None` for a null key.
    pub fn key(&self) -> Option<&'t [u8]> {
        self.message.key()
    }

    /// Returns the record's value; `None` for a null value.
    pub fn value(&self) -> Option<&'t [u8]> {
        self.message.value()
    }

    /// Adds an output to this attempt of the transaction, after the record's own outputs. If a broker rejects it, the
    /// record's attempt has failed.
    pub fn send(&self, output: Output) {
        self.added.borrow_mut().push((self.index, output));
    }
}

impl fmt::Debug for DoneRecord<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DoneRecord").field(&self.offset).finish()
    }
}
