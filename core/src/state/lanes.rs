//! Lanes: queues of records that run sequentially, usually one per key.
//!
//! A lane exists while it has a record queued, in flight or in its [pipeline]. After that its table entry is reused. So memory grows with
//! the keys that are active at once, not with the number of distinct keys.
//!
//! ```text
//!   waiting:   [7 8 9]    in the core, oldest first
//!   returned:  [5 6]      returned unfinished; merged in front once `in_flight` is 0
//!   in_flight: 2          at a worker, not reported yet
//! ```

pub(crate) mod failures;
pub(crate) mod pipeline;

use std::collections::VecDeque;

use hashbrown::HashTable;
use keyway_offsets::Offset;

use self::failures::{Failure, Pushbacks};
use self::pipeline::Pipeline;
use crate::base::{
    Epoch, LaneId, LaneIndex, Mutant, PartitionSlot, Split, Task, Timestamp, WorkerIndex, mutated,
};
use crate::parts::flow_control::rate_limit::Whose;
use crate::resilience::{TenantId, WaitList};

/// The batch limit of a record whose batch has not been split.
pub(crate) const UNSPLIT: u32 = u32::MAX;

/// That of a record whose part has been merged with others. It still takes turns with new records.
const MERGED: u32 = UNSPLIT - 1;

/// A record that waits in the core.
#[derive(Debug)]
pub(crate) struct Waiting<P> {
    pub(crate) task: Task<P>,
    /// The max size of the next batch that this record joins. Halved each time a batch fails as a whole.
    pub(crate) batch_limit: u32,
    pub(crate) awaits: Awaits,
}

/// What a waiting record needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaits {
    /// Its release by the causal gate.
    Causes,
    /// A call. `passed_limits` are the rate limits that this attempt has already passed, so that none is charged twice.
    Call { passed_limits: u8 },
    /// Another write of its dead letter, after this many that failed.
    DeadLetterRetry { tries: u32 },
    /// The write of a dead letter that no failure caused, and that the route's limit on dead letters does not count.
    ExemptDeadLetter,
}

impl Awaits {
    pub(crate) const CALL: Self = Self::Call { passed_limits: 0 };
}

impl<P> Waiting<P> {
    pub(crate) fn new(task: Task<P>, awaits: Awaits) -> Self {
        Self {
            task,
            batch_limit: UNSPLIT,
            awaits,
        }
    }

    pub(crate) fn is_dead_letter(&self) -> bool {
        matches!(
            self.awaits,
            Awaits::DeadLetterRetry { .. } | Awaits::ExemptDeadLetter
        )
    }
}

/// Whether more records may follow a lane's in-flight ones. It reopens when all of those have returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    Open,
    /// The worker has stopped running the lane, as after a result with outputs.
    Closed,
    /// Closed, and the record at this offset is the first that must run again or be given up.
    Failed(Offset),
}

/// When a lane's first record may run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    Now,
    Backoff(Timestamp),
    /// The handler chose the time, without a failure.
    Postponed(Timestamp),
    /// Not under this assignment, unless an operator steps in.
    OnHold,
}

/// The reason why a lane's first waiting record is not at a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaneState {
    /// In no queue: the lane is empty, or its waiting records go to the worker that has its earlier ones.
    Unqueued,
    /// In its partition's ready queue.
    Ready,
    /// In the wait list or timer for this blocker, if it has one.
    Blocked(Blocker),
}

/// What keeps a record from starting, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocker {
    /// The causal gate holds it.
    Causes,
    /// It has failed, and waits for its retry.
    Backoff(Timestamp),
    /// It has failed, and is not retried.
    OnHold,
    /// The handler has postponed it.
    Postponed(Timestamp),
    /// It waits for responses to the pipelined outputs of its lane.
    Acks,
    /// It waits for its dead letter to be written, not for a call.
    DeadLetter,
    /// The hole map is too long, or would be with this record.
    HoleMap,
    /// It has failed under an earlier assignment, and its lane must be queued again to learn that.
    Unrestored,
    /// The crash guard does not admit it, or not before the next wave.
    Wave,
    /// Its lane was rejected or has failed slowly, and waits for its turn in this list.
    Suspect(WaitList),
    /// Its batch was split, and it waits for the turn of its part.
    Split,
    /// Only its tenant's turn is missing.
    TenantTurn,
    /// The user has paused its partition, or the partition's ledger is not stored yet.
    Paused,
    /// It has never started, and the start limit is used up.
    StartLimit,
    /// It may crash the dependency, and is checked again at this time.
    CrashSuspect(Timestamp),
    /// It is in no lane yet, and its route checks each start.
    Metered,
    /// It is younger than the route's delay.
    Delay(Timestamp),
    /// It is filtered, expired or superseded, and is completed without a call.
    Shed(Shed),
    /// Its tenant's circuit breaker is open, and it is not the probe. It is checked again at this time.
    TenantOutage(Timestamp),
    /// The rate limiter delays it, and the others in this scope.
    RateLimit(Timestamp, Whose),
}

