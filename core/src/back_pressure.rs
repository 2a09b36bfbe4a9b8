//! Back-pressure by records and bytes, and pauses by the user: when a partition is fetched and when it is not.
//!
//! Its own fullness, as [`Buffers`](crate::buffers::Buffers) judges it, and its user can each pause a partition. Fetching
//! goes on when neither does.

use crate::command::{Arrival, Command};
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{PartitionSlot, Timestamp};
use crate::mutant::{Mutant, mutated};
use crate::partition::Phase;

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns how many of these arrivals find room before the partition reaches its bound. An empty partition has room
    /// for one, however full the buffers are.
    pub fn admitted(&self, slot: PartitionSlot, arrivals: &[Arrival<P>]) -> usize {
        let own = self.partitions[slot.index()].buffered;
        let (records, mut bytes) = self.buffers.room(own);
        let mut admitted = 0;
        for arrival in arrivals.iter().take(records) {
            if bytes == 0 {
                break;
            }
            bytes = bytes.saturating_sub(arrival.bytes as usize);
            admitted += 1;
        }
        match own.records() {
            0 if !mutated(Mutant::NoReservedPlace) => admitted.max(1).min(arrivals.len()),
            _ => admitted,
        }
    }

    /// Pauses the partition if the records that came in have brought it to its bound. `was_pressed` is the state of the
    /// buffers before them.
    pub(crate) fn push_back(&mut self, slot: PartitionSlot, was_pressed: bool, now: Timestamp) {
        self.buffers.note_arrivals(was_pressed, now);
        if self
            .buffers
            .must_pause(self.partitions[slot.index()].buffered)
        {
            self.pause(slot);
        }
    }

    /// Returns true if no partition should be fetched.
    pub fn is_full(&self) -> bool {
        self.buffers.are_full() && !self.waits_for_others()
    }

    /// Returns true if all records that could finish wait for records that were not fetched yet. Then waiting makes no
    /// room.
    fn waits_for_others(&self) -> bool {
        !self.held.is_empty() && self.is_all_quiet() && self.staging.records() == 0
    }

    /// Returns how many records to ask for so that they find room: half of the free bytes, by the mean size of those
    /// here.
    pub fn room_for_records(&self) -> usize {
        self.buffers.room_for_records()
    }

    /// Returns the bytes that may still arrive before the buffers are full.
    pub fn bytes_until_full(&self) -> usize {
        self.buffers.bytes_until_full()
    }

    /// Opens or closes the reserve as time passes, and resumes partitions that have room because others got done.
    pub(crate) fn ease(&mut self, now: Timestamp) {
        self.buffers.judge_reserve(now);
        self.buffers.note_held(self.held.len());
        if self.buffers.take_check(now) {
            for index in 0..self.partitions.len() {
                self.resume(PartitionSlot(index as u32));
            }
            let some_paused = self.partitions.iter().any(|partition| partition.paused);
            self.buffers.note_paused(some_paused);
        }
    }

    /// Returns when [`Core::tick`] is next needed for the buffers.
    pub(crate) fn ease_deadline(&self) -> Timestamp {
        let next_check = self.buffers.next_check();
        match self.is_full() {
            true => next_check.min(self.buffers.reserve_opens_at()),
            false => next_check,
        }
    }

    fn pause(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase == Phase::Assigned && !partition.paused {
            partition.paused = true;
            self.buffers.note_paused(true);
            self.counters.pauses += 1;
            if !partition.paused_by_user {
                self.commands.push_back(Command::Pause(slot));
            }
        }
    }

    /// Pauses a partition for the user: nothing of it is fetched or started until [`Core::resume_by_user`]. Handlers
    /// that run are finished, and commits go on. The pause ends with the assignment.
    pub fn pause_by_user(&mut self, slot: PartitionSlot) {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase == Phase::Assigned && !partition.paused_by_user {
            partition.paused_by_user = true;
            if !partition.paused {
                self.commands.push_back(Command::Pause(slot));
            }
        }
    }

    /// Ends a pause by the user.
    pub fn resume_by_user(&mut self, slot: PartitionSlot, now: Timestamp) {
        let partition = &mut self.partitions[slot.index()];
        if partition.phase != Phase::Assigned || !partition.paused_by_user {
            return;
        }
        partition.paused_by_user = false;
        if !partition.paused {
            self.commands.push_back(Command::Resume(slot));
        }
        let route = partition.route;
        self.queue_partition(slot);
        self.fill(route, now);
        self.flush(route);
    }

    /// Fetches a paused partition again if it is well below its bounds.
    pub(crate) fn resume(&mut self, slot: PartitionSlot) {
        if !self.partitions[slot.index()].paused || mutated(Mutant::NeverResumed) {
            return;
        }
        let partition = &mut self.partitions[slot.index()];
        if partition.phase == Phase::Assigned && self.buffers.may_resume(partition.buffered) {
            partition.paused = false;
            if !partition.paused_by_user {
                self.commands.push_back(Command::Resume(slot));
            }
        }
    }
}
