//! Decides when failures close a connection.
//!
//! Its replica may be broken, so that only another can succeed. But after a database restart each replica may fail a few times
//! before it has reconnected, and a record that moves on uses up its attempts.

use std::collections::HashSet;
use std::num::NonZeroU32;

use keyway::Record;
use tokio::time::Instant;

use crate::handlers::CALLS_TO_RECONNECT;
use crate::handlers::record_map::RecordId;

/// Without a success elsewhere, a connection is closed after this many failures in a row, or once a record has used up its attempts.
const MAX_FAILURES: u32 = 10;

/// A record whose attempt has failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailedRecord {
    id: RecordId,
    attempts_left: u32,
}

impl FailedRecord {
    pub(super) fn new(record: &Record, max_attempts: Option<NonZeroU32>) -> Self {
        let max = max_attempts.map_or(u32::MAX, NonZeroU32::get);
        Self {
            id: RecordId::of(record),
            attempts_left: max.saturating_sub(record.attempt()),
        }
    }
}

/// A connection's failed calls since its last success.
#[derive(Debug)]
pub(super) struct Streak {
    since: Instant,
    failures: u32,
    /// The records with too few attempts left for another replica.
    pinned: HashSet<RecordId>,
}

impl Streak {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            since: now,
            failures: 0,
            pinned: HashSet::new(),
        }
    }

    /// Counts a failed call. Returns true if calls should use other connections. `succeeded_at` is the last success on any.
    pub(super) fn extend(
        &mut self,
        records: &[FailedRecord],
        succeeded_at: Option<Instant>,
    ) -> bool {
        self.failures = self.failures.saturating_add(1);
        for record in records {
            match record.attempts_left {
                1..CALLS_TO_RECONNECT => self.pinned.insert(record.id),
                _ => self.pinned.remove(&record.id),
            };
        }
        let is_exhausted = records.iter().any(|it| it.attempts_left == 0);
        let is_long =
            self.failures >= MAX_FAILURES || (is_exhausted && self.failures >= CALLS_TO_RECONNECT);
        succeeded_at > Some(self.since) || (is_long && self.pinned.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn records_stay_without_a_success_elsewhere() {
        let now = Instant::now();
        // Each call has a record, and the attempts that it has left.
        let closing_call = |calls: &[(u64, u32)], succeeded_at| {
            let mut streak = Streak::new(now);
            calls.iter().position(|&(id, attempts_left)| {
                streak.extend(
                    &[FailedRecord {
                        id: RecordId(id),
                        attempts_left,
                    }],
                    succeeded_at,
                )
            })
        };
        assert_eq!(closing_call(&[(0, 99); 20], Some(now)), Some(9));
        assert_eq!(
            closing_call(&[4, 3, 2, 1, 0].map(|left| (0, left)), None),
            Some(4)
        );
        let two_records = [(0, 2), (1, 2), (2, 3), (0, 1), (1, 1), (0, 0), (1, 0)];
        assert_eq!(closing_call(&two_records, None), Some(6));
        assert_eq!(
            closing_call(&two_records, Some(now + Duration::from_millis(1))),
            Some(0)
        );
    }
}
