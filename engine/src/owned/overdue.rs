//! Reports commits that are overdue, whatever the reason: it catches faults that nothing else reports.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway_core::{PartitionSlot, Timestamp};

use super::Owned;
use crate::health::NotReady;
use crate::kafka::TopicPartition;
use crate::runbook;

/// The time for which a commit may be due before the member reports it. A coordinator that moves to another broker, or
/// a transaction that is made anew, takes less.
const OVERDUE_AFTER: Duration = Duration::from_secs(30);

/// True if the warning was logged, so that it comes once.
#[derive(Debug, Default)]
pub(super) struct Told(AtomicBool);

impl Owned {
    /// Returns the reason for not being ready if commits are overdue. `due` has the partitions with a commit that is due, and since
    /// when. Logs a warning when the first one becomes overdue.
    pub(crate) fn overdue(
        &self,
        due: impl Iterator<Item = (PartitionSlot, Timestamp)>,
        name: impl Fn(PartitionSlot) -> TopicPartition,
        now: Timestamp,
    ) -> Option<NotReady> {
        let overdue: Vec<_> = due
            .filter(|(_, since)| now.since(*since) >= OVERDUE_AFTER)
            .collect();
        let longest = overdue.iter().min_by_key(|(_, since)| *since).copied();
        // Relaxed: one thread asks.
        let was_told = self.told.0.swap(longest.is_some(), Ordering::Relaxed);
        let (slot, since) = longest?;
        let error = self.refusal(slot);
        let lasting = now.since(since);
        if !was_told {
            tracing::warn!(
                topic = &*name(slot).topic,
                partition = %name(slot),
                partitions = overdue.len(),
                ?lasting,
                error = error.as_ref().map(tracing::field::display),
                runbook = runbook::COMMIT_OVERDUE,
                "commits are overdue: after a crash, completed records would run again"
            );
        }
        Some(NotReady::CommitOverdue {
            partitions: overdue.iter().map(|(slot, _)| name(*slot)).collect(),
            lasting,
            error,
        })
    }
}

#[cfg(test)]
mod tests {
    use keyway_core::Epoch;
    use keyway_rider::Rider;

    use super::*;
    use crate::kafka::ClientError;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    fn name(slot: PartitionSlot) -> TopicPartition {
        TopicPartition::new("t", slot.0 as i32)
    }

    #[test]
    fn what_is_due_for_long_is_told_with_the_latest_refusal_until_it_is_stored() {
        let owned = Owned::default();
        let (slot, epoch) = (PartitionSlot(3), Epoch::NONE);
        owned.add(slot, epoch, Rider::None);
        let ask = |due: &[(u32, u64)], now| {
            let due = due
                .iter()
                .map(|(slot, since)| (PartitionSlot(*slot), at(*since)));
            owned.overdue(due, name, at(now))
        };
        assert_eq!(ask(&[(3, 10), (5, 12)], 39), None);
        owned.note_refusal(slot, epoch, Some(ClientError::Closed));
        owned.note_refusal(slot, epoch, Some(ClientError::no_answer()));
        let reason = |partitions, lasting, error| {
            Some(NotReady::CommitOverdue {
                partitions,
                lasting: Duration::from_secs(lasting),
                error,
            })
        };
        let no_answer = Some(ClientError::no_answer());
        let first = vec![name(slot)];
        assert_eq!(ask(&[(3, 10), (5, 12)], 40), reason(first, 30, no_answer));
        let other = vec![name(PartitionSlot(5))];
        assert_eq!(ask(&[(5, 12)], 50), reason(other, 38, None));
        assert_eq!(ask(&[], 50), None);
    }
}
