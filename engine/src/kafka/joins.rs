//! Observes the classic protocol's JoinGroup and SyncGroup requests.
//!
//! librdkafka can rejoin its group without an event, and a JoinGroup request releases partitions: under an eager protocol
//! all of them, and under the cooperative one those that are being revoked. Only an interceptor shows that request.

use std::sync::atomic::{AtomicU64, Ordering};

pub(super) const JOIN_GROUP_API_KEY: i16 = 11;
pub(super) const SYNC_GROUP_API_KEY: i16 = 14;

/// Counts JoinGroup requests. Each of the other fields is the value of `sent` when that step was last reached.
#[derive(Debug, Default)]
pub(super) struct Joins {
    sent: AtomicU64,
    /// The coordinator has responded, so commits carry the new generation.
    joined: AtomicU64,
    /// The coordinator has responded to SyncGroup, so a rebalance event or another join follows.
    synced: AtomicU64,
    /// The member has ended the assignments that the join released.
    handled: AtomicU64,
}

impl Joins {
    pub(super) fn on_request(&self, api_key: i16) {
        if api_key == JOIN_GROUP_API_KEY {
            self.sent.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Call it before librdkafka handles the response.
    pub(super) fn on_response(&self, api_key: i16) {
        match api_key {
            JOIN_GROUP_API_KEY => self.joined.store(self.sent(), Ordering::SeqCst),
            SYNC_GROUP_API_KEY => self.synced.store(self.sent(), Ordering::SeqCst),
            _ => {}
        }
    }

    pub(super) fn sent(&self) -> u64 {
        self.sent.load(Ordering::SeqCst)
    }

    /// Returns true if the latest join has no result yet. Any rebalance event so far is then older than that join.
    pub(super) fn is_in_progress(&self) -> bool {
        self.sent() > self.synced.load(Ordering::SeqCst)
    }

    pub(super) fn mark_handled(&self, sent: u64) {
        self.handled.store(sent, Ordering::SeqCst);
    }

    /// Returns true if the client has a generation that the member does not know of. The coordinator would accept a
    /// commit of any partition with it, even of one that has a new owner.
    pub(super) fn has_unhandled_generation(&self) -> bool {
        self.joined.load(Ordering::SeqCst) > self.handled.load(Ordering::SeqCst)
    }
}
