//! The status of one tenant.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::TenantHealth;

/// A tenant that is in trouble, or among the largest. See [`keyway_core::TenantStatus`].
#[derive(Clone, Debug)]
pub(crate) struct TenantStatus {
    /// The topic of its route; `None` for the default route.
    pub(crate) topic: Option<Arc<str>>,
    /// The hex digits with which the hashes of its key offsets begin.
    pub(crate) id: String,
    pub(crate) name: Option<Arc<str>>,
    pub(crate) health: TenantHealth,
    pub(crate) records: u64,
    pub(crate) lanes: usize,
    pub(crate) deferred_lanes: usize,
    pub(crate) failing_lanes: usize,
    pub(crate) failing_for: Option<Duration>,
    pub(crate) error: Option<String>,
}
