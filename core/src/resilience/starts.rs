//! Which calls may start, and when that changes.

use super::circuit::Circuit;
use super::tenants::TenantId;
use super::{Resilience, WaitList};
use crate::base::{CircuitState, LaneId, TaskRef, Timestamp};

impl Resilience {
    /// Returns how many calls may start beside those that `calls` counts. Under a concurrency limit they start one by one.
    #[inline]
    pub(crate) fn allowed_calls(&self, calls: impl FnOnce() -> u32, concurrency: u32) -> u32 {
        let by_breaker = self
            .circuit
            .as_ref()
            .map_or(u32::MAX, Circuit::allowed_calls);
        if self.limit.is_in_force() {
            by_breaker.min(
                self.limit
                    .allows(calls(), concurrency, self.is_breaker_tripped())
                    .into(),
            )
        } else {
            by_breaker
        }
    }

    /// Returns true if the circuit breaker lets a call start by `until`.
    pub(crate) fn allows_call_by(&self, until: Timestamp) -> bool {
        let circuit = self.circuit.as_ref();
        circuit.is_none_or(|circuit| {
            circuit.allowed_calls() > 0 || circuit.next_scheduled_probe() <= until
        })
    }

    /// Returns true while rejections, timeouts or latency limit the concurrency.
    #[inline]
    pub(crate) fn limits_concurrency(&self) -> bool {
        self.limit.is_in_force()
    }

    /// Returns true if each start is checked or counted.
    #[inline]
    pub(crate) fn is_metered(&self) -> bool {
        self.is_breaker_tripped()
            || self.limit.is_in_force()
            || self
                .tenants
                .as_ref()
                .is_some_and(|tenants| tenants.tripped() > 0)
    }

    /// Returns until when a record must wait because it may crash the dependency. Probes start one at a time anyway.
    #[inline]
    pub(crate) fn crash_wait(&self, at: &TaskRef, now: Timestamp) -> Option<Timestamp> {
        if !self.onsets.has_strikes() || self.is_breaker_tripped() {
            return None;
        }
        self.onsets.blocked_until((at.slot, at.offset), now)
    }

    /// Returns until when a lane must wait for its tenant's breaker.
    pub(crate) fn tenant_wait(
        &self,
        lane: LaneId,
        tenant: Option<TenantId>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        self.tenants.as_ref()?.blocked_until(tenant, lane, now)
    }

    /// Counts a record that starts.
    #[inline]
    pub(crate) fn on_start(
        &mut self,
        at: &TaskRef,
        lane: LaneId,
        tenant: Option<TenantId>,
        now: Timestamp,
    ) {
        if let Some((tenant, tenants)) = tenant.zip(self.tenants.as_mut()) {
            tenants.update(tenant, |state| state.record_start(at, lane, now));
        }
        if self.onsets.has_strikes() {
            self.onsets.record_start((at.slot, at.offset), now);
        }
    }

    /// Counts a call that begins with these records. `lane` returns the lane whose result will stand for it, and where that
    /// has waited.
    #[inline]
    pub(crate) fn on_call<'t>(
        &mut self,
        records: impl IntoIterator<Item = &'t TaskRef>,
        lane: impl FnOnce(&Self) -> Option<(LaneId, Option<WaitList>)>,
        now: Timestamp,
    ) {
        if let Some(circuit) = &mut self.circuit {
            circuit.record_start(records);
        }
        self.limit.record_start();
        if let Some((lane, list)) = self.degraded.is_active().then(|| lane(self)).flatten() {
            self.degraded.record_start(lane, list, now);
        }
    }

    /// Returns true if dispatches need [`Self::before_dispatch`] and [`Self::after_dispatch`].
    #[inline]
    pub(crate) fn has_timers(&self) -> bool {
        !self.limit.is_unused() || self.degraded.is_active()
    }

    /// Ends the waits that are over. Returns true if a concurrency limit has come into force, and the state to report if
    /// every call has begun or ceased to be rejected.
    pub(crate) fn before_dispatch(
        &mut self,
        calls: u32,
        concurrency: u32,
        now: Timestamp,
    ) -> (bool, Option<CircuitState>) {
        let mut changes = (false, None);
        if !self.limit.is_unused() {
            self.limit
                .advance(&mut self.outage, calls, concurrency, now);
            let outage = self.limit.take_breaker_change(&self.outage);
            changes = (
                self.limit.update_force(concurrency),
                if self.is_breaker_tripped() {
                    None
                } else {
                    outage
                },
            );
        }
        if self.degraded.is_active() {
            let (workers, _) = self.limit.in_force(concurrency);
            self.degraded.advance(workers.ceil() as u32, now);
        }
        changes
    }

    /// Records how much of the concurrency limit is used.
    pub(crate) fn after_dispatch(&mut self, calls: u32, has_waiting: bool) {
        self.limit.record_load(calls, has_waiting);
    }

    /// Returns when a probe, a change of the limit or the end of a wait is next due.
    pub(crate) fn deadline(&self, has_waiting: impl FnOnce() -> bool) -> Timestamp {
        let probe_at = match &self.circuit {
            Some(circuit) if has_waiting() => circuit.next(),
            _ => Timestamp::NEVER,
        };
        probe_at
            .min(self.limit.deadline())
            .min(self.degraded.deadline())
    }
}
