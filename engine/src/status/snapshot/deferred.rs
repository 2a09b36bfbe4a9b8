//! The status of a partition's deferred keys.

use std::time::Duration;

use crate::kafka::ClientError;

/// The [deferred keys](crate::Builder::defer_keys) of one partition, in
/// [`PartitionStatus::deferred`](crate::PartitionStatus::deferred).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DeferredStatus {
    /// The number of deferred keys.
    pub keys: usize,
    /// The max number of deferred keys. Further keys with a backlog fill the hole map and the buffers.
    pub max_keys: usize,
    /// An estimate of their incomplete records, up to the group consumer's position.
    pub remaining: u64,
    /// The age of their oldest incomplete record, by its timestamp.
    pub oldest: Option<Duration>,
    /// How much of the topic's retention that record has used. At 1 it may be deleted. On a compacted topic, the time
    /// without progress counts against `delete.retention.ms`. `None` if it is not known, or the retention is unlimited.
    pub retention_used: Option<f64>,
    /// True if [`Builder::catch_up_rate`](crate::Builder::catch_up_rate) delays the next read of their records.
    pub rate_limited: bool,
    /// The error of the last read of their records, if it failed.
    pub error: Option<ClientError>,
    /// The time since the first of the consecutive failed reads.
    pub(crate) failing_for: Duration,
}
