//! The source of the riders, and what a commit plan carries of them.

use std::time::Duration;

#[cfg(doc)]
use crate::core::Core;
use keyway_rider::StateSnapshot;

/// The source of the riders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RiderSource {
    /// Riders are off.
    #[default]
    None,
    /// The code that executes a plan gets the riders from a supplier callback.
    Supplier {
        /// The interval at which partitions with nothing to commit are checked for a changed rider, which is then
        /// written; `None` to never check.
        refresh: Option<Duration>,
    },
    /// The riders are the states passed to [`Core::assigned`].
    State,
}

/// The application's rider for one partition of a commit plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlannedRider {
    /// No rider.
    Nothing,
    /// The marker that a rider is missing.
    Marker(Missing),
    /// Get the rider from the supplier.
    Ask,
    /// The partition's state, as of the commit plan's snapshot.
    State(StateSnapshot),
}

/// The reason why a rider is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "missing rider reason")]
pub enum Missing {
    /// The previous owner stored a rider, and this member has no supplier.
    NoSupplier,
    /// The state was lost: an update could not be applied, or no state was attached.
    StateLost,
}
