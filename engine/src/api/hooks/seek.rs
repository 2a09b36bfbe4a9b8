//! Start offsets from the application's store.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Mutex, OnceLock, PoisonError, RwLock};

use keyway_causal::TopicId;
use keyway_core::{Epoch, PartitionSlot};
use keyway_offsets::Offset;

use super::Preparation;
use crate::api::outcome::Reason;

/// The state of a preparation that may seek.
pub(crate) struct Seek {
    /// Offsets that were valid at the assignment, and need no request.
    known: Range<Offset>,
    chosen: Mutex<Option<Offset>>,
}

impl Seek {
    pub(crate) fn new(start: Offset, log_end: Option<Offset>) -> Self {
        Self {
            known: start..log_end.map_or(start, Offset::next),
            chosen: Mutex::default(),
        }
    }

    pub(super) fn into_offset(self) -> Option<Offset> {
        self.chosen
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Preparation {
    /// Starts the partition at `offset`, the next one to read. Needs [`external_offsets`](crate::Builder::external_offsets).
    ///
    /// Once the preparation is ready, **all records from there on run**, whatever the group has committed. The hole map is
    /// discarded, a supplier's rider is kept, and the offset is committed at once, also backwards.
    /// [`is_complete_for`](Self::is_complete_for) still describes the former commit.
    ///
    /// Blocks, so call it within [`spawn`](Self::spawn).
    ///
    /// # Errors
    /// If the offset is outside the log, or as [`read`](Self::read). The call then has no effect.
    pub fn seek(&self, offset: i64) -> Result<(), Reason> {
        let seek = self
            .seek
            .as_ref()
            .ok_or("`Preparation::seek` needs `Builder::external_offsets`")?;
        let chosen = Offset::new(offset);
        if !chosen.is_some_and(|offset| seek.known.contains(&offset)) {
            let Range { start, end } = self.log_range(&self.partition).map_err(Reason::of)?;
            if !(start..=end).contains(&offset) {
                return Err(format!(
                    "offset {offset} is outside the log, which reaches from {start} to {end}: records were deleted, or the \
                     store belongs to another log. Rebuild the store, or change its offset. If only transaction markers were deleted, seek \
                     to the start"
                ).into());
            }
        }
        *seek.chosen.lock().unwrap_or_else(PoisonError::into_inner) = chosen;
        Ok(())
    }

    /// Returns the topic's id, as [`Record::topic_id`](crate::Record::topic_id) does. A stored offset is valid only with it.
    pub fn topic_id(&self) -> Option<TopicId> {
        self.topic_id
    }
}

/// A seek begins a new epoch, whose records still belong to the [assignment](super::AssignmentId) that was prepared.
#[derive(Debug, Default)]
pub(crate) struct SeekEpochs(OnceLock<RwLock<HashMap<PartitionSlot, [Epoch; 2]>>>);

impl SeekEpochs {
    pub(crate) fn insert(&self, slot: PartitionSlot, prepared: Epoch, after_seek: Epoch) {
        let epochs = self.0.get_or_init(RwLock::default).write();
        epochs
            .unwrap_or_else(PoisonError::into_inner)
            .insert(slot, [prepared, after_seek]);
    }

    /// Returns the epoch before the partition's latest seek, if `epoch` is the one after it.
    pub(crate) fn prepared(&self, slot: PartitionSlot, epoch: Epoch) -> Option<Epoch> {
        let epochs = self.0.get()?.read().unwrap_or_else(PoisonError::into_inner);
        let [prepared, after_seek] = *epochs.get(&slot)?;
        (after_seek == epoch).then_some(prepared)
    }
}
