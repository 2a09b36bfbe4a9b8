//! Riders: the application's bytes beside each committed offset and its hole map.
//!
//! ```text
//!   plan --> maps --(max_bytes)--> supplier or state, guarded --> offers --> texts     committer
//!   restored rider --> the application --> state, attached to the core                 member's thread
//! ```
//!
//! Slow or panicking code of the application costs at most a rider, and is logged. It delays neither commits nor polls
//! nor handlers.

mod guard;
mod texts;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{CommitReason, RiderSource};
use keyway_rider::{Rider, RiderState, StateCell};

pub(crate) use self::guard::Guard;
pub(crate) use self::texts::{Made, Texts};
use crate::kafka::TopicPartition;
use crate::metrics;
use crate::panics::caught;
use crate::runbook;

/// The request to a rider's supplier.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RiderContext {
    /// The partition that the rider is for.
    pub partition: TopicPartition,
    /// The committed offset: the next one to read.
    pub offset: i64,
    /// The most bytes of the rider in this commit. May be 0.
    pub max_bytes: usize,
    /// The most bytes that a rider may have in every commit, as long as the hole map does not block its partition.
    pub guaranteed_bytes: usize,
    /// The reason for the commit.
    pub reason: RiderReason,
}

/// The reason for a commit that carries a rider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RiderReason {
    /// The interval passed, or somebody waits for a commit.
    Periodic,
    /// The partition is about to leave this member.
    Revoke,
    /// The member is about to leave.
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
    /// True if the hole map beside it was not used, as [`BadMetadata::Ignore`](crate::BadMetadata::Ignore) or
    /// [`MapsWithoutEpoch::Discard`](crate::MapsWithoutEpoch::Discard) say. Records above the offset that were complete
    /// run again, though the rider may count them already.
    pub map_discarded: bool,
}

type Supplier = dyn Fn(&RiderContext) -> Option<Vec<u8>> + Send + Sync;
type StateMaker = dyn Fn(&Assigned) -> StateCell + Send + Sync;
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
    State(Arc<StateMaker>),
}

/// The builder's settings for riders.
#[derive(Clone)]
pub(crate) struct RiderSettings {
    pub(crate) riders: Riders,
    /// The longest time for all suppliers of one commit together.
    pub(crate) timeout: Duration,
    pub(crate) on_assigned: Option<Arc<OnAssigned>>,
}

/// The default time for suppliers: enough to wait for a lock or to copy a map, and too short to delay a commit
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
    /// Returns the source of riders as the core knows it.
    pub(crate) fn source(&self) -> RiderSource {
        match &self.riders {
            Riders::None => RiderSource::None,
            Riders::Supplier { refresh, .. } => RiderSource::Supplier { refresh: *refresh },
            Riders::State(_) => RiderSource::State,
        }
    }

    /// Warns once that all members and tools of the group have to know riders.
    pub(crate) fn announce(&self) {
        if !matches!(self.riders, Riders::None) {
            tracing::info!(
                "commits of this group carry riders: every member and tool of it has to know them. Java's Parallel \
                 Consumer up to 0.5.3.3 fails at each assignment of such a partition, also after this writer is \
                 rolled back, until `keyway group scrub` has taken the riders out"
            );
        }
    }

    /// Returns the guard that runs the application's code for commits.
    pub(crate) fn guard(&self) -> std::io::Result<Guard> {
        match self.riders {
            Riders::None => Ok(Guard::inline()),
            Riders::Supplier { .. } | Riders::State(_) => Guard::start(),
        }
    }

    /// Gives the restored rider to the application, before any record of the partition runs. Returns the state that it
    /// makes of the rider, if it keeps one.
    pub(crate) fn hand_over(&self, assigned: &Assigned) -> Option<StateCell> {
        if let Some(on_assigned) = &self.on_assigned {
            guarded("`on_assigned`", assigned, || on_assigned(assigned));
        }
        let Riders::State(make) = &self.riders else {
            return None;
        };
        let state = guarded("the state of a rider", assigned, || make(assigned));
        Some(state.unwrap_or_else(|| {
            failed("panicked");
            StateCell::lost()
        }))
    }
}

/// Turns a maker of states into a maker of cells.
pub(crate) fn state_maker<S: RiderState>(
    make: impl Fn(&Assigned) -> S + Send + Sync + 'static,
) -> Arc<StateMaker> {
    Arc::new(move |assigned| StateCell::new(make(assigned)))
}

fn guarded<T>(what: &str, assigned: &Assigned, call: impl FnOnce() -> T) -> Option<T> {
    let answer = caught(call);
    if let Err(panic) = &answer {
        tracing::error!(
            topic = &*assigned.partition.topic,
            partition = %assigned.partition,
            panic,
            runbook = runbook::RIDER_DROPPED,
            "{what} panicked when the partition was assigned"
        );
    }
    answer.ok()
}

/// Counts a rider that the application failed to give.
pub(crate) fn failed(reason: &'static str) {
    metrics::count_one(metrics::RIDER_SUPPLIER_FAILURES, reason);
}
