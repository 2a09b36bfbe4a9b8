//! The second step of a completion: the handler has returned, and the record waits until the broker has acknowledged
//! its outputs or its dead letter.
//!
//! Meanwhile its lane waits, no worker is occupied, and the record counts in the buffers like any other.

use crate::core::Core;
use crate::gate::Gate;
use crate::ids::Timestamp;
use crate::work::TaskRef;

/// The kind of messages that are written for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Outputs,
    Letter,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Makes the record's lane wait for the broker's answer.
    pub(crate) fn begin_write(&mut self, at: &TaskRef, what: Written) {
        let lane = self.lanes.get_mut(at.lane);
        // The worker has closed the lane and has to be told to open it again.
        lane.failed = true;
        if lane.writes == 0 {
            lane.out_from = at.offset;
        }
        lane.out += 1;
        lane.writes += 1;
        lane.out_epoch = at.epoch;
        *self.partitions[at.slot.index()].writes_out(what) += 1;
        self.outputs.begin_write();
    }

    /// Takes the broker's answer in. Returns false if it no longer counts, because the record's assignment has ended.
    pub(crate) fn end_write(&mut self, at: &TaskRef, what: Written) -> bool {
        let lane = self.lanes.get_mut(at.lane);
        lane.out -= 1;
        lane.writes -= 1;
        self.outputs.end_write();
        let partition = &mut self.partitions[at.slot.index()];
        let counts = partition.counts(at.epoch);
        if counts {
            *partition.writes_out(what) -= 1;
        } else {
            self.counters.late_results += 1;
            self.buffers.forget_late(at.bytes);
        }
        counts
    }

    /// Lets the lane go on after the broker's answer.
    pub(crate) fn after_write(&mut self, at: &TaskRef, now: Timestamp) {
        let route = self.partitions[at.slot.index()].route;
        self.settle_lane(route, at.lane, now);
        self.after_results(route, now);
    }
}
