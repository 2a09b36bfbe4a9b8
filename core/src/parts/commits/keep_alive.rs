//! Keep-alive commits: a partition without a recent commit sends its last stored one again, verbatim.
//!
//! Under `group.protocol=consumer` a committed offset ages from its last commit even while the group runs, so a quiet
//! partition's would expire. The coordinator's acknowledgement also renews the membership lease.
//!
//! A keep-alive occupies the single in-flight slot for commits, so it can't overtake one. It changes nothing on the
//! broker, so its result does not affect which partitions are dirty.

use std::time::Duration;

use crate::base::{Mutant, Timestamp, mutated};
#[cfg(doc)]
use crate::core::Core;

/// The interval for a partition whose topic id is unknown. Its topic may have been recreated unnoticed, and each
/// keep-alive risks committing the old topic's offset to the new one.
const INTERVAL_WITHOUT_TOPIC_ID: Duration = Duration::from_secs(3600);

/// The keep-alive commit schedule, which all partitions share.
#[derive(Debug, Default)]
pub(crate) struct KeepAlives {
    /// The keep-alive interval; `None` while keep-alives are off.
    pub(crate) interval: Option<Duration>,
    /// No partition's keep-alive is due before this time.
    pub(crate) next_at: Timestamp,
    /// The end of the backoff after the last keep-alive.
    pub(crate) not_before: Timestamp,
    pub(crate) planned_at: Timestamp,
    /// True once the final keep-alive at shutdown has been planned.
    pub(crate) is_final_planned: bool,
}

/// The keep-alive state of one assignment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeepAliveState {
    /// When the partition's latest commit or keep-alive was planned; `None` if this assignment has had neither.
    pub(crate) refreshed_at: Option<Timestamp>,
    /// True if the topic id is known, so that a recreated topic would be detected before the keep-alive is stored.
    pub(crate) has_topic_id: bool,
    pub(crate) is_in_flight: bool,
}

impl KeepAliveState {
    pub(crate) fn record_stored(&mut self, planned_at: Timestamp) {
        self.refreshed_at = Some(planned_at);
    }

    /// Records that the topic's id is known. Returns false if it was known before.
    pub(crate) fn identify_topic(&mut self) -> bool {
        !std::mem::replace(&mut self.has_topic_id, true)
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    pub(crate) fn due_at(&self, interval: Duration) -> Timestamp {
        // The first keep-alive needs no topic id: the restore has just read this commit from the broker.
        self.refreshed_at.map_or(Timestamp::ZERO, |at| {
            if self.has_topic_id {
                at.after(interval)
            } else {
                at.after(INTERVAL_WITHOUT_TOPIC_ID)
            }
        })
    }
}

impl KeepAlives {
    /// Makes the next tick check which partitions are due.
    pub(crate) fn reschedule(&mut self) {
        self.next_at = Timestamp::ZERO;
    }

    pub(crate) fn enable(&mut self, interval: Duration) {
        self.interval = (!mutated(Mutant::NoKeepAlive)).then_some(interval);
    }

    /// Returns when the next keep-alive may be due, for a quiet partition or to renew the membership lease.
    pub(crate) fn deadline(&self, renewal_due_at: Timestamp) -> Timestamp {
        if self.interval.is_none() || self.is_final_planned {
            return Timestamp::NEVER;
        }
        self.next_at.min(renewal_due_at).max(self.not_before)
    }
}
