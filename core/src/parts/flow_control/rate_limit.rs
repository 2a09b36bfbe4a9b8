//! Rate limiting: delays a record that is ready and for which a worker has capacity.
//!
//! The rate limiter, a [`RateLimitPolicy`], is consulted just before a record is dispatched. A delayed record stays queued without
//! occupying a worker. The scope of the delay decides what waits with it:
//!
//! ```text
//!   scope               what waits                          how
//!   RateLimitScope::Lane         the record and its lane             on a timer, like a retry
//!   RateLimitScope::Partition    all ready lanes of its partition    the partition leaves its route's queue
//!   RateLimitScope::Member       everything                          no route dispatches anything
//! ```
//!
//! The limiter is consulted for every attempt, since a retry loads the protected service as much as a first attempt. It
//! is not consulted again for a record that it admitted and that was returned unstarted.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;

use crate::base::{Mutant, PartitionSlot, RouteId, Task, TaskRef, Timestamp, mutated};

/// The scope of a rate-limit delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "rate limit scope")]
pub enum RateLimitScope {
    /// The delay applies to the record and its lane.
    Lane,
    /// The delay applies to all records of the record's partition.
    Partition,
    /// The delay applies to all records of the member.
    Member,
}

/// The rate limiter's decision for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "rate limit decision")]
pub enum RateLimitDecision {
    /// The record starts now. The permit is kept even if a pause or the end of the assignment comes first.
    Start,
    /// The record is delayed.
    Wait {
        /// The end of the delay, later than now. The rate limiter is consulted again then.
        until: Timestamp,
        /// The records that are delayed.
        whose: RateLimitScope,
        /// An opaque value that is passed back in the next call for this attempt. It identifies the limits that have
        /// already admitted the record and must not count it twice.
        passed: u8,
    },
}

/// A rate limiter: decides when records start.
#[doc(alias = "rate limiter")]
pub trait RateLimitPolicy<P>: fmt::Debug {
    /// Admits or delays a record that would start now. `passed` comes from the last [`RateLimitDecision::Wait`] for this attempt; it
    /// is 0 at first.
    fn turn(&mut self, at: &TaskRef, payload: &P, passed: u8, now: Timestamp) -> RateLimitDecision;
}

/// The value of `passed` for a record that the rate limiter has admitted.
pub(crate) const ADMITTED: u8 = u8::MAX;

/// The rate limiter, if any, and the partitions that it delays. Delayed lanes use the retry timers.
#[derive(Debug)]
pub(crate) struct RateLimiter<P> {
    limiter: Option<Box<dyn RateLimitPolicy<P> + Send>>,
    /// The end of a member-wide rate-limit delay: no record starts before this time.
    member_until: Option<Timestamp>,
    /// Delayed partitions, ordered by the end of their delay, then FIFO. So partitions under one limit are served
    /// round-robin.
    partitions: BinaryHeap<Reverse<(Timestamp, u64, PartitionSlot)>>,
    /// The sequence number of the last delayed partition.
    last_sequence: u64,
    /// The route served first after a delay: the one after the delayed route, so that routes are served round-robin
    /// too.
    first_route: usize,
}

impl<P> RateLimiter<P> {
    pub(crate) fn none() -> Self {
        Self {
            limiter: None,
            member_until: None,
            partitions: BinaryHeap::new(),
            last_sequence: 0,
            first_route: 0,
        }
    }

    /// Returns true if a rate limiter is set.
    pub(crate) fn is_enabled(&self) -> bool {
        self.limiter.is_some()
    }

    /// Returns when the next delay ends.
    pub(crate) fn next(&self) -> Timestamp {
        let partition = self.partitions.peek();
        let partition = partition.map_or(Timestamp::NEVER, |Reverse((until, _, _))| *until);
        partition.min(self.member_until.unwrap_or(Timestamp::NEVER))
    }

    /// Returns true if the rate limiter delays all records beyond `until`.
    pub(crate) fn delays_all_beyond(&self, until: Timestamp) -> bool {
        self.member_until.is_some_and(|opens| opens > until)
    }

    /// Returns true if the delay of some partition ends by `until`.
    pub(crate) fn partition_delay_ends_by(&self, until: Timestamp) -> bool {
        let first = self.partitions.peek();
        first.is_some_and(|Reverse((opens, _, _))| *opens <= until)
    }

    /// Moves the round-robin order on, so that the route after `route` is served first.
    pub(crate) fn serve_after(&mut self, route: RouteId, count: usize) {
        self.first_route = (route.index() + 1) % count;
    }

    /// Returns the routes in the order in which they are served.
    pub(crate) fn routes(&self, count: usize) -> impl Iterator<Item = RouteId> + use<P> {
        let first = self.first_route;
        (0..count).map(move |index| RouteId(((first + index) % count) as u16))
    }

    pub(crate) fn replace(&mut self, limiter: Option<Box<dyn RateLimitPolicy<P> + Send>>) {
        self.limiter = limiter;
    }

    /// Checks the rate limit for a record that has `passed` some limits, unless it was already admitted.
    pub(crate) fn admit(
        &mut self,
        task: &Task<P>,
        passed: &mut u8,
        now: Timestamp,
    ) -> RateLimitDecision {
        if *passed == ADMITTED || mutated(Mutant::PaceIgnored) {
            return RateLimitDecision::Start;
        }
        let Some(limiter) = &mut self.limiter else {
            return RateLimitDecision::Start;
        };
        let turn = limiter.turn(&task.at, &task.payload, *passed, now);
        *passed = match turn {
            RateLimitDecision::Start => ADMITTED,
            RateLimitDecision::Wait { passed, .. } => passed,
        };
        turn
    }

    /// Returns true while the rate limiter delays all records.
    pub(crate) fn delays_all(&self) -> bool {
        self.member_until.is_some()
    }

    pub(crate) fn delay_member(&mut self, until: Timestamp) {
        self.member_until = Some(until);
    }

    /// Ends the delay of all records if it is over at `now`.
    pub(crate) fn end_member_delay(&mut self, now: Timestamp) {
        self.member_until.take_if(|until| *until <= now);
    }

    pub(crate) fn delay_partition(&mut self, slot: PartitionSlot, until: Timestamp) {
        self.last_sequence += 1;
        self.partitions
            .push(Reverse((until, self.last_sequence, slot)));
    }

    /// Removes and returns the next partition whose delay is over at `now`, with the end of that delay.
    pub(crate) fn pop_due_partition(
        &mut self,
        now: Timestamp,
    ) -> Option<(PartitionSlot, Timestamp)> {
        if !self.partition_delay_ends_by(now) {
            return None;
        }
        let Reverse((until, _, slot)) = self.partitions.pop()?;
        Some((slot, until))
    }
}
