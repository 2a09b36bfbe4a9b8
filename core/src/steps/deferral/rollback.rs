//! Keeps a deferred key's finished records a prefix when a transaction is rolled back.
//!
//! ```text
//!   before   5 rejected   6 staged   7 skipped   8 in flight   9 waiting   10.. unread
//!   after    5 waiting    6.. unread
//! ```
//!
//! An ordinary lane keeps the skip of 7, as a complete offset in the map. A key offset can't express it, and its payload
//! is gone. So everything behind the record that runs again is discarded, and read again later. So is a skip behind a failure
//! in the same batch.

use std::collections::BTreeMap;

use keyway_offsets::Offset;

use super::DeferralHandler;
use crate::base::{Carried, LaneId, LaneIndex, Mutant, PartitionSlot, Staged, TaskRef, mutated};

/// The records that a rollback has discarded.
pub(crate) struct Discarded<P> {
    /// The staged ones. They have left the buffers, but the staging totals still count them.
    pub(crate) staged: Vec<Staged<P>>,
    /// How many of them all count toward the start limit. Even one that will return as a retry is refunded, since
    /// it may wait behind a record that the limit blocks.
    pub(crate) starts: u64,
}

impl<P> DeferralHandler<'_, P> {
    /// Prepares the rollback of the staged records `back`, which are sorted by offset. Removes from them, and from the
    /// partition, a deferred key's records behind its first one. For other lanes, raises the floor.
    pub(crate) fn prepare_rollback(
        &mut self,
        slot: PartitionSlot,
        back: &mut Vec<Staged<P>>,
    ) -> Discarded<P> {
        let mut firsts = BTreeMap::new();
        for staged in &*back {
            firsts.entry(staged.lane).or_insert(staged.at);
        }
        let is_behind = |staged: &Staged<P>| {
            firsts
                .get(&staged.lane)
                .is_some_and(|first| staged.at.offset > first.offset)
        };
        let partition = &mut self.partitions[slot.index()];
        let is_discarded = |staged: &Staged<P>| {
            let stays = matches!(staged.carried, Carried::Nothing)
                && mutated(Mutant::SkipStaysBehindRejection);
            is_behind(staged) && partition.deferred.owns(staged.lane, staged.at.offset) && !stays
        };
        let (mut staged, kept): (Vec<_>, _) = back.drain(..).partition(is_discarded);
        *back = kept;
        staged.extend(partition.staged_records.take_where(is_discarded));
        for stays in partition
            .staged_records
            .iter()
            .filter(|staged| is_behind(staged))
        {
            if !mutated(Mutant::StagedNotInFloor) {
                partition.deferred.raise_floor(stays.lane, stays.at.offset);
            }
        }
        staged.iter().for_each(|staged| self.unload(&staged.at));
        let mut starts = staged.len() as u64;
        for (lane, first) in firsts {
            if self.partitions[slot.index()].deferred.contains(lane) {
                starts += self.discard_behind(lane, &first);
            }
        }
        Discarded { staged, starts }
    }

    /// Makes a deferred key's records behind `first` unread. Returns how many of its waiting ones had started.
    fn discard_behind(&mut self, id: LaneId, first: &TaskRef) -> u64 {
        let index = self.lanes.get_or_insert(id, first.slot);
        self.queue().unqueue(index);
        let dropped = self.take_queued_behind(index, first.offset);
        dropped.iter().for_each(|at| self.unload(at));
        let keys = &mut self.partitions[first.slot.index()].deferred;
        if let Some(key) = keys.get_mut(id) {
            key.discarded_in_flight += key.truncate_after(first.offset) - dropped.len();
            if key.owns(first.offset) {
                key.reopen(first.offset, first.bytes);
            }
            // Records behind one that is rejected again would be read and run in vain.
            key.mark_stuck();
            keys.version += 1;
        }
        dropped.iter().filter(|at| at.attempt > 1).count() as u64
    }

    /// Makes a returning record unread, with all later ones of its key. Returns how many starts to refund.
    pub(crate) fn discard_from(&mut self, at: &TaskRef) -> u64 {
        let dropped = self.take_queued_behind(at.lane, at.offset);
        dropped.iter().for_each(|at| self.unload(at));
        let keys = &mut self.partitions[at.slot.index()].deferred;
        let key = keys.get_mut(self.lanes.get(at.lane).id);
        if let Some((key, before)) = key.zip(Offset::new(at.offset.get() - 1)) {
            key.discarded_in_flight += key.truncate_after(before) - dropped.len();
            keys.version += 1;
        }
        self.drop_if_discarded(at);
        1 + dropped.iter().filter(|at| at.attempt > 1).count() as u64
    }

    /// Removes the deferred records behind `offset` that wait in a lane, with their failures.
    fn take_queued_behind(&mut self, index: LaneIndex, offset: Offset) -> Vec<TaskRef> {
        let lane = self.lanes.get_mut(index);
        let partition = &mut self.partitions[lane.slot.index()];
        let id = lane.id;
        let is_dropped = |other: Offset| other > offset && partition.deferred.owns(id, other);
        let mut dropped = Vec::new();
        for waiting in lane.returned.iter().chain(&lane.waiting) {
            if is_dropped(waiting.task.at.offset) {
                if waiting.is_dead_letter() {
                    partition.dead_letters_waiting -= 1;
                }
                dropped.push(waiting.task.at);
            }
        }
        lane.returned
            .retain(|waiting| !is_dropped(waiting.task.at.offset));
        lane.waiting
            .retain(|waiting| !is_dropped(waiting.task.at.offset));
        let kept = lane
            .failures
            .partition_point(|failure| !is_dropped(failure.offset));
        for failure in lane.failures.split_off(kept) {
            if failure.is_on_hold {
                partition.on_hold -= 1;
            }
            lane.end_backoff();
        }
        dropped
    }

    /// Drops a returning record if a rollback has discarded it. Returns false if its result counts.
    pub(crate) fn drop_if_discarded(&mut self, at: &TaskRef) -> bool {
        let keys = &mut self.partitions[at.slot.index()].deferred;
        let key = keys.get_mut(self.lanes.get(at.lane).id);
        let Some(key) = key.filter(|key| key.discarded_in_flight > 0 && key.owns(at.offset)) else {
            return false;
        };
        if key.is_unfinished(at.offset) {
            return false;
        }
        key.discarded_in_flight -= 1;
        self.unload(at);
        true
    }
}
