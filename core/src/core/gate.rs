//! Causal gating: releases the records that the [`Gate`] has unblocked.

mod rollback;

use keyway_offsets::Offset;

use super::Core;
use crate::base::{Gate, LaneIndex, Mutant, PartitionSlot, Timestamp, mutated};
use crate::parts::commits::staging::Staging;
use crate::state::partition::Partition;

/// Returns the gate's view of the trackers.
pub(super) fn completions<'a, P>(
    partitions: &'a [Partition<P>],
    staging: &'a Staging,
) -> impl Fn(PartitionSlot, Offset) -> bool + 'a {
    move |slot, offset| {
        if staging.rollbacks.is_doubted((slot, offset)) {
            return mutated(Mutant::RolledBackAncestorCounts);
        }
        partitions[slot.index()].tracker.is_complete(offset)
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns the gate.
    pub fn gate(&self) -> &G {
        &self.gate
    }

    /// Returns the causal gate, for updates from outside the core. Call [`Core::poll_gate`] afterwards to start the
    /// records that the updates unblock.
    pub fn gate_mut(&mut self) -> &mut G {
        &mut self.gate
    }

    /// Reports the partition's base offset, below which every record is complete, to the gate.
    pub(super) fn report_base_to_gate(&mut self, slot: PartitionSlot) {
        self.gate.settled(slot, self.base_for_gate(slot));
    }

    #[inline]
    fn base_for_gate(&self, slot: PartitionSlot) -> Offset {
        let base = self.partitions[slot.index()].tracker.base();
        let doubted = self.staging.rollbacks.first_doubted(slot);
        doubted.map_or(base, |doubted| doubted.min(base))
    }

    /// Registers a record that the gate holds in this lane. `timestamp` returns the record's timestamp.
    #[inline]
    pub(super) fn await_causes(
        &mut self,
        (slot, offset): (PartitionSlot, Offset),
        index: LaneIndex,
        timestamp: impl FnOnce(&Self) -> Option<i64>,
    ) {
        self.awaiting_causes.insert((slot, offset), index);
        if self.routes[self.partitions[slot.index()].route.index()].has_causal_merge() {
            let timestamp = timestamp(self);
            if let Some(held) = self.partitions[slot.index()].held_mut() {
                held.insert(offset, timestamp);
            }
        }
    }

    /// Releases the records that the gate has unblocked.
    pub fn poll_gate(&mut self, now: Timestamp) {
        if self.release_unblocked(now) {
            self.dispatch_all(now);
        }
    }

    /// Schedules a commit of what the gate has learnt from a fetch, and starts the records that this unblocks.
    #[inline]
    pub(super) fn poll_gate_after_fetch(&mut self, has_grown_rider: bool, now: Timestamp) {
        if self.gate.take_news() {
            // The gate's rider must be committed even if the fetched records take long to process.
            self.commits.mark_changed();
        }
        self.poll_gate(now);
        if has_grown_rider {
            self.dispatch_all(now);
        }
    }

    /// Like [`Self::poll_gate`], without a dispatch. Returns true if a record was released.
    pub(super) fn release_unblocked(&mut self, now: Timestamp) -> bool {
        let mut freed = self.measure_maps_beside_grown_riders(now);
        self.gate
            .recheck(&completions(&self.partitions, &self.staging));
        while let Some((slot, offset)) = self.gate.next_freed() {
            freed |= self.release_from_gate(slot, offset, now);
        }
        freed
    }

    /// Releases one record that waits for its causes.
    pub fn release(&mut self, slot: PartitionSlot, offset: Offset, now: Timestamp) {
        if self.release_from_gate(slot, offset, now) {
            let route = self.partitions[slot.index()].route;
            self.dispatch_ready(route, now);
        }
    }

    /// Unblocks a record that waits for its causes. Returns false if it was not blocked.
    fn release_from_gate(&mut self, slot: PartitionSlot, offset: Offset, now: Timestamp) -> bool {
        let Some(index) = self.awaiting_causes.remove(&(slot, offset)) else {
            return false;
        };
        if let Some(held) = self.partitions[slot.index()].held_mut() {
            held.release(offset);
        }
        if self.lanes.get_mut(index).release_from_gate(offset) {
            self.give_up_if_requested(index, now);
            self.queue_lane(index, now);
        } else {
            self.lane_queue().record_waiting(slot, offset, index);
        }
        true
    }
}
