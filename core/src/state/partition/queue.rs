//! The ready and blocked lanes of one partition.

use std::collections::{BTreeMap, VecDeque};

use keyway_offsets::Offset;

use super::Partition;
use crate::base::{LaneIndex, Timestamp};
use crate::parts::flow_control::buffers::Capacity;
use crate::parts::flow_control::fair_share::FairShare;

/// The number of lanes that get a turn for each retry. Failing lanes may be ready again and again, and this limits them to a
/// ninth of the calls while other records wait.
pub(crate) const LANES_PER_RETRY: usize = 8;

/// The number of ready lanes that a retry never passes.
const MIN_RETRY_POSITION: usize = 2 * LANES_PER_RETRY;

/// Queues a lane whose backoff has ended, at `next_position` or later. Behind thousands of others, each of its attempts would
/// take minutes.
pub(crate) fn insert_retry(
    lanes: &mut VecDeque<LaneIndex>,
    next_position: &mut usize,
    index: LaneIndex,
) {
    let position = (*next_position).max(MIN_RETRY_POSITION).min(lanes.len());
    lanes.insert(position, index);
    *next_position = position + 1 + LANES_PER_RETRY;
}

/// The ready and blocked lanes of one partition.
#[derive(Debug, Default)]
pub(crate) struct PartitionQueue {
    /// Lanes whose first record may run.
    pub(crate) ready: VecDeque<LaneIndex>,
    /// The first position in `ready` at which a retry may be inserted.
    retry_position: usize,
    /// The number of lanes that wait for their tenant's turn.
    pub(crate) awaiting_turn: usize,
    /// On a route whose batches linger, an upper bound on the records in the ready lanes, up to a full batch.
    pub(crate) ready_load: Capacity,
    /// True if the partition is in its route's queue.
    pub(crate) in_route_queue: bool,
    pub(crate) fair_share: FairShare,
    /// The number of lanes that may still pass the route's queue, for records that arrived within the fair share.
    pub(crate) priority_turns: usize,
    /// Lanes blocked by the hole map, by the offset of their first record.
    pub(crate) blocked_by_map: BTreeMap<Offset, LaneIndex>,
    /// Lanes that the crash guard does not admit, by the offset of their first record.
    pub(crate) awaiting_wave: BTreeMap<Offset, LaneIndex>,
    /// Lanes blocked by the start limit.
    pub(crate) start_limited: Vec<LaneIndex>,
    /// Set while the rate limiter delays the whole partition: none of its records starts before this time.
    pub(crate) rate_limited_until: Option<Timestamp>,
}

impl PartitionQueue {
    /// Removes all ready and blocked lanes.
    pub(crate) fn clear_lanes(&mut self) {
        self.ready.clear();
        self.awaiting_turn = 0;
        self.blocked_by_map.clear();
        self.awaiting_wave.clear();
        self.start_limited.clear();
    }

    pub(crate) fn push_retry(&mut self, index: LaneIndex) {
        insert_retry(&mut self.ready, &mut self.retry_position, index);
    }

    /// Dequeues the first ready lane for its turn.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<LaneIndex> {
        self.retry_position = self.retry_position.saturating_sub(1);
        self.ready.pop_front()
    }

    pub(crate) fn has_ready_lanes(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns true if a lane is ready, or waits only for its tenant's turn.
    pub(crate) fn has_runnable_lanes(&self) -> bool {
        self.has_ready_lanes() || self.awaiting_turn > 0
    }

    pub(crate) fn ready_lanes(&self) -> impl ExactSizeIterator<Item = LaneIndex> {
        self.ready.iter().copied()
    }

    /// Returns true if the hole map blocks a record below `offset`, and so that offset too.
    #[inline]
    pub(crate) fn has_blocked_below(&self, offset: Offset) -> bool {
        self.blocked_by_map
            .first_key_value()
            .is_some_and(|(blocked, _)| *blocked < offset)
    }

    pub(crate) fn lanes_behind_map(&self) -> usize {
        self.blocked_by_map.len()
    }

    /// Removes and returns the lanes blocked by the start limit.
    pub(crate) fn take_start_limited(&mut self) -> Vec<LaneIndex> {
        std::mem::take(&mut self.start_limited)
    }

    pub(crate) fn is_start_limited(&self) -> bool {
        !self.start_limited.is_empty()
    }

    pub(crate) fn is_rate_limited(&self) -> bool {
        self.rate_limited_until.is_some()
    }

    /// Returns true if the hole map, the start limit or a rate limit on the partition blocks lanes.
    pub(crate) fn has_blocked_lanes(&self) -> bool {
        !self.blocked_by_map.is_empty() || !self.start_limited.is_empty() || self.is_rate_limited()
    }
}

impl<P> Partition<P> {
    /// Returns true unless the partition is paused by the user, is rate-limited, or waits for a commit.
    #[inline]
    pub(crate) fn may_start(&self) -> bool {
        !self.paused_by_user && !self.queue.is_rate_limited() && !self.awaits_commit()
    }

    /// Returns true if no record starts before a commit is stored: its ledger's first one, or any after denied ones.
    #[inline]
    pub(crate) fn awaits_commit(&self) -> bool {
        self.ledger.is_opening || self.committed.is_suspended()
    }

    /// Returns true if the partition belongs in its route's queue.
    #[inline]
    pub(crate) fn wants_turn(&self) -> bool {
        self.may_start() && (self.queue.has_ready_lanes() || self.may_advance_backlog())
    }

    /// Returns true if the backlog has records that may start. If the hole map blocks an older record, it blocks them too.
    #[inline]
    pub(crate) fn may_advance_backlog(&self) -> bool {
        self.backlog
            .front()
            .is_some_and(|oldest| !self.queue.has_blocked_below(oldest.at.offset))
    }
}
