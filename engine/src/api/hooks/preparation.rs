//! Lets the application initialise an assigned partition before its first record runs.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use keyway_core::{Epoch, PartitionSlot};
use keyway_offsets::Offset;

use super::{CheckedFold, Completeness, FoldCheck, LogReader, Seek};
use crate::api::errors::group::GroupError;
use crate::api::errors::stop::StopReason;
use crate::api::outcome::Reason;
use crate::base::panics::{PANICKED, caught};
use crate::base::replies::Replies;
use crate::kafka::{TopicId, TopicPartition};

/// A partition that waits for the application; see [`Builder::prepare`](crate::Builder::prepare).
///
/// End it with [`ready`](Self::ready) or [`failed`](Self::failed), from any thread, or give the work to
/// [`spawn`](Self::spawn). Dropping it counts as a failure. Once it [is cancelled](Self::is_cancelled), none of these has an
/// effect.
#[doc(alias("restore", "warm_up"))]
pub struct Preparation {
    pub(crate) partition: TopicPartition,
    pub(crate) assignment: (PartitionSlot, Epoch),
    pub(crate) committed: Option<i64>,
    pub(crate) topic_id: Option<TopicId>,
    /// Set with external offsets.
    pub(crate) seek: Option<Seek>,
    pub(crate) records: Completeness,
    /// Set if the partition is the source of a fold.
    pub(crate) fold: Option<FoldCheck>,
    pub(crate) checked_fold: OnceLock<Option<CheckedFold>>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) preparers: Arc<dyn Preparers>,
    /// The client of the previous read, cached for reuse.
    pub(crate) logs: Mutex<Option<Box<dyn LogReader>>>,
    /// `None` once the result has been sent to the member.
    pub(crate) replies: Option<Replies<Prepared>>,
}

/// Progress counters shared by a preparation and its member. They guard no other data, so relaxed ordering suffices.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) done: AtomicU64,
    pub(crate) total: AtomicU64,
    pub(crate) is_cancelled: AtomicBool,
}

/// The result of a preparation.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) assignment: (PartitionSlot, Epoch),
    /// On success, the state of the partition's fold, if it has one.
    pub(crate) result: Result<Option<CheckedFold>, StopReason>,
    pub(crate) seek_to: Option<Offset>,
}

/// Returns the reason to stop after a preparation has failed.
pub(crate) fn not_prepared(partition: &TopicPartition, reason: Reason) -> StopReason {
    StopReason::NotPrepared {
        partition: partition.clone(),
        reason: reason.into(),
    }
}

pub(crate) type Work = Box<dyn FnOnce(&Preparation) -> Result<(), Reason> + Send>;

/// Provides the threads and log readers for preparing partitions. Each cluster backend implements it.
pub(crate) trait Preparers: Send + Sync {
    /// Calls [`Preparation::run`] on a thread that may block, after earlier work for the same partition.
    fn spawn(&self, preparation: Preparation, work: Work);

    /// Returns a reader, whose client an earlier preparation may have used.
    fn open(&self) -> Result<Box<dyn LogReader>, GroupError>;
}

impl Preparation {
    /// Returns the partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Returns the group's committed offset; `None` if it has none.
    pub fn committed(&self) -> Option<i64> {
        self.committed
    }

    /// Returns true if the record at `offset` will not run: it is complete, or lies before the partition's start.
    ///
    /// `key` is as for [`Stored::is_complete_for`](super::Stored::is_complete_for).
    #[doc(alias = "is_complete")]
    pub fn is_complete_for(&self, offset: i64, key: Option<&[u8]>) -> bool {
        self.records.is_complete_for(offset, key)
    }

    /// Reports progress, in any unit, for the status. Cheap enough to call for each entry.
    pub fn progress(&self, done: u64, total: u64) {
        self.progress.total.store(total, Ordering::Relaxed);
        self.progress.done.store(done, Ordering::Relaxed);
    }

    /// Returns true once the partition is revoked or the engine has stopped. Long-running work should check this and
    /// return.
    pub fn is_cancelled(&self) -> bool {
        self.progress.is_cancelled.load(Ordering::Relaxed)
    }

    /// Lets the partition's records run.
    pub fn ready(mut self) {
        self.end(Ok(()));
    }

    /// Stops the engine with [`StopReason::NotPrepared`](crate::StopReason::NotPrepared). The reason goes into the log.
    pub fn failed(mut self, reason: impl Into<Reason>) {
        self.end(Err(reason.into()));
    }

    /// Runs `work` on a thread where it may block. `Ok` means [`ready`](Self::ready); an error or a panic means
    /// [`failed`](Self::failed).
    ///
    /// The engine has up to 8 such threads. Work for one partition never overlaps: it waits for the work of the
    /// partition's previous assignment. Work that is cancelled before it begins is dropped. A
    /// [`TestEngine`](crate::testing::TestEngine) runs the work immediately.
    pub fn spawn(self, work: impl FnOnce(&Preparation) -> Result<(), Reason> + Send + 'static) {
        Arc::clone(&self.preparers).spawn(self, Box::new(work));
    }

    pub(crate) fn run(mut self, work: Work) {
        if !self.is_cancelled() {
            let result = caught(|| work(&self));
            self.end(result.unwrap_or_else(|panic| Err(format!("{PANICKED}{panic}").into())));
        }
    }

    fn end(&mut self, result: Result<(), Reason>) {
        if let Some(replies) = self.replies.take() {
            let (assignment, partition) = (self.assignment, &self.partition);
            let result = result
                .map(|()| self.checked_fold.take().flatten())
                .map_err(|reason| not_prepared(partition, reason));
            let seek_to = self.seek.take().and_then(Seek::into_offset);
            replies.send(Prepared {
                assignment,
                result,
                seek_to,
            });
        }
    }
}

impl Drop for Preparation {
    fn drop(&mut self) {
        let dropped = "its `Preparation` was dropped: call `ready`, `failed` or `spawn`";
        self.end(Err(dropped.into()));
    }
}

impl fmt::Debug for Preparation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Preparation")
            .field("partition", &self.partition)
            .field("progress", &self.progress)
            .finish_non_exhaustive()
    }
}

/// A partition that is being prepared, in [`Status::preparing`](crate::Status::preparing).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Preparing {
    /// The partition.
    pub partition: TopicPartition,
    /// The completed work, as last reported by [`Preparation::progress`].
    pub done: u64,
    /// The total work; 0 while unknown.
    pub total: u64,
    /// The time since the partition was assigned.
    pub lasting: Duration,
}
