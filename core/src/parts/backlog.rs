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

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};

use foldhash::fast::FixedState;
use keyway_offsets::Offset;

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

/// For each lane, the number of its records and the offset of the last.
type Counts = HashMap<LaneId, (usize, Offset), FixedState>;

fn count(counts: &mut Counts, lane: LaneId, offset: Offset) {
    let entry = counts.entry(lane).or_insert((0, offset));
    *entry = (entry.0 + 1, offset);
}

/// The records of a partition that are not in their lanes yet. They are newer than all that are, except those of
/// deferred keys.
#[derive(Debug)]
pub(crate) struct Backlog<P> {
    /// Each record with the id of its lane. The task's lane index is not valid yet.
    records: VecDeque<(LaneId, Task<P>)>,
    /// Kept from the first query on. Fast handlers make none, and so don't pay for it.
    counts: Option<Counts>,
}

impl<P> Default for Backlog<P> {
    fn default() -> Self {
        Self {
            records: VecDeque::new(),
            counts: None,
        }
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
        if let Some(counts) = &mut self.counts {
            count(counts, lane, task.at.offset);
        }
        self.records.push_back((lane, task));
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<(LaneId, Task<P>)> {
        let oldest = self.records.pop_front()?;
        if self.records.is_empty() {
            self.records.shrink_to(KEPT_CAPACITY);
            self.stop_counting();
        } else if self.counts.is_some() {
            self.uncount(oldest.0);
        }
        Some(oldest)
    }

    /// Returns the number of a lane's records.
    pub(crate) fn records_of(&mut self, lane: LaneId) -> usize {
        self.counts().get(&lane).map_or(0, |(records, _)| *records)
    }

    pub(crate) fn counts(&mut self) -> &Counts {
        self.counts.get_or_insert_with(|| {
            let mut counts = HashMap::default();
            for (lane, task) in &self.records {
                count(&mut counts, *lane, task.at.offset);
            }
            counts
        })
    }

    fn uncount(&mut self, lane: LaneId) {
        if let Some(Entry::Occupied(mut count)) =
            self.counts.as_mut().map(|counts| counts.entry(lane))
        {
            count.get_mut().0 -= 1;
            if count.get().0 == 0 {
                count.remove();
            }
        }
    }

    /// Frees the counts behind [`Self::records_of`], until its next call.
    pub(crate) fn stop_counting(&mut self) {
        self.counts = None;
    }

    /// Removes and returns the records of these lanes, the oldest first.
    pub(crate) fn take_lanes(&mut self, lanes: &[LaneId]) -> VecDeque<(LaneId, Task<P>)> {
        let lanes = BTreeSet::from_iter(lanes);
        let (taken, kept) = self
            .records
            .drain(..)
            .partition(|(lane, _)| lanes.contains(lane));
        self.records = kept;
        self.stop_counting();
        taken
    }

    /// Returns the records, the oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Task<P>> {
        self.records.iter().map(|(_, task)| task)
    }

    /// Like [`Self::iter`].
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Task<P>> {
        self.records.iter_mut().map(|(_, task)| task)
    }
}
