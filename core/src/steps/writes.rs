//! The second step of a completion: the handler has returned, and the record waits for the broker to acknowledge its
//! outputs or dead letter.
//!
//! While the record waits, no worker is occupied, and the record counts against the buffer limits like any other. Outputs
//! wait in their lane's pipeline. Any other write blocks the lane.
//!
//! A rejected output is a failed attempt, so that one retry policy decides what becomes of every record.

use crate::base::{Counters, TaskRef, WriteKind};
use crate::parts::batch_writes::BatchWrites;
use crate::parts::flow_control::buffers::Buffers;
use crate::parts::flow_control::outputs::Outputs;
use crate::state::lanes::LaneTable;
use crate::state::lanes::pipeline::Stage;
use crate::state::partition::Partition;

/// Handler that tracks the outputs and dead letters in flight.
pub(crate) struct WriteHandler<'a, P> {
    pub(crate) batch_writes: &'a mut BatchWrites<P>,
    pub(crate) lanes: &'a mut LaneTable<P>,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) outputs: &'a mut Outputs,
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) counters: &'a mut Counters,
}

impl<P> WriteHandler<'_, P> {
    /// Blocks the record's lane until the broker responds.
    pub(crate) fn begin_write(&mut self, at: &TaskRef, kind: WriteKind) {
        let lane = self.lanes.get_mut(at.lane);
        lane.close();
        if lane.writes == 0 {
            lane.first_in_flight = at.offset;
        }
        lane.in_flight += 1;
        lane.writes += 1;
        lane.in_flight_epoch = at.epoch;
        self.count_begun(at, kind);
    }

    /// Appends a record with outputs of this many bytes to its lane's pipeline.
    #[inline]
    pub(crate) fn begin_pipelined_send(&mut self, at: &TaskRef, bytes: u32) {
        self.lanes.get_mut(at.lane).pipeline.push_send(at.offset);
        self.outputs.add(bytes);
        self.count_begun(at, WriteKind::Outputs);
    }

    /// Appends a record without outputs to its lane's pipeline, where it counts as a write in flight.
    #[inline]
    pub(crate) fn begin_pipelined(&mut self, at: TaskRef, stage: Stage<P>) {
        self.lanes.get_mut(at.lane).pipeline.push(at, stage);
        self.count_begun(&at, WriteKind::Outputs);
    }

    fn count_begun(&mut self, at: &TaskRef, kind: WriteKind) {
        *self.partitions[at.slot.index()].writes_in_flight_mut(kind) += 1;
        self.outputs.begin_write();
    }

    /// Records the broker's response. Returns false if it no longer counts, because the record's assignment has ended.
    pub(crate) fn end_write(&mut self, at: &TaskRef, kind: WriteKind) -> bool {
        let lane = self.lanes.get_mut(at.lane);
        lane.in_flight -= 1;
        lane.writes -= 1;
        self.batch_writes.remove_write(at);
        self.count_ended(at, kind)
    }

    /// Like [`Self::end_write`], for a record that has left its pipeline.
    #[inline]
    pub(crate) fn end_pipelined(&mut self, at: &TaskRef) -> bool {
        self.count_ended(at, WriteKind::Outputs)
    }

    fn count_ended(&mut self, at: &TaskRef, kind: WriteKind) -> bool {
        self.outputs.end_write();
        let partition = &mut self.partitions[at.slot.index()];
        let counts = partition.is_current(at.epoch);
        if counts {
            *partition.writes_in_flight_mut(kind) -= 1;
        } else {
            self.counters.late_results += 1;
            self.buffers.release_stale(at.bytes);
        }
        counts
    }

    /// Like [`Self::begin_write`], for outputs of this many bytes.
    pub(crate) fn begin_send(&mut self, at: &TaskRef, bytes: u32) {
        self.begin_write(at, WriteKind::Outputs);
        self.outputs.add(bytes);
    }

    /// Like [`Self::end_write`], for outputs of this many bytes.
    pub(crate) fn end_send(&mut self, at: &TaskRef, bytes: u32) -> bool {
        self.outputs.remove(bytes);
        self.end_write(at, WriteKind::Outputs)
    }
}
