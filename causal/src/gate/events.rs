//! Implements the core's [`Gate`] trait: record and partition events, and the riders that commits must carry.

use keyway_core::{Admission, Gate, IsComplete, Mutant, PartitionSlot, Restored, mutated};
use keyway_offsets::Offset;

use super::{CarriesCauses, CausalGate, CausalStop};
use crate::Shard;

impl<P: CarriesCauses> Gate<P> for CausalGate {
    fn admit(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &mut P,
        is_complete: IsComplete<'_>,
    ) -> Admission {
        let Some(channel) = self.channel(slot) else {
            debug_assert!(
                false,
                "`CausalGate::bind` must be called for a partition slot before it is assigned"
            );
            return Admission::Held;
        };
        self.on_arrival((slot, offset), channel, payload, is_complete)
    }

    fn would_hold(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &P,
        is_complete: IsComplete<'_>,
    ) -> bool {
        !self
            .unmet_again((slot, offset), payload, is_complete)
            .is_empty()
    }

    fn readmit(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        payload: &P,
        is_complete: IsComplete<'_>,
    ) -> Admission {
        let dependencies = self.unmet_again((slot, offset), payload, is_complete);
        if self.channels.hold_again((slot, offset), dependencies) {
            return Admission::Held;
        }
        Admission::Ready
    }

    fn read_below(&mut self, slot: PartitionSlot, next: Offset) {
        if let Some(channel) = self
            .channel(slot)
            .filter(|_| !mutated(Mutant::CompactedAncestorAwaited))
        {
            self.channels.record_read(channel, next);
        }
    }

    fn recheck(&mut self, is_complete: IsComplete<'_>) {
        self.channels.recheck(is_complete);
    }

    fn exact_waits(&self) -> usize {
        self.channels.waiting().exact_count()
    }

    fn learn(&mut self, slot: PartitionSlot, offset: Offset, payload: &P) {
        if mutated(Mutant::SkippedNotMerged) {
            return;
        }
        if let Some(channel) = self.channel(slot) {
            self.on_skipped((channel, offset), payload);
        }
    }

    fn begun(&mut self, slot: PartitionSlot, base: Offset, restored: &Restored) {
        let Some(channel) = self.channel(slot) else {
            return;
        };
        let shard = Shard::of(&restored.rider);
        if restored.committed.is_some() && shard.is_none() {
            self.losses.record_missing_shard(channel);
        }
        let was_lost = shard.as_ref().is_none_or(|shard| shard.is_lossy);
        let channels = &self.channels;
        let is_accepted = self.config.accept_lost_frontier;
        self.frontier
            .add_partition(slot, channel, base, shard, is_accepted, |topic| {
                channels.is_gated(topic)
            });
        self.frontier.set_base(slot, base);
        if let Some(committed) = restored.committed {
            if was_lost {
                self.frontier.restore_highest_complete(slot);
            }
            self.record_commit(channel, committed);
        }
        self.channels.set_owner(channel, Some(slot));
        self.channels.settle_below(channel, base);
        self.raise_floor();
    }

    fn ended(&mut self, slot: PartitionSlot) {
        self.channels.remove_partition(slot);
        let channels = &self.channels;
        self.frontier
            .release_partition(slot, |topic| channels.is_gated(topic));
        if let Some(channel) = self.channel(slot) {
            // Records that are complete here but not committed run again elsewhere.
            let committed = self.commits.get(channel);
            self.channels.set_owner(channel, None);
            self.channels
                .settle_below(channel, committed.unwrap_or(Offset::ZERO));
        }
    }

    fn slot_freed(&mut self, slot: PartitionSlot) {
        if let Some(channel) = self.slots.get_mut(slot.index()) {
            *channel = None;
        }
    }

    fn started(&mut self, slot: PartitionSlot, offset: Offset) {
        self.frontier.started(slot, offset);
        if mutated(Mutant::NoMergeOnReceipt)
            && let Some(causes) = self.unmerged_headers.remove(&(slot, offset))
        {
            for (channel, position) in causes.iter() {
                let is_gated = self.channels.is_gated(channel.topic());
                self.frontier.merge_offset(channel, position, is_gated);
            }
        }
        if let (true, Some(channel)) = (mutated(Mutant::GateOnStarted), self.channel(slot)) {
            self.channels.settle_below(channel, offset.next());
        }
    }

    fn completed(&mut self, slot: PartitionSlot, offset: Offset) {
        self.frontier.completed(slot, offset);
        if let Some(channel) = self.channel(slot) {
            self.channels.record_completed(channel, offset);
        }
        if let (true, Some(channel)) = (mutated(Mutant::GateByMembership), self.channel(slot)) {
            self.channels.settle_below(channel, offset.next());
        }
    }

    fn settled(&mut self, slot: PartitionSlot, base: Offset) {
        let by_mutant = mutated(Mutant::GateByMembership) || mutated(Mutant::GateOnStarted);
        if self.frontier.set_base(slot, base)
            && !by_mutant
            && let Some(channel) = self.frontier.channel(slot)
        {
            self.channels.settle_below(channel, base);
        }
    }

    fn committed(&mut self, slot: PartitionSlot, base: Offset) {
        if let Some(channel) = self.frontier.channel(slot) {
            self.record_commit(channel, base);
        }
    }

    fn next_freed(&mut self) -> Option<(PartitionSlot, Offset)> {
        self.channels.next_freed()
    }

    fn keeps_cut(&self) -> bool {
        true
    }

    fn rider(&mut self, slot: PartitionSlot) -> Option<Vec<u8>> {
        self.shrink_shard_if_full(slot);
        let is_lossy = self.losses.first().is_some() && !self.config.accept_lost_frontier;
        self.frontier.shard(slot, is_lossy)
    }

    fn riders_fit(&mut self, capacity: usize) -> bool {
        self.config.shard_budget = capacity;
        let oversized = |gate: &Self| {
            gate.frontier
                .largest_shard()
                .filter(|(_, bytes)| *bytes > capacity)
        };
        let Some((channel, _)) = oversized(self) else {
            return true;
        };
        // Only sends need the offsets of other topics, so a group that sends nothing continues without them.
        self.frontier.drop_shard_entries();
        self.losses.record_overflow(channel);
        match oversized(self) {
            None => true,
            Some((channel, bytes)) => {
                self.request_stop(CausalStop::ShardTooLarge {
                    topic: self.shown_topic(channel.topic()),
                    channel,
                    bytes,
                    budget: capacity,
                });
                false
            }
        }
    }

    fn rider_chars(&self, slot: PartitionSlot) -> usize {
        let bytes = self.frontier.shard_bytes(slot);
        bytes.map_or(0, keyway_rider::rider_chars)
    }

    fn next_grown_rider(&mut self) -> Option<PartitionSlot> {
        self.frontier.next_grown()
    }

    fn owes_rider(&self, slot: PartitionSlot) -> bool {
        self.frontier.is_dirty(slot)
    }

    fn take_news(&mut self) -> bool {
        self.frontier.take_has_changes()
    }

    fn rider_answered(&mut self, slot: PartitionSlot, is_stored: bool) {
        self.frontier.on_commit_response(slot, is_stored);
    }
}
