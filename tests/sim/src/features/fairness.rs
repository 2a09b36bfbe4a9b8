//! Bounded overtaking: a ready lane waits for a bounded number of other lanes' turns, and a part of a split batch for a bounded
//! number of batches.
//!
//! A turn is one lane's part of a dispatch. Probes and sequences have orders of their own, which the main simulation checks.

use std::collections::{BTreeMap, BTreeSet};

use keyway_core::{PartitionSlot, Task};
use keyway_offsets::Offset;

use super::Event;
use super::log::Record;
use super::world::{ROUTE, World};
use crate::driver::{Check, ensure};

/// After a record has failed alone, eight batches of new records go before the next part.
const BATCHES_PER_PART: usize = 9;

#[derive(Debug, Default)]
pub(super) struct Fairness {
    turns: usize,
    /// The first record of each ready lane, with the turn by which it must have started.
    deadlines: BTreeMap<(PartitionSlot, Offset), usize>,
    batches: usize,
    /// The same for the lanes of split batches, in batches.
    split_deadlines: BTreeMap<(PartitionSlot, Offset), usize>,
    /// True while the circuit breaker is not closed.
    pub(super) is_probing: bool,
}

impl Fairness {
    pub(super) fn count_turns(&mut self, tasks: &[Task<Record>]) {
        self.turns += BTreeSet::from_iter(tasks.iter().map(|task| task.at.lane)).len();
        self.batches += 1;
        for Task { at, .. } in tasks {
            self.split_deadlines.remove(&(at.slot, at.offset));
            self.deadlines.remove(&(at.slot, at.offset));
        }
    }
}

impl World {
    pub(super) fn check_overtaking(&mut self) -> Check {
        let (core, fairness) = (&self.member.core, &mut self.member.fairness);
        let before = std::mem::take(&mut fairness.deadlines);
        let split_before = std::mem::take(&mut fairness.split_deadlines);
        if fairness.is_probing || self.scenario.is_sequential {
            return Ok(());
        }
        // Partitions are served round-robin, and between two turns of the queue each worker may continue a lane.
        let mut round = self.scenario.partitions * (core.concurrency(ROUTE) as usize + 1);
        // A suspect and two first retries may go before each turn.
        let has_suspects = self.scenario.overload.is_some() || self.scenario.hang_rate > 0;
        let suspects = if has_suspects { 4 } else { 1 };
        round *= suspects;
        // A part of a split batch may go before each batch of new records.
        if let Some(batch) = self.scenario.core.routes[0]
            .batch
            .filter(|_| self.scenario.fails_batches)
        {
            round *= batch.max_records;
        }
        for (position, record) in core.split_records(ROUTE).enumerate() {
            let due = fairness.batches + (position + 2) * BATCHES_PER_PART * suspects;
            let deadline = split_before.get(&record).copied().unwrap_or(due);
            self.coverage
                .hit_many(Event::PartWaited, u64::from(deadline < due));
            ensure(fairness.batches <= deadline, "overtaking", || {
                format!("the split batch of {record:?} is overtaken")
            })?;
            fairness.split_deadlines.insert(record, deadline);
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
