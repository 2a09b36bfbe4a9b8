//! Which records of a partition are complete, as a hook asks: with or without their keys.

use std::sync::OnceLock;

use keyway_offsets::{HoleMap, Offset, Progress};

use crate::api::errors::stop::StopReason;
use crate::kafka::TopicPartition;

/// A commit's view of one partition.
#[derive(Debug)]
pub(crate) struct Completeness {
    /// It ends at the lowest offset of a deferred key.
    pub(crate) map: HoleMap,
    /// Set if the partition has deferred keys.
    progress: Option<Progress>,
    /// The first offset that was queried without a key although the result depends on it.
    keyless_query: OnceLock<i64>,
}

impl Completeness {
    pub(crate) fn new(map: HoleMap, progress: Option<Progress>) -> Self {
        Self {
            map,
            progress,
            keyless_query: OnceLock::new(),
        }
    }

    /// Returns false if only the key can decide, and makes [`Completeness::check`] fail.
    pub(super) fn is_complete(&self, offset: i64) -> bool {
        let is_complete = Offset::new(offset).map_or(offset < 0, |at| self.map.is_complete(at));
        // A null key is never deferred.
        if !is_complete && self.progress.is_some() && self.is_complete_for(offset, None) {
            let _ = self.keyless_query.set(offset);
        }
        is_complete
    }

    pub(super) fn is_complete_for(&self, offset: i64, key: Option<&[u8]>) -> bool {
        match (&self.progress, Offset::new(offset)) {
            (_, None) => offset < 0,
            (Some(progress), Some(offset)) => progress.is_complete(offset, key),
            (None, Some(offset)) => self.map.is_complete(offset),
        }
    }

    /// Fails if a hook has got a result that may be wrong.
    pub(crate) fn check(&self, partition: &TopicPartition) -> Result<(), StopReason> {
        self.keyless_query.get().map_or(Ok(()), |&offset| {
            let partition = partition.clone();
            Err(StopReason::KeylessQuery { partition, offset })
        })
    }
}
