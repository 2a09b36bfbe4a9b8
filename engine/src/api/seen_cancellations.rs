//! Remembers which handlers have learned that their assignment is over.
//!
//! With [`Retry::strict`](crate::Retry::strict), only such a handler's error is free. It may have asked a clone of its record, on any
//! thread, so the record itself can't carry the mark.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use keyway_core::{Epoch, PartitionSlot, TaskRef};

/// The offsets of each partition's latest assignment that has ended. The results of earlier ones no longer count.
#[derive(Debug, Default)]
pub(crate) struct SeenCancellations(Mutex<BTreeMap<PartitionSlot, (Epoch, BTreeSet<i64>)>>);

impl SeenCancellations {
    pub(crate) fn insert(&self, slot: PartitionSlot, epoch: Epoch, offset: i64) {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (latest, offsets) = slots.entry(slot).or_insert((epoch, BTreeSet::new()));
        if epoch > *latest {
            (*latest, *offsets) = (epoch, BTreeSet::new());
        }
        if epoch == *latest {
            offsets.insert(offset);
        }
    }

    pub(crate) fn contains(&self, at: &TaskRef) -> bool {
        let slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = slots.get(&at.slot).filter(|(epoch, _)| *epoch == at.epoch);
        seen.is_some_and(|(_, offsets)| offsets.contains(&at.offset.get()))
    }
}
