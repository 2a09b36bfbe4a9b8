//! The entry points of [key isolation](crate::steps::deferral). It must not be combined with a gate that holds records.

use keyway_offsets::Offset;

use super::Core;
use crate::base::{Gate, LaneId, PartitionSlot, TaskRef, Timestamp};
use crate::parts::catch_up::CatchUp;
use crate::parts::deferred_keys::DeferralRule;
use crate::steps::deferral::reads::DeletedRecords;

impl<P, G: Gate<P>> Core<P, G> {
    /// Grants or withdraws an assignment's permit to defer keys, if its route needs one.
    pub fn permit_deferral(&mut self, slot: PartitionSlot, is_permitted: bool) {
        let rule = &mut self.partitions[slot.index()].deferred.rule;
        match *rule {
            DeferralRule::AwaitsPermit if is_permitted => {
                *rule = DeferralRule::IfBlocked;
                self.deferral.wake();
            }
            DeferralRule::IfBlocked if !is_permitted => *rule = DeferralRule::AwaitsPermit,
            _ => {}
        }
    }

    /// Returns the partitions that have deferred keys, or had some a moment ago.
    pub fn slots_with_deferred_keys(&self) -> impl ExactSizeIterator<Item = PartitionSlot> {
        self.deferral.slots()
    }

    /// Returns the next read for the catch-up consumer, if one is due. Pass it to [`Core::catch_up_finished`]
    /// before the next call.
    pub fn next_catch_up(&mut self, now: Timestamp) -> Option<CatchUp<P>> {
        if self.draining || self.leases.is_halted() {
            return None;
        }
        self.deferral_handler().plan_read(now)
    }

    /// Event: a catch-up read has ended, however far it came. One without progress is retried after a backoff.
    pub fn catch_up_finished(&mut self, read: CatchUp<P>, now: Timestamp) {
        let slot = read.slot();
        self.deferral_handler().apply_read(read, now);
        self.commit_if_dirty(slot);
        self.dispatch_ready(self.partitions[slot.index()].route, now);
    }

    /// Event: the partition's log starts at `log_start`. Returns the unread records that are lost.
    pub fn log_start_reached(
        &mut self,
        slot: PartitionSlot,
        log_start: Offset,
    ) -> Option<DeletedRecords> {
        let deleted = self.deferral_handler().skip_deleted(slot, log_start);
        self.commit_if_dirty(slot);
        deleted
    }

    /// Returns the exact number of records that were found to be deleted since the last call. A key adds one at first,
    /// and the rest when it has read its remaining records.
    pub fn take_deleted_records(&mut self) -> u64 {
        std::mem::take(&mut self.deferral.deleted_records)
    }

    /// Defers a lane's key, or lets it rejoin, if that is safe. For the simulator, which bypasses the policy.
    pub fn toggle_deferral(&mut self, slot: PartitionSlot, lane: LaneId, now: Timestamp) {
        if self.partitions[slot.index()].deferred.contains(lane) {
            self.deferral_handler().rejoin(slot, lane);
        } else if let Some(index) = self.lanes.find(lane) {
            self.deferral_handler().defer(slot, &[index]);
        }
        self.deferral_handler().share_buffer(slot);
        self.after_deferral_changes(slot, now);
        self.dispatch_all(now);
    }

    /// Returns true if a key offset covers the record, and its batch may have had earlier records of its key.
    pub(super) fn is_deferred_in_batch(&self, at: &TaskRef) -> bool {
        let partition = &self.partitions[at.slot.index()];
        self.has_same_lane_batches(at.slot)
            && partition
                .deferred
                .owns(self.lanes.get(at.lane).id, at.offset)
    }

    pub(super) fn has_same_lane_batches(&self, slot: PartitionSlot) -> bool {
        let route = &self.routes[self.partitions[slot.index()].route.index()];
        route.config.batch.is_some_and(|batch| batch.same_lane)
    }

    pub(super) fn review_deferral_if_due(&mut self, now: Timestamp) {
        if now >= self.deferral.deadline(&self.stats.counters) {
            for slot in self.deferral_handler().review(now) {
                self.after_deferral_changes(slot, now);
            }
            self.dispatch_all(now);
        }
    }

    fn after_deferral_changes(&mut self, slot: PartitionSlot, now: Timestamp) {
        self.commit_if_dirty(slot);
        self.measure_map(slot, now);
        self.back_pressure().resume_if_due(slot, now);
    }

    fn commit_if_dirty(&mut self, slot: PartitionSlot) {
        if self.partitions[slot.index()].is_dirty() {
            self.commits.mark_changed();
        }
    }
}
