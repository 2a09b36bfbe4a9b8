//! Operator interventions on a failing record: give it up, or retry it now.

use keyway_offsets::Offset;

use super::FailureHandler;
use crate::base::{LaneIndex, PartitionSlot, Task};
use crate::state::lanes::Awaits;
use crate::state::partition::Phase;

/// What happens to a record that an operator has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "give-up outcome")]
pub enum GivenUp {
    /// The record's dead letter is being written.
    DeadLetter,
    /// The record was skipped, since its route has no dead-letter topic.
    Skipped,
    /// An attempt is running. If it fails, the record is dead-lettered or skipped.
    AfterAttempt,
}

impl<P> FailureHandler<'_, P> {
    /// Returns the lane whose first record is at `offset` and has failed.
    pub(crate) fn lane_failing_at(&self, slot: PartitionSlot, offset: Offset) -> Option<LaneIndex> {
        let mut lanes = self.lanes.with_records();
        let found = lanes
            .find(|(index, lane)| lane.slot == slot && self.failing_record(*index) == Some(offset));
        found.map(|(index, _)| index)
    }

    /// Returns all lanes whose first record has failed.
    pub(crate) fn failing_lanes(&self) -> Vec<LaneIndex> {
        let lanes = self.lanes.with_records().map(|(index, _)| index);
        lanes
            .filter(|index| self.failing_record(*index).is_some())
            .collect()
    }

    /// Returns the offset of the lane's first record, if that has failed.
    pub(crate) fn failing_record(&self, index: LaneIndex) -> Option<Offset> {
        let lane = self.lanes.get(index);
        let partition = &self.partitions[lane.slot.index()];
        if partition.phase != Phase::Assigned {
            return None;
        }
        let offset = partition.first_failure(lane)?.offset;
        (lane.in_flight > 0 || lane.front() == Some(offset)).then_some(offset)
    }

    /// Marks a lane's failing record to be given up, and returns what will happen to it.
    pub(crate) fn request_give_up(&mut self, index: LaneIndex, offset: Offset) -> GivenUp {
        let lane = self.lanes.get_mut(index);
        let route = &self.routes[self.partitions[lane.slot.index()].route.index()];
        let mut outcome = match (lane.in_flight, route.config.dead_letters) {
            (0, true) => GivenUp::DeadLetter,
            (0, false) => GivenUp::Skipped,
            _ => GivenUp::AfterAttempt,
        };
        lane.update_failure(offset, |failure| {
            if failure.is_dead_letter {
                outcome = GivenUp::DeadLetter;
            } else {
                failure.is_given_up = true;
            }
        });
        outcome
    }

    /// Applies a pending give-up request to the lane's first record. It becomes a dead letter, or is returned to be
    /// skipped if the route has no dead-letter topic.
    #[inline]
    pub(crate) fn apply_give_up(&mut self, index: LaneIndex) -> Option<Task<P>> {
        let lane = self.lanes.get_mut(index);
        let mut attempts = None;
        // The request stays pending while the gate holds the record, which must not be committed before its causes.
        if lane.waiting.front()?.awaits == Awaits::Causes {
            return None;
        }
        if let (false, 0, Some(offset)) = (lane.failures.is_empty(), lane.pipelined(), lane.front())
        {
            lane.update_failure(offset, |failure| {
                let is_due = std::mem::take(&mut failure.is_given_up) && !failure.is_dead_letter;
                attempts = is_due.then_some(failure.attempt);
            });
        }
        let attempts = attempts?;
        let mut first = lane.waiting.pop_front()?;
        self.end_delay(index);
        first.task.at.attempt = attempts;
        let partition = &mut self.partitions[first.task.at.slot.index()];
        if self.routes[partition.route.index()].config.dead_letters {
            first.awaits = Awaits::ExemptDeadLetter;
            partition.dead_letters_waiting += 1;
            self.lanes.get_mut(index).waiting.push_front(first);
            None
        } else {
            Some(first.task)
        }
    }
}
