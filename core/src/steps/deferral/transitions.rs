//! How keys are deferred and rejoin. These steps are safe at any time: each does nothing unless its conditions hold.

use keyway_offsets::{Offset, Tracker};
use keyway_rider::MapFormat;

use super::DeferralHandler;
use crate::base::{LaneId, LaneIndex, Mutant, PartitionSlot, mutated};
use crate::parts::deferred_keys::DeferralRule;
use crate::parts::deferred_keys::key::DeferredKey;
use crate::parts::deferred_keys::max_keys;
use crate::state::partition::Phase;

impl<P> DeferralHandler<'_, P> {
    /// Returns how many keys of a partition may be deferred.
    pub(super) fn max_keys(&self) -> usize {
        max_keys(self.commits, self.buffers.limits().partition_records)
    }

    /// Returns true if the partition's records may leave the tracker. Inside the restored map they may not: a complete
    /// record of their key might still arrive.
    pub(super) fn may_defer_in(&self, slot: PartitionSlot) -> bool {
        let partition = &self.partitions[slot.index()];
        let has_floors =
            partition.has_passed_restored_map() || mutated(Mutant::DeferInsideRestoredMap);
        let is_permitted = matches!(
            partition.deferred.rule,
            DeferralRule::IfBlocked | DeferralRule::IfUseful
        );
        partition.phase == Phase::Assigned && is_permitted && has_floors
    }

    /// Returns the waiting records of a lane that a key offset may cover, and none does yet.
    fn deferrable(&self, index: LaneIndex) -> impl DoubleEndedIterator<Item = (Offset, u32)> {
        let lane = self.lanes.get(index);
        let keys = &self.partitions[lane.slot.index()].deferred;
        let floor = keys.floors.get(&lane.id).copied().unwrap_or(Offset::ZERO);
        let start = keys.get(lane.id).map_or(Offset::MAX, DeferredKey::start);
        let position = |bound| {
            lane.waiting
                .partition_point(|waiting| waiting.task.at.offset < bound)
        };
        let waiting = lane
            .waiting
            .range(position(floor.min(start))..position(start));
        waiting.map(|waiting| (waiting.task.at.offset, waiting.task.at.bytes))
    }

    /// Returns a new key for a lane that is not deferred yet, but could be. A null key can't.
    pub(super) fn key_for(&self, index: LaneIndex) -> Option<DeferredKey> {
        let lane = self.lanes.get(index);
        let keys = &self.partitions[lane.slot.index()].deferred;
        if keys.contains(lane.id) || self.deferrable(index).next().is_none() {
            return None;
        }
        let hash = (self.deferral.hash)(&keys.selector, &lane.waiting.front()?.task.payload)?;
        Some(DeferredKey::new(lane.id, hash, Offset::MAX))
    }

    /// Defers the keys of these lanes, all or none. Returns false if a commit might then not fit into the metadata.
    ///
    /// Records in flight stay in the tracker, since the core knows only their number.
    pub(crate) fn defer(&mut self, slot: PartitionSlot, lanes: &[LaneIndex]) -> bool {
        let new_key = |index: &LaneIndex| Some((*index, self.key_for(*index)?));
        let new_keys: Vec<_> = lanes.iter().filter_map(new_key).collect();
        let partition = &self.partitions[slot.index()];
        let count = partition.deferred.len() + new_keys.len();
        let is_too_many = count > self.max_keys() && !mutated(Mutant::NoLimitOfKeys);
        if new_keys.is_empty() || is_too_many || !self.may_defer_in(slot) {
            return false;
        }
        let mut tracker = partition.tracker.clone();
        for (index, _) in &new_keys {
            tracker.exclude(self.deferrable(*index).map(|(offset, _)| offset));
        }
        if !self.still_fits(slot, &tracker, count) {
            return false;
        }
        let ids: Vec<_> = new_keys.iter().map(|(_, key)| key.lane).collect();
        self.queue().assign_backlog_of(slot, &ids);
        for (index, key) in new_keys {
            self.partitions[slot.index()].deferred.insert(key);
            self.take_over_waiting(index);
        }
        self.deferral.slots.insert(slot);
        self.deferral.wake();
        true
    }

    /// Returns true if `tracker` and `keys` key offsets fit into the metadata whichever started records complete, or at
    /// least need no more than the partition does now.
    fn still_fits(&self, slot: PartitionSlot, tracker: &Tracker, keys: usize) -> bool {
        let partition = &self.partitions[slot.index()];
        let bytes = |tracker, keys| {
            partition
                .map
                .worst_case_bytes(tracker)
                .saturating_add(partition.deferred.reserved_bytes_for(keys))
        };
        let cap_chars = MapFormat::Compact.limits(self.commits.limits()).cap_chars;
        let needed = bytes(tracker, keys);
        needed <= MapFormat::Compact.alphabet().bytes_within(cap_chars)
            || needed <= bytes(&partition.tracker, partition.deferred.len())
    }

    /// Moves the waiting records below a deferred key's start from the tracker to the key.
    pub(super) fn take_over_waiting(&mut self, index: LaneIndex) {
        let records: Vec<_> = self.deferrable(index).collect();
        let lane = self.lanes.get(index);
        let partition = &mut self.partitions[lane.slot.index()];
        if !records.is_empty()
            && let Some(key) = partition.deferred.get_mut(lane.id)
        {
            key.extend_down(records.iter().rev().copied());
            partition
                .tracker
                .exclude(records.iter().map(|(offset, _)| *offset));
            partition.deferred.version += 1;
        }
    }

    /// Leaves a deferred key's last records in the log, until it is within its limit. The lane's first waiting record
    /// stays, and so does any that has been attempted.
    pub(super) fn evict(&mut self, index: LaneIndex) {
        let lane = self.lanes.get_mut(index);
        let keys = &mut self.partitions[lane.slot.index()].deferred;
        let share = keys.share;
        let Some(key) = keys.get_mut(lane.id) else {
            return;
        };
        let (limit, mut load) = (key.limit(share), key.load());
        let last_failure = lane.failures.last().map(|failure| failure.offset);
        let mut kept = lane.waiting.len();
        for at in lane
            .waiting
            .iter()
            .skip(1)
            .rev()
            .map(|waiting| &waiting.task.at)
        {
            load.take(at.bytes);
            let was_attempted = at.attempt > 1 || Some(at.offset) <= last_failure;
            if limit.minus(load).accepts() || was_attempted || !key.owns(at.offset) {
                break;
            }
            kept -= 1;
        }
        if kept == lane.waiting.len() {
            return;
        }
        key.truncate_after(lane.waiting[kept - 1].task.at.offset);
        let evicted = lane.waiting.split_off(kept);
        lane.waiting.shrink_to(2 * kept);
        for waiting in evicted {
            self.unload(&waiting.task.at);
        }
    }

    /// Returns a key's records to the tracker, and ends its key offset. Does nothing unless all are in memory, and are
    /// so close to the others that the map fits whatever its holes.
    pub(crate) fn rejoin(&mut self, slot: PartitionSlot, lane: LaneId) {
        let partition = &self.partitions[slot.index()];
        let Some(key) = partition.deferred.get(lane) else {
            return;
        };
        let is_read = (key.unread().is_none() && key.discarded_in_flight == 0)
            || mutated(Mutant::RejoinWithUnread);
        let is_past =
            partition.has_passed_restored_map() || mutated(Mutant::RejoinInsideRestoredMap);
        let fits = key.first_in_memory().is_none_or(|first| {
            let last = key.unfinished().next_back().unwrap_or(first);
            // The tracker can't reopen offsets below its start.
            let is_tracked = first.get() >= partition.deferred.restored.start;
            is_tracked
                && (partition.always_fits_with(first, last)
                    || mutated(Mutant::RejoinWithoutMapRoom))
        });
        if !is_read || !is_past || !fits || !key.pending_updates.is_empty() {
            return;
        }
        let unfinished: Vec<_> = key.unfinished().collect();
        let partition = &mut self.partitions[slot.index()];
        if !mutated(Mutant::RejoinWithoutReopen) {
            partition.tracker.reopen(unfinished);
        }
        partition.deferred.remove(lane);
    }
}
