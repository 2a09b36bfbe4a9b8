//! Requests for the start offsets of partitions, and their responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use keyway_core::{PartitionSlot, Restored};
use keyway_offsets::Offset;

use crate::api::errors::stop::StopReason;
use crate::api::subscription::Subscription;
use crate::cluster::owned::StoredCommit;
use crate::kafka::{ClientError, TopicId, TopicPartition};

/// A job of the restorer.
#[derive(Debug)]
pub(crate) enum RestoreJob {
    /// Fetches which of these topics exist and which have committed offsets, before the member joins. Sent once; the
    /// response has the id [`PRE_JOIN_ID`].
    PreJoin(Arc<Subscription>),
    /// Resolves the start offsets of partitions.
    ResolveStarts(Assigned),
}

/// Partitions whose start offsets are to be resolved.
#[derive(Debug)]
pub(crate) struct Assigned {
    /// The correlation id of the responses.
    pub(crate) id: u64,
    pub(crate) partitions: Vec<(PartitionSlot, TopicPartition)>,
    /// The truncation offsets of partitions whose log was truncated. 0 if the topic was recreated, in which case all
    /// its commits belong to the former topic.
    pub(crate) truncations: HashMap<TopicPartition, i64>,
    /// True once the result is no longer needed.
    pub(crate) cancelled: Arc<AtomicBool>,
}

/// The correlation id of responses to [`RestoreJob::PreJoin`], which let the member join or report why it can't yet.
pub(crate) const PRE_JOIN_ID: u64 = 0;

/// A partial response to a restore job.
#[derive(Debug)]
pub(crate) struct RestoreResponse {
    pub(crate) id: u64,
    pub(crate) restored: Vec<(PartitionSlot, Result<ResolvedStart, StopReason>)>,
    /// Why the remaining partitions' start offsets could not be resolved in the latest attempt.
    pub(crate) failure: Option<ClientError>,
}

/// A partition's resolved start position.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedStart {
    pub(crate) restored: Restored,
    pub(crate) topic_id: Option<TopicId>,
    /// The leader epoch and end offset to validate against the log: below that offset, it must hold no record of a
    /// newer epoch.
    pub(crate) epoch_bound: Option<(i32, i64)>,
    pub(crate) log_end: Option<Offset>,
    pub(crate) map_discarded: bool,
    pub(crate) log_truncated: bool,
    /// True if the group reads this partition for the first time, and not from the beginning of its log.
    pub(crate) skips_backlog: bool,
    /// The commit as it was read, for keep-alives; `None` if there is none for this log.
    pub(crate) stored: Option<StoredCommit>,
    /// Set if this start is a reset that `auto.offset.reset=error` forbids.
    pub(crate) forbidden_reset: Option<StopReason>,
}
