//! How a route finds a record's tenant.

use keyway_offsets::KeySelector;

use crate::base::TenantFn;
use crate::resilience::TenantId;

#[derive(Debug)]
pub(crate) struct TenantNames<P> {
    pub(crate) selector: KeySelector,
    pub(crate) tenant_of: TenantFn<P>,
}

impl<P> TenantNames<P> {
    pub(crate) fn name_of<'p>(&self, payload: &'p P) -> Option<&'p [u8]> {
        (self.tenant_of)(&self.selector, payload)
    }

    pub(crate) fn id_of(&self, payload: &P) -> Option<TenantId> {
        Some(TenantId::of_hash(KeySelector::hash(self.name_of(payload)?)))
    }
}
