//! When the circuit breaker probes, and among which lanes. The picker chooses the record.

use keyway_offsets::Offset;

use super::circuit::{Circuit, EARLY_PROBE_INTERVAL};
use super::{ProbeCandidates, Resilience};
use crate::base::{CircuitState, Mutant, PartitionSlot, Timestamp, mutated};

impl Resilience {
    /// Half-opens the breaker if a scheduled probe is due. Returns true if an early probe is due instead.
    #[inline]
    pub(crate) fn begin_due_probes(&mut self, now: Timestamp) -> bool {
        let Some(circuit) = self.circuit.as_mut().filter(|its| its.next() <= now) else {
            return false;
        };
        let is_scheduled = circuit.next_scheduled_probe() <= now;
        if is_scheduled {
            circuit.begin_scheduled_probes(now);
        }
        !is_scheduled
    }

    /// Returns true if an early probe may be a retry. With few keys, all have failed when the breaker opens, and a short
    /// restart would stop the route until the scheduled probe. In a long outage, retries would only add calls.
    pub(crate) fn probes_failed_lanes_early(&self) -> bool {
        self.circuit.as_ref().is_some_and(Circuit::has_just_opened)
            && !mutated(Mutant::NoEarlyRetry)
    }

    /// Half-opens the breaker for an early probe, and returns its new state. Without a record the probe is postponed.
    pub(crate) fn begin_early_probe(
        &mut self,
        has_record: bool,
        now: Timestamp,
    ) -> Option<CircuitState> {
        let circuit = self.circuit.as_mut()?;
        match has_record {
            true => circuit.begin_early_probe(now),
            false => circuit.schedule_early_probe(EARLY_PROBE_INTERVAL, now),
        }
        has_record.then(|| circuit.state())
    }

    /// Returns which lanes the next probe is chosen from; `None` if no probe may begin, or its record is already chosen.
    #[inline]
    pub(crate) fn probe_candidates(&self) -> Option<ProbeCandidates> {
        self.circuit.as_ref()?.probe_candidates()
    }

    /// Returns how many probes were chosen from these candidates.
    pub(crate) fn probe_count(&self, candidates: ProbeCandidates) -> u32 {
        let circuit = self.circuit.as_ref();
        circuit.map_or(0, |its| its.sampler.count(candidates))
    }

    /// Records that the next probe was chosen from these candidates.
    pub(crate) fn on_probe_chosen(&mut self, candidates: ProbeCandidates) {
        if let Some(circuit) = &mut self.circuit {
            circuit.record_chosen_probe(candidates);
        }
    }

    /// Returns in the onsets of how many outages a record was. Each makes it a worse probe.
    pub(crate) fn strikes(&self, slot: PartitionSlot, offset: Offset) -> u8 {
        let onsets = self.onsets.as_ref();
        onsets.map_or(0, |its| its.strikes((slot, offset)))
    }

    /// Allows an early probe for each key that was deferred, since each uncovers records that may be healthy.
    pub(crate) fn on_keys_deferred(&mut self, keys: usize, now: Timestamp) {
        if let Some(circuit) = self.circuit.as_mut().filter(|its| !its.is_closed()) {
            circuit.record_deferred(keys, now);
        }
    }

    /// Makes the route's next probe due now. Returns false if its breaker is closed.
    pub(crate) fn expedite_probe(&mut self, now: Timestamp) -> bool {
        let circuit = self.circuit.as_mut();
        circuit.is_some_and(|circuit| circuit.expedite_probe(now))
    }

    /// Lets a call start at once if [every call is rejected](Self::is_fully_rejected). Returns false otherwise.
    pub(crate) fn expedite_rejected_call(&mut self, now: Timestamp) -> bool {
        if self.is_fully_rejected() {
            self.limit.end_pause(now);
        }
        self.is_fully_rejected()
    }

    /// Makes each tenant's next probe due now. Returns the number of their open breakers.
    pub(crate) fn expedite_tenant_probes(&mut self, now: Timestamp) -> usize {
        let tenants = self.tenants.as_mut();
        tenants.map_or(0, |tenants| tenants.expedite_probes(now))
    }
}
