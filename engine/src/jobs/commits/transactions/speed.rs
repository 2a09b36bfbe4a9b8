//! Transactions that take too long. The next one carries half as much. A record that is too slow even alone has failed.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::Carried;

use super::Transactor;
use super::writes::{Writes, topics_of};
use crate::kafka::{ClientError, NotWritten};

/// The longest time that the brokers of a topic may take to answer. If they don't, there is an outage, and the record
/// is not too slow.
const LEADERS_ANSWER: Duration = Duration::from_secs(5);

/// A transaction is quick if it took at most one part in this many of its time. With twice as much it would still be in time.
const QUICK: u32 = 4;

/// The time that a transaction took, compared with the time it may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Speed {
    /// The transaction failed because its time was over, or its batches have to become so small that it would be.
    TooSlow,
    Usual,
    /// The transaction was committed with much time to spare.
    Quick,
}

impl Speed {
    fn of(lasted: Duration, timeout: Duration, is_stored: bool) -> Self {
        match is_stored {
            true if lasted <= timeout / QUICK => Self::Quick,
            false if lasted >= timeout => Self::TooSlow,
            _ => Self::Usual,
        }
    }
}

impl Transactor {
    /// Returns the speed of the latest transaction, which was open for this time.
    pub(super) fn speed(&self, lasted: Duration, is_stored: bool) -> Speed {
        // Transactions shrink with the batches. Otherwise each would write all messages before the bad one again, in the end one
        // by one.
        if self.state.batches.are_searched() {
            return if is_stored {
                Speed::Usual
            } else {
                Speed::TooSlow
            };
        }
        let failure = self.state.failure.as_ref();
        let is_too_slow = !is_stored && failure.is_some_and(ClientError::is_message_timeout);
        match is_too_slow {
            true => Speed::TooSlow,
            false => Speed::of(lasted, self.transaction_timeout, is_stored),
        }
    }

    /// Returns the record to blame for a write that timed out. A record is blamed only if no other wrote in the
    /// transaction, and the leaders of its topics answer.
    pub(super) fn too_slow_alone(
        &self,
        writes: &Writes,
        first: u64,
        error: &ClientError,
    ) -> Option<(u64, NotWritten)> {
        let numbered = writes.records().zip(first..);
        let mut written =
            numbered.filter(|((staged, _), _)| !matches!(staged.carried, Carried::Nothing));
        let ((alone, letters), number) = written.next()?;
        if written.next().is_some() {
            return None;
        }
        let topics = topics_of(alone, letters);
        let topic = topics.first()?;
        if !self.leaders_answer(&topics) {
            return None;
        }
        let timeout = self.transaction_timeout;
        let error = ClientError::Transient {
            code: error.code()?.clone(),
            text: format!(
                "not written within {timeout:?} in a transaction of its own: raise `transaction.timeout.ms`"
            ),
        };
        Some((number, NotWritten::of_the_message(error, topic)))
    }

    fn leaders_answer(&self, topics: &[Arc<str>]) -> bool {
        let Ok(mut partitions) = self.group.partitions(LEADERS_ANSWER) else {
            return false;
        };
        partitions.retain(|partition| topics.iter().any(|topic| **topic == *partition.topic));
        let ranges = self.group.log_range(&partitions, LEADERS_ANSWER);
        ranges
            .is_ok_and(|ranges| !ranges.is_empty() && ranges.iter().all(|(_, range)| range.is_ok()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_not_made_is_too_slow_and_only_what_was_is_quick() {
        let timeout = Duration::from_secs(8);
        let of = |seconds, is_stored| Speed::of(Duration::from_secs(seconds), timeout, is_stored);
        assert_eq!([of(8, false), of(7, false)], [Speed::TooSlow, Speed::Usual]);
        assert_eq!([of(2, true), of(3, true)], [Speed::Quick, Speed::Usual]);
        assert_eq!([of(9, true), of(0, false)], [Speed::Usual; 2]);
    }
}
