//! Which records of a partition are complete, in the terms of the hooks' API.

use keyway_offsets::{Offset, Progress};

/// A commit's view of one partition.
#[derive(Debug)]
pub(crate) struct Completeness(pub(crate) Progress);

impl Completeness {
    pub(super) fn offset(&self) -> i64 {
        self.0.committed().get()
    }

    pub(super) fn is_complete_for(&self, offset: i64, key: Option<&[u8]>) -> bool {
        Offset::new(offset).map_or(offset < 0, |offset| self.0.is_complete(offset, key))
    }
}
