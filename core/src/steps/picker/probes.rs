//! Chooses the record of the next probe.
//!
//! The head of the queue is the worst choice: if bad records opened the breaker, more of them are there. So probes
//! alternate between the lane with the newest record and positions spread over all ready lanes of the route. Most
//! probes sample only lanes that have never failed. The others sample all lanes, so that a good lane which failed
//! during an outage is reached too. A record that was in flight when an outage began may have caused it, and is the last
//! choice.
//!
//! With sequential dispatch, the chosen lane passes only failed lanes. An earlier record that has never failed becomes
//! the probe instead.

use super::Picker;
use crate::base::{CircuitState, LaneIndex, Mutant, RouteId, Timestamp, mutated};
use crate::resilience::ProbeCandidates;
use crate::state::lanes::Lane;
use crate::state::route::queue::QueuePosition;

/// 2^32 divided by the golden ratio. Its multiples modulo 2^32 are evenly spread, however many are taken (a
/// low-discrepancy sequence).
const GOLDEN_RATIO_STEP: u32 = 0x9e37_79b9;

impl<P> Picker<'_, P> {
    /// Half-opens the route's breaker if a probe is due. Returns its new state if that is an early probe.
    pub(crate) fn probe_if_due(&mut self, route: RouteId, now: Timestamp) -> Option<CircuitState> {
        if !self.routes[route.index()].resilience.begin_due_probes(now) {
            return None;
        }
        let has_record = self.promote_probe(route, ProbeCandidates::NeverFailed)
            || (self.routes[route.index()]
                .resilience
                .probes_failed_lanes_early()
                && self.promote_probe(route, ProbeCandidates::WithoutStrikes));
        let resilience = &mut self.routes[route.index()].resilience;
        resilience.begin_early_probe(has_record, now)
    }

    /// Chooses the record of the route's next probe, if one may begin.
    #[inline]
    pub(crate) fn choose_probe(&mut self, route: RouteId) {
        let Some(candidates) = self.routes[route.index()].resilience.probe_candidates() else {
            return;
        };
        if !self.promote_probe(route, candidates) {
            self.promote_probe(route, ProbeCandidates::All);
        }
    }

    /// Moves a candidate to the head of the route's queue, where dispatch takes it next. Returns false if there is
    /// none.
    ///
    /// The cost is linear in the route's ready lanes.
    fn promote_probe(&mut self, route: RouteId, candidates: ProbeCandidates) -> bool {
        let count = self.routes[route.index()]
            .resilience
            .probe_count(candidates);
        let Some((position, lane)) = self.sample(route, candidates, count) else {
            return false;
        };
        let state = &mut self.routes[route.index()];
        match &mut state.sequencing {
            Some(sequencing) if !mutated(Mutant::ProbeOvertakesSequence) => {
                sequencing.probe = Some(lane);
            }
            _ => state.queue.promote(self.partitions, position),
        }
        state.resilience.on_probe_chosen(candidates);
        true
    }

    /// Returns the lane to use for probe number `count`, and its queue position.
    fn sample(
        &self,
        route: RouteId,
        candidates: ProbeCandidates,
        count: u32,
    ) -> Option<(QueuePosition, LaneIndex)> {
        let queue = &self.routes[route.index()].queue;
        let ready = queue.ready_lanes(self.partitions, |partition| !partition.paused_by_user);
        let ready = ready.map(|(position, index)| ((position, index), self.lanes.get(index)));
        let ready = ready.filter(|(_, lane)| {
            candidates != ProbeCandidates::NeverFailed || lane.failures.is_empty()
        });
        let resilience = &self.routes[route.index()].resilience;
        let strikes = |lane: &Lane<P>| lane.front().map(|at| resilience.strikes(lane.slot, at));
        let fewest = ready.clone().map(|(_, lane)| strikes(lane)).min()?;
        if candidates == ProbeCandidates::WithoutStrikes && fewest > Some(0) {
            return None;
        }
        let mut ready = ready.filter(|(_, lane)| strikes(lane) == fewest);
        // The newest is the same each time, and may be the one that crashes the dependency.
        let prefers_newest = fewest <= Some(0);
        let chosen = if prefers_newest && count % 2 == 0 {
            ready.max_by_key(|(_, lane)| lane.last_arrival)
        } else {
            let round = if prefers_newest { count / 2 } else { count };
            let fraction = u64::from(round.wrapping_add(1).wrapping_mul(GOLDEN_RATIO_STEP));
            let position = (ready.clone().count() as u64 * fraction) >> 32;
            ready.nth(position as usize)
        };
        chosen.map(|(found, _)| found)
    }
}
