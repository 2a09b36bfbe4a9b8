//! Dead letters, and the backoff between attempts to write one.
//!
//! A dead letter is requested after the handler's last attempt. The record is complete when the broker has acknowledged
//! the dead letter.
//!
//! ```text
//!   last attempt failed --WriteDeadLetter--> written: complete
//!            ^                          \--> failed: waits at the front of its lane for a retry
//!            '------------ later -----------------'
//! ```
//!
//! The write is retried for ever, since a fallback would be one more way to lose a record. The core retries it, and not
//! the writer, so that buffers, revokes and shutdown need no second set of rules.

use std::time::Duration;

use super::FailureHandler;
use crate::base::{DeadLetter, Exhausted, RetryPolicy, Task, TaskRef, Timestamp};
use crate::state::lanes::{Awaits, Waiting};
use crate::state::partition::Phase;

/// The backoff for dead letters that could not be written, with unlimited attempts. It starts short, for transient
/// errors, and grows to 30 s, for a missing or unauthorized topic.
#[doc(alias = "dead letter backoff")]
const LETTER_RETRY: RetryPolicy = RetryPolicy {
    initial: Duration::from_millis(500),
    factor: 2.0,
    max: Duration::from_secs(30),
    jitter: 0.2,
    attempts: None,
    exhausted: Exhausted::Hold,
};

/// With transactions, pending dead letters are retried together, at multiples of this interval. One rejected dead
/// letter aborts the whole transaction, so the gap between retries lets other records commit, however many are pending.
const SHARED_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Rounds a retry time up to the next multiple of the shared retry interval.
fn round_up_to_interval(due: Timestamp) -> Timestamp {
    let step = SHARED_RETRY_INTERVAL.as_nanos() as u64;
    Timestamp::from_nanos(due.as_nanos().div_ceil(step).saturating_mul(step))
}
impl<P> FailureHandler<'_, P> {
    /// Returns a dead letter that was not written to the front of its lane, to be retried after a backoff.
    pub(crate) fn requeue_dead_letter(
        &mut self,
        letter: DeadLetter<P>,
        is_transactional: bool,
        now: Timestamp,
    ) {
        let DeadLetter { at, payload, tries } = letter;
        self.mark_dead_letter(&at, &payload, now);
        let delay = LETTER_RETRY.delay(&TaskRef {
            attempt: tries,
            ..at
        });
        let due = if is_transactional {
            round_up_to_interval(now.after(delay))
        } else {
            now.after(delay)
        };
        self.lanes.get_mut(at.lane).back_off(due);
        let partition = &mut self.partitions[at.slot.index()];
        if partition.phase == Phase::Assigned {
            partition.dead_letters_waiting += 1;
        }
        self.requeue(Waiting::new(
            Task { at, payload },
            Awaits::DeadLetterRetry { tries },
        ));
    }
}
