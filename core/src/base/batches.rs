//! What is known about a batch beyond its records.

use super::work::TaskRef;

/// What keeps a route's batches below their max number of records, although more records wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchLimit {
    /// The max bytes of a batch.
    Bytes,
    /// A batch takes one record of each lane.
    OnePerLane,
    /// The buffers, or a partition's share of their bytes.
    Memory,
    /// The max records that a partition may buffer.
    PartitionRecords,
    /// The hole map lets no later record of a partition start.
    HoleMap,
}

/// The call of a batch that has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndedBatch {
    /// Its first record. The backoff of all takes its jitter from this one, so that they are retried together.
    pub(crate) first: TaskRef,
    /// Its number of records, if it has failed as a whole.
    pub(crate) failed_size: Option<u32>,
    /// How often it will have been retried as it is, with the next retry; 0 if it is halved.
    pub(crate) whole_retries: u8,
}

impl EndedBatch {
    /// Returns the max size of the batches in which its records are retried, if it has failed as a whole.
    pub(crate) fn retry_size(self) -> Option<u32> {
        let parts = if self.whole_retries > 0 { 1 } else { 2 };
        self.failed_size.map(|size| size.div_ceil(parts))
    }
}

/// Names a run of failed batches with no success between them: it is the number of successes before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Streak(pub(crate) u32);

/// The failure that has split a lane's batch, if it may have been an outage.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Split {
    pub(crate) streak: Streak,
    /// How often the lane's batches have failed in that streak.
    pub(crate) failures: u32,
    /// True if the handler has chosen the delay, or the record has failed by itself since. A merge must not shorten it.
    pub(crate) keeps_delay: bool,
    /// See [`EndedBatch::whole_retries`].
    pub(crate) whole_retries: u8,
}
