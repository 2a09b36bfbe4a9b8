//! Verifies that the broker stores offset metadata, by reading back the first metadata that this member commits.
//!
//! Some Kafka-compatible brokers acknowledge a commit and drop its metadata, and with it the hole map and the rider. No
//! harmless probe exists: any commit changes the group.

use std::slice;
use std::thread;
use std::time::{Duration, Instant};

use crate::base::replies::Replies;
use crate::kafka::{CommitOffset, Committed, GroupClient, TopicPartition};

/// How long a commit may take to become visible. Transactional offsets become visible only when the marker is written.
const VISIBLE_WITHIN: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The backoff after an inconclusive read-back. A read-back blocks commits, so it must not run after every commit.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The read-back check of one commit thread. It runs between two commits, so this member can't overwrite the metadata
/// meanwhile.
#[derive(Debug)]
pub(crate) struct ReadBack {
    /// When the next commit may be verified; `None` once the result is known.
    due_at: Option<Instant>,
    /// Receives the partition whose metadata came back changed.
    mismatches: Replies<TopicPartition>,
}

impl ReadBack {
    pub(crate) fn new(mismatches: Replies<TopicPartition>) -> Self {
        Self {
            due_at: Some(Instant::now()),
            mismatches,
        }
    }

    /// Returns true until it is known whether the broker stores metadata.
    pub(super) fn is_pending(&self) -> bool {
        self.due_at.is_some()
    }

    /// Cancels the verification.
    pub(super) fn cancel(&mut self) {
        self.due_at = None;
    }

    /// Postpones the verification, since a commit that timed out may still overwrite newer metadata.
    pub(super) fn postpone(&mut self) {
        self.due_at = self.due_at.map(|_| Instant::now() + RETRY_AFTER);
    }

    /// Reads an acknowledged commit back, if it has metadata and the broker is not verified yet.
    pub(super) fn verify(&mut self, group: &GroupClient, stored: &CommitOffset<'_>) {
        let now = Instant::now();
        if stored.metadata.is_empty() || self.due_at.is_none_or(|due_at| now < due_at) {
            return;
        }
        let (deadline, member) = (now + VISIBLE_WITHIN, group.membership());
        let mut differs = false;
        while let Some(found) = fetch_commit(group, &stored.tp, deadline) {
            // If the fetched offset differs, it is another commit and says nothing about this commit's metadata.
            let is_same_offset = found.offset == Some(stored.offset);
            if is_same_offset && found.metadata == stored.metadata.as_bytes() {
                self.due_at = None;
                return;
            }
            differs = is_same_offset;
            thread::sleep(POLL_INTERVAL);
        }
        // After a rebalance the metadata may be another member's.
        if differs && group.membership() == member {
            self.due_at = None;
            self.mismatches.send(stored.tp.clone());
        } else {
            self.postpone();
        }
    }
}

/// Returns the partition's commit; `None` after an error or the deadline.
fn fetch_commit(
    group: &GroupClient,
    partition: &TopicPartition,
    deadline: Instant,
) -> Option<Committed> {
    deadline.checked_duration_since(Instant::now())?;
    let response = group.committed(slice::from_ref(partition), VISIBLE_WITHIN);
    response.ok()?.pop()?.1.ok()
}
