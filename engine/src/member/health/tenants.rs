//! The status of tenants, and the problems of those whose circuit breaker is open.

use keyway_core::{TenantHealth, Timestamp};

use crate::api::record::shown_key;
use crate::base::error_text::shown_error;
use crate::member::context::Context;
use crate::status::snapshot::{TenantStatus, Trouble, TroubleKind};

/// Converts the core's status of a tenant. Its name is kept only if keys are shown.
pub(super) fn tenant_status(
    tenant: &keyway_core::TenantStatus,
    cx: &Context,
    now: Timestamp,
) -> TenantStatus {
    let name = tenant.name.as_deref().filter(|_| cx.shared.logs_keys());
    TenantStatus {
        topic: cx.slots.topic_of_route(tenant.route).map(Into::into),
        id: format!("{:016x}", tenant.hash)[..12].to_owned(),
        name: name.map(|name| shown_key(name).into()),
        health: tenant.health,
        records: tenant.records,
        lanes: tenant.lanes,
        deferred_lanes: tenant.deferred_lanes,
        failing_lanes: tenant.failing_lanes,
        failing_for: tenant.failing_since.map(|since| now.since(since)),
        error: tenant.error.as_deref().map(shown_error),
    }
}

pub(super) fn trouble(tenant: &TenantStatus) -> Option<Trouble> {
    let is_stopped = matches!(
        tenant.health,
        TenantHealth::Outage | TenantHealth::TooManyDeadLetters
    );
    is_stopped.then(|| Trouble {
        topic: tenant.topic.clone(),
        key: tenant.name.clone(),
        error: tenant.error.clone(),
        behind: Some(tenant.records),
        ..Trouble::new(
            TroubleKind::TenantOutage,
            tenant.failing_for.unwrap_or_default(),
        )
    })
}
