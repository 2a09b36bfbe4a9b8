//! Tenants as the caller sees them: how to find a record's tenant, and their status.

use std::sync::Arc;

use keyway_offsets::KeySelector;

use super::ids::{RouteId, Timestamp};

/// Returns the [tenant](KeySelector::tenant) of a payload, if it has one.
pub type TenantFn<P> = for<'p> fn(&KeySelector, &'p P) -> Option<&'p [u8]>;

/// How a tenant's calls fare, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TenantHealth {
    /// All its lanes fail. Its own circuit breaker is open, so it runs only probes.
    Outage,
    /// Its limit on dead letters has opened that breaker.
    TooManyDeadLetters,
    /// Calls of several lanes were rejected within the last minute.
    Throttled,
    /// The first record of a lane has failed.
    Failing,
    /// None of the others.
    Healthy,
}

/// A tenant that has records in this member.
#[derive(Clone, Debug)]
pub struct TenantStatus {
    /// The tenant's route.
    pub route: RouteId,
    /// The [bits](KeySelector::tenant_bits) that its lanes' hashes share.
    pub hash: u64,
    /// Its name, unless all its records are in flight.
    pub name: Option<Vec<u8>>,
    /// How its calls fare.
    pub health: TenantHealth,
    /// An estimate of its incomplete records, including those left in the log.
    pub records: u64,
    /// The number of its lanes with records, in all partitions.
    pub lanes: usize,
    /// How many of those are deferred.
    pub deferred_lanes: usize,
    /// How many have a first record that has failed.
    pub failing_lanes: usize,
    /// The earliest first failure among those.
    pub failing_since: Option<Timestamp>,
    /// The error of the record that most recently began to fail.
    pub error: Option<Arc<str>>,
}
