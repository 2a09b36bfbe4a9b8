//! Slots: a partition has one while it is assigned or something of it is under way. Then another partition gets it.
//!
//! ```text
//!   add_partition --> assigned .. revoked --> (late reports, answers and writes) --> free_slots --> add_partition
//! ```
//!
//! A lane is named after its slot. If a partition came back under another slot while a record of it still ran, the
//! record could run beside itself. So a slot stays with its partition until nothing can come in for it. Whatever comes
//! all the same carries an epoch, and no epoch is used twice.

use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{PartitionSlot, RouteId};
use crate::lease::MAX_SLOTS;
use crate::mutant::{Mutant, mutated};
use crate::partition::{Partition, Phase};
use crate::watch::Tally;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns a slot for a partition whose records go to `route`, or `None` when all [`MAX_SLOTS`] are taken. The
    /// partition keeps it over all its assignments, until [`Core::free_slots`].
    pub fn add_partition(&mut self, route: RouteId) -> Option<PartitionSlot> {
        if let Some(slot) = self.free_slots.pop_first() {
            self.partitions[slot.index()] = Partition::vacant(route);
            return Some(slot);
        }
        if self.partitions.len() >= MAX_SLOTS {
            return None;
        }
        let slot = PartitionSlot(u32::try_from(self.partitions.len()).ok()?);
        self.partitions.push(Partition::vacant(route));
        self.watch.tallies.push(Tally::default());
        Some(slot)
    }

    /// Frees the slots of partitions that have left this member, and returns those that are free. The others have a
    /// record at a worker, outputs or a dead letter being written, or a commit without its answer: try them again later.
    ///
    /// Carry out all commands first. None is freed before, since a command may name its slot.
    pub fn free_slots(&mut self, left: &[PartitionSlot]) -> Vec<PartitionSlot> {
        if !self.commands.is_empty() {
            return Vec::new();
        }
        let mut is_busy = vec![false; self.partitions.len()];
        if !mutated(Mutant::SlotFreedEarly) {
            for lane in self.lanes.iter() {
                is_busy[lane.slot.index()] = true;
            }
        }
        let is_over = |slot: &PartitionSlot| {
            self.partitions[slot.index()].phase == Phase::Vacant
                && !is_busy[slot.index()]
                && !self.commits.is_planned(*slot)
        };
        let free: Vec<_> = left.iter().copied().filter(is_over).collect();
        for slot in &free {
            let partition = &self.partitions[slot.index()];
            if partition.in_route_queue {
                let queue = &mut self.routes[partition.route.index()].queue;
                queue.retain(|queued| queued != slot);
            }
            self.gate.slot_freed(*slot);
            self.free_slots.insert(*slot);
        }
        free
    }
}