impl Blocker {
    /// Returns when the blocker ends by itself.
    pub(crate) fn until(self) -> Option<Timestamp> {
        match self {
            Self::Backoff(until)
            | Self::Postponed(until)
            | Self::CrashSuspect(until)
            | Self::Delay(until)
            | Self::TenantOutage(until)
            | Self::RateLimit(until, _) => Some(until),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Lane<P> {
    pub(crate) id: LaneId,
    pub(crate) slot: PartitionSlot,
    /// Set when the lane is first queued, if its records have a tenant.
    pub(crate) tenant: Option<TenantId>,
    pub(crate) state: LaneState,
    pub(crate) waiting: VecDeque<Waiting<P>>,
    pub(crate) returned: Vec<Waiting<P>>,
    /// Records at a worker, and those whose outputs or dead letter are being written.
    pub(crate) in_flight: u32,
    /// How many of the `in_flight` records have outputs or a dead letter being written.
    pub(crate) writes: u32,
    /// The first offset of the records dispatched together, or the offset being written. For status reports.
    pub(crate) first_in_flight: Offset,
    /// When they were dispatched.
    pub(crate) dispatched_at: Timestamp,
    /// The assignment epoch of the in-flight records.
    pub(crate) in_flight_epoch: Epoch,
    /// The worker that has the in-flight records, on a route with pinned lanes.
    pub(crate) worker: WorkerIndex,
    /// The offset of the last in-flight record that was dispatched while no rate limit was set. If it or an earlier one
    /// returns unstarted, it must pass any limit that was set since.
    pub(crate) last_without_permit: Option<Offset>,
    flow: Flow,
    retry: Retry,
    /// The last failure of each record that has had one, by offset.
    pub(crate) failures: Vec<Failure>,
    /// Set if the first record, or an earlier one, was rejected or found its dependency unavailable.
    pub(crate) pushbacks: Option<Box<Pushbacks>>,
    /// Set from the failure that has split the lane's batch until the lane joins a batch of new records.
    pub(crate) split: Option<Split>,
    /// Set once this entry of the table has had pipelined outputs.
    pipeline: Option<Box<Pipeline<P>>>,
    /// The arrival sequence number of the lane's newest record, counted over all records that the member has received.
    pub(crate) last_arrival: u64,
}

impl<P> Lane<P> {
    /// Returns true if no record of the lane waits in the core.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.returned.is_empty()
    }

    #[inline]
    pub(crate) fn pipeline(&self) -> Option<&Pipeline<P>> {
        self.pipeline.as_deref()
    }

    #[inline]
    pub(crate) fn pipeline_mut(&mut self) -> &mut Pipeline<P> {
        self.pipeline.get_or_insert_default()
    }

    /// Returns the number of records in the pipeline.
    #[inline]
    pub(crate) fn pipelined(&self) -> usize {
        self.pipeline().map_or(0, Pipeline::len)
    }

    /// Returns true if no record may start before the pipeline gets responses.
    #[inline]
    pub(crate) fn is_pipeline_full(&self) -> bool {
        self.pipeline()
            .is_some_and(|its| its.is_full(self.in_flight))
    }

    /// Lets the lane's split records join a batch of any size.
    pub(crate) fn merge_split(&mut self) {
        self.split = None;
        for waiting in self.waiting.iter_mut().chain(&mut self.returned) {
            waiting.batch_limit = waiting.batch_limit.max(MERGED);
        }
    }

    /// Returns true if the lane has no record, except in its pipeline.
    pub(crate) fn is_unused(&self) -> bool {
        self.in_flight == 0 && self.is_empty()
    }

    fn has_records(&self) -> bool {
        !self.is_unused() || self.pipelined() > 0
    }

    /// Appends a new record. Returns true if it is the lane's only record, so that the lane must be queued.
    #[inline]
    pub(crate) fn append(&mut self, waiting: Waiting<P>) -> bool {
        let is_first = self.is_unused();
        self.waiting.push_back(waiting);
        is_first
    }

    /// Returns true if a new record may be dispatched at once: none waits, and it may follow any that are in flight.
    pub(crate) fn accepts_new(&self, epoch: Epoch) -> bool {
        self.waiting.is_empty()
            && (self.in_flight == 0 || self.may_continue(epoch))
            && !self.is_pipeline_full()
    }

    /// Returns true if the lane's waiting records may be dispatched behind its in-flight records.
    pub(crate) fn may_continue(&self, epoch: Epoch) -> bool {
        self.in_flight_epoch == epoch && !self.is_closed() && self.returned.is_empty()
    }

    /// Records that a record must be retried or dead-lettered, and closes the lane.
    pub(crate) fn mark_failed(&mut self, offset: Offset) {
        self.flow = Flow::Failed(self.failed_at().map_or(offset, |first| first.min(offset)));
    }

    /// Records that the worker has stopped running the lane, and so needs a `Reopen` command.
    pub(crate) fn close(&mut self) {
        if self.flow == Flow::Open {
            self.flow = Flow::Closed;
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.flow != Flow::Open
    }

    pub(crate) fn failed_at(&self) -> Option<Offset> {
        match self.flow {
            Flow::Failed(offset) => Some(offset),
            Flow::Open | Flow::Closed => None,
        }
    }

    /// Returns the time from which the first record may run again.
    pub(crate) fn retry_at(&self) -> Timestamp {
        match self.retry {
            Retry::Now => Timestamp::ZERO,
            Retry::Backoff(until) | Retry::Postponed(until) => until,
            Retry::OnHold => Timestamp::NEVER,
        }
    }

    pub(crate) fn is_on_hold(&self) -> bool {
        self.retry == Retry::OnHold
    }

    /// Returns what keeps the first record from running again at `now`.
    #[inline]
    pub(crate) fn retry_blocker(&self, now: Timestamp) -> Option<Blocker> {
        match self.retry {
            Retry::Backoff(until) if until > now => Some(Blocker::Backoff(until)),
            Retry::Postponed(until) if until > now => Some(Blocker::Postponed(until)),
            Retry::OnHold => Some(Blocker::OnHold),
            _ => None,
        }
    }

    /// Delays the first record until `until` at least. An endless delay puts it on hold.
    pub(crate) fn back_off(&mut self, until: Timestamp) {
        self.retry = match self.retry_at().max(until) {
            Timestamp::NEVER => Retry::OnHold,
            until => Retry::Backoff(until),
        };
    }

    /// Marks the current backoff as the handler's choice.
    pub(crate) fn mark_postponed(&mut self) {
        if let Retry::Backoff(until) = self.retry {
            self.retry = Retry::Postponed(until);
        }
    }

    pub(crate) fn end_backoff(&mut self) {
        self.retry = Retry::Now;
    }

    /// Merges the returned records into the waiting ones, in the order of offsets. They nearly always go in front, but a
    /// dead letter may be rolled back after an earlier record.
    fn merge_returned(&mut self) {
        self.returned.sort_by_key(|waiting| waiting.task.at.offset);
        if mutated(Mutant::FailedGoesLast) {
            self.waiting.extend(self.returned.drain(..));
        }
        for waiting in self.returned.drain(..).rev() {
            let is_earlier = |other: &Waiting<P>| {
                (other.task.at.offset < waiting.task.at.offset) != mutated(Mutant::MergedBackwards)
            };
            let position = self
                .waiting
                .iter()
                .take_while(|other| is_earlier(other))
                .count();
            self.waiting.insert(position, waiting);
        }
    }

    /// Returns the offset of the first waiting record.
    pub(crate) fn front(&self) -> Option<Offset> {
        self.waiting.front().map(|waiting| waiting.task.at.offset)
    }

    /// Resets the lane after its in-flight records have all returned. A pending retry delay is kept.
    pub(crate) fn reopen(&mut self) {
        if std::mem::replace(&mut self.flow, Flow::Open) == Flow::Open {
            self.end_backoff();
        }
        self.state = LaneState::Unqueued;
        self.merge_returned();
    }

    /// Unblocks a record that the causal gate has released. Returns true if the lane was waiting for that record.
    pub(crate) fn release_from_gate(&mut self, offset: Offset) -> bool {
        let mut records = self.waiting.iter_mut();
        if let Some(waiting) = records.find(|waiting| waiting.task.at.offset == offset) {
            waiting.awaits = Awaits::CALL;
        }
        self.state == LaneState::Blocked(Blocker::Causes) && self.front() == Some(offset)
    }

    /// Removes and returns all records that are not in flight, and forgets their failures.
    pub(crate) fn take_queued(&mut self) -> Vec<Waiting<P>> {
        self.state = LaneState::Unqueued;
        self.end_backoff();
        self.failures.clear();
        (self.pushbacks, self.split) = (None, None);
        self.waiting
            .drain(..)
            .chain(self.returned.drain(..))
            .collect()
    }
}

/// All lanes of a member.
#[derive(Debug)]
pub(crate) struct LaneTable<P> {
    lanes: Vec<Lane<P>>,
    free: Vec<LaneIndex>,
    /// The lanes in use. The id is stored inline, so that a lookup touches only this table.
    by_id: HashTable<(LaneId, LaneIndex)>,
    arrivals: u64,
}

/// The max number of lanes that a periodic scan visits in one loop iteration, which takes a few milliseconds.
pub(crate) const MAX_SCANNED_LANES: usize = 32_768;

/// The queue capacity that an unused lane keeps. Anything that a burst allocated beyond it is freed.
const KEPT_CAPACITY: usize = 64;

/// The same for its pipeline. Many more lanes have several records in one than wait.
const KEPT_PIPELINE_CAPACITY: usize = 8;

impl<P> LaneTable<P> {
    pub(crate) fn new() -> Self {
        Self {
            lanes: Vec::new(),
            free: Vec::new(),
            by_id: HashTable::new(),
            arrivals: 0,
        }
    }

    /// Returns the lane with this `id` for a new record, creating it if necessary.
    pub(crate) fn get_or_insert(&mut self, id: LaneId, slot: PartitionSlot) -> LaneIndex {
        self.arrivals += 1;
        // The lane id is already a hash, so it is used as the table's hash directly.
        if let Some((_, index)) = self.by_id.find(id.0, |(other, _)| *other == id) {
            self.lanes[index.index()].last_arrival = self.arrivals;
            return *index;
        }
        let index = match self.free.pop() {
            Some(index) => {
                let lane = &mut self.lanes[index.index()];
                lane.id = id;
                lane.slot = slot;
                lane.last_arrival = self.arrivals;
                index
            }
            None => {
                let index = LaneIndex(
                    u32::try_from(self.lanes.len())
                        .expect("fewer than 2^32 lanes: each holds a buffered record"),
                );
                self.lanes.push(Lane {
                    id,
                    slot,
                    tenant: None,
                    state: LaneState::Unqueued,
                    waiting: VecDeque::new(),
                    returned: Vec::new(),
                    in_flight: 0,
                    writes: 0,
                    first_in_flight: Offset::ZERO,
                    dispatched_at: Timestamp::ZERO,
                    in_flight_epoch: Epoch::NONE,
                    worker: WorkerIndex(0),
                    last_without_permit: None,
                    flow: Flow::Open,
                    retry: Retry::Now,
                    failures: Vec::new(),
                    pushbacks: None,
                    split: None,
                    pipeline: None,
                    last_arrival: self.arrivals,
                });
                index
            }
        };
        self.by_id.insert_unique(id.0, (id, index), |(id, _)| id.0);
        index
    }

    pub(crate) fn find(&self, id: LaneId) -> Option<LaneIndex> {
        let found = self.by_id.find(id.0, |(other, _)| *other == id);
        found.map(|(_, index)| *index)
    }

    /// Removes a lane that is unused, or leaves that until its pipeline is empty.
    pub(crate) fn remove(&mut self, index: LaneIndex) {
        let lane = &mut self.lanes[index.index()];
        debug_assert!(lane.is_unused());
        lane.state = LaneState::Unqueued;
        (lane.flow, lane.retry) = (Flow::Open, Retry::Now);
        match &mut lane.pipeline {
            Some(pipeline) if pipeline.len() > 0 => return,
            Some(pipeline) => pipeline.reset(KEPT_PIPELINE_CAPACITY),
            None => {}
        }
        let id = lane.id;
        if let Ok(entry) = self.by_id.find_entry(id.0, |(other, _)| *other == id) {
            entry.remove();
        }
        (lane.tenant, lane.pushbacks, lane.split) = (None, None, None);
        if !lane.failures.is_empty() {
            lane.failures = Vec::new();
        }
        lane.waiting.shrink_to(KEPT_CAPACITY);
        lane.returned.shrink_to(KEPT_CAPACITY);
        self.free.push(index);
    }

    pub(crate) fn get(&self, index: LaneIndex) -> &Lane<P> {
        &self.lanes[index.index()]
    }

    pub(crate) fn get_mut(&mut self, index: LaneIndex) -> &mut Lane<P> {
        &mut self.lanes[index.index()]
    }

    /// Returns the lanes of a partition, in no particular order.
    pub(crate) fn of_slot(&self, slot: PartitionSlot) -> Vec<LaneIndex> {
        self.by_id
            .iter()
            .map(|(_, index)| *index)
            .filter(|index| self.lanes[index.index()].slot == slot)
            .collect()
    }

    /// Returns all lanes in use.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lane<P>> {
        self.by_id
            .iter()
            .map(|(_, index)| &self.lanes[index.index()])
    }

    /// Returns the lanes in use with their indices. A dense table is scanned in memory order, which is several times
    /// faster than hash order.
    pub(crate) fn with_records(&self) -> impl Iterator<Item = (LaneIndex, &Lane<P>)> {
        let (in_order, by_name) = match self.len() >= self.lanes.len() / 4 {
            true => (self.lanes.len() as u32, 0),
            false => (0, self.len()),
        };
        let by_name = self.by_id.iter().take(by_name).map(|(_, index)| *index);
        let indices = (0..in_order).map(LaneIndex).chain(by_name);
        let lanes = indices.map(|index| (index, self.get(index)));
        lanes.filter(|(_, lane)| lane.has_records())
    }

    /// Returns the next slice of a periodic scan, and moves `cursor` past it. The cursor is 0 again once the scan is complete.
    /// Up to [`MAX_SCANNED_LANES`] lanes are a single slice.
    pub(crate) fn next_slice(
        &self,
        cursor: &mut usize,
    ) -> impl Iterator<Item = (LaneIndex, &Lane<P>)> + use<'_, P> {
        let is_whole = self.len() <= MAX_SCANNED_LANES;
        let end = self.lanes.len().min(*cursor + MAX_SCANNED_LANES);
        let slice = if is_whole { 0..0 } else { *cursor..end };
        *cursor = if is_whole || end == self.lanes.len() {
            0
        } else {
            end
        };
        let slice = slice.map(|index| (LaneIndex(index as u32), &self.lanes[index]));
        let whole = is_whole.then(|| self.with_records()).into_iter().flatten();
        whole.chain(slice.filter(|(_, lane)| lane.has_records()))
    }

    /// Calls `change` with each lane in use.
    pub(crate) fn for_each(&mut self, mut change: impl FnMut(&mut Lane<P>)) {
        for (_, index) in &self.by_id {
            change(&mut self.lanes[index.index()]);
        }
    }

    /// Returns the number of lanes in use.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }
}

/// Why a record is completed without a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shed {
    Expired { is_dead_letter: bool },
    Superseded,
    Filtered,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test for item 26 of `tests/known-pain.md`: if `remove` did not free entries, the table would grow to
    /// a million lanes.
    #[test]
    fn table_size_follows_active_keys() {
        const ACTIVE_KEYS: usize = 10;
        let mut table = LaneTable::<()>::new();
        let mut in_use = VecDeque::new();
        for key in 0..1_000_000 {
            in_use.push_back(table.get_or_insert(LaneId(key), PartitionSlot(0)));
            if in_use.len() == ACTIVE_KEYS {
                table.remove(in_use.pop_front().expect("the queue is not empty"));
            }
        }
        assert_eq!(
            (table.len(), table.lanes.len()),
            (ACTIVE_KEYS - 1, ACTIVE_KEYS)
        );
        assert!(table.by_id.capacity() < 10 * ACTIVE_KEYS);
    }
}
