//! Timestamp merge: co-partitioned partitions of several topics form one [sequence](super::sequence).
//!
//! Of the inputs' next records, the one with the lowest timestamp starts. An input without a next record may still get
//! an older one, so the others wait for it:
//!
//! | the input | the others wait |
//! |---|---|
//! | is at its log end | until the idle wait has passed since their record arrived |
//! | is at its log end, and written by an upstream stage | then until that stage has caught up; see [`UpstreamBarrier`] |
//! | is paused, as during a restore | until it is resumed |
//! | has unfetched records, is blocked by its hole map, or is not assigned | at most [`MAX_MERGE_WAIT`] |

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use keyway_offsets::Offset;

use super::Picker;
use super::sequence::Next;
use crate::ids::{PartitionSlot, RouteId, Timestamp};
use crate::mutant::{Mutant, mutated};
use crate::partition::{Partition, Phase};

/// The max wait for an input that delivers nothing although it is not at its log end. It outlasts a leader election and
/// the default session timeout.
#[doc(hidden)]
pub const MAX_MERGE_WAIT: Duration = Duration::from_secs(60);

/// The place of a partition in a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct MergePlace {
    /// The partition number, which co-partitioned partitions share.
    pub partition: i32,
    /// The index of the topic. Of records with equal timestamps, that of the lower index starts first.
    pub topic: usize,
}

/// The proof that a partition has, below `end`, everything that the upstream stages make of the records that they had to
/// read at `began`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct UpstreamBarrier {
    /// When the wait for the upstream stages began.
    pub began: Timestamp,
    /// The partition's log end after that wait.
    pub end: Offset,
}

/// The merged sequences of a route.
#[derive(Debug)]
pub(crate) struct Merge {
    topics: usize,
    idle_wait: Duration,
    /// For each partition number, one input per topic.
    groups: BTreeMap<i32, Vec<Input>>,
    /// When the first idle wait ends.
    idle_until: Timestamp,
    /// When the first wait for unfetched records times out.
    timeout_at: Timestamp,
    /// Inputs whose wait has timed out since the last call of [`Merge::take_timeouts`].
    timeouts: Vec<MergePlace>,
    /// The topics that an upstream stage writes.
    pub(crate) with_upstream: BTreeSet<usize>,
    /// Those of them for which a record needs a new barrier.
    pub(crate) barrier_requests: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Input {
    /// The slot that the partition had when it was last assigned.
    slot: Option<PartitionSlot>,
    awaited_since: Option<Timestamp>,
    has_timed_out: bool,
}

/// The state of one assignment of a merged partition.
#[derive(Debug)]
pub(super) struct MergeInput {
    place: MergePlace,
    /// The last log end that the consumer has reached.
    log_end: Option<Offset>,
    barrier: Option<UpstreamBarrier>,
    /// The first offset of each fetch, and when its idle wait ends.
    idle_waits: VecDeque<(Offset, Timestamp)>,
    /// When the idle wait of the last fetch that was removed from `idle_waits` ends.
    older_idle_until: Timestamp,
}

impl MergeInput {
    /// Returns when the idle wait of the record at `offset` ends, at the latest.
    fn idle_until(&self, offset: Offset) -> Timestamp {
        let later = self
            .idle_waits
            .partition_point(|(first, _)| *first <= offset);
        later
            .checked_sub(1)
            .map_or(self.older_idle_until, |fetch| self.idle_waits[fetch].1)
    }

    /// Forgets the fetches before the one of a record that starts, once their idle waits have ended.
    fn record_start(&mut self, offset: Offset, now: Timestamp) {
        while self
            .idle_waits
            .get(1)
            .is_some_and(|(next, _)| *next <= offset)
            && self.idle_waits[0].1 <= now
        {
            self.older_idle_until = self.idle_waits[0].1;
            self.idle_waits.pop_front();
        }
    }
}

impl Merge {
    pub(crate) fn new(topics: usize, idle_wait: Duration) -> Self {
        Self {
            topics,
            idle_wait,
            groups: BTreeMap::new(),
            idle_until: Timestamp::NEVER,
            timeout_at: Timestamp::NEVER,
            timeouts: Vec::new(),
            with_upstream: BTreeSet::new(),
            barrier_requests: BTreeSet::new(),
        }
    }

    /// Adds a partition whose assignment has just begun.
    pub(crate) fn join<P>(
        &mut self,
        slot: PartitionSlot,
        partition: &mut Partition<P>,
        place: MergePlace,
    ) {
        let inputs = self
            .groups
            .entry(place.partition)
            .or_insert_with(|| vec![Input::default(); self.topics]);
        for (topic, input) in inputs.iter_mut().enumerate() {
            *input = Input {
                slot: if topic == place.topic {
                    Some(slot)
                } else {
                    input.slot
                },
                ..Input::default()
            };
        }
        partition.sequence.merge_input = Some(MergeInput {
            place,
            log_end: None,
            barrier: None,
            idle_waits: VecDeque::new(),
            older_idle_until: Timestamp::ZERO,
        });
    }

    /// Makes a dispatch due, after an assignment has ended. The others may have waited for it without a deadline, if it
    /// was paused.
    pub(crate) fn record_departure(&mut self) {
        self.idle_until = Timestamp::ZERO;
    }

    /// Begins the idle wait of the records from `first` on.
    pub(crate) fn record_arrival<P>(
        &self,
        partition: &mut Partition<P>,
        first: Offset,
        now: Timestamp,
    ) {
        if let Some(input) = &mut partition.sequence.merge_input {
            input
                .idle_waits
                .push_back((first, now.after(self.idle_wait)));
        }
    }

