//! Riders: the application's bytes beside each committed offset and its hole map.
//!
//! ```text
//!   plan --> maps --(max_bytes)--> supplier or state, guarded --> offers --> texts     committer
//!   restored rider --> the application --> state, attached to the core                 member's thread
//! ```
//!
//! A supplier is best effort: one that is slow or panics loses its rider. A state is never given up for that: a commit waits
//! for it, and an error or a panic stops the member.

#[cfg(feature = "serde")]
pub(crate) mod serde_state;
mod state;
pub(crate) mod stored;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{CommitReason, RiderSource};
use keyway_rider::{Rider, StateCell};

use self::state::HandPacked;
pub use self::state::{IntoRiderState, RiderState};
use crate::api::errors::stop::StopReason;
use crate::base::error_text::logged_error;
use crate::base::metrics;
use crate::base::panics::caught;
use crate::base::runbook;
use crate::kafka::TopicPartition;

/// What a commit knows of one partition: the input to a rider supplier, and to [`RiderState::on_commit`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RiderContext {
    /// The partition that the rider is for.
    pub partition: TopicPartition,
    /// The committed offset: the next one to read.
    pub offset: i64,
    /// Maximum size of the rider in this commit, in bytes. May be 0.
    pub max_bytes: usize,
    /// The rider size in bytes that fits in every commit, as long as the hole map does not block its partition.
    pub guaranteed_bytes: usize,
    /// The reason for the commit.
    pub reason: RiderReason,
    /// The partition's latest rider: the last one that the supplier has returned, even if a commit has dropped it, or else
    /// the restored one. An aborted transaction takes back what was supplied for it. For a rider state, the last one stored.
    pub rider: Rider,
    /// The timestamp at [`offset`](Self::offset), in milliseconds since the Unix epoch: that of the first incomplete record
    /// or, if none has been read, of the last record below the offset. As far as timestamps are in order, no record that is
    /// left to run is older.
    ///
    /// `None` if it is unknown: before this assignment has read a record, for a record without a timestamp, and at times
    /// for a deferred key or after an aborted transaction.
    pub timestamp: Option<i64>,
}

/// The reason for a commit that carries a rider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RiderReason {
    /// The commit interval elapsed, or the application requested a commit.
    Periodic,
    /// The partition is being revoked.
    Revoke,
    /// The member is shutting down.
    Shutdown,
    /// The partition has nothing to commit, and its rider may have changed.
    Refresh,
}

impl From<CommitReason> for RiderReason {
    fn from(reason: CommitReason) -> Self {
        match reason {
            CommitReason::Revoke => Self::Revoke,
            CommitReason::Shutdown => Self::Shutdown,
            CommitReason::Refresh => Self::Refresh,
            CommitReason::Periodic | CommitReason::Requested => Self::Periodic,
        }
    }
}

/// A newly assigned partition, with the rider of its last commit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Assigned {
    /// The partition.
    pub partition: TopicPartition,
    /// The committed offset. For a group without one, the offset where reading starts.
    pub offset: i64,
    /// The rider as it was committed.
    pub rider: Rider,
    /// True if the committed hole map was discarded, per [`BadMetadata::Ignore`](crate::BadMetadata::Ignore), as after a
    /// failover to a mirror. Completed records above the offset run again,
    /// although the rider may already count them.
    pub map_discarded: bool,
    /// True if the log has lost records that the commit covers, as after an unclean leader election. The rider may count them.
    pub log_truncated: bool,
}

type Supplier = dyn Fn(&RiderContext) -> Option<Vec<u8>> + Send + Sync;
type StateFactory = dyn Fn(&Assigned) -> Result<StateCell, String> + Send + Sync;
type OnAssigned = dyn Fn(&Assigned) + Send + Sync;

/// The source of riders.
#[derive(Clone, Default)]
pub(crate) enum Riders {
    #[default]
    None,
    Supplier {
        supplier: Arc<Supplier>,
        refresh: Option<Duration>,
    },
    State(Arc<StateFactory>),
}

