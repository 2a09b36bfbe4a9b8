//! Overload control: rejections, postponed records, delay, expiry and latest-wins.

use std::time::Duration;

use keyway_core::{Adaptive, Exhausted, OverloadHooks, OverloadPolicy, Pushback, Task};

use super::Event;
use super::log::Record;
use super::world::World;
use crate::driver::{Check, Rng, ensure};

/// Draws the route's policies, and the probability per mille that a call is rejected or postpones its record.
pub(super) fn draw_overload(rng: &mut Rng, is_transactional: bool) -> (OverloadPolicy, u32) {
    let delay = Duration::from_millis(rng.pick(&[0, 0, 50, 12_000]));
    // The judge does not see a dead letter until its transaction is planned.
    let then = if is_transactional {
        Exhausted::Skip
    } else {
        rng.pick(&[Exhausted::Skip, Exhausted::DeadLetter])
    };
    let max_age = delay + Duration::from_millis(rng.pick(&[200, 3_000]));
    let policy = OverloadPolicy {
        adaptive: rng.pick(&[Adaptive::Off, Adaptive::Observe, Adaptive::Enforce]),
        delay,
        expiry: rng.chance(400).then_some((max_age, then)),
        latest_wins: rng.chance(400),
    };
    (policy, rng.pick(&[0, 30, 400]))
}

pub(super) const HOOKS: OverloadHooks<Record> = OverloadHooks {
    same_key: |one, other| one.key.is_some() && one.key == other.key,
    mark_expired: |record, _| record,
};

impl World {
    pub(super) fn now_millis(&self) -> i64 {
        (self.now.as_nanos() / 1_000_000) as i64
    }

    fn age(&self, record: &Record) -> Duration {
        Duration::from_millis((self.now_millis() - record.timestamp).unsigned_abs())
    }

    /// Decides whether a call is rejected as a whole: because of a bad key, or by chance.
    pub(super) fn rejects_call(&mut self, tasks: &[Task<Record>]) -> bool {
        let has_bad_key = tasks
            .iter()
            .any(|task| self.fails_in_handler(&task.payload));
        let rate = self
            .scenario
            .overload
            .filter(|_| self.has_faults && tasks.len() > 1);
        let is_rejected = (self.scenario.rejects_bad_keys && has_bad_key)
            || rate.is_some_and(|(_, rate)| self.rng.chance(rate));
        self.coverage.hit_many(
            Event::BatchRejected,
            u64::from(is_rejected && tasks.len() > 1),
        );
        is_rejected
    }

    /// Rejects a record of a rejected call, and sometimes rejects or postpones another.
    pub(super) fn pushback(&mut self, is_rejected: bool) -> Option<(Pushback, Option<Duration>)> {
        let (_, rate) = self.scenario.overload?;
        if is_rejected {
            return Some((Pushback::Overloaded, None));
        }
        (self.has_faults && self.rng.chance(rate)).then(|| {
            let pushback = self.rng.pick(&[
                Pushback::Overloaded,
                Pushback::Overloaded,
                Pushback::Postponed,
                Pushback::Unavailable,
            ]);
            let delays = [None, Some(Duration::ZERO), Some(Duration::from_secs(1))];
            (pushback, self.rng.pick(&delays))
        })
    }

    /// Checks that a dispatched record is neither early nor expired. A success that runs again may be expired.
    pub(super) fn check_age(&self, record: &Record) -> Check {
        let Some((policy, _)) = self.scenario.overload else {
            return Ok(());
        };
        let is_rerun = self.partitions[record.slot.index()].judge.is_rerun(record);
        let (age, max_age) = (
            self.age(record),
            policy
                .expiry
                .filter(|_| !is_rerun)
                .map_or(Duration::MAX, |(max, _)| max),
        );
        ensure((policy.delay..=max_age).contains(&age), "age", || {
            format!("{record:?} starts at the age of {age:?}")
        })
    }

    /// Checks that a record which is skipped without a call has expired or has a successor.
    pub(super) fn check_shed(&mut self, record: &Record) -> Check {
        let policy = self
            .scenario
            .overload
            .map(|(policy, _)| policy)
            .unwrap_or_default();
        let has_expired = policy.expiry.is_some_and(|(max, _)| self.age(record) > max);
        let newest = record
            .key
            .and_then(|key| self.partitions[record.slot.index()].newest_ids.get(&key));
        let is_superseded = policy.latest_wins && newest > Some(&record.id);
        self.coverage.hit(Event::Shed);
        let has_written = self.partitions[record.slot.index()]
            .judge
            .has_written(record);
        ensure(!has_written, "last output", || {
            format!("the rerun of {record:?} is shed")
        })?;
        ensure(has_expired || is_superseded, "loss", || {
            format!("{record:?} is shed without a reason")
        })
    }
}
