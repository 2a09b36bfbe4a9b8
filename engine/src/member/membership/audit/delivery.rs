//! Detects an assignment that has not reached the member, under the consumer protocol.
//!
//! The coordinator sends an assignment once, and needs no ack for added partitions. If that heartbeat times out, librdkafka's
//! next one does not request the assignment again. The group is then stable while partitions are unread, until a rejoin.

use std::collections::BTreeSet;
use std::time::Duration;

use keyway_core::Timestamp;

use crate::kafka::TopicPartition;

/// librdkafka may postpone an assignment until its next heartbeat. This is twice the max interval that brokers allow by default.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Each rejoin that does not help doubles the timeout, up to this many times.
const MAX_DOUBLINGS: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// The partitions that each audit since `since` has found missing.
    missing: BTreeSet<TopicPartition>,
    since: Timestamp,
    /// The rejoins since an audit last found nothing missing.
    rejoins: u32,
}

impl Delivery {
    /// Makes the timeout start again at the next audit.
    pub(super) fn reset_timeout(&mut self) {
        self.missing.clear();
    }

    /// Records the member's partitions that it has not received. Returns true if it is to rejoin now.
    pub(super) fn on_audit(&mut self, missing: &BTreeSet<TopicPartition>, now: Timestamp) -> bool {
        if missing.is_empty() {
            *self = Self::default();
            return false;
        }
        self.missing.retain(|partition| missing.contains(partition));
        if self.missing.is_empty() {
            (self.missing, self.since) = (missing.clone(), now);
        }
        let is_lost = now >= self.deadline();
        if is_lost {
            (self.since, self.rejoins) = (now, self.rejoins.saturating_add(1));
        }
        is_lost
    }

    /// Returns when an audit that still finds the partitions missing leads to a rejoin.
    pub(super) fn deadline(&self) -> Timestamp {
        self.since
            .after(TIMEOUT * 2_u32.pow(self.rejoins.min(MAX_DOUBLINGS)))
    }
}
