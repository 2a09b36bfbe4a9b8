//! A rate limiter with three limits: for every third record of a partition, per partition, and per member. It records
//! the permits that it has granted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keyway_core::{
    PartitionSlot, RateLimitDecision, RateLimitPolicy, RateLimitScope, TaskRef, Timestamp,
};

/// The minimum interval between two starts under each limit; `None` if that limit is not set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RateLimitIntervals {
    pub(crate) every_third_record: Option<Duration>,
    pub(crate) partition: Option<Duration>,
    pub(crate) member: Option<Duration>,
}

impl RateLimitIntervals {
    pub(crate) fn is_set(&self) -> bool {
        self.every_third_record.is_some() || self.partition.is_some() || self.member.is_some()
    }
}

/// Identifies a record within one assignment: partition, offset and epoch. The attempt number is omitted, since a
/// circuit breaker may refund an attempt.
type PermitKey = (PartitionSlot, i64, u64);

/// The records that got a permit and have not failed since.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permits(Arc<Mutex<BTreeSet<PermitKey>>>);

fn permit_key(at: &TaskRef) -> PermitKey {
    (at.slot, at.offset.get(), at.epoch.0)
}

impl Permits {
    /// Grants a permit. Returns false if the record already has one.
    fn grant(&self, at: &TaskRef) -> bool {
        let mut permits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        permits.insert(permit_key(at))
    }

    /// Revokes the permit of a record whose attempt failed, since the next attempt needs its own.
    pub(crate) fn revoke(&self, at: &TaskRef) {
        let mut permits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        permits.remove(&permit_key(at));
    }

    pub(crate) fn holds(&self, at: &TaskRef) -> bool {
        let permits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        permits.contains(&permit_key(at))
    }
}

/// Applies the three limits of [`RateLimitIntervals`].
#[derive(Debug)]
pub(crate) struct FixedRateLimiter {
    pub(crate) intervals: RateLimitIntervals,
    pub(crate) permits: Permits,
    /// False if the simulation does not revoke permits, so that a record may get several.
    pub(crate) grants_once: bool,
    next_free: BTreeMap<(u8, usize, i64), Timestamp>,
}

impl FixedRateLimiter {
    pub(crate) fn new(intervals: RateLimitIntervals, permits: Permits) -> Self {
        Self {
            intervals,
            permits,
            grants_once: true,
            next_free: BTreeMap::new(),
        }
    }
}

impl<P> RateLimitPolicy<P> for FixedRateLimiter {
    fn turn(&mut self, at: &TaskRef, _: &P, passed: u8, now: Timestamp) -> RateLimitDecision {
        let (partition, every_third_record) = (at.slot.index(), at.offset.get() % 3);
        let limits = [
            (
                self.intervals.every_third_record,
                (0, partition, every_third_record),
                RateLimitScope::Lane,
            ),
            (
                self.intervals.partition,
                (1, partition, 0),
                RateLimitScope::Partition,
            ),
            (self.intervals.member, (2, 0, 0), RateLimitScope::Member),
        ];
        for (number, (interval, of, whose)) in (0..).zip(limits).skip(usize::from(passed)) {
            let Some(interval) = interval else { continue };
            let next_free = self.next_free.entry(of).or_insert(Timestamp::ZERO);
            if *next_free > now {
                return RateLimitDecision::Wait {
                    until: *next_free,
                    whose,
                    passed: number,
                };
            }
            *next_free = now.after(interval);
        }
        assert!(
            self.permits.grant(at) || !self.grants_once,
            "{at:?} got two permits"
        );
        RateLimitDecision::Start
    }
}
