//! The entry point for [tenants](crate::resilience::tenants), and their step in a worker's report.

use keyway_offsets::KeySelector;

use super::Core;
use crate::base::{Gate, RouteId, TenantFn, Timestamp};
use crate::resilience::tenants::Tenants;
use crate::steps::reports::Results;

/// The settings of a core's tenants.
#[derive(Debug)]
pub struct TenantIsolation<'c, P, G>(pub(super) &'c mut Core<P, G>);

impl<P, G: Gate<P>> TenantIsolation<'_, P, G> {
    /// Declares that a route's lanes are those of a [selector with tenants](KeySelector::TenantLanes), and lets it defer
    /// them. Call it before any record arrives. It must not be combined with sequential dispatch or latest-wins.
    pub fn configure(&mut self, route: RouteId, selector: KeySelector, tenant_of: TenantFn<P>) {
        let core = &mut *self.0;
        core.key_isolation().order_by(route, selector.clone(), true);
        core.routes[route.index()].tenants = Some(Box::new(Tenants::new(selector, tenant_of)));
    }

    /// Applies a report to the route's tenants, before the route's own breaker and limit see it.
    pub(super) fn record_report(
        &mut self,
        route: RouteId,
        results: &Results<'_, P>,
        now: Timestamp,
    ) {
        let core = &mut *self.0;
        for tenant in core.tenant_handler(route, now).record_report(results) {
            core.routes[route.index()]
                .pool
                .recall(route, &mut core.commands);
            let unstarted = core.breakers().refund_attempts(route, Some(tenant));
            core.refund_starts(unstarted, now);
        }
    }
}
