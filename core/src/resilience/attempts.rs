//! Decides whether a failure uses one of its record's attempts.

use std::time::Duration;

use super::circuit::detector::{FailureKind, SuccessCounters};
use super::onsets::Attribution;
use super::tenants::TenantId;
use super::{Call, Resilience};
use crate::base::{Mutant, Pushback, ResultKind, Symptom, Timestamp, mutated};

/// What a call that did not succeed costs its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Charge {
    /// Nothing, and it is not counted as a failure.
    Pushback(Pushback),
    /// No attempt: the next one has the same number.
    Spared,
    /// An attempt, which is refunded if a circuit breaker opens before the retry.
    Refundable,
    Attempt,
}

impl Resilience {
    /// Decides about a call of the latest report, or about outputs that have failed.
    pub(crate) fn uses_attempt(&self, call: &Call, now: Timestamp) -> Charge {
        let is_last = self.config.retry.is_last(call.at.attempt);
        let attribution = match &self.onsets {
            Some(onsets) if call.kind == ResultKind::Failed || call.is_ambiguous() => {
                onsets.attribution(call, is_last, now)
            }
            _ => Attribution::Unknown,
        };
        if let ResultKind::Pushback(pushback, _) = call.kind {
            let is_keys_fault =
                call.is_rejection() && self.suspects.history(call.lane).uses_attempt(now);
            if !is_keys_fault && !matches!(attribution, Attribution::Own | Attribution::Sole) {
                return Charge::Pushback(pushback);
            }
        }
        let has_breaker = self.config.circuit.is_some();
        let is_unsent = call.symptom == Some(Symptom::NotSent) && !mutated(Mutant::UnsentCharged);
        let is_tenants_outage = self.tenants.as_ref().is_some_and(|tenants| {
            tenants.is_tripped(call.tenant) || (has_breaker && tenants.may_be_route_outage())
        });
        let is_breaker_open = call.kind != ResultKind::OutputsFailed
            && (self.was_tripped_in_report || self.is_breaker_tripped())
            && !mutated(Mutant::NothingForgiven);
        // Other tenants' successes don't show that the record is at fault.
        let is_isolated =
            call.tenant.is_none() && call.failure_kind(self.successes()) == FailureKind::Isolated;
        match attribution {
            _ if is_unsent && has_breaker => Charge::Spared,
            Attribution::Own if !self.is_tenant_tripped(call.tenant) => Charge::Attempt,
            _ if is_tenants_outage || is_breaker_open => Charge::Spared,
            // Without a limit there is nothing to spare, and the backoff should grow.
            Attribution::Other if self.config.retry.attempts.is_some() => Charge::Spared,
            _ if is_isolated => Charge::Attempt,
            _ => Charge::Refundable,
        }
    }

    /// Returns true while this tenant's records wait for a circuit breaker, and use no attempts.
    pub(crate) fn awaits_breaker(&self, tenant: Option<TenantId>) -> bool {
        self.is_breaker_tripped() || self.is_tenant_tripped(tenant)
    }

    /// Returns the delay after a [`Charge::Pushback`], and the size of the halves if its batch is split.
    pub(crate) fn backoff(&self, call: &Call, after: Option<Duration>) -> (Duration, Option<u32>) {
        if !call.is_rejection() {
            return (after.unwrap_or_default(), None);
        }
        let history = self.suspects.history(call.lane);
        (
            history.backoff(&call.at, after),
            history.split_batch_size().map(|size| size.div_ceil(2)),
        )
    }

    /// Returns the counters that a failure keeps for [`Call::last_failure`].
    pub(crate) fn successes(&self) -> SuccessCounters {
        let circuit = self.circuit.as_ref();
        circuit.map(|its| its.successes).unwrap_or_default()
    }
}
