//! A merge under causal delivery, in which causal order outranks timestamps.
//!
//! A record that the gate holds keeps its place while this member has older work, in any merge, since its causes are
//! likely among that. If it is still held afterwards, a cause is newer, stuck or at another member, and it is overtaken.
//! Waiting for another member would advance both by one record for each commit.
//!
//! A merge waits only for records that are strictly older than its own next one, so no cycle of waits can form.

use keyway_offsets::Offset;

use crate::base::{MergePlace, PartitionSlot, RouteId, Timestamp};
use crate::state::route::merge::MAX_MERGE_WAIT;
use crate::steps::picker::Picker;

impl<P> Picker<'_, P> {
    /// Overtakes a held record that precedes the merge's oldest ready one, which is given. Returns false if none does, and
    /// `None` if the merge has to wait.
    pub(super) fn overtake_held(
        &mut self,
        route: RouteId,
        (timestamp, offset, slot): (Option<i64>, Offset, PartitionSlot),
        now: Timestamp,
    ) -> Option<bool> {
        let place = self.partitions[slot.index()].merge_place()?;
        let inputs = self.merged_with(route, slot)?;
        let in_flight_of = |slot: &PartitionSlot| self.partitions[slot.index()].in_flight;
        let in_flight: usize = inputs.iter().map(in_flight_of).sum();
        for &other in &inputs {
            let state = &self.partitions[other.index()];
            let input = state.sequence.merge_input.as_ref()?;
            if !input.held.may_be_passed(in_flight - state.in_flight) {
                self.await_result(&inputs);
                return None;
            }
            let precedes = |(held_offset, held_at): &(Offset, Option<i64>)| {
                if other == slot {
                    *held_offset < offset
                } else {
                    (*held_at, input.place.topic) < (timestamp, place.topic)
                }
            };
            let Some((_, held_at)) = input.held.first_awaited().filter(precedes) else {
                continue;
            };
            let is_older = held_at < timestamp;
            if input.held.is_worth_waiting()
                && (in_flight > 0
                    || (is_older && self.awaits_other_merges(route, other, held_at, now)?))
            {
                self.await_result(&inputs);
                return None;
            }
            // Forwarded records have the timestamps of their causes, so a tie does not cost a record its place.
            if is_older || other == slot {
                self.partitions[other.index()].held_mut()?.overtake_first();
                return Some(true);
            }
        }
        Some(false)
    }

    /// Lets dispatches skip a merge until it has a result, if it has records in flight. Each result of any merge causes one.
    fn await_result(&mut self, inputs: &[PartitionSlot]) {
        let mut in_flight = inputs
            .iter()
            .map(|slot| (*slot, self.partitions[slot.index()].in_flight));
        let awaited = in_flight.find(|(_, records)| *records > 0);
        for slot in inputs {
            self.partitions[slot.index()].sequence.awaits_result = awaited;
        }
    }

    /// Returns true while the result of [`Self::await_result`] is missing.
    #[inline]
    pub(crate) fn awaits_result(&mut self, slot: PartitionSlot) -> bool {
        let Some((awaited, records)) = self.partitions[slot.index()].sequence.awaits_result else {
            return false;
        };
        let waits = self.partitions[awaited.index()].in_flight == records;
        self.partitions[slot.index()]
            .sequence
            .awaits_result
            .take_if(|_| !waits);
        waits
    }

    /// Returns true while another merge has work that is no newer than the held record of `slot`.
    fn awaits_other_merges(
        &mut self,
        route: RouteId,
        slot: PartitionSlot,
        held_at: Option<i64>,
        now: Timestamp,
    ) -> Option<bool> {
        let own = self.partitions[slot.index()].merge_place()?.partition;
        let is_other = |place: MergePlace| place.partition != own;
        let is_any_behind = PartitionSlot::range(self.partitions.len()).any(|other| {
            let state = &self.partitions[other.index()];
            // In a new group, the gate may also wait for a partition's first commit.
            state.merge_place().is_some_and(is_other)
                && (state.committed_offset.is_none() || self.has_work_until(other, held_at))
        });
        let held = self.partitions[slot.index()].held_mut()?;
        held.waits_since = is_any_behind.then(|| held.waits_since.unwrap_or(now));
        held.has_timed_out = held
            .waits_since
            .is_some_and(|since| held.has_timed_out || now.since(since) >= MAX_MERGE_WAIT);
        let waits = is_any_behind && !held.has_timed_out;
        if waits {
            self.routes[route.index()]
                .merge_mut()?
                .schedule_recheck(now);
        }
        Some(waits)
    }

    /// Returns true if a record up to this timestamp is in flight or ready, or may be among the next that are fetched.
    fn has_work_until(&mut self, slot: PartitionSlot, until: Option<i64>) -> bool {
        let next = self.next_record(slot);
        let state = &self.partitions[slot.index()];
        if state.in_flight > 0 {
            return state.merge_time() <= until;
        }
        match next.and_then(|next| self.task_at(slot, next)) {
            Some(task) => self.limits.stats.timestamp_of(&task.payload) <= until,
            None => {
                state.may_start()
                    && !state.is_idle()
                    && !state.is_next_held()
                    && !state.is_clogged()
                    && state.merge_time() <= until
            }
        }
    }

    /// Records the start of a record, if it is in a causal merge.
    #[inline]
    pub(crate) fn record_merged_start(&mut self, route: RouteId, slot: PartitionSlot, payload: &P) {
        if !self.routes[route.index()].has_causal_merge() {
            return;
        }
        let timestamp = self.limits.stats.timestamp_of(payload);
        self.partitions[slot.index()].advance_merge_time(timestamp);
        for input in self.merged_with(route, slot).into_iter().flatten() {
            self.partitions[input.index()].sequence.awaits_result = None;
            if let Some(held) = self.partitions[input.index()].held_mut() {
                held.record_pass();
            }
        }
    }
}
