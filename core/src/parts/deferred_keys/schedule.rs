//! When a partition's deferred keys need a catch-up read, and how old its records are.

use std::time::Duration;

use keyway_offsets::{KeySelector, Offset};

use super::DeferredKeys;
use super::key::DeferredKey;
use crate::base::{Mutant, Timestamp, mutated};

/// A key asks for a read once this part of its limit is free: half.
pub(crate) const ASKING_PART: usize = 2;

/// A key keeps up with a read if this part of its limit is free: a quarter.
pub(crate) const KEEPING_UP_PART: usize = 4;

/// How long a key waits for others at its position to free capacity. Slower ones then get a pass of their own.
const MAX_WAIT_FOR_OTHERS: Duration = Duration::from_millis(250);

/// A tenant's lane is not waited for if it has finished no record for this long.
const MAX_LANE_PAUSE: Duration = Duration::from_secs(10);

/// Nor if it is behind by more than this many times what it may have in memory, or has this many times the other's backlog.
const MAX_LANE_SKEW: u64 = 2;

/// When a partition may be read next.
#[derive(Debug, Default)]
pub(crate) struct ReadState {
    /// False if no key has asked since the last check.
    pub(crate) may_be_due: bool,
    /// Until when recovered keys wait for the retries of others.
    pub(crate) gathers_until: Timestamp,
    pub(crate) waits_since: Option<Timestamp>,
    pub(crate) not_before: Timestamp,
    pub(crate) backoff: Duration,
}

impl DeferredKeys {
    /// Returns the first unread offset of a key that needs more records.
    fn wanted_by(&self, key: &DeferredKey) -> Option<Offset> {
        let asks = key.has_free(ASKING_PART, self.share) || mutated(Mutant::FullKeyCausesReads);
        asks.then_some(key.unread()?.first)
    }

    /// Returns where a read for this key begins, if it needs one now.
    ///
    /// A tenant's lanes have about the same speed, but would drift apart until each needs a pass of its own. So they are
    /// read together, from the last of them, when all have capacity. The tenant is done when its longest lane is, either way.
    fn read_start(&self, key: &DeferredKey, now: Timestamp) -> Option<Offset> {
        let own = self.wanted_by(key)?;
        if !self.selector.has_tenants() {
            return Some(own);
        }
        self.iter().try_fold(own, |start, other| {
            match self.position_of_companion(key, other, now) {
                None => Some(start),
                Some(position) => other
                    .has_free(KEEPING_UP_PART, self.share)
                    .then(|| start.min(position)),
            }
        })
    }

    /// Returns the first unread offset of `other`, if it is a lane of the same tenant that follows `key` closely.
    fn position_of_companion(
        &self,
        key: &DeferredKey,
        other: &DeferredKey,
        now: Timestamp,
    ) -> Option<Offset> {
        if KeySelector::tenant_bits(other.hash) != KeySelector::tenant_bits(key.hash) {
            return None;
        }
        let (unread, share) = (other.unread()?, self.share.records as u64);
        let distance = u64::try_from(key.unread()?.first.get() - unread.first.get()).ok()?;
        let behind = other.unread_records().saturating_mul(distance) / unread.len();
        let is_close = behind <= MAX_LANE_SKEW * share
            && other.unread_records() <= MAX_LANE_SKEW * key.unread_records() + share;
        let is_moving = !other.is_stuck()
            && other
                .progressed_at
                .is_none_or(|at| now.since(at) < MAX_LANE_PAUSE);
        (is_close && is_moving).then_some(unread.first)
    }

    /// Returns true if a key needs more records, now or after a delay.
    pub(crate) fn wants_read(&self) -> bool {
        self.iter().any(|key| self.wanted_by(key).is_some())
    }

    /// Returns the offset at which a read should begin now.
    pub(crate) fn due_read(&mut self, now: Timestamp) -> Option<Offset> {
        if !self.reads.may_be_due || now < self.reads.not_before {
            return None;
        }
        let due = self.iter().filter(|key| key.reads_after <= now);
        let Some(from) = due.filter_map(|key| self.read_start(key, now)).min() else {
            (self.reads.may_be_due, self.reads.waits_since) = (false, None);
            return None;
        };
        let would_fall_behind = self.iter().any(|key| {
            let is_there = key.unread().is_some_and(|unread| unread.first == from);
            is_there && !key.is_stuck() && !key.has_free(KEEPING_UP_PART, self.share)
        });
        if would_fall_behind
            && now.since(*self.reads.waits_since.get_or_insert(now)) < MAX_WAIT_FOR_OTHERS
        {
            return None;
        }
        self.reads.waits_since = None;
        Some(from)
    }
}

/// A rising offset as it was one to two periods ago.
#[derive(Debug, Default)]
pub(crate) struct Delayed {
    pub(crate) old: i64,
    recent: i64,
}

impl Delayed {
    pub(crate) fn shift(&mut self, current: i64) {
        self.old = std::mem::replace(&mut self.recent, current);
    }
}

/// How far a partition had come some reviews ago. That gives the age of its records without a time for each.
#[derive(Debug, Default)]
pub(crate) struct AgeMarks {
    pub(crate) highest_complete: Delayed,
    pub(crate) position: Delayed,
}
