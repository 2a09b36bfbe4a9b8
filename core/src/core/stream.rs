//! What waits for the acknowledgements of an ordered stream. Its driver requests flushes by that.

use super::Core;
use crate::base::{Gate, LaneIndex, PartitionSlot};
use crate::parts::deferred_keys::schedule::ASKING_PART;
use crate::state::lanes::{Blocker, LaneState};

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns true if the lane's next record waits for responses to its pipeline.
    pub fn awaits_acks(&self, lane: LaneIndex) -> bool {
        self.lanes.get(lane).state == LaneState::Blocked(Blocker::Acks)
    }

    /// Returns the lanes of deferred keys that have to complete records before more are read for them.
    pub fn full_deferred_lanes(&self) -> impl Iterator<Item = LaneIndex> {
        self.deferral.slots().flat_map(move |slot| {
            let keys = &self.partitions[slot.index()].deferred;
            keys.iter()
                .filter(move |key| key.unread().is_some() && !key.has_free(ASKING_PART, keys.share))
                .filter_map(move |key| self.lanes.find(key.lane))
        })
    }

    /// Returns true if the partition's hole map blocks lanes, while none waits only for its turn.
    pub fn is_behind_map(&self, slot: PartitionSlot) -> bool {
        let queue = &self.partitions[slot.index()].queue;
        queue.lanes_behind_map() > 0 && !queue.has_runnable_lanes()
    }

    /// Event: the application's store has rejected a flush as overloaded.
    pub fn flush_rejected(&mut self) {
        self.stats.counters.overloaded += 1;
    }
}
