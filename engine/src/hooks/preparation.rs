//! The application's work on an assigned partition before its first record.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyway_core::{Epoch, PartitionSlot};
use keyway_offsets::HoleMap;

use super::Logs;
use crate::group::GroupError;
use crate::kafka::TopicPartition;
use crate::member::{Inbound, InboxSender};
use crate::outcome::Reason;
use crate::panics::{PANICKED, caught};

/// A partition that waits for the application; see [`Builder::prepare`](crate::Builder::prepare).
///
/// End it with [`ready`](Self::ready) or [`failed`](Self::failed), from any thread, or give the work to
/// [`spawn`](Self::spawn). Dropping it counts as a failure. Once it [is cancelled](Self::is_cancelled), none of these has an
/// effect.
pub struct Preparation {
    pub(crate) partition: TopicPartition,
    pub(crate) assignment: (PartitionSlot, Epoch),
    pub(crate) committed: Option<i64>,
    pub(crate) map: HoleMap,
    pub(crate) progress: Arc<Progress>,
    pub(crate) preparers: Arc<dyn Preparers>,
    /// The client of the last read, for the next one.
    pub(crate) logs: Mutex<Option<Box<dyn Logs>>>,
    /// `None` once the member has its answer.
    pub(crate) inbox: Option<InboxSender>,
}

/// The figures that a preparation and its member share. Nothing else is read because of them.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) done: AtomicU64,
    pub(crate) total: AtomicU64,
    pub(crate) is_cancelled: AtomicBool,
}

/// The end of a preparation.
#[derive(Debug)]
pub(crate) struct Prepared {
    pub(crate) assignment: (PartitionSlot, Epoch),
    pub(crate) result: Result<(), Reason>,
}

pub(crate) type Work = Box<dyn FnOnce(&Preparation) -> Result<(), Reason> + Send>;

/// The help that a cluster gives to preparations.
pub(crate) trait Preparers: Send + Sync {
    /// Calls [`Preparation::run`] where it may block, after earlier work for the same partition.
    fn spawn(&self, preparation: Preparation, work: Work);

    /// Opens a client for reading.
    fn open(&self) -> Result<Box<dyn Logs>, GroupError>;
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

    /// Returns the hole map from which the partition goes on. Its base is the first offset to be read.
    pub fn map(&self) -> &HoleMap {
        &self.map
    }

    /// Returns true if this record will not run: it is complete, or lies before the partition's start.
    pub fn is_complete(&self, offset: i64) -> bool {
        super::is_complete(&self.map, offset)
    }

    /// Says how far the work is, in any unit, for the status. Cheap enough to be called for each entry.
    pub fn progress(&self, done: u64, total: u64) {
        self.progress.total.store(total, Ordering::Relaxed);
        self.progress.done.store(done, Ordering::Relaxed);
    }

    /// Returns true once the partition has left or the engine has ended. Long work should look at this, and give up.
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
    /// The engine has up to 8 such threads. Work for one partition never overlaps: it waits for that of an earlier assignment.
    /// Work that is cancelled before it begins is dropped. A [`TestEngine`](crate::testing::TestEngine) runs it at once.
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
        if let Some(inbox) = self.inbox.take() {
            let assignment = self.assignment;
            inbox.send(Inbound::Prepared(Prepared { assignment, result }));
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
    /// The work that is done, as [`Preparation::progress`] said last.
    pub done: u64,
    /// All the work; 0 while that is not known.
    pub total: u64,
    /// The time since the partition was assigned.
    pub lasting: Duration,
}
