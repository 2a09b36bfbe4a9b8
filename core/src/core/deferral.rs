//! The entry points of [key isolation](crate::steps::deferral).

use keyway_offsets::{KeySelector, Offset};

use super::Core;
use crate::base::{Gate, LaneId, PartitionSlot, RouteId, Timestamp};
use crate::parts::catch_up::CatchUp;
use crate::parts::deferred_keys::DeferralRule;
use crate::parts::ordering::LaneNames;
use crate::steps::deferral::KeyHashFn;
use crate::steps::deferral::reads::DeletedRecords;

/// The operations of a core on deferred keys. They must not be combined with a gate that holds records.
#[derive(Debug)]
pub struct KeyIsolation<'c, P, G>(pub(super) &'c mut Core<P, G>);

impl<P, G: Gate<P>> KeyIsolation<'_, P, G> {
    /// Sets the lane names that arriving records have, and how to hash a payload's key. Call this before any assignment
    /// with key offsets.
    pub fn set_hasher(&mut self, names: LaneNames, hash: KeyHashFn<P>) {
        self.0.deferral.set_hasher(names, hash);
    }

    /// Declares that the route's lanes are [those of](LaneNames::hashed) the ordering keys that `selector` gives, and
    /// whether its keys may be deferred. A route without this must have no ordering to be assigned key offsets. Neither
    /// may have batches with several records of a lane.
    pub fn order_by(&mut self, route: RouteId, selector: KeySelector, may_defer: bool) {
        let rule = match may_defer {
            true => DeferralRule::IfUseful,
            false => DeferralRule::Never,
        };
        self.0.deferral.add_route(route, selector, rule);
    }

    /// Like [`KeyIsolation::order_by`], for a route that defers only keys which fail and block their partition. Each
    /// assignment needs a [permit](KeyIsolation::permit).
    #[doc(hidden)]
    pub fn defer_if_blocked(&mut self, route: RouteId, selector: KeySelector) {
        let rule = DeferralRule::AwaitsPermit;
        self.0.deferral.add_route(route, selector, rule);
    }

    /// Grants or withdraws an assignment's permit to defer keys, if its route needs one.
    #[doc(hidden)]
    pub fn permit(&mut self, slot: PartitionSlot, is_permitted: bool) {
        let rule = &mut self.0.partitions[slot.index()].deferred.rule;
        match *rule {
            DeferralRule::AwaitsPermit if is_permitted => {
                *rule = DeferralRule::IfBlocked;
                self.0.deferral.wake();
            }
            DeferralRule::IfBlocked if !is_permitted => *rule = DeferralRule::AwaitsPermit,
            _ => {}
        }
    }

    /// Returns the partitions that have deferred keys, or had some a moment ago.
    pub fn slots(&self) -> impl ExactSizeIterator<Item = PartitionSlot> {
        self.0.deferral.slots()
    }

    /// Returns the next read for the catch-up consumer, if one is due. Pass it to [`KeyIsolation::read_finished`]
    /// before the next call.
    pub fn next_read(&mut self, now: Timestamp) -> Option<CatchUp<P>> {
        match self.0.draining || self.0.leases.is_halted() {
            true => None,
            false => self.0.deferral_handler().plan_read(now),
        }
    }

    /// Event: a catch-up read has ended, however far it came. One without progress is retried after a backoff.
    pub fn read_finished(&mut self, read: CatchUp<P>, now: Timestamp) {
        let slot = read.slot();
        self.0.deferral_handler().apply_read(read, now);
        self.commit_if_dirty(slot);
        self.0
            .dispatch_ready(self.0.partitions[slot.index()].route, now);
    }

    /// Event: the partition's log starts at `log_start`. Returns the unread records that are lost.
    pub fn log_start_reached(
        &mut self,
        slot: PartitionSlot,
        log_start: Offset,
    ) -> Option<DeletedRecords> {
        let deleted = self.0.deferral_handler().skip_deleted(slot, log_start);
        self.commit_if_dirty(slot);
        deleted
    }

    /// Returns the exact number of records that were found to be deleted since the last call. A key adds one at first,
    /// and the rest when it has read its remaining records.
    #[doc(hidden)]
    pub fn take_deleted_records(&mut self) -> u64 {
        std::mem::take(&mut self.0.deferral.deleted_records)
    }

    /// Defers a lane's key, or lets it rejoin, if that is safe. For the simulator, which bypasses the policy.
    pub fn toggle(&mut self, slot: PartitionSlot, lane: LaneId, now: Timestamp) {
        if self.0.partitions[slot.index()].deferred.contains(lane) {
            self.0.deferral_handler().rejoin(slot, lane);
        } else if let Some(index) = self.0.lanes.find(lane) {
            self.0.deferral_handler().defer(slot, &[index]);
        }
        self.0.deferral_handler().share_buffer(slot);
        self.after_changes(slot, now);
        self.0.dispatch_all(now);
    }

    pub(super) fn review_if_due(&mut self, now: Timestamp) {
        if now >= self.0.deferral.deadline(&self.0.stats.counters) {
            for slot in self.0.deferral_handler().review(now) {
                self.after_changes(slot, now);
            }
            self.0.dispatch_all(now);
        }
    }

    fn after_changes(&mut self, slot: PartitionSlot, now: Timestamp) {
        self.commit_if_dirty(slot);
        self.0.measure_map(slot, now);
        self.0.back_pressure().resume(slot);
    }

    fn commit_if_dirty(&mut self, slot: PartitionSlot) {
        if self.0.partitions[slot.index()].is_dirty() {
            self.0.commits.mark_changed();
        }
    }
}
