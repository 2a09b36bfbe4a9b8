//! When the circuit breaker probes or a canary is due, and among which lanes. The picker chooses the record.

use keyway_offsets::Offset;

use super::circuit::EARLY_PROBE_INTERVAL;
use super::onsets::Onsets;
use super::{ProbeCandidates, Resilience};
use crate::base::{CircuitState, LaneId, PartitionSlot, Timestamp};

/// The request for a probe's record. Whoever gets it lets one of the candidates start next, or returns `None` if there is none.
pub(crate) struct ProbeQuery<'a> {
    pub(crate) candidates: ProbeCandidates,
    /// How many probes were chosen from these candidates before.
    pub(crate) count: u32,
    /// True to sample one partition after the other. The newest record of all may be in one that has only bad records.
    pub(crate) is_by_partition: bool,
    onsets: &'a Onsets,
}

impl ProbeQuery<'_> {
    /// Returns in the onsets of how many outages a record was. Each makes it a worse probe.
    pub(crate) fn strikes(&self, slot: PartitionSlot, offset: Offset) -> u8 {
        self.onsets.strikes((slot, offset))
    }
}

impl Resilience {
    pub(crate) fn is_probe_due(&self, now: Timestamp) -> bool {
        self.circuit
            .as_ref()
            .is_some_and(|circuit| circuit.next() <= now)
    }

    /// Half-opens the breaker if a probe is due. Returns its new state if that is an early probe.
    #[inline]
    pub(crate) fn begin_due_probes(
        &mut self,
        mut promote: impl FnMut(&ProbeQuery<'_>) -> Option<LaneId>,
        now: Timestamp,
    ) -> Option<CircuitState> {
        let circuit = self
            .circuit
            .as_mut()
            .filter(|circuit| circuit.next() <= now)?;
        if circuit.next_scheduled_probe() <= now {
            circuit.begin_scheduled_probes(now);
            return None;
        }
        // With few keys, all have failed when the breaker opens, and a short restart would stop the route until the scheduled
        // probe. In a long outage, retries would only add calls.
        let may_be_retry = circuit.has_just_opened();
        let has_record = self.choose_among(ProbeCandidates::NeverFailed, &mut promote)
            || (may_be_retry && self.choose_among(ProbeCandidates::WithoutStrikes, &mut promote));
        let circuit = self.circuit.as_mut()?;
        if has_record {
            circuit.begin_early_probe(now);
        } else {
            circuit.schedule_early_probe(EARLY_PROBE_INTERVAL, now);
        }
        has_record.then(|| circuit.state())
    }

    /// Has the record of the next probe chosen, if one may begin.
    #[inline]
    pub(crate) fn choose_probe(
        &mut self,
        mut promote: impl FnMut(&ProbeQuery<'_>) -> Option<LaneId>,
    ) {
        let candidates = self
            .circuit
            .as_ref()
            .and_then(|circuit| circuit.probe_candidates());
        if candidates.is_some_and(|candidates| !self.choose_among(candidates, &mut promote)) {
            self.choose_among(ProbeCandidates::All, &mut promote);
        }
    }

    fn choose_among(
        &mut self,
        candidates: ProbeCandidates,
        promote: &mut dyn FnMut(&ProbeQuery<'_>) -> Option<LaneId>,
    ) -> bool {
        let Some(circuit) = &mut self.circuit else {
            return false;
        };
        let is_chosen = promote(&ProbeQuery {
            candidates,
            count: circuit.sampler.count(candidates),
            is_by_partition: false,
            onsets: &self.onsets,
        })
        .is_some();
        if is_chosen {
            circuit.record_chosen_probe(candidates);
        }
        is_chosen
    }

    /// Returns true if a record far from those that time out should start next. Tenants are compared with each other instead.
    #[inline]
    pub(crate) fn is_canary_due(&self, now: Timestamp) -> bool {
        self.limit.by_timeouts.is_canary_due(now)
            && self.separates_degraded()
            && self.tenants.is_none()
    }

    pub(crate) fn choose_canary(
        &mut self,
        promote: impl FnOnce(&ProbeQuery<'_>) -> Option<LaneId>,
        now: Timestamp,
    ) {
        let sample = |count| {
            promote(&ProbeQuery {
                candidates: ProbeCandidates::NeverFailed,
                count,
                is_by_partition: true,
                onsets: &self.onsets,
            })
        };
        self.limit.by_timeouts.canary.choose(sample, now);
    }

    /// Allows an early probe for each key that was deferred, since each uncovers records that may be healthy.
    pub(crate) fn on_keys_deferred(&mut self, keys: usize, now: Timestamp) {
        if let Some(circuit) = self.circuit.as_mut().filter(|circuit| !circuit.is_closed()) {
            circuit.record_deferred(keys, now);
        }
    }

    /// Makes the next probe of each open breaker due now, and returns their number. A route on which every call is rejected
    /// counts as one.
    pub(crate) fn expedite_probes(&mut self, now: Timestamp) -> usize {
        let mut is_open = self
            .circuit
            .as_mut()
            .is_some_and(|circuit| circuit.expedite_probe(now));
        if !is_open && self.is_fully_rejected() {
            self.limit.end_pause(now);
            is_open = true;
        }
        let of_tenants = self
            .tenants
            .as_mut()
            .map_or(0, |tenants| tenants.expedite_probes(now));
        if is_open { of_tenants + 1 } else { of_tenants }
    }
}
