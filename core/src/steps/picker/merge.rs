//! Chooses the next record of a [merge](crate::state::route::merge).

mod causal;

use keyway_offsets::Offset;

use super::Picker;
use super::sequence::Next;
use crate::base::{MergePlace, Mutant, PartitionSlot, RouteId, Timestamp, mutated};
use crate::state::partition::sequence::UpstreamBarrier;
use crate::state::route::merge::Input;

/// The oldest ready record of a merge.
struct Oldest {
    timestamp: Option<i64>,
    offset: Offset,
    slot: PartitionSlot,
    next: Next,
    /// The inputs at their log end, by topic.
    idle: Vec<(usize, Option<UpstreamBarrier>)>,
}

impl<P> Picker<'_, P> {
    /// Returns the assigned partitions of the merge that `slot` is in, if it is in one.
    pub(crate) fn merged_with(
        &self,
        route: RouteId,
        slot: PartitionSlot,
    ) -> Option<Vec<PartitionSlot>> {
        let partition = self.partitions[slot.index()].merge_place()?.partition;
        let topics = 0..self.routes[route.index()].merge()?.topics;
        Some(
            topics
                .filter_map(|topic| self.slot_at(route, MergePlace { partition, topic }))
                .collect(),
        )
    }

    fn slot_at(&self, route: RouteId, place: MergePlace) -> Option<PartitionSlot> {
        let slot = self.routes[route.index()]
            .merge()?
            .groups
            .get(&place.partition)?
            .get(place.topic)?
            .slot?;
        (self.partitions[slot.index()].merge_place() == Some(place)).then_some(slot)
    }

    /// Returns the next record of the merge that `member` is in; `None` if there is none, or it has to wait.
    pub(super) fn next_of_merge(
        &mut self,
        route: RouteId,
        member: PartitionSlot,
        now: Timestamp,
    ) -> Option<(PartitionSlot, Next)> {
        let partition = self.partitions[member.index()].merge_place()?.partition;
        let Oldest {
            offset,
            slot,
            next,
            idle,
            ..
        } = loop {
            let oldest = self.oldest_ready(route, partition, now)?;
            let record = (oldest.timestamp, oldest.offset, oldest.slot);
            if !self.routes[route.index()].has_causal_merge()
                || !self.overtake_held(route, record, now)?
            {
                break oldest;
            }
        };
        let merge = self.routes[route.index()].merge_mut()?;
        let input = self.partitions[slot.index()]
            .sequence
            .merge_input
            .as_mut()?;
        if merge.must_await_idle(&idle, input.idle_until(offset), now) {
            return None;
        }
        input.record_start(offset, now);
        Some((slot, next))
    }

    /// Returns `None` if no record is ready, or the merge waits for an input that is paused or has unfetched records.
    fn oldest_ready(&mut self, route: RouteId, partition: i32, now: Timestamp) -> Option<Oldest> {
        let mut oldest: Option<(Option<i64>, Offset, PartitionSlot, Next)> = None;
        let (mut idle, mut is_paused, mut unfetched) = (Vec::new(), false, Vec::new());
        for topic in 0..self.routes[route.index()].merge()?.topics {
            let place = MergePlace { partition, topic };
            let slot = self.slot_at(route, place);
            let next = slot.and_then(|slot| Some((slot, self.next_record(slot)?)));
            let state = slot.map(|slot| &self.partitions[slot.index()]);
            if let Some((slot, next)) = next {
                let task = self.task_at(slot, next)?;
                let timestamp = self.limits.stats.timestamp_of(&task.payload);
                if oldest.is_none_or(|(lowest, ..)| {
                    timestamp < lowest && !mutated(Mutant::MergeIgnoresTimestamps)
                }) {
                    oldest = Some((timestamp, task.at.offset, slot, next));
                }
                // A retry is no progress of its input. Otherwise a stuck key would hide how long the others have waited.
                if matches!(next, Next::ReadyLane(lane) if self.lanes.get(lane).has_failed_front())
                {
                    continue;
                }
            } else if state.is_some_and(|state| !state.may_start()) {
                is_paused = true;
            } else if state
                .is_some_and(|state| state.is_next_held() || state.is_clogged_by_causes())
            {
                // No fetch is needed to place this input, or none can come.
            } else if let Some(state) = state.filter(|state| state.is_idle()) {
                let barrier = state.sequence.merge_input.as_ref()?.barrier;
                idle.push((topic, barrier));
            } else {
                unfetched.push((place, slot.is_some()));
                continue;
            }
            *self.routes[route.index()].merge_mut()?.input_mut(place)? = Input { slot, wait: None };
        }
        if is_paused {
            return None;
        }
        let (timestamp, offset, slot, next) = oldest?;
        let merge = self.routes[route.index()].merge_mut()?;
        let mut waits = false;
        for (place, is_assigned) in unfetched {
            if is_assigned {
                merge.await_records(place, now);
            }
            waits |= is_assigned || merge.must_await_assignment(place, now);
        }
        if waits && !mutated(Mutant::MergeIgnoresUnfetched) {
            return None;
        }
        Some(Oldest {
            timestamp,
            offset,
            slot,
            next,
            idle,
        })
    }
}
