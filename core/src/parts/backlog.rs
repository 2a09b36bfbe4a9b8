//! Old records first: a partition's backlog waits in offset order, and joins the lanes only as workers need records.
//!
//! ```text
//!   offsets:   done | in lanes: running, ready, blocked | backlog ............ |
//!                                                       ^ advances while no lane is ready
//! ```
//!
//! If every buffered record were in its lane, the lanes would advance at different speeds, and their holes would spread
//! over the whole buffer and fill the hole map. This way the holes stay near the base offset, a restart fetches little
//! again, and the few lanes in use stay in the CPU's caches.
//!
//! A blocked lane still blocks only itself, since the backlog advances past its records.

use std::collections::{BTreeSet, VecDeque};

use crate::base::{BufferConfig, LaneId, Task};

/// A partition has a backlog if its records exceed its buffer limit divided by this: 192 records by default. Fewer make
/// only a short hole map, so their lanes are served round-robin.
const THRESHOLD_DIVISOR: usize = 256;

/// The capacity, in records, that an empty backlog keeps.
const KEPT_CAPACITY: usize = 256;

/// Returns the number of buffered records above which a partition's new records may wait in its backlog.
pub(crate) fn backlog_threshold(buffers: &BufferConfig) -> usize {
    buffers.partition_records / THRESHOLD_DIVISOR
}

/// The records of a partition that are not in their lanes yet. They are newer than all that are, except those of
/// deferred keys.
#[derive(Debug)]
pub(crate) struct Backlog<P> {
    /// Each record with the id of its lane. The task's lane index is not valid yet.
    records: VecDeque<(LaneId, Task<P>)>,
}

impl<P> Default for Backlog<P> {
    fn default() -> Self {
        let records = VecDeque::new();
        Self { records }
    }
}

impl<P> Backlog<P> {
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn front(&self) -> Option<&Task<P>> {
        self.records.front().map(|(_, task)| task)
    }

    #[inline]
    pub(crate) fn push(&mut self, lane: LaneId, task: Task<P>) {
        self.records.push_back((lane, task));
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<(LaneId, Task<P>)> {
        let oldest = self.records.pop_front()?;
        if self.records.is_empty() {
            self.records.shrink_to(KEPT_CAPACITY);
        }
        Some(oldest)
    }

    /// Removes and returns the records of these lanes, the oldest first.
    pub(crate) fn take_lanes(&mut self, lanes: &[LaneId]) -> VecDeque<(LaneId, Task<P>)> {
        let lanes = BTreeSet::from_iter(lanes);
        let (taken, kept) = self
            .records
            .drain(..)
            .partition(|(lane, _)| lanes.contains(lane));
        self.records = kept;
        taken
    }

    /// Returns the records, the oldest first.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Task<P>> {
        self.records.iter_mut().map(|(_, task)| task)
    }
}
