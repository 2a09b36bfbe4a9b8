//! Plans catch-up reads and applies their results.
//!
//! A pass over the log costs the same for one key as for all, so keys are kept together: the read begins at the lowest
//! key that asks, every key on its way takes part, and it ends when one of them is full.

use std::ops::Bound;
use std::time::Duration;

use keyway_offsets::{Offset, OffsetRange};

use super::DeferralHandler;
use crate::base::{Mutant, PartitionSlot, Timestamp, mutated};
use crate::parts::catch_up::{CatchUp, KeyRead};
use crate::parts::deferred_keys::key::DeferredKey;
use crate::parts::deferred_keys::schedule::{KEEPING_UP_PART, ReadState};
use crate::parts::flow_control::buffers::Capacity;
use crate::state::partition::{Partition, Phase};

/// The initial and the max backoff after a read without progress.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

/// Unread records of deferred keys that were deleted from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletedRecords {
    /// The offsets that held them.
    pub offsets: OffsetRange,
    /// The number of keys.
    pub keys: usize,
    /// An estimate of the records, at least 1.
    pub records: u64,
}

impl<P> Partition<P> {
    pub(super) fn may_catch_up(&self) -> bool {
        self.phase == Phase::Assigned && !self.paused_by_user
    }
}

impl<P> DeferralHandler<'_, P> {
    /// Returns the next read, of the first partition after that of the last one whose keys need records.
    pub(crate) fn plan_read(&mut self, now: Timestamp) -> Option<CatchUp<P>> {
        let (slots, last) = (&self.deferral.slots, self.deferral.last_read);
        let mut in_turn = slots
            .range((Bound::Excluded(last), Bound::Unbounded))
            .chain(slots.range(..=last));
        let (slot, from, capacity) = in_turn.find_map(|slot| {
            let partition = &mut self.partitions[slot.index()];
            let from = partition
                .may_catch_up()
                .then(|| partition.deferred.due_read(now))??;
            let capacity = self.buffers.capacity_for(partition.buffered);
            capacity.accepts().then_some((*slot, from, capacity))
        })?;
        self.deferral.last_read = slot;
        let partition = &self.partitions[slot.index()];
        let share = partition.deferred.share;
        let part_of = |key: &DeferredKey| {
            let is_ahead =
                |unread: &OffsetRange| unread.first >= from || mutated(Mutant::ReadLeavesGap);
            Some(KeyRead {
                lane: key.lane,
                hash: key.hash,
                unread: key.unread().filter(is_ahead)?,
                capacity: key.capacity(share),
                ends_read: key.has_free(KEEPING_UP_PART, share),
                records: Vec::new(),
                overflow: None,
            })
        };
        let mut keys: Vec<_> = partition.deferred.iter().filter_map(part_of).collect();
        keys.sort_unstable_by_key(|key| key.hash);
        Some(CatchUp {
            slot,
            epoch: partition.epoch,
            selector: partition.deferred.selector.clone(),
            leader_epoch: partition.leader_epochs.newest(),
            from,
            position: from,
            capacity,
            keys,
            has_ended: false,
        })
    }

    /// Gives each key its records of a read, unless the assignment has ended or the log may have been truncated since.
    pub(crate) fn apply_read(&mut self, read: CatchUp<P>, now: Timestamp) {
        let partition = &mut self.partitions[read.slot.index()];
        let is_same_log = partition.leader_epochs.newest() == read.leader_epoch
            || mutated(Mutant::ReadOfOldEpoch);
        if partition.epoch != read.epoch || partition.phase != Phase::Assigned || !is_same_log {
            return;
        }
        let reads = &mut partition.deferred.reads;
        reads.backoff = if read.position > read.from {
            Duration::ZERO
        } else {
            (2 * reads.backoff).clamp(BACKOFF.0, BACKOFF.1)
        };
        reads.not_before = now.after(reads.backoff);
        let mut capacity = self.buffers.capacity_for(partition.buffered);
        for part in read.keys {
            self.apply_key_read(read.slot, part, read.position, &mut capacity);
        }
    }

    fn apply_key_read(
        &mut self,
        slot: PartitionSlot,
        part: KeyRead<P>,
        position: Offset,
        capacity: &mut Capacity,
    ) {
        let keys = &self.partitions[slot.index()].deferred;
        let Some((key, unread)) = keys
            .get(part.lane)
            .and_then(|key| Some((key, key.unread()?)))
        else {
            return;
        };
        let mut stop = part.overflow.unwrap_or(position);
        // If the range has moved since the request, these are not the key's next records.
        let has_moved = unread.first != part.unread.first && !mutated(Mutant::MovedRangeAccepted);
        if has_moved || stop <= unread.first {
            return;
        }
        let (mut own_capacity, mut taken) = (key.capacity(keys.share), 0);
        for arrival in part.records {
            // Later records are left to the group consumer.
            if arrival.offset > unread.last && !mutated(Mutant::ReadNotClipped) {
                break;
            }
            if !own_capacity.accepts() || !capacity.accepts() {
                stop = arrival.offset;
                break;
            }
            own_capacity.take(arrival.bytes);
            capacity.take(arrival.bytes);
            taken += 1;
            self.load(slot, arrival);
        }
        let keys = &mut self.partitions[slot.index()].deferred;
        if let Some(key) = keys.get_mut(part.lane) {
            key.advance_unread(stop, taken);
            key.count_loaded(taken);
            keys.version += 1;
        }
    }

    /// Skips the unread records below the log start offset.
    pub(crate) fn skip_deleted(
        &mut self,
        slot: PartitionSlot,
        log_start: Offset,
    ) -> Option<DeletedRecords> {
        let keys = &mut self.partitions[slot.index()].deferred;
        let last = Offset::new(log_start.get() - 1)?;
        let deleted = keys.iter_mut().filter_map(|key| {
            let unread = key.unread()?;
            let offsets = OffsetRange::new(unread.first, last.min(unread.last))?;
            let fraction = offsets.len() as f64 / unread.len() as f64;
            let records = ((key.unread_records() as f64 * fraction).round() as u64).max(1);
            key.advance_unread(log_start, records);
            self.deferral.deleted_records += key.mark_deletion();
            Some(DeletedRecords {
                offsets,
                keys: 1,
                records,
            })
        });
        let deleted = deleted.reduce(|all, one| DeletedRecords {
            offsets: OffsetRange {
                first: all.offsets.first.min(one.offsets.first),
                last: all.offsets.last.max(one.offsets.last),
            },
            keys: all.keys + one.keys,
            records: all.records + one.records,
        })?;
        self.deferral.wake();
        keys.version += 1;
        keys.reads = ReadState {
            may_be_due: true,
            ..ReadState::default()
        };
        Some(deleted)
    }
}
