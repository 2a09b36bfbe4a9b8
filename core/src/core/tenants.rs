//! The entry point for [tenants](crate::parts::tenants), and their step in a worker's report.

use keyway_offsets::KeySelector;

use super::Core;
use crate::base::{Gate, RouteId, TenantFn, Timestamp};
use crate::parts::tenants::Tenants;
use crate::steps::reports::Results;

impl<P, G: Gate<P>> Core<P, G> {
    /// Declares that a route's lanes are those of a [selector with tenants](KeySelector::TenantLanes), and lets it defer
    /// them. Call it before any record arrives. It must not be combined with sequential dispatch or latest-wins.
    #[doc(hidden)]
    pub fn set_tenants(&mut self, route: RouteId, selector: KeySelector, tenant_of: TenantFn<P>) {
        self.key_isolation().order_by(route, selector.clone(), true);
        self.routes[route.index()].tenants = Some(Box::new(Tenants::new(selector, tenant_of)));
    }

    /// Applies a report to the route's tenants, before the route's own breaker and limit see it.
    pub(super) fn update_tenants(
        &mut self,
        route: RouteId,
        results: &Results<'_, P>,
        now: Timestamp,
    ) {
        for tenant in self.tenant_handler(route, now).record_report(results) {
            self.routes[route.index()]
                .pool
                .recall(route, &mut self.commands);
            let unstarted = self.breakers().refund_attempts(route, Some(tenant));
            self.refund_starts(unstarted, now);
        }
    }
}
