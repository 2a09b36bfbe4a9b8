//! Tenants: their settings, and the combinations that can't be right.

use keyway_core::{Exhausted, Ordering};
use keyway_offsets::KeySelector;
use keyway_rider::MapFormat;

use super::limits::Rate;
use super::resolved::Settings;
use super::route::{LaneRule, RoutePlan};
use crate::api::errors::build::{BuildError, in_range};
use crate::base::runbook;
use crate::base::setting_names::Advice;

/// The default number of lanes: the default concurrency, so that one tenant can use all workers.
const DEFAULT_LANES: u32 = 16;

/// With more lanes, the default 160 key offsets of a partition don't suffice for three tenants.
const MAX_ADVISED_LANES: u32 = 48;

/// Isolates the tenants of a route from each other's bursts, quotas and outages. Use it with
/// [`Route::tenants`](crate::Route::tenants) or [`Builder::tenants`](crate::Builder::tenants).
///
/// A tenant's keys share a fixed number of lanes in each partition. So they run in parallel and in order, and a backlog over any
/// number of keys can [stay in the log](crate::Builder::defer_keys). Each tenant has its own circuit breaker and limits on dead
/// letters.
///
/// A stuck key blocks the other keys of its lane, so limit the attempts or let records expire. All records of a key must have
/// the same tenant.
///
/// ```
/// use keyway::{KeySelector, Rate, Record, Route, Tenants};
///
/// let tenants = Tenants::by(KeySelector::Header("tenant".into())).rate(Rate::per_second(100));
/// let route = Route::handler(|_: &Record| ()).tenants(tenants);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias("multi-tenancy", "noisy neighbour", "bulkhead", "fair queue"))]
#[must_use]
pub struct Tenants {
    pub(crate) by: KeySelector,
    lanes: u32,
    pub(crate) rate: Option<Rate>,
}

impl Tenants {
    /// Takes a record's tenant from a header, or from a prefix of its key. A record without that header has no tenant, and a
    /// lane for its key.
    pub fn by(selector: KeySelector) -> Self {
        Self {
            by: selector,
            lanes: DEFAULT_LANES,
            rate: None,
        }
    }

    /// Sets the number of a tenant's lanes in each partition, and so its max concurrent calls there. Default: 16.
    ///
    /// A deferred tenant takes that many of a partition's 160 key offsets. Change it only while no key is deferred: the engine
    /// would stop with [`StopReason::DeferredKeys`](crate::StopReason::DeferredKeys).
    pub fn lanes(mut self, lanes: u32) -> Self {
        self.lanes = lanes;
        self
    }

    /// Limits how many records of each tenant start in a second, in this member and route. Default: no limit.
    #[doc(alias("quota", "rate_limit"))]
    pub fn rate(mut self, rate: Rate) -> Self {
        self.rate = Some(rate);
        self
    }

    /// Returns the selector of the lanes. It is not valid if their number is out of range.
    pub(crate) fn selector(&self) -> KeySelector {
        KeySelector::TenantLanes {
            tenant: self.by.clone().into(),
            lanes: self.lanes.try_into().unwrap_or(0),
        }
    }

    fn check(&self) -> Result<(), BuildError> {
        let is_in_range = (1..=u16::MAX.into()).contains(&self.lanes);
        in_range("tenants", self.lanes, is_in_range, "from 1 to 65,535 lanes")?;
        in_range(
            "tenants",
            &self.by,
            self.selector().is_valid(),
            "a header name or a delimiter of 1 to 127 bytes",
        )?;
        self.rate.map_or(Ok(()), |rate| rate.check("tenants"))
    }
}

impl Settings {
    /// Checks each route that has tenants.
    pub(crate) fn check_tenants(&self) -> Result<(), BuildError> {
        for route in &self.routes {
            let Some(tenants) = &route.tenants else {
                continue;
            };
            tenants.check()?;
            if let Some(why) = self.conflict_with_tenants(route) {
                let setting = "tenants";
                return Err(BuildError::Conflict { setting, why });
            }
            warn_of_hazards(route, tenants);
        }
        Ok(())
    }

    fn conflict_with_tenants(&self, route: &RoutePlan) -> Option<&'static str> {
        let has_state = self.has_state_hooks() || route.needs.is_keyed || self.sequencing.is_some();
        let conflicts = [
            (
                !matches!(route.lanes, LaneRule::Ordering(Ordering::Key)),
                "tenants keep each key in order in lanes of their own: remove `order_by` or `ordering`, or a program's `lane_by`",
            ),
            (
                has_state,
                "the state of `prepare`, `commit_outputs`, `keyed` and stages can't follow a tenant's lanes: remove one of \
                 the two",
            ),
            (
                route.overload.latest_wins,
                "`latest_wins` needs a lane for each key: remove one of the two",
            ),
            (
                self.causal.is_some(),
                "a tenant's backlog is deferred, which causal delivery does not allow: remove one of the two",
            ),
            (
                route.handler.is_batch() && route.batch.same_lane,
                "a tenant's backlog is deferred, which `batch_same_lane` does not allow: remove one of the two",
            ),
            (
                self.map_format != MapFormat::Compact,
                "a tenant's backlog is deferred, which Java's map format can't store: use the compact one",
            ),
            (
                self.key_isolation.defers_keys == Some(false),
                "a tenant's backlog is deferred: remove `defer_keys(false)`",
            ),
        ];
        let mut conflicts = conflicts.into_iter();
        conflicts.find_map(|(applies, why)| applies.then_some(why))
    }
}

fn warn_of_hazards(route: &RoutePlan, tenants: &Tenants) {
    if tenants.lanes > MAX_ADVISED_LANES {
        tracing::warn!(
            lanes = tenants.lanes,
            runbook = runbook::SETTINGS,
            "with more than 48 lanes per tenant, few tenants can be deferred at once: each lane takes one of a \
             partition's key offsets, of which there are 160 by default"
        );
    }
    let retry = route.retry.policy();
    let gives_up = retry.attempts.is_some() && retry.exhausted != Exhausted::Hold;
    if !gives_up && route.overload.expiry.is_none() {
        tracing::warn!(
            runbook = runbook::SETTINGS,
            "{}",
            Advice(
                "a record that keeps failing blocks other keys of its tenant for good: limit the attempts, with a \
             dead-letter topic, or set `expire_after`"
            )
        );
    }
}
