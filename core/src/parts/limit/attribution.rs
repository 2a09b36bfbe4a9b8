//! Decides whether a rejection is the route's or one key's own, such as that of a throttled tenant.
//!
//! At a server's limit most calls succeed too, so one rejection says nothing about its key. A rejection is the key's own
//! if the same record was rejected before, and nearly all other calls have succeeded since.

use std::time::Duration;

use keyway_offsets::Offset;

use crate::base::{Exhausted, RetryPolicy, TaskRef};

/// "Nearly all": more than this many successes for each rejection of another lane.
const SUCCESSES_PER_REJECTION: u64 = 10;

/// The number of consecutive own rejections from which each uses an attempt. At a rejection rate of 3 %, a healthy record
/// gets there once in 40 million.
const OWN_REJECTIONS_PER_ATTEMPT: u32 = 4;

/// The backoff of a rejected record, by its number of rejections.
const BACKOFF: RetryPolicy = RetryPolicy {
    initial: Duration::from_millis(100),
    factor: 2.0,
    max: Duration::from_secs(5),
    jitter: 0.5,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// A route's successes, and its rejections that were no key's own.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RouteTotals {
    pub(crate) successes: u64,
    rejections: u64,
}

/// The consecutive rejections of a lane's first record.
#[derive(Debug)]
pub(crate) struct RejectionStreak {
    offset: Offset,
    count: u32,
    /// How many of the latest were the key's own.
    own: u32,
    /// The totals after the latest.
    totals: RouteTotals,
}

impl RouteTotals {
    /// Adds the rejection of the record at `offset` to its lane's streak. Returns true if it counts against the route.
    pub(crate) fn attribute(
        &mut self,
        streak: &mut Option<Box<RejectionStreak>>,
        offset: Offset,
    ) -> bool {
        let (count, own, is_routes) =
            match streak.as_deref().filter(|streak| streak.offset == offset) {
                None => (0, 0, true),
                Some(streak) => {
                    let successes = self.successes - streak.totals.successes;
                    let rejections = self.rejections - streak.totals.rejections;
                    match successes > SUCCESSES_PER_REJECTION * rejections {
                        true => (streak.count, streak.own.saturating_add(1), false),
                        // Without any other traffic there is no evidence either way.
                        false if rejections == 0 => (
                            streak.count,
                            streak.own.min(OWN_REJECTIONS_PER_ATTEMPT - 1),
                            false,
                        ),
                        false => (streak.count, 0, true),
                    }
                }
            };
        self.rejections += u64::from(is_routes);
        *streak = Some(Box::new(RejectionStreak {
            offset,
            count: count.saturating_add(1),
            own,
            totals: *self,
        }));
        is_routes
    }
}

impl RejectionStreak {
    /// Returns true if the latest rejection is a failed attempt of the record at `offset`.
    pub(crate) fn uses_attempt(&self, offset: Offset) -> bool {
        self.offset == offset && self.own >= OWN_REJECTIONS_PER_ATTEMPT
    }

    /// Returns the delay before the record runs again. It is added to a server's `retry_after`, so that the record does
    /// not meet the same end of a rate limit's window each time.
    pub(crate) fn backoff(&self, at: &TaskRef, retry_after: Option<Duration>) -> Duration {
        let backoff = BACKOFF.delay(&TaskRef {
            attempt: self.count,
            ..*at
        });
        backoff.saturating_add(retry_after.unwrap_or_default())
    }
}
