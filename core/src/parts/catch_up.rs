//! One read of the catch-up consumer: a request that collects its own result.
//!
//! ```text
//!   core --CatchUp--> reader: offer, offer, .., advance_to --the same CatchUp--> core
//! ```
//!
//! The reader offers *every* record from [`CatchUp::position`] on, in order, and may stop at any time. The filtering
//! happens here, on the reader's thread, so the member sees only the records that it keeps.

use keyway_offsets::{KeySelector, Offset, OffsetRange};

use crate::base::{Arrival, Epoch, LaneId, Mutant, PartitionSlot, mutated};
use crate::parts::flow_control::buffers::Capacity;

/// A read of one partition's log for its deferred keys.
#[derive(Debug)]
pub struct CatchUp<P> {
    pub(crate) slot: PartitionSlot,
    pub(crate) epoch: Epoch,
    pub(crate) selector: KeySelector,
    /// The partition's newest leader epoch at the time of the request.
    pub(crate) leader_epoch: Option<i32>,
    pub(crate) from: Offset,
    /// Every record from `from` up to this offset was offered.
    pub(crate) position: Offset,
    /// The free capacity of the partition's buffer.
    pub(crate) capacity: Capacity,
    /// Ordered by hash.
    pub(crate) keys: Vec<KeyRead<P>>,
    pub(crate) has_ended: bool,
}

/// One key's part of a read.
#[derive(Debug)]
pub(crate) struct KeyRead<P> {
    pub(crate) lane: LaneId,
    pub(crate) hash: u64,
    /// The key's unread range at the time of the request.
    pub(crate) unread: OffsetRange,
    pub(crate) capacity: Capacity,
    /// True if the read ends when this key is full, so that it does not fall behind the others.
    pub(crate) ends_read: bool,
    pub(crate) records: Vec<Arrival<P>>,
    /// The key's first record that did not fit.
    pub(crate) overflow: Option<Offset>,
}

impl<P> CatchUp<P> {
    /// Returns the partition to read.
    pub fn slot(&self) -> PartitionSlot {
        self.slot
    }

    /// Returns the assignment and its newest leader epoch. Records that were fetched ahead for one read may be offered to
    /// the next only if these are equal: the log may have been truncated in between.
    pub fn log_version(&self) -> (Epoch, Option<i32>) {
        (self.epoch, self.leader_epoch)
    }

    /// Returns the selector of the hashes for [`CatchUp::offer`].
    pub fn selector(&self) -> &KeySelector {
        &self.selector
    }

    /// Returns the next offset to read.
    pub fn position(&self) -> Offset {
        self.position
    }

    /// Returns true while it is worth waiting for more records. Those that are already fetched should be offered anyway:
    /// they may have become unread since the request.
    pub fn wants_more(&self) -> bool {
        let is_served = |key: &KeyRead<P>| key.ends_read && key.unread.contains(self.position);
        !self.has_ended && self.keys.iter().any(is_served)
    }

    /// Offers the log's next record. `wrap` is called if a key takes it. Returns false if the read has ended before this
    /// record.
    #[inline]
    pub fn offer(
        &mut self,
        offset: Offset,
        leader_epoch: Option<i32>,
        hash: Option<u64>,
        wrap: impl FnOnce(LaneId) -> Arrival<P>,
    ) -> bool {
        if self.has_ended || offset < self.position {
            return !self.has_ended;
        }
        // Either the group consumer has not come this far, or the log was truncated and it has not noticed yet.
        let is_newer = self.leader_epoch.is_some() && leader_epoch > self.leader_epoch;
        if is_newer && !mutated(Mutant::NewerEpochAccepted) {
            (self.position, self.has_ended) = (offset, true);
            return false;
        }
        self.position = offset.next();
        let found =
            hash.and_then(|hash| self.keys.binary_search_by_key(&hash, |key| key.hash).ok());
        let Some(key) = found.map(|at| &mut self.keys[at]) else {
            return true;
        };
        if (offset < key.unread.first && !mutated(Mutant::ReadRepeatsRecords))
            || key.overflow.is_some()
        {
            return true;
        }
        if !key.capacity.accepts() {
            key.overflow = (!mutated(Mutant::OverflowForgotten)).then_some(offset);
            return true;
        }
        let arrival = wrap(key.lane);
        key.capacity.take(arrival.bytes);
        self.capacity.take(arrival.bytes);
        key.records.push(arrival);
        self.has_ended = !self.capacity.accepts() || (key.ends_read && !key.capacity.accepts());
        true
    }

    /// Reports that the log has no further record below `position`. All records before it must have been offered.
    pub fn advance_to(&mut self, position: Offset) {
        if !self.has_ended {
            self.position = self.position.max(position);
        }
    }
}
