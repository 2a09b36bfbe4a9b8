//! What has happened since the last success, on a route or for a tenant. Any success that is reported ends it.
//!
//! Four parts of the policy keep something similar, because they ask a different question:
//!
//! | part | asks | so it differs in that |
//! |---|---|---|
//! | the breaker's detector | how many calls have failed within the policy's window? | failures expire |
//! | `onsets::Streak` | which calls were in flight when the dependency went down? | a second crash begins a new one, even without a success |
//! | `limit::Gap` | for how long was no call *accepted*? | the success of an earlier call does not end it |
//! | `tenants::spread` | how many *tenants* are in trouble? | only a healthy tenant's success ends rejections |

use std::ops::Range;
use std::time::Duration;

use super::Call;
use super::overdue::Deadline;
use super::ration::Ration;
use crate::base::{Streak, Timestamp};

/// Every call counts as rejected after this many rejections over this long.
const FULLY_REJECTED: (u32, Duration) = (20, Duration::from_secs(30));

/// How long after the end of an outage its calls may still time out.
const MAX_HANG: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
struct Rejections {
    first: Timestamp,
    last: Timestamp,
    calls: u32,
}

/// The calls since the last success. There may be none.
#[derive(Debug, Default)]
pub(super) struct Outage {
    succeeded_at: Option<Timestamp>,
    streak: Streak,
    /// A route counts only the batches that have failed as a whole.
    failures: u32,
    rejections: Option<Rejections>,
    /// When the latest successful call began. One that was in flight when the dependency went down shows nothing.
    accepted_at: Timestamp,
    /// The longest recent time in which no successful call began. Calls that hang in it end after it.
    longest_gap: Range<Timestamp>,
    /// Set once a record has been given up.
    pub(super) ration: Option<Box<Ration>>,
    /// Set once a probe has failed again.
    pub(super) deadline: Option<Deadline>,
}

impl Outage {
    #[inline]
    pub(super) fn record_success(&mut self, began: Timestamp, now: Timestamp) {
        let Range { start, end } = self.longest_gap;
        *self = Self {
            succeeded_at: Some(now),
            streak: Streak(self.streak.0.wrapping_add(1)),
            failures: 0,
            rejections: None,
            accepted_at: self.accepted_at.max(began),
            longest_gap: if began.since(end) > end.since(start).min(MAX_HANG) {
                self.accepted_at..began
            } else {
                start..end
            },
            ration: None,
            deadline: None,
        };
    }

    /// Returns false if the record of this last attempt must not be given up yet. It has first failed at `failed_at`.
    pub(super) fn allows_give_up(
        &mut self,
        call: &Call,
        failed_at: Timestamp,
        now: Timestamp,
    ) -> bool {
        if self.accepted_at > failed_at {
            failed_at < self.longest_gap.start || call.dispatched_at >= self.longest_gap.end
        } else {
            self.ration
                .as_mut()
                .is_none_or(|ration| ration.request(now))
        }
    }

    pub(super) fn record_give_up(&mut self, failed_at: Timestamp, now: Timestamp) {
        if self.accepted_at <= failed_at {
            let ration = self
                .ration
                .get_or_insert_with(|| Box::new(Ration::new(failed_at)));
            ration.record_give_up(now);
        }
    }

    pub(super) fn is_rationing(&self) -> bool {
        self.ration
            .as_ref()
            .is_some_and(|ration| ration.is_binding())
    }

    pub(super) fn record_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn record_rejection(&mut self, now: Timestamp) {
        let (first, calls) = self
            .rejections
            .map_or((now, 0), |run| (run.first, run.calls));
        self.rejections = Some(Rejections {
            first,
            last: now,
            calls: calls.saturating_add(1),
        });
    }

    /// Forgets the rejections, which are outdated or were no overload.
    pub(super) fn forget_rejections(&mut self) {
        self.rejections = None;
    }

    pub(super) fn succeeded_at(&self) -> Option<Timestamp> {
        self.succeeded_at
    }

    pub(super) fn has_success_within(&self, time: Duration, now: Timestamp) -> bool {
        self.succeeded_at.is_some_and(|at| now.since(at) < time)
    }

    pub(super) fn streak(&self) -> Streak {
        self.streak
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }

    pub(super) fn rejected_since(&self) -> Option<Timestamp> {
        Some(self.rejections?.first)
    }

    pub(super) fn is_fully_rejected(&self) -> bool {
        let (calls, time) = FULLY_REJECTED;
        self.rejections
            .is_some_and(|run| run.calls >= calls && run.last.since(run.first) >= time)
    }
}
