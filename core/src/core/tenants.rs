//! The entry point for [tenants](crate::resilience), and their step in a worker's report.

use keyway_offsets::KeySelector;

use super::Core;
use crate::base::{Gate, RouteId, TenantFn};
use crate::state::route::tenants::TenantNames;

/// The settings of a core's tenants.
#[derive(Debug)]
pub struct TenantIsolation<'c, P, G>(pub(super) &'c mut Core<P, G>);

impl<P, G: Gate<P>> TenantIsolation<'_, P, G> {
    /// Declares that a route's lanes are those of a [selector with tenants](KeySelector::TenantLanes), and lets it defer
    /// them. Call it before any record arrives. It must not be combined with sequential dispatch or latest-wins.
    pub fn configure(&mut self, route: RouteId, selector: KeySelector, tenant_of: TenantFn<P>) {
        let core = &mut *self.0;
        core.key_isolation().order_by(route, selector.clone(), true);
        let state = &mut core.routes[route.index()];
        state.tenants = Some(Box::new(TenantNames {
            selector,
            tenant_of,
        }));
        state.resilience.track_tenants();
    }
}
