//! Chooses the record of the next probe.
//!
//! The head of the queue is the worst choice: if bad records opened the breaker, more of them are there. So probes
//! alternate between the lane with the newest record and positions spread over all ready lanes of the route. Most
//! probes sample only lanes that have never failed. The others sample all lanes, so that a good lane which failed
//! during an outage is reached too.
//!
//! With sequential dispatch, the chosen lane passes only failed lanes. An earlier record that has never failed becomes
//! the probe instead.

use super::BreakerHandler;
use crate::ids::{LaneIndex, RouteId};
use crate::mutant::{Mutant, mutated};
use crate::scheduling::queue::QueuePosition;

/// The lanes from which a probe is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeCandidates {
    NeverFailed,
    All,
}

/// The number of probes chosen from each set of candidates.
#[derive(Debug, Default)]
pub(super) struct ProbeSampler {
    never_failed: u32,
    all: u32,
}

/// 2^32 divided by the golden ratio. Its multiples modulo 2^32 are evenly spread, however many are taken (a
/// low-discrepancy sequence).
const GOLDEN_RATIO_STEP: u32 = 0x9e37_79b9;

impl ProbeSampler {
    fn count(&mut self, candidates: ProbeCandidates) -> &mut u32 {
        match candidates {
            ProbeCandidates::NeverFailed => &mut self.never_failed,
            ProbeCandidates::All => &mut self.all,
        }
    }

    /// Returns the candidates for a scheduled probe when early probes are off: every third samples all lanes.
    pub(super) fn scheduled_candidates(&self) -> ProbeCandidates {
        match self.never_failed / 2 > self.all {
            true => ProbeCandidates::All,
            false => ProbeCandidates::NeverFailed,
        }
    }
}

impl<P> BreakerHandler<'_, P> {
    /// Moves a candidate to the head of the route's queue, where dispatch takes it next. Returns false if there is
    /// none.
    ///
    /// The cost is linear in the route's ready lanes.
    pub(super) fn promote_probe(&mut self, route: RouteId, candidates: ProbeCandidates) -> bool {
        let Some(circuit) = &mut self.routes[route.index()].circuit else {
            return false;
        };
        let count = *circuit.sampler.count(candidates);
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
        if let Some(circuit) = &mut state.circuit {
            *circuit.sampler.count(candidates) = count.wrapping_add(1);
        }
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
        let mut ready = ready
            .filter(|(_, lane)| candidates == ProbeCandidates::All || lane.failures.is_empty());
        let chosen = if count % 2 == 0 {
            ready.max_by_key(|(_, lane)| lane.last_arrival)
        } else {
            let fraction = u64::from((count / 2 + 1).wrapping_mul(GOLDEN_RATIO_STEP));
            let position = (ready.clone().count() as u64 * fraction) >> 32;
            ready.nth(position as usize)
        };
        chosen.map(|(found, _)| found)
    }
}
