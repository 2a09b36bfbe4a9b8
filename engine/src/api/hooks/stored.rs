//! A typed view of an acknowledged commit.

use keyway_offsets::HoleMap;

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

    /// Returns the committed offset: the lowest that is not complete.
    pub fn offset(&self) -> i64 {
        self.map().base().get()
    }

    /// Returns the hole map that the partition's next owner will restore: empty if it was too long to be stored.
    /// It ends at the lowest offset of a deferred key.
    pub fn map(&self) -> &'c HoleMap {
        &self.records.map
    }

    /// Returns true if this commit says that the record is complete, so that it never runs again.
    ///
    /// With [deferred keys](crate::Builder::defer_keys), use [`is_complete_for`](Self::is_complete_for). If the result
    /// depends on the key, this returns false and stops the engine with
    /// [`StopReason::KeylessQuery`](crate::StopReason::KeylessQuery).
    pub fn is_complete(&self, offset: i64) -> bool {
        self.records.is_complete(offset)
    }

    /// Like [`is_complete`](Self::is_complete), and exact with deferred keys. `key` is the record's key or, on a route
    /// that [orders by a header](crate::Route::order_by), that header's value if it has one.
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

    /// Returns the [`output_end`](Self::output_end) of each partition that has one.
    pub fn output_ends(&self) -> impl Iterator<Item = (&'c TopicPartition, i64)> + use<'c> {
        self.ends.iter().map(|(partition, end)| (partition, *end))
    }
}
