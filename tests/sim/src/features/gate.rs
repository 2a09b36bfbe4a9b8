//! A gate that holds marked records until a step releases them.

use std::collections::BTreeSet;

use keyway_core::{Admission, Gate, IsComplete, PartitionSlot};
use keyway_offsets::Offset;

use super::Event;
use super::log::Record;
use super::world::World;

#[derive(Debug, Default)]
pub(super) struct MarkGate {
    pub(super) held: BTreeSet<(PartitionSlot, Offset)>,
}

impl Gate<Record> for MarkGate {
    fn admit(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        record: &mut Record,
        _: IsComplete<'_>,
    ) -> Admission {
        if !record.has_causes {
            return Admission::Ready;
        }
        self.held.insert((slot, offset));
        Admission::Held
    }

    fn ended(&mut self, slot: PartitionSlot) {
        self.held.retain(|(held, _)| *held != slot);
    }
}

impl World {
    /// Releases a random record.
    pub(super) fn release(&mut self) {
        let held = &mut self.member.core.gate_mut().held;
        if let Some(&(slot, offset)) = held.iter().nth(self.rng.below(held.len())) {
            held.remove(&(slot, offset));
            self.member.core.release(slot, offset, self.now);
            self.coverage.hit(Event::Released);
        }
    }
}
