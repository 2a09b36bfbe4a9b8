//! Bounded overtaking: a ready lane waits for a bounded number of other lanes' turns.
//!
//! A turn is one lane's part of a dispatch. Probes and sequences have orders of their own, which the main simulation checks.

use std::collections::{BTreeMap, BTreeSet};

use keyway_core::{PartitionSlot, Task};
use keyway_offsets::Offset;

use super::Event;
use super::log::Record;
use super::world::{ROUTE, World};
use crate::driver::{Check, ensure};

#[derive(Debug, Default)]
pub(super) struct Fairness {
    turns: usize,
    /// The first record of each ready lane, with the turn by which it must have started.
    deadlines: BTreeMap<(PartitionSlot, Offset), usize>,
    /// True while the circuit breaker is not closed.
    pub(super) is_probing: bool,
}

impl Fairness {
    pub(super) fn count_turns(&mut self, tasks: &[Task<Record>]) {
        self.turns += BTreeSet::from_iter(tasks.iter().map(|task| task.at.lane)).len();
        for Task { at, .. } in tasks {
            self.deadlines.remove(&(at.slot, at.offset));
        }
    }
}

impl World {
    pub(super) fn check_overtaking(&mut self) -> Check {
        let (core, fairness) = (&self.member.core, &mut self.member.fairness);
        let before = std::mem::take(&mut fairness.deadlines);
        if fairness.is_probing || self.scenario.is_sequential {
            return Ok(());
        }
        // Partitions are served round-robin, and between two turns of the queue each worker may continue a lane.
        let mut round = self.scenario.partitions * (core.concurrency(ROUTE) as usize + 1);
        // A suspect and two first retries may go before each turn.
        if self.scenario.overload.is_some() || self.scenario.hang_rate > 0 {
            round *= 4;
        }
        // A tenant's new lane may take every second turn.
        if self.scenario.tenants > 0 {
            round *= 2;
        }
        for slot in self.scenario.slots() {
            for (position, offset) in core.ready_offsets(slot).enumerate() {
                let due = fairness.turns + (position + 2) * round;
                let deadline = before.get(&(slot, offset)).copied().unwrap_or(due);
                self.coverage
                    .hit_many(Event::Overtaken, u64::from(deadline < due));
                ensure(fairness.turns <= deadline, "overtaking", || {
                    format!("the ready lane at {offset:?} of {slot:?} is overtaken")
                })?;
                fairness.deadlines.insert((slot, offset), deadline);
            }
        }
        Ok(())
    }
}
