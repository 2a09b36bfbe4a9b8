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

mod blocker;
pub(crate) mod failures;
pub(crate) mod pipeline;
mod table;

use std::collections::VecDeque;

use keyway_offsets::Offset;

pub(crate) use self::blocker::{Blocker, LaneState, Shed};
use self::failures::{Failure, Pushbacks};
use self::pipeline::Pipeline;
pub(crate) use self::table::{LaneTable, MAX_SCANNED_LANES};
use crate::base::{
    Epoch, LaneId, Mutant, PartitionSlot, Split, Task, Timestamp, WorkerIndex, mutated,
};
use crate::resilience::TenantId;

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

#[derive(Debug)]
pub(crate) struct Lane<P> {
    pub(crate) id: LaneId,
    pub(crate) slot: PartitionSlot,
    /// Set when the lane is first queued, if its records have a tenant.
    pub(crate) tenant: Option<TenantId>,
    pub(crate) state: LaneState,
    pub(crate) waiting: VecDeque<Waiting<P>>,
    pub(crate) returned: Vec<Waiting<P>>,
    /// Records at a worker, and those with a write in flight that are not in the pipeline.
    pub(crate) in_flight: u32,
    /// How many of the `in_flight` records have a write in flight: a dead letter, or outputs that the engine drops.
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
    pub(crate) pipeline: Pipeline<P>,
    /// The arrival sequence number of the lane's newest record, counted over all records that the member has received.
    pub(crate) last_arrival: u64,
}

impl<P> Lane<P> {
    /// Loads what a result needs into the cache. In a loop over several lanes, their misses overlap.
    #[inline]
    pub(crate) fn preload(&self) {
        let lengths =
            self.waiting.len() ^ self.returned.len() ^ self.failures.len() ^ self.pipeline.len();
        std::hint::black_box(lengths ^ self.in_flight as usize ^ usize::from(self.is_closed()));
    }

    /// Returns true if no record of the lane waits in the core.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.returned.is_empty()
    }

    /// Returns the number of records in the pipeline.
    #[inline]
    pub(crate) fn pipelined(&self) -> usize {
        self.pipeline.len()
    }

    /// Returns true if no record may start before the pipeline gets responses.
    #[inline]
    pub(crate) fn is_pipeline_full(&self) -> bool {
        self.pipeline.is_full(self.in_flight)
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

    /// Records that the worker has stopped running the lane, and so needs a `Reopen` action.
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

    /// Returns true if a record before `offset` has returned, to run again.
    #[inline]
    pub(crate) fn has_returned_before(&self, offset: Offset) -> bool {
        let mut returned = self.returned.iter();
        returned.any(|waiting| waiting.task.at.offset < offset)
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
