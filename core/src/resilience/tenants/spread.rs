//! Decides whether trouble is route-wide, by counting tenants instead of calls. So a tenant's share of the traffic has no
//! weight, and a single tenant never speaks for the route.

use std::collections::VecDeque;
use std::time::Duration;

use super::TenantId;
use crate::base::Timestamp;
use crate::resilience::degraded::history::MEMORY;

/// Trouble is route-wide if it begins for this many tenants at once. Any number may be in trouble from before.
const MIN_ONSETS: usize = 4;

/// How long a healthy tenant's success shows that the route works: the default window of a circuit breaker.
const WINDOW: Duration = Duration::from_secs(10);

/// Which tenants have had one kind of trouble.
#[derive(Debug, Default)]
struct Spread {
    /// The latest times at which a healthy tenant got into trouble, the newest first.
    onsets: VecDeque<Timestamp>,
    /// The first trouble since the last success of a healthy tenant.
    first: Option<(TenantId, Timestamp)>,
    /// True if another tenant has had trouble since then too.
    has_several: bool,
}

impl Spread {
    fn record_success(&mut self) {
        (self.first, self.has_several) = (None, false);
    }

    fn record_trouble(&mut self, tenant: TenantId, is_onset: bool, now: Timestamp) {
        self.has_several |= self.first.get_or_insert((tenant, now)).0 != tenant;
        if is_onset {
            self.onsets.push_front(now);
            self.onsets.truncate(MIN_ONSETS);
        }
    }

    /// Returns the time from which there were this many onsets.
    fn onsets_since(&self, count: usize) -> Option<Timestamp> {
        self.onsets.get(count - 1).copied()
    }

    fn is_lasting(&self, now: Timestamp) -> bool {
        self.has_several && self.first.is_some_and(|(_, at)| now.since(at) >= WINDOW)
    }
}

/// Tells an outage of the route from those of tenants.
#[derive(Debug, Default)]
pub(super) struct FailureSpread {
    spread: Spread,
    /// The latest start of a call that has succeeded.
    success_started_at: Option<Timestamp>,
    /// The latest start of a call that has failed. While calls hang, healthy tenants may have had no worker.
    failure_started_at: Timestamp,
}

impl FailureSpread {
    pub(super) fn record_success(&mut self, started_at: Timestamp) {
        self.success_started_at = self.success_started_at.max(Some(started_at));
        self.spread.record_success();
    }

    pub(super) fn record_failure(
        &mut self,
        tenant: TenantId,
        is_onset: bool,
        started_at: Timestamp,
        now: Timestamp,
    ) {
        self.failure_started_at = self.failure_started_at.max(started_at);
        self.spread.record_trouble(tenant, is_onset, now);
    }

    /// Returns true if several tenants have failed since the last success.
    pub(super) fn has_several(&self) -> bool {
        self.spread.has_several
    }

    pub(super) fn is_route_wide(&self) -> bool {
        self.spread.onsets_since(MIN_ONSETS) > self.success_started_at
            || self.spread.is_lasting(self.failure_started_at)
    }
}

/// Tells an overloaded route from tenants over their quota. A server at its limit accepts most calls, so a success is
/// evidence only if its tenant is never rejected.
#[derive(Debug, Default)]
pub(super) struct RejectionSpread {
    spread: Spread,
    /// The latest such tenants, with the time of their success, the newest first.
    unaffected: VecDeque<(Option<TenantId>, Timestamp)>,
    /// True once a call has succeeded. Until then, the healthy tenants' first calls may still be in flight.
    has_success: bool,
    is_route_wide: bool,
    /// The latest rejection that was route-wide.
    route_wide_at: Option<Timestamp>,
}

impl RejectionSpread {
    pub(super) fn record_success(
        &mut self,
        tenant: Option<TenantId>,
        was_rejected: bool,
        now: Timestamp,
    ) {
        self.has_success = true;
        if !was_rejected {
            self.spread.record_success();
            self.unaffected.retain(|(other, _)| *other != tenant);
            self.unaffected.push_front((tenant, now));
            self.unaffected.truncate(MIN_ONSETS);
        }
    }

    /// Records a rejected call. `is_own` is false for a batch with other tenants.
    pub(super) fn record_rejection(
        &mut self,
        tenant: TenantId,
        (is_onset, is_own): (bool, bool),
        now: Timestamp,
    ) {
        self.spread.record_trouble(tenant, is_onset, now);
        self.unaffected
            .retain(|(other, at)| now.since(*at) < WINDOW && !(is_own && *other == Some(tenant)));
        // An overload that goes on soon runs out of healthy tenants.
        let min_onsets = match self.route_wide_at {
            Some(at) if now.since(at) < MEMORY => 1,
            _ => MIN_ONSETS,
        };
        let since = self.spread.onsets_since(min_onsets);
        self.is_route_wide = since.is_some_and(|at| now.since(at) < WINDOW)
            || (self.has_success && self.spread.has_several && self.unaffected.is_empty())
            || self.spread.is_lasting(now);
        self.route_wide_at = self.route_wide_at.max(self.is_route_wide.then_some(now));
    }

    /// Returns true if the latest rejection was route-wide.
    pub(super) fn is_route_wide(&self) -> bool {
        self.is_route_wide
    }
}
