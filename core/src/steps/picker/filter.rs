//! Sheds filtered records before a probe.
//!
//! An open breaker gives no lane a turn, so filtered records pile up. One that is chosen as the probe would leave the call
//! to the head of the queue, where the bad records are. They may also fill the buffers, and hide every healthy record.

use super::Picker;
use crate::base::{PartitionSlot, RouteId, Timestamp};

impl<P> Picker<'_, P> {
    /// Sheds the filtered records at the front of all ready lanes, if a probe is due.
    pub(super) fn filter_before_probe(&mut self, route: RouteId, now: Timestamp) {
        let state = &self.routes[route.index()];
        // In a sequence, no record may pass the head of the queue.
        if state.shedding.has_filter()
            && state.resilience.is_probe_due(now)
            && !state.is_sequential()
        {
            for slot in Vec::from_iter(state.queue.slots()) {
                if self.partitions[slot.index()].may_start() {
                    self.filter_ready_lanes(route, slot, now);
                }
            }
        }
    }

    fn filter_ready_lanes(&mut self, route: RouteId, slot: PartitionSlot, now: Timestamp) {
        let mut kept = Vec::new();
        while let Some(&index) = self.partitions[slot.index()].queue.ready.front() {
            let shedding = &self.routes[route.index()].shedding;
            let first = self.lanes.get(index).waiting.front();
            let is_filtered = first.is_some_and(|first| shedding.is_filtered(&first.task.payload));
            if !is_filtered || self.clear_to_start(route, slot, index, now) {
                kept.extend(self.partitions[slot.index()].queue.ready.pop_front());
            }
        }
        self.partitions[slot.index()].queue.ready.extend(kept);
    }
}
