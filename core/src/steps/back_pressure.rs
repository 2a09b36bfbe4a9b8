//! Back-pressure by record count and bytes, and user pauses: decides which partitions are fetched.
//!
//! A partition is paused when [`Buffers`] finds it full, or by the user. Fetching resumes when neither applies.
//! The [hole map](crate::state::partition::hole_map) is a second kind of back-pressure, which delays the start of records instead of their fetch.

use std::collections::VecDeque;

use crate::base::{Command, Counters, Mutant, PartitionSlot, Timestamp, mutated};
use crate::parts::flow_control::buffers::Buffers;
use crate::state::partition::{Partition, Phase};

/// Handler that pauses and resumes the fetching of partitions.
pub(crate) struct BackPressure<'a, P> {
    pub(crate) buffers: &'a mut Buffers,
    pub(crate) partitions: &'a mut [Partition<P>],
    pub(crate) counters: &'a mut Counters,
    pub(crate) commands: &'a mut VecDeque<Command<P>>,
}

impl<P> BackPressure<'_, P> {
    /// Pauses the partition if new records have brought it to its limit. `was_at_threshold` is the state of the buffers
    /// before they arrived.
    pub(crate) fn pause_if_full(
        &mut self,
        slot: PartitionSlot,
        was_at_threshold: bool,
        now: Timestamp,
    ) {
        self.buffers.record_arrivals(slot, was_at_threshold, now);
        if self
            .buffers
            .must_pause(self.partitions[slot.index()].buffered)
        {
            self.pause(slot);
        }
    }

    /// Pauses a partition whose next records are delayed. The first periodic check after `until` may resume it.
    pub(crate) fn pause_until(&mut self, slot: PartitionSlot, until: Timestamp) {
        self.partitions[slot.index()].delayed_until = Some(until);
        self.pause(slot);
    }

    fn pause(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase == Phase::Assigned && !partition.paused {
            partition.paused = true;
            self.buffers.set_any_paused(true);
            self.counters.pauses += 1;
            if !partition.paused_by_user {
                self.commands.push_back(Command::Pause(slot));
            }
        }
    }

    /// Resumes fetching a paused partition if it is well below its limits.
    pub(crate) fn resume(&mut self, slot: PartitionSlot) {
        if !self.partitions[slot.index()].paused || mutated(Mutant::NeverResumed) {
            return;
        }
        let partition = &mut self.partitions[slot.index()];
        if partition.phase == Phase::Assigned
            && partition.delayed_until.is_none()
            && self
                .buffers
                .may_resume(partition.buffered, partition.deferred.load())
        {
            partition.paused = false;
            if !partition.paused_by_user {
                self.commands.push_back(Command::Resume(slot));
            }
        }
    }

    /// Resumes the partitions that have capacity again, if a periodic check is due.
    pub(crate) fn resume_all_if_due(&mut self, now: Timestamp) {
        if self.buffers.take_due_resume_check(now) {
            for partition in self.partitions.iter_mut() {
                partition.delayed_until.take_if(|until| *until <= now);
            }
            PartitionSlot::range(self.partitions.len()).for_each(|slot| self.resume(slot));
            let any_paused = self.partitions.iter().any(|partition| partition.paused);
            self.buffers.set_any_paused(any_paused);
        }
    }

    /// Pauses a partition for the user.
    pub(crate) fn pause_by_user(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase == Phase::Assigned && !partition.paused_by_user {
            partition.paused_by_user = true;
            if !partition.paused {
                self.commands.push_back(Command::Pause(slot));
            }
        }
    }

    /// Ends a pause by the user. Returns false if there was none.
    pub(crate) fn resume_by_user(&mut self, slot: PartitionSlot) -> bool {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase != Phase::Assigned || !partition.paused_by_user {
            return false;
        }
        partition.paused_by_user = false;
        partition.forget_log_end();
        if !partition.paused {
            self.commands.push_back(Command::Resume(slot));
        }
        true
    }
}
