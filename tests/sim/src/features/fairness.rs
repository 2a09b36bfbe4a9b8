//! Bounded overtaking: a ready lane waits for a bounded number of other lanes' turns, and a part of a split batch for a bounded
//! number of batches. Tenants take turns.
//!
//! A turn is one lane's part of a dispatch. Probes and sequences have orders of their own, which the main simulation checks.

use std::collections::{BTreeMap, BTreeSet};

use keyway_core::{PartitionSlot, Task};
use keyway_offsets::Offset;

use super::Event;
use super::log::Record;
use super::world::{ROUTE, World};
use crate::driver::{Check, ensure};

type TurnsByTenant = BTreeMap<Option<Vec<u8>>, usize>;

/// After a record has failed alone, eight batches of new records go before the next part.
const BATCHES_PER_PART: usize = 9;

/// The number of lanes that may pass the ready queue in a row, however few workers there are.
const MIN_PASSING_LANES: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Fairness {
    turns: usize,
    /// The first record of each ready lane, with the turn by which it must have started.
    deadlines: BTreeMap<(PartitionSlot, Offset), usize>,
    batches: usize,
    /// The same for the lanes of split batches, in batches.
    split_deadlines: BTreeMap<(PartitionSlot, Offset), usize>,
    /// The first record of each lane that waited for its tenant's turn at the last check.
    awaiting_turn: BTreeSet<(PartitionSlot, Offset)>,
    /// For each tenant's first such record, the turns that each other tenant has had meanwhile.
    passed_by: BTreeMap<(PartitionSlot, Offset), TurnsByTenant>,
    /// True while the circuit breaker is not closed.
    pub(super) is_probing: bool,
}

impl Fairness {
    pub(super) fn count_turns(&mut self, tasks: &[Task<Record>]) {
        self.turns += BTreeSet::from_iter(tasks.iter().map(|task| task.at.lane)).len();
        self.batches += 1;
        for Task { at, payload } in tasks {
            self.passed_by.remove(&(at.slot, at.offset));
            if self.awaiting_turn.remove(&(at.slot, at.offset)) {
                for turns in self.passed_by.values_mut() {
                    *turns
                        .entry(payload.tenant().map(<[u8]>::to_vec))
                        .or_default() += 1;
                }
            }
            self.split_deadlines.remove(&(at.slot, at.offset));
            self.deadlines.remove(&(at.slot, at.offset));
        }
    }
}

impl World {
    /// Checks that no tenant gets a second turn while another one waits for its first.
    fn check_tenant_turns(&mut self) -> Check {
        let (by_tenant, fairness) = (
            self.member.core.records_by_tenant(ROUTE),
            &mut self.member.fairness,
        );
        let mut before = std::mem::take(&mut fairness.passed_by);
        fairness.awaiting_turn = by_tenant.iter().flatten().copied().collect();
        for first in by_tenant.iter().filter_map(|records| records.first()) {
            let turns = before.remove(first).unwrap_or_default();
            ensure(
                turns.values().all(|turns| *turns <= 1),
                "overtaking",
                || format!("the tenant of {first:?} is passed by {turns:?}"),
            )?;
            fairness.passed_by.insert(*first, turns);
        }
        Ok(())
    }

    pub(super) fn check_overtaking(&mut self) -> Check {
        self.check_tenant_turns()?;
        let (core, fairness) = (&self.member.core, &mut self.member.fairness);
        let before = std::mem::take(&mut fairness.deadlines);
        let split_before = std::mem::take(&mut fairness.split_deadlines);
        if fairness.is_probing || self.scenario.is_sequential {
            return Ok(());
        }
        // Partitions are served round-robin, and between two turns of the queue each worker may continue a lane.
        let mut round = self.scenario.partitions * (core.concurrency(ROUTE) as usize + 1);
        // With slow calls, as many lanes as can run at once may pass the queue before each turn.
        if self.scenario.has_slow_calls || self.scenario.hang_rate > 0 {
            let per_call = self.scenario.core.routes[0]
                .batch
                .map_or(1, |batch| batch.max_records);
            round += self.scenario.partitions
                * MIN_PASSING_LANES.max(core.concurrency(ROUTE) as usize * per_call);
        }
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
