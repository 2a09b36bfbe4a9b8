//! A typed view of an acknowledged commit.

use super::Completeness;
use crate::kafka::{OutputEnds, TopicPartition};

/// One partition's part of a commit that the broker has stored; see [`Observer::stored`](crate::Observer::stored).
#[derive(Clone, Copy, Debug)]
pub struct Stored<'c> {
    pub(crate) partition: &'c TopicPartition,
    pub(crate) records: &'c Completeness,
    pub(crate) ends: &'c OutputEnds,
}

impl<'c> Stored<'c> {
    /// Returns the partition.
    pub fn partition(&self) -> &'c TopicPartition {
        self.partition
    }

    /// Returns the committed offset: the lowest that is not complete. It stays at the first record of a
    /// [deferred key](crate::Builder::defer_keys), while any number of later records complete.
    pub fn offset(&self) -> i64 {
        self.records.offset()
    }

    /// Returns true if this commit says that the record at `offset` is complete, so that it never runs again.
    ///
    /// `key` is the record's key or, on a route that [orders by a header](crate::Route::order_by), that header's value if
    /// the record has one. A [deferred key](crate::Builder::defer_keys) is recognized by it, so pass `None` only for a null key.
    ///
    /// A key does not identify a [tenant's](crate::Tenants) lane. While one is deferred, the result is false from its
    /// first record on, for all keys.
    #[doc(alias = "is_complete")]
    pub fn is_complete_for(&self, offset: i64, key: Option<&[u8]>) -> bool {
        self.records.is_complete_for(offset, key)
    }

    /// Returns the offset after the last record that the commit's transaction produced to `partition`, counting the
    /// outputs of all input partitions. `None` if it produced nothing there, and without transactions.
    ///
    /// A broker may acknowledge a retried produce request without offsets. The end offset is then too low, never too
    /// high.
    pub fn output_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.ends.get(partition).copied()
    }
}
