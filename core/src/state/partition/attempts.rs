//! The attempts that a partition's failing records have used. A lane has them too, but ends with its assignment.
//!
//! They outlive it in memory, in case the partition comes straight back, and in the [ledger](keyway_rider::ledger).
//! Restored attempts are applied when their record reaches the front of its lane.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_offsets::Offset;
use keyway_rider::ledger::UsedAttempts;

use crate::base::{Mutant, Timestamp, mutated};
use crate::parts::stats::WallClock;
use crate::resilience::SuccessCounters;
use crate::state::lanes::Lane;
use crate::state::lanes::failures::Failure;

/// The max number of records whose attempts are offered to a ledger. About as many fit beside a full hole map.
const MAX_STORED: usize = 128;

/// The error of a failure that is known only from a ledger.
const EARLIER_ERROR: &str = "the record failed under the partition's previous owner";

#[derive(Debug)]
struct Used {
    count: u32,
    due: Timestamp,
    /// `due` in seconds since the Unix epoch, rounded up.
    due_seconds: u64,
    failure: Failure,
}

#[derive(Debug, Default)]
pub(crate) struct Attempts {
    by_offset: BTreeMap<Offset, Used>,
    /// The records whose lanes don't know their attempts yet.
    restored: BTreeSet<Offset>,
    /// The commit that the previous assignment ended with: its offset and leader epoch.
    previous_commit: Option<(Offset, Option<i32>)>,
}

impl Attempts {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_offset.is_empty()
    }

    /// Records that a record has used `count` attempts. One on hold gets its last attempt again in the next assignment.
    pub(crate) fn record(
        &mut self,
        failure: &Failure,
        count: u32,
        delay: Duration,
        (wall, now): (WallClock, Timestamp),
    ) {
        let (count, due, due_seconds) = match now.after(delay) {
            Timestamp::NEVER => (count.saturating_sub(1), Timestamp::ZERO, 0),
            due => (count, due, wall.millis(due).unsigned_abs().div_ceil(1_000)),
        };
        if count == 0 {
            return self.forget(failure.offset);
        }
        let failure = Failure {
            is_on_hold: false,
            is_dead_letter: false,
            is_given_up: false,
            is_refundable: false,
            ..failure.clone()
        };
        let used = Used {
            count,
            due,
            due_seconds,
            failure,
        };
        self.by_offset.insert(used.failure.offset, used);
    }

    /// Refunds a record's last attempt.
    pub(crate) fn refund(&mut self, offset: Offset) {
        match self.by_offset.get_mut(&offset) {
            Some(Used {
                count: count @ 2.., ..
            }) => *count -= 1,
            _ => self.forget(offset),
        }
    }

    pub(crate) fn forget(&mut self, offset: Offset) {
        self.by_offset.remove(&offset);
        self.restored.remove(&offset);
    }

    /// Keeps only the records for which `is_kept` returns true.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(Offset) -> bool) {
        self.by_offset.retain(|offset, _| is_kept(*offset));
        self.restored.retain(|offset| is_kept(*offset));
    }

    /// Ends the assignment, whose last commit had this offset and leader epoch.
    pub(crate) fn end_assignment(&mut self, commit: Option<(Offset, Option<i32>)>) {
        self.previous_commit = commit;
    }

    /// Begins an assignment from `commit`, whose ledger has the attempts `stored`.
    pub(crate) fn restore(
        &mut self,
        commit: Option<(Offset, Option<i32>)>,
        stored: &[UsedAttempts],
        (wall, now): (WallClock, Timestamp),
    ) {
        // A commit may have an older leader epoch than the records that were read after it.
        let is_same = |(previous, commit): ((Offset, Option<i32>), (Offset, Option<i32>))| {
            previous.0 == commit.0 && previous.1 >= commit.1
        };
        if !self.previous_commit.take().zip(commit).is_some_and(is_same) {
            self.by_offset.clear();
        }
        for used in stored {
            let known = self.by_offset.get(&used.offset);
            if known.map_or(0, |known| known.count) < used.count {
                self.by_offset
                    .insert(used.offset, Used::stored(used, wall, now));
            }
        }
        self.restored = self.by_offset.keys().copied().collect();
    }

    /// Records that a record has left its lane for the log, so that it gets its attempts again when it is read again.
    pub(crate) fn unload(&mut self, offset: Offset) {
        let Some(used) = self.by_offset.get_mut(&offset) else {
            return;
        };
        // Only the lane knew whether the backoff still ran: an operator or the rollback may have ended it.
        if self.restored.insert(offset) {
            used.due = Timestamp::ZERO;
        }
    }

    /// Returns true if [`Attempts::apply`] has yet to be called for this record.
    #[inline]
    pub(crate) fn is_restored(&self, offset: Offset) -> bool {
        !self.restored.is_empty() && self.restored.contains(&offset)
    }

    /// Gives the lane's first record its restored attempts, and the rest of its backoff.
    #[inline]
    pub(crate) fn apply<P>(&mut self, lane: &mut Lane<P>) {
        if !self.restored.is_empty() {
            self.apply_restored(lane);
        }
    }

    #[cold]
    fn apply_restored<P>(&mut self, lane: &mut Lane<P>) {
        let offset = lane.front().filter(|offset| self.restored.remove(offset));
        let used = offset.and_then(|offset| self.by_offset.get(&offset));
        let Some(used) = used else { return };
        if mutated(Mutant::AttemptsNotRestored) {
            return;
        }
        if let Err(position) = lane.failure_index(used.failure.offset) {
            lane.failures.insert(position, used.failure.clone());
            lane.waiting[0].task.at.attempt = used.count.saturating_add(1);
            lane.back_off(used.due);
        }
    }

    /// Returns the attempts for a ledger, those closest to their last attempt first.
    pub(crate) fn to_store(&self) -> Vec<UsedAttempts> {
        let all = self.by_offset.iter().map(|(offset, used)| UsedAttempts {
            offset: *offset,
            count: used.count,
            next_at: used.due_seconds,
        });
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|used| Reverse(used.count));
        all.truncate(MAX_STORED);
        all
    }
}

impl Used {
    fn stored(used: &UsedAttempts, wall: WallClock, now: Timestamp) -> Self {
        let wall_millis = Duration::from_millis(wall.millis(now).unsigned_abs());
        let delay = Duration::from_secs(used.next_at).saturating_sub(wall_millis);
        Self {
            count: used.count,
            // An endless delay would be a hold.
            due: Some(now.after(delay))
                .filter(|due| *due < Timestamp::NEVER)
                .unwrap_or(now),
            due_seconds: used.next_at,
            failure: Failure {
                offset: used.offset,
                attempt: used.count,
                first_failed_at: now,
                error: Some(EARLIER_ERROR.into()),
                key: None,
                is_on_hold: false,
                is_dead_letter: false,
                is_given_up: false,
                successes: SuccessCounters::default(),
                spared: 0,
                count: None,
                usual_retry_at: None,
                is_refundable: false,
            },
        }
    }
}
