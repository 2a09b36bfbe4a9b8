//! Detects transactions that take too long, so that the following transaction carries half as much. A record fails if
//! it times out even in a transaction of its own.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::Speed;

use super::Transactor;
use super::staged::{StagedWrites, topics_of};
use crate::kafka::{ClientError, NotWritten};

/// The timeout for checking that a topic's leaders respond. If they don't, the cause is an outage and not the record.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// A transaction is quick if it took at most its timeout divided by this. A transaction twice as large would still
/// finish in time.
const QUICK_TIMEOUT_DIVISOR: u32 = 4;

/// A throttled transaction is too slow if it took more than its timeout divided by this, including its last throttle
/// time.
const THROTTLED_TIMEOUT_DIVISOR: u32 = 3;

/// How long the transaction size stays fixed after throttling. A broker enforces a quota in bursts, so one quick
/// transaction does not show that throttling has ended.
const GROWTH_PAUSE_AFTER_THROTTLE: Duration = Duration::from_secs(60);

fn by_duration(duration: Duration, timeout: Duration, is_stored: bool) -> Speed {
    if is_stored && duration <= timeout / QUICK_TIMEOUT_DIVISOR {
        Speed::Quick
    } else if !is_stored && duration >= timeout {
        Speed::TooSlow
    } else {
        Speed::Usual
    }
}

impl Transactor {
    /// Returns the speed of the latest transaction, which was open for `duration`.
    pub(super) fn speed(&self, duration: Duration, is_stored: bool) -> Speed {
        // While batches are bisected to find a rejected message, transactions must shrink too. Otherwise each retry
        // would rewrite all messages before the rejected one, eventually one by one.
        if self.state.batches.is_bisecting() {
            return if is_stored {
                Speed::Usual
            } else {
                Speed::TooSlow
            };
        }
        let failure = self.state.failure.as_ref();
        let is_too_slow = !is_stored && failure.is_some_and(ClientError::is_message_timeout);
        let is_near_quota = self.throttled_for().is_some_and(|time| {
            is_stored && time.max(duration) > self.transaction_timeout / THROTTLED_TIMEOUT_DIVISOR
        });
        if is_too_slow || is_near_quota {
            return Speed::TooSlow;
        }
        let throttled_until = self.producers.throttled_until();
        match by_duration(duration, self.transaction_timeout, is_stored) {
            Speed::Quick
                if throttled_until
                    .is_some_and(|until| until.elapsed() < GROWTH_PAUSE_AFTER_THROTTLE) =>
            {
                Speed::Usual
            }
            speed => speed,
        }
    }

    /// Returns the time from the latest transaction's beginning to the end of its throttling; `None` if it was not throttled.
    fn throttled_for(&self) -> Option<Duration> {
        let until = self.producers.throttled_until()?;
        until.checked_duration_since(self.state.began_at?)
    }

    /// Returns the record that caused a write to time out. That is assumed only if no other record wrote in the
    /// transaction, no quota delayed it, and the leaders of its topics responded both before and after it. A response
    /// afterwards is not enough, since an outage may have just ended. So a record's first timeout is only retried.
    pub(super) fn sole_timed_out_record(
        &mut self,
        writes: &StagedWrites,
        first: u64,
        error: &ClientError,
    ) -> Option<(u64, NotWritten)> {
        let numbered = writes.records().zip(first..);
        let mut written = numbered.filter(|((staged, _), _)| staged.has_writes());
        let ((alone, dead_letters), number) = written.next()?;
        if written.next().is_some() || self.throttled_for().is_some() {
            return None;
        }
        let topics = topics_of(alone, dead_letters);
        let topic = topics.first()?;
        self.state.leaders_responded = self.leaders_respond(&topics);
        if !(self.state.leaders_responded_before && self.state.leaders_responded) {
            return None;
        }
        let timeout = self.transaction_timeout;
        let error = ClientError::Transient {
            code: error.code()?.clone(),
            text: format!(
                "not written within {timeout:?} in a transaction of its own: raise `transaction.timeout.ms`"
            ),
        };
        Some((number, NotWritten::message_error(error, topic)))
    }

    fn leaders_respond(&self, topics: &[Arc<str>]) -> bool {
        let Ok(partitions) = self.group.partitions_of(topics, LEADER_TIMEOUT) else {
            return false;
        };
        let ranges = self.group.log_range(&partitions, LEADER_TIMEOUT);
        ranges
            .is_ok_and(|ranges| !ranges.is_empty() && ranges.iter().all(|(_, range)| range.is_ok()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speed_depends_on_duration_and_outcome() {
        let timeout = Duration::from_secs(8);
        let of = |seconds, is_stored| by_duration(Duration::from_secs(seconds), timeout, is_stored);
        assert_eq!([of(8, false), of(7, false)], [Speed::TooSlow, Speed::Usual]);
        assert_eq!([of(2, true), of(3, true)], [Speed::Quick, Speed::Usual]);
        assert_eq!([of(9, true), of(0, false)], [Speed::Usual; 2]);
    }
}