/// The builder's settings for riders.
#[derive(Clone)]
pub(crate) struct RiderSettings {
    pub(crate) riders: Riders,
    /// Timeout for all supplier calls of one commit together.
    pub(crate) timeout: Duration,
    pub(crate) on_assigned: Option<Arc<OnAssigned>>,
}

/// The default supplier timeout: enough to wait for a lock or to copy a map, and too short to delay a commit
/// noticeably.
pub(crate) const DEFAULT_SUPPLIER_TIMEOUT: Duration = Duration::from_secs(1);

impl Default for RiderSettings {
    fn default() -> Self {
        Self {
            riders: Riders::None,
            timeout: DEFAULT_SUPPLIER_TIMEOUT,
            on_assigned: None,
        }
    }
}

impl fmt::Debug for RiderSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RiderSettings")
            .field("source", &self.source())
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl RiderSettings {
    /// Returns the kind of rider source, for the core's configuration.
    pub(crate) fn source(&self) -> RiderSource {
        match &self.riders {
            Riders::None => RiderSource::None,
            Riders::Supplier { refresh, .. } => RiderSource::Supplier { refresh: *refresh },
            Riders::State(_) => RiderSource::State,
        }
    }

    pub(crate) fn has_source(&self) -> bool {
        !matches!(self.riders, Riders::None)
    }

    /// Logs once that all members and tools of the group must support riders. A failure ledger is one too.
    pub(crate) fn log_compatibility_notice(&self, has_ledger: bool) {
        if has_ledger || self.has_source() {
            tracing::info!(
                "commits of this group carry riders: all of its members and tools must support them. Java's \
                 Parallel Consumer up to 0.5.3.3 fails on every assignment of such a partition, even after this \
                 writer is rolled back, until `keyway group scrub` has removed the riders"
            );
        }
    }

    /// Passes the restored rider to the application before any record of the partition runs. Returns the rider state
    /// that the application builds from it, if it keeps one.
    ///
    /// # Errors
    /// If the function that builds the state fails or panics.
    pub(crate) fn deliver_restored_rider(
        &self,
        assigned: &Assigned,
    ) -> Result<Option<StateCell>, StopReason> {
        let partition = &assigned.partition;
        if let Some(Err(panic)) = self
            .on_assigned
            .as_ref()
            .map(|call| caught(|| call(assigned)))
        {
            tracing::error!(
                topic = &*partition.topic,
                %partition,
                panic = logged_error(&panic),
                runbook = runbook::RIDER_DROPPED,
                "`on_assigned` panicked when the partition was assigned"
            );
        }
        let Riders::State(make) = &self.riders else {
            return Ok(None);
        };
        let (label, mut reason) = match caught(|| make(assigned)) {
            Ok(Ok(state)) => return Ok(Some(state)),
            Ok(Err(error)) => ("failed", format!("restoring it failed: {error}")),
            Err(panic) => ("panicked", format!("restoring it panicked: {panic}")),
        };
        if assigned.rider == Rider::Unreadable {
            reason += ". The committed rider is unreadable, so a scrub needs `--all`";
        }
        Err(state_error(partition, label, reason))
    }
}

/// Erases the type of a rider state factory.
pub(crate) fn state_factory<S: IntoRiderState + 'static>(
    restore: impl Fn(&Assigned) -> S + Send + Sync + 'static,
) -> Arc<StateFactory> {
    Arc::new(move |assigned: &Assigned| {
        let state = restore(assigned).into_rider_state();
        state.map(|state| StateCell::new(HandPacked(state)))
    })
}

/// Counts the failure of a rider state under `label`, and returns the error that stops the member.
pub(crate) fn state_error(
    partition: &TopicPartition,
    label: &'static str,
    reason: String,
) -> StopReason {
    count_supplier_failure(partition, label);
    let partition = partition.clone();
    StopReason::RiderState { partition, reason }
}

/// Counts a failure of the application's rider supplier or state.
pub(crate) fn count_supplier_failure(partition: &TopicPartition, reason: &'static str) {
    metrics::count_metadata_loss(&partition.topic, partition.partition, "supplier_failed");
    metrics::count_one(metrics::RIDER_SUPPLIER_FAILURES, reason);
}
