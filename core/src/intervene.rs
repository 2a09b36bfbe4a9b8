//! An operator's word on a record that fails: give it up, or try it again now.

use keyway_offsets::Offset;

use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{LaneIndex, PartitionSlot, Timestamp};
use crate::partition::Phase;

/// The fate of a record that an operator has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenUp {
    /// Its dead letter is being written.
    DeadLetter,
    /// The record was passed over, since its route has no topic for dead letters.
    Skipped,
    /// An attempt is running, and one of the others follows if that fails.
    AfterAttempt,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Event: no further attempt is to be made at this record. Returns `None`, and changes nothing, unless the record
    /// has failed and is the first of its lane.
    pub fn give_up_record(
        &mut self,
        slot: PartitionSlot,
        offset: Offset,
        now: Timestamp,
    ) -> Option<GivenUp> {
        let index = self.lane_failing_at(slot, offset)?;
        let route = &self.routes[self.partitions[slot.index()].route.index()];
        let lane = self.lanes.get_mut(index);
        let mut fate = match (lane.out, route.config.dead_letters) {
            (0, true) => GivenUp::DeadLetter,
            (0, false) => GivenUp::Skipped,
            _ => GivenUp::AfterAttempt,
        };
        lane.mark_failure(offset, |failure| match failure.is_letter {
            true => fate = GivenUp::DeadLetter,
            false => failure.is_given_up = true,
        });
        self.go_on_now(index, now);
        Some(fate)
    }

    /// Event: the next attempt at this record is due now, also if it is on hold. Returns false, and changes nothing,
    /// unless the record has failed and is the first of its lane.
    pub fn retry_record(&mut self, slot: PartitionSlot, offset: Offset, now: Timestamp) -> bool {
        let index = self.lane_failing_at(slot, offset);
        index.map(|index| self.go_on_now(index, now)).is_some()
    }

    fn lane_failing_at(&self, slot: PartitionSlot, offset: Offset) -> Option<LaneIndex> {
        let partition = self.partitions.get(slot.index())?;
        if partition.phase != Phase::Assigned || self.leases.is_stopping() {
            return None;
        }
        let (index, lane) = self.lanes.with_records().find(|(_, lane)| {
            let first = || lane.first_failure(&partition.tracker);
            lane.slot == slot && first().is_some_and(|failure| failure.offset == offset)
        })?;
        (lane.out > 0 || lane.front() == Some(offset)).then_some(index)
    }

    /// Ends the lane's wait. With records at a worker, it goes on when they are back.
    fn go_on_now(&mut self, index: LaneIndex, now: Timestamp) {
        self.end_delay(index);
        let lane = self.lanes.get(index);
        if lane.out == 0 {
            let route = self.partitions[lane.slot.index()].route;
            self.put_aside(index);
            self.heed_given_up(index, now);
            self.queue_lane(index, now);
            self.after_results(route, now);
        }
    }

    pub(crate) fn end_delay(&mut self, index: LaneIndex) {
        let lane = self.lanes.get_mut(index);
        lane.due = Timestamp::ZERO;
        for failure in &mut lane.failures {
            let was_on_hold = std::mem::take(&mut failure.is_on_hold);
            self.partitions[lane.slot.index()].on_hold -= usize::from(was_on_hold);
        }
        // A drain would wait for the timer.
        self.retries.remove(index);
    }

    /// Gives up the first record of a lane that is in no queue and has nothing at a worker, if an operator has asked
    /// for that.
    pub(crate) fn heed_given_up(&mut self, index: LaneIndex, now: Timestamp) {
        let lane = self.lanes.get_mut(index);
        let mut attempts = None;
        if let (false, Some(offset)) = (lane.failures.is_empty(), lane.front()) {
            lane.mark_failure(offset, |failure| {
                let is_due = std::mem::take(&mut failure.is_given_up) && !failure.is_letter;
                attempts = is_due.then_some(failure.attempt);
            });
        }
        let Some(attempts) = attempts else { return };
        let Some(mut first) = lane.waiting.pop_front() else {
            return;
        };
        self.end_delay(index);
        first.task.at.attempt = attempts;
        let partition = &mut self.partitions[first.task.at.slot.index()];
        if self.routes[partition.route.index()].config.dead_letters {
            // As a letter that waits for another try, it does not count against the route's bound.
            first.letter_tries = 1;
            partition.letters_waiting += 1;
            self.lanes.get_mut(index).waiting.push_front(first);
        } else {
            self.pass_over(first.task.at, first.task.payload, now);
        }
    }
}
