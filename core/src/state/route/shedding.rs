//! Delay, filter, expiry and latest-wins. They are checked when a lane's first record is about to start.
//!
//! Records are shed in their lane's order, and only while it has nothing in flight. So a superseded record is complete
//! only while its successor is still incomplete or done: after a crash, the newest record of a key runs.

use std::time::Duration;

use crate::base::{
    Arrival, Exhausted, Filter, LaneIndex, Mutant, OverloadHooks, OverloadPolicy, Task, TaskRef,
    Timestamp, mutated,
};
use crate::parts::stats::Stats;
use crate::state::lanes::{Blocker, Lane, Shed};

/// A timestamp further ahead of the member's clock is taken for an error, and causes no delay. In milliseconds.
const MAX_CLOCK_SKEW_MILLIS: i64 = 60_000;

/// A route's policies, and what the current dispatch has shed.
#[derive(Debug)]
pub(crate) struct Shedding<P> {
    policy: OverloadPolicy,
    filter: Option<Filter<P>>,
    is_enabled: bool,
    /// Records that have left their lanes, and that the core has yet to complete.
    pub(crate) skipped: Vec<(Task<P>, Shed)>,
    /// Lanes that have left the ready queue, because they are empty, wait for causes or begin with an expired dead letter.
    pub(crate) unqueued: Vec<LaneIndex>,
    /// Those dead letters.
    pub(crate) dead_letters: Vec<TaskRef>,
}

impl<P> Shedding<P> {
    pub(crate) fn new(policy: OverloadPolicy, filter: Option<Filter<P>>) -> Self {
        Self {
            policy,
            is_enabled: !policy.delay.is_zero()
                || policy.expiry.is_some()
                || policy.latest_wins
                || filter.is_some(),
            filter,
            skipped: Vec::new(),
            unqueued: Vec::new(),
            dead_letters: Vec::new(),
        }
    }

    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(crate) fn policy(&self) -> &OverloadPolicy {
        &self.policy
    }

    pub(crate) fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    pub(crate) fn is_filtered(&self, payload: &P) -> bool {
        self.filter
            .as_ref()
            .is_some_and(|filter| filter.excludes(payload))
    }

    /// Returns when a record's delay ends, unless it has.
    fn delayed_until(&self, payload: &P, stats: &Stats<P>, now: Timestamp) -> Option<Timestamp> {
        let ahead =
            (stats.accessors().timestamp)(payload)?.saturating_sub(stats.wall().millis(now));
        if self.policy.delay.is_zero() || ahead > MAX_CLOCK_SKEW_MILLIS {
            return None;
        }
        // The wall clock is known to a millisecond, so one is added.
        let delay = i64::try_from(self.policy.delay.as_millis() + 1).unwrap_or(i64::MAX);
        let wait = u64::try_from(ahead.saturating_add(delay))
            .ok()
            .filter(|wait| *wait > 0)?;
        Some(now.after(Duration::from_millis(wait)))
    }

    /// Returns what keeps the lane's first record from starting now.
    pub(crate) fn blocker(
        &self,
        lane: &Lane<P>,
        hooks: &OverloadHooks<P>,
        stats: &Stats<P>,
        now: Timestamp,
    ) -> Option<Blocker> {
        let first = &lane.waiting.front()?.task.payload;
        if let Some(until) = self.delayed_until(first, stats, now) {
            return Some(Blocker::Delay(until));
        }
        if self.is_filtered(first) {
            return Some(Blocker::Shed(Shed::Filtered));
        }
        // A successor that is still delayed supersedes nothing, or a busy key would never run.
        let supersedes = |next: &P| {
            ((hooks.same_key)(first, next) || mutated(Mutant::SupersededByOtherKey))
                && self.delayed_until(next, stats, now).is_none()
        };
        // Nor does a filtered one, since it never runs.
        let mut later = lane.waiting.iter().skip(1).map(|next| &next.task.payload);
        if self.policy.latest_wins
            && later
                .find(|next| !self.is_filtered(next))
                .is_some_and(supersedes)
        {
            return Some(Blocker::Shed(Shed::Superseded));
        }
        self.expiry(first, stats, now).map(Blocker::Shed)
    }

    fn expiry(&self, payload: &P, stats: &Stats<P>, now: Timestamp) -> Option<Shed> {
        let (max_age, then) = self.policy.expiry?;
        let age = stats
            .wall()
            .plausible_age((stats.accessors().timestamp)(payload)?, now)?;
        let is_dead_letter = then == Exhausted::DeadLetter;
        (age > max_age).then_some(Shed::Expired { is_dead_letter })
    }

    /// Returns from when on the lane's first record is superseded, if one of its `newest` successors would run.
    pub(crate) fn superseded_at(
        &self,
        (lane, newest): (&Lane<P>, usize),
        hooks: &OverloadHooks<P>,
        stats: &Stats<P>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        if !self.policy.latest_wins {
            return None;
        }
        let mut records = lane.waiting.iter().map(|waiting| &waiting.task.payload);
        let first = records.next()?;
        let would_run =
            |record: &&P| !self.is_filtered(record) && self.expiry(record, stats, now).is_none();
        records.clone().rev().take(newest).find(would_run)?;
        let next = records.find(|record| !self.is_filtered(record))?;
        (hooks.same_key)(first, next).then(|| self.delayed_until(next, stats, now).unwrap_or(now))
    }

    /// Returns when the first of these records is due, if all of them are delayed.
    pub(crate) fn first_due(
        &self,
        arrivals: &[Arrival<P>],
        stats: &Stats<P>,
        now: Timestamp,
    ) -> Option<Timestamp> {
        if self.policy.delay.is_zero() {
            return None;
        }
        let due = arrivals
            .iter()
            .map(|arrival| self.delayed_until(&arrival.payload, stats, now));
        due.min().flatten()
    }
}
