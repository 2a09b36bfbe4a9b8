//! Finds the records that stay in the buffers while others come and go.

use crate::core::Core;
use crate::gate::Gate;

impl<P, G: Gate<P>> Core<P, G> {
    /// Calls `visit` with each record that waits in its lane and had already arrived at the previous call.
    pub fn visit_lingering(&mut self, mut visit: impl FnMut(&mut P)) {
        self.lanes.each(|lane| {
            for waiting in lane.returned.iter_mut().chain(&mut lane.waiting) {
                let task = &mut waiting.task;
                if task.at.offset < self.partitions[task.at.slot.index()].lingering_below {
                    visit(&mut task.payload);
                }
            }
        });
        for partition in &mut self.partitions {
            partition.lingering_below = partition.tracker.next();
        }
    }
}
