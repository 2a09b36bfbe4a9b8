//! Exactly-once processing: a finished record is *staged* in its partition until a transaction commits its offset
//! together with its outputs.
//!
//! ```text
//!   handler done --> staged --Transact--> committed: complete
//!                      ^        |
//!                      +-- aborted: staged again, unchanged
//!                      |
//!   lane <-------------'-- rejected by the broker: rolled back as a failed attempt
//! ```
//!
//! A staged record occupies neither its lane nor a worker, so the next record of its lane may run. The tracker already
//! counts it as complete, so that the next transaction can take its hole map from there. If that map does not fit, the
//! transaction covers fewer records, those with the lowest offsets.

use keyway_rider::Update;

use crate::base::{BufferConfig, Carried, LaneId, PartitionSlot, Staged, TaskRef};
use crate::parts::commits::staging::Staging;
use crate::parts::flow_control::buffers::Buffers;
use crate::parts::flow_control::outputs::Outputs;
use crate::state::partition::Partition;

/// The buffer bytes charged for a staged record without outputs: the size of its entry.
const STAGED_ENTRY_BYTES: u32 = 64;

/// When staged records use a quarter of any buffer limit, they are committed without waiting for the interval. The
/// other three quarters are for records staged meanwhile.
const EARLY_COMMIT_DIVISOR: usize = 4;

/// Handler that accounts for records as they are staged and unstaged.
pub(crate) struct StagingHandler<'a, P> {
    pub(crate) staging: &'a mut Staging,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) outputs: &'a mut Outputs,
}

impl<P> StagingHandler<'_, P> {
    /// Stages a record in its partition.
    #[inline]
    pub(crate) fn stage(
        &mut self,
        mut at: TaskRef,
        lane: LaneId,
        carried: Carried<P>,
        update: Option<Update>,
        bytes: u32,
    ) {
        let staged_records = &self.partitions[at.slot.index()].staged_records;
        if matches!(carried, Carried::Nothing) && staged_records.skipped(at.offset).is_none() {
            let freed = at.bytes.saturating_sub(STAGED_ENTRY_BYTES);
            at.bytes -= freed;
            let own = &mut self.partitions[at.slot.index()].buffered;
            self.buffers.shrink(own, freed);
        }

        let order = self.staging.add_staged(at.bytes);
        let staged = Staged {
            at,
            carried,
            bytes,
            refused: false,
            update,
            lane,
            order,
        };
        if staged.has_writes() {
            self.staging.add_write(lane);
        }
        let partition = &mut self.partitions[at.slot.index()];
        self.buffers.stage(&mut partition.buffered, at.bytes);
        partition.staged_records.push(staged);
    }

    /// Returns true if staged records use so much of the buffers that they should be committed before the interval
    /// ends.
    pub(crate) fn should_commit_early(&self, slot: PartitionSlot, bounds: &BufferConfig) -> bool {
        let staged = self.partitions[slot.index()].staged_records.len();
        let exceeds_quarter =
            |used: usize, bound: usize| used >= (bound / EARLY_COMMIT_DIVISOR).max(1);
        exceeds_quarter(staged, bounds.partition_records)
            || exceeds_quarter(self.staging.records(), bounds.total_records)
            || exceeds_quarter(self.staging.bytes(), bounds.total_bytes)
            || exceeds_quarter(self.outputs.bytes(), bounds.output_bytes)
    }

    /// Drops the partition's staged records, which its next owner will process again.
    pub(crate) fn drop_staged(&mut self, slot: PartitionSlot) {
        self.staging.rollbacks.forget(slot);
        for staged in self.partitions[slot.index()].staged_records.take_all() {
            self.remove_staged(&staged);
            self.buffers.release_stale(staged.at.bytes);
        }
    }

    /// Releases the capacity of a record that is no longer staged or in a transaction.
    pub(crate) fn remove_staged(&mut self, staged: &Staged<P>) {
        self.staging.remove_staged(staged.at.bytes);
        let partition = &mut self.partitions[staged.at.slot.index()];
        let own = partition
            .is_current(staged.at.epoch)
            .then_some(&mut partition.buffered);
        self.buffers.unstage(own, staged.at.bytes);
        self.outputs.remove(staged.bytes);
        if staged.has_writes() {
            self.staging.remove_write(staged.lane);
        }
    }
}
