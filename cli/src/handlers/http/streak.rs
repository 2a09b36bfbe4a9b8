//! Decides when failures close a connection.
//!
//! Its replica may be broken, so that only another can succeed. But after a database restart each replica may fail once or twice
//! before it has reconnected, and a record that moves on each time uses up its attempts.

use std::num::NonZeroU32;

use keyway::Record;
use tokio::time::Instant;

/// Without a success elsewhere, a connection is closed after this many failures in a row.
const MAX_FAILURES: u32 = 3;

/// Which of a record's attempts has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailedAttempt {
    Earlier,
    SecondToLast,
    Last,
}

impl FailedAttempt {
    pub(super) fn of(records: &[Record], max_attempts: Option<NonZeroU32>) -> Self {
        let attempt = records.iter().map(Record::attempt).max().unwrap_or(1);
        match max_attempts.map(|max| max.get().saturating_sub(attempt)) {
            Some(0) => Self::Last,
            Some(1) => Self::SecondToLast,
            _ => Self::Earlier,
        }
    }
}

/// A connection's failed calls since its last success.
#[derive(Debug)]
pub(super) struct Streak {
    since: Instant,
    failures: u32,
    /// How many of its records have yet to make their last attempt.
    last_attempts: u32,
}

impl Streak {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            since: now,
            failures: 0,
            last_attempts: 0,
        }
    }

    /// Counts a failure. Returns true if calls should use other connections. `succeeded_at` is the last success on any.
    pub(super) fn extend(&mut self, attempt: FailedAttempt, succeeded_at: Option<Instant>) -> bool {
        self.failures = self.failures.saturating_add(1);
        self.last_attempts = match attempt {
            FailedAttempt::Earlier => self.last_attempts,
            FailedAttempt::SecondToLast => self.last_attempts.saturating_add(1),
            FailedAttempt::Last => self.last_attempts.saturating_sub(1),
        };
        // A stale replica would cost a record in its last attempt.
        succeeded_at > Some(self.since)
            || (self.failures >= MAX_FAILURES && self.last_attempts == 0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::FailedAttempt::{Earlier, Last, SecondToLast};
    use super::*;

    #[test]
    fn connection_stays_for_last_attempts() {
        let now = Instant::now();
        let closed_after = |attempts: &[FailedAttempt], succeeded_at| {
            let mut streak = Streak::new(now);
            attempts
                .iter()
                .position(|it| streak.extend(*it, succeeded_at))
        };
        let two_records = [Earlier, SecondToLast, SecondToLast, Earlier, Last, Last];
        assert_eq!(closed_after(&[Earlier; 5], Some(now)), Some(2));
        assert_eq!(closed_after(&two_records, None), Some(5));
        assert_eq!(
            closed_after(&two_records, Some(now + Duration::from_millis(1))),
            Some(0)
        );
    }
}