    /// Forgets the waits that the last dispatch found. The next one finds those that remain.
    pub(crate) fn clear_deadlines(&mut self) {
        (self.idle_until, self.timeout_at) = (Timestamp::NEVER, Timestamp::NEVER);
    }

    pub(crate) fn deadline(&self) -> Timestamp {
        self.idle_until.min(self.timeout_at)
    }

    /// Returns true if records wait for an input that has unfetched ones.
    pub(crate) fn awaits_fetch(&self) -> bool {
        self.timeout_at != Timestamp::NEVER
    }

    /// Returns true if records wait, and none of them can start by `until` unless more are fetched.
    pub(crate) fn waits_beyond(&self, until: Timestamp) -> bool {
        self.deadline() != Timestamp::NEVER && self.idle_until > until
    }

    pub(crate) fn take_timeouts(&mut self) -> Vec<MergePlace> {
        std::mem::take(&mut self.timeouts)
    }

    fn input_mut(&mut self, place: MergePlace) -> Option<&mut Input> {
        self.groups.get_mut(&place.partition)?.get_mut(place.topic)
    }

    /// Returns true while a record whose idle wait ends at `until` must wait for the idle inputs, which are given by topic.
    fn must_await_idle(
        &mut self,
        idle: &[(usize, Option<UpstreamBarrier>)],
        until: Timestamp,
        now: Timestamp,
    ) -> bool {
        if idle.is_empty() || mutated(Mutant::MergeSkipsIdleWait) {
            return false;
        }
        if now < until {
            self.idle_until = self.idle_until.min(until);
            return true;
        }
        let mut waits = false;
        for (topic, barrier) in idle {
            if self.with_upstream.contains(topic)
                && barrier.is_none_or(|barrier| barrier.began < until)
            {
                self.barrier_requests.insert(*topic);
                waits = true;
            }
        }
        waits
    }

    /// Returns true while the others must wait for an input's unfetched records.
    fn must_await(&mut self, place: MergePlace, now: Timestamp) -> bool {
        let Some(input) = self.input_mut(place) else {
            return false;
        };
        let timeout_at = input.awaited_since.get_or_insert(now).after(MAX_MERGE_WAIT);
        if now < timeout_at {
            self.timeout_at = self.timeout_at.min(timeout_at);
            return true;
        }
        if !std::mem::replace(&mut input.has_timed_out, true) {
            self.timeouts.push(place);
        }
        false
    }
}

impl<P> Partition<P> {
    /// Records that the consumer has reached the log end. Returns true if the partition is merged.
    pub(crate) fn record_log_end(&mut self, end: Offset) -> bool {
        let input = self.sequence.merge_input.as_mut();
        input.map(|input| input.log_end = Some(end)).is_some()
    }

    pub(crate) fn record_barrier(&mut self, barrier: UpstreamBarrier) {
        if let Some(input) = &mut self.sequence.merge_input {
            input.barrier = Some(barrier);
        }
    }

    /// Forgets the log end, since records may have been written while nothing was fetched. A resumed consumer reports it
    /// again.
    pub(crate) fn forget_log_end(&mut self) {
        if let Some(input) = &mut self.sequence.merge_input {
            input.log_end = None;
        }
    }

    fn merge_place(&self) -> Option<MergePlace> {
        self.sequence.merge_input.as_ref().map(|input| input.place)
    }

    /// Returns true if everything in the log was received, as far as is known, and the hole map blocks none of it.
    fn is_idle(&self) -> bool {
        let input = self.sequence.merge_input.as_ref();
        let end = input.and_then(|input| input.log_end);
        let barrier = input.and_then(|input| input.barrier);
        self.phase == Phase::Assigned
            && !self.paused
            && (self.queue.lanes_behind_map() == 0 || mutated(Mutant::MergeIgnoresHoleMap))
            && end.is_some_and(|end| end >= self.tracker.next())
            && barrier.is_none_or(|barrier| barrier.end <= self.tracker.next())
    }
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
        let mut oldest: Option<(Option<i64>, Offset, PartitionSlot, Next)> = None;
        let (mut idle, mut is_paused, mut unfetched) = (Vec::new(), false, Vec::new());
        for topic in 0..self.routes[route.index()].merge()?.topics {
            let place = MergePlace { partition, topic };
            let slot = self.slot_at(route, place);
            let next = slot.and_then(|slot| Some((slot, self.next_record(slot)?)));
            let state = slot.map(|slot| &self.partitions[slot.index()]);
            if let Some((slot, next)) = next {
                let task = self.task_at(slot, next)?;
                let timestamp = self.stats.timestamp_of(&task.payload);
                if oldest.is_none_or(|(lowest, ..)| {
                    timestamp < lowest && !mutated(Mutant::MergeIgnoresTimestamps)
                }) {
                    oldest = Some((timestamp, task.at.offset, slot, next));
                }
                // A retry is no progress of its input. Otherwise a stuck key would restart the wait again and again.
                if matches!(next, Next::ReadyLane(lane) if self.lanes.get(lane).has_failed_front())
                {
                    continue;
                }
            } else if state.is_some_and(|state| !state.may_start()) {
                is_paused = true;
            } else if let Some(state) = state.filter(|state| state.is_idle()) {
                let barrier = state.sequence.merge_input.as_ref()?.barrier;
                idle.push((topic, barrier));
            } else {
                unfetched.push(place);
                continue;
            }
            *self.routes[route.index()].merge_mut()?.input_mut(place)? = Input {
                slot,
                ..Input::default()
            };
        }
        let (_, offset, slot, next) = oldest.filter(|_| !is_paused)?;
        let merge = self.routes[route.index()].merge_mut()?;
        unfetched.retain(|place| merge.must_await(*place, now));
        if !unfetched.is_empty() && !mutated(Mutant::MergeIgnoresUnfetched) {
            return None;
        }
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
}
