//! The start of an assignment, and the group consumer's records of deferred keys.

use keyway_offsets::{Offset, Progress};

use super::DeferralHandler;
use crate::base::{Arrival, Mutant, PartitionSlot, Task, TaskRef, mutated};
use crate::parts::deferred_keys::DeferralRule;
use crate::parts::deferred_keys::key::DeferredKey;

/// What became of an arriving record.
pub(crate) enum Intercepted<P> {
    /// No deferred key covers it.
    Ordinary(Arrival<P>),
    /// It has joined its key's lane.
    Loaded,
    /// It stays in the log.
    Unread,
}

impl<P> DeferralHandler<'_, P> {
    /// Sets up a new assignment, whose tracker was restored from the map of `progress`.
    /// `committed` is that progress before the deletion of records clipped it.
    pub(crate) fn restore(
        &mut self,
        slot: PartitionSlot,
        progress: &Progress,
        committed: &Progress,
    ) {
        let partition = &mut self.partitions[slot.index()];
        let (keys, map) = (&mut partition.deferred, progress.map());
        let route = self
            .deferral
            .routes
            .iter()
            .find(|keyed| keyed.route == partition.route);
        keys.selector = route
            .map_or(progress.selector(), |keyed| &keyed.selector)
            .clone();
        keys.needs_hashing = route.is_none();
        keys.rule = route.map_or(DeferralRule::Never, |keyed| keyed.rule);
        keys.restored = map.base().get()..map.highest().saturating_add(1);
        keys.watches_restored_map = keys.rule != DeferralRule::Never && !map.is_caught_up();
        for stored in progress.key_offsets() {
            debug_assert!(keys.selector == *progress.selector());
            let lane = self.deferral.names.hashed(slot, stored.hash);
            let mut key = DeferredKey::restored(lane, stored, map.base());
            if self.routes[partition.route.index()]
                .shedding
                .policy()
                .latest_wins
            {
                key.read_ahead_while_stuck();
            }
            keys.insert(key);
            keys.followed = keys.restored.clone();
            keys.reads.may_be_due = true;
            self.deferral.slots.insert(slot);
        }
        for stored in committed.key_offsets() {
            self.deferral.deleted_records +=
                match keys.get_mut(self.deferral.names.hashed(slot, stored.hash)) {
                    Some(key) if key.start() > stored.offset => key.mark_deletion(),
                    Some(_) => 0,
                    None => stored.remaining,
                };
        }
        self.deferral.wake();
    }

    /// Takes a record of the group consumer if a deferred key covers it, whatever the restored map says.
    #[inline]
    pub(crate) fn intercept(
        &mut self,
        slot: PartitionSlot,
        mut arrival: Arrival<P>,
    ) -> Intercepted<P> {
        let partition = &mut self.partitions[slot.index()];
        let (keys, offset) = (&mut partition.deferred, arrival.offset);
        if offset < partition.tracker.next() {
            return Intercepted::Ordinary(arrival);
        }
        let hash = keys
            .needs_hashing
            .then(|| (self.deferral.hash)(&keys.selector, &arrival.payload));
        let lane = hash
            .flatten()
            .map_or(arrival.lane, |hash| self.deferral.names.hashed(slot, hash));
        let is_restored = offset.get() < keys.restored.end;
        let is_restored_complete = is_restored && partition.tracker.is_complete(offset);
        let share = keys.share;
        let map_wins = is_restored_complete && mutated(Mutant::RestoredMapWins);
        let Some(key) = keys
            .get_mut(lane)
            .filter(|key| key.owns(offset) && !map_wins)
        else {
            if is_restored && keys.watches_restored_map {
                // Only a lane with a hole needs a floor, so there are no more entries than holes.
                match keys.floors.get_mut(&lane) {
                    Some(_) if mutated(Mutant::NoFloorFromRestoredMap) => {}
                    Some(floor) if is_restored_complete => *floor = offset.next(),
                    None if !is_restored_complete => drop(keys.floors.insert(lane, Offset::ZERO)),
                    _ => {}
                }
            }
            return Intercepted::Ordinary(arrival);
        };
        self.stats.counters.received += 1;
        partition.tracker.complete_below(offset.next());
        let is_next = key.unread().is_none() || mutated(Mutant::GroupConsumerOvertakesUnread);
        if is_next && key.capacity(share).accepts() {
            if is_restored {
                key.count_loaded(1);
            }
            partition.leader_epochs.observe(arrival.leader_epoch);
            arrival.lane = lane;
            self.load(slot, arrival);
            return Intercepted::Loaded;
        }
        key.leave_unread(offset, !is_restored);
        if !mutated(Mutant::UnreadEpochIgnored) {
            partition.leader_epochs.observe(arrival.leader_epoch);
        }
        Intercepted::Unread
    }

    /// Appends a deferred key's next record to its lane.
    #[inline]
    pub(super) fn load(&mut self, slot: PartitionSlot, arrival: Arrival<P>) {
        let Arrival {
            offset,
            lane,
            bytes,
            payload,
            ..
        } = arrival;
        let partition = &mut self.partitions[slot.index()];
        let Some(key) = partition.deferred.get_mut(lane) else {
            return;
        };
        key.push(offset, bytes);
        // Holes of the restored map that precede the key offset may still wait in the backlog.
        let may_overtake = partition
            .backlog
            .front()
            .is_some_and(|oldest| !key.owns(oldest.at.offset));
        self.buffers.receive(&mut partition.buffered, bytes);
        let timestamp = (self.stats.accessors().timestamp)(&payload);
        partition.timestamps.add_out_of_order(offset, timestamp);
        let epoch = partition.epoch;
        if may_overtake && !mutated(Mutant::DeferredKeyOvertakesBacklog) {
            self.queue().assign_backlog(slot);
        }
        let lane = self.lanes.get_or_insert(lane, slot);
        let at = TaskRef {
            offset,
            epoch,
            slot,
            lane,
            bytes,
            attempt: 1,
        };
        self.queue().add_to_lane(Task { at, payload });
    }

    /// Removes a record that is left in the log from the buffers. It keeps its used attempts.
    pub(super) fn unload(&mut self, at: &TaskRef) {
        let partition = &mut self.partitions[at.slot.index()];
        self.buffers
            .release_record(&mut partition.buffered, at.bytes);
        partition.attempts.unload(at.offset);
        partition
            .timestamps
            .remove(std::slice::from_ref(at), |_, _| {});
    }
}
