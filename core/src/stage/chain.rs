//! Chained lanes: what a record comes to may depend on the records before it, as where handlers keep a state for each key.
//!
//! When a staged record has to run again, all that was decided after it in its lane is void: outputs, failures, a hold, a
//! dead letter. Those records run again without spending an attempt. Only a skip stays, since its payload is gone.

use crate::core::Core;
use crate::gate::Gate;
use crate::ids::LaneIndex;
use crate::work::TaskRef;

impl<P, G: Gate<P>> Core<P, G> {
    /// Chains the records of each lane: behind a staged record that runs again, so do those that have failed since. Workers
    /// have to report every done record as [`Verdict::Staged`](crate::Verdict::Staged). No effect without transactions.
    pub fn chain_lanes(&mut self) {
        self.chains_lanes = self.is_transactional();
    }

    /// Returns true if this record's result may rest on that of an earlier one, which runs again.
    pub(crate) fn is_void(&self, at: &TaskRef) -> bool {
        self.chains_lanes && self.is_behind_a_failure(at)
    }

    /// Takes back the delay, the hold or the dead letter of the records that wait in a lane.
    pub(super) fn void_waiting(&mut self, index: LaneIndex) {
        if self.lanes.get(index).is_empty() || self.lanes.get(index).failures.is_empty() {
            return;
        }
        self.end_delay(index);
        let lane = self.lanes.get_mut(index);
        for failure in &mut lane.failures {
            failure.is_letter = false;
        }
        for waiting in lane.waiting.iter_mut().chain(&mut lane.returned) {
            if std::mem::take(&mut waiting.letter_tries) > 0 {
                self.partitions[lane.slot.index()].letters_waiting -= 1;
            }
        }
    }
}
