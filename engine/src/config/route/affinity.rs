//! Whether a call returns to a worker that has just failed: a pooled value, or a child or connection of the command.
//!
//! The worker may be broken, so that only another can succeed. But after a database restart every idle worker has a stale
//! connection, and fails once before it reconnects. Then a retry that moves on each time uses up its attempts.

use std::num::NonZeroU32;

use crate::api::record::Record;

/// Returns how many attempts follow the current one, for the record that has the fewest; `None` without a limit.
pub fn attempts_left<'r>(
    max_attempts: Option<NonZeroU32>,
    records: impl IntoIterator<Item = &'r Record>,
) -> Option<u32> {
    let attempt = records.into_iter().map(Record::attempt).max()?;
    Some(max_attempts?.get().saturating_sub(attempt))
}

/// Returns true if a call should use a worker with this many consecutive failures, in place of one that has been idle since
/// before them. Pass `attempts_left` only if the call's records have failed on that worker.
pub fn prefers_failed_worker(failures: u32, attempts_left: Option<u32>) -> bool {
    match attempts_left {
        // A stale worker would cost the record.
        Some(0) => true,
        // The last chance to give another worker two calls.
        Some(1) => false,
        _ => failures == 1,
    }
}
