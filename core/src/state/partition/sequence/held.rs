//! The records of a merge's input that the causal gate holds. The [picker](crate::steps::picker) decides when they are
//! overtaken.

use std::collections::{BTreeMap, BTreeSet};

use keyway_offsets::Offset;

use crate::base::Timestamp;

/// After this many waits in a row that have released nothing, the causes are taken to be stuck or at another member.
/// Further waits would only cost throughput.
const MAX_FUTILE_WAITS: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct HeldRecords {
    /// Those that keep their place in the merge, with their timestamps.
    awaited: BTreeMap<Offset, Option<i64>>,
    overtaken: BTreeSet<Offset>,
    /// The number of records that were overtaken since one was released in its place.
    futile_waits: usize,
    /// The number of records that have passed the overtaken ones since one of those was released.
    passes: usize,
    /// Since when the input waits for other merges.
    pub(crate) waits_since: Option<Timestamp>,
    /// True from the timeout of that wait until they have caught up.
    pub(crate) has_timed_out: bool,
}

impl HeldRecords {
    pub(crate) fn insert(&mut self, offset: Offset, timestamp: Option<i64>) {
        self.awaited.insert(offset, timestamp);
    }

    pub(crate) fn release(&mut self, offset: Offset) {
        if self.awaited.remove(&offset).is_some() {
            (self.futile_waits, self.waits_since) = (0, None);
        } else if self.overtaken.remove(&offset) {
            self.passes = 0;
        }
    }

    /// Returns the offset and timestamp of the first record that keeps its place.
    pub(crate) fn first_awaited(&self) -> Option<(Offset, Option<i64>)> {
        let (offset, timestamp) = self.awaited.first_key_value()?;
        Some((*offset, *timestamp))
    }

    pub(crate) fn is_worth_waiting(&self) -> bool {
        self.futile_waits < MAX_FUTILE_WAITS
    }

    pub(crate) fn overtake_first(&mut self) {
        let first = self.awaited.pop_first();
        self.overtaken.extend(first.map(|(offset, _)| offset));
        self.futile_waits = self.futile_waits.saturating_add(1);
    }

    pub(crate) fn has_overtaken(&self) -> bool {
        !self.overtaken.is_empty()
    }

    /// Returns true if a record may pass the overtaken ones while other inputs have this many in flight. Any of those may
    /// be the missing cause, so they begin one at a time, and the limit grows while that releases nothing.
    pub(crate) fn may_be_passed(&self, in_flight: usize) -> bool {
        !self.has_overtaken() || in_flight <= self.passes / MAX_FUTILE_WAITS
    }

    pub(crate) fn record_pass(&mut self) {
        if self.has_overtaken() {
            self.passes = self.passes.saturating_add(1);
        }
    }
}
