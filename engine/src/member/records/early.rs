//! Causal delivery: backlog records that were fetched before their causes. They are queued here, in front of the core.
//!
//! A broker sends thousands of records of one partition, then those of the next. When partitions depend on each other, nearly
//! every record would have to wait in the gate, which costs several times as much as processing it. So a partition is delivered
//! only up to its first held record. The partitions then alternate, in the order of their dependencies:
//!
//! ```text
//!   requests-0    done done RUNS RUNS | held | early early early ..
//!   responses-0   done done           | held | early early ..          continues when its held record is released
//! ```
//!
//! A record that waits for single ancestors says nothing about the records after it, so it does not count as held here.
//!
//! This is only an optimization: every record still passes the causal gate. The core treats a queued record as not yet
//! fetched.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use keyway_core::{Arrival, Epoch, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use super::deliver::total_bytes;
use crate::api::record::Message;
use crate::config::budget::EARLY_BYTES_PER_FREE_BYTE;
use crate::config::resolved::Settings;
use crate::config::sequencing::Sequencing;
use crate::member::context::Context;
use crate::member::gate::EngineCore;

/// The max time that a record is queued here, since it may not depend on the causes that earlier records wait for. Fast
/// handlers process a full queue in half this time.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// The min number of a partition's records in one poll that counts as a backlog. Fewer go to the core immediately.
const MIN_BACKLOG: usize = 64;

/// The number of records that are delivered to the core between two checks of the gate.
const CHUNK_RECORDS: usize = 16;

type Assignment = (PartitionSlot, Epoch);

/// The records of all partitions that are queued because they may have arrived before their causes.
#[derive(Default)]
pub(crate) struct EarlyRecords {
    /// The queue of each assignment. Empty queues are removed.
    queues: BTreeMap<Assignment, Queue>,
    /// The total size of all queues.
    bytes: usize,
    /// True with a merge by timestamp, which would wait for the queued records before it runs their causes.
    is_bypassed: bool,
}

/// The early records of one assignment.
#[derive(Default)]
struct Queue {
    /// Each record with the deadline of its wait.
    records: VecDeque<(Timestamp, Arrival<Message>)>,
    /// The log end offset, if it was reached after these records. If the core got the EOF before the records, it would
    /// treat their offsets as a gap in the log.
    eof: Option<Offset>,
}

impl EarlyRecords {
    pub(super) fn new(settings: &Settings) -> Self {
        let sequencing = settings.sequencing.as_ref();
        Self {
            is_bypassed: sequencing.is_some_and(Sequencing::has_merge),
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns true if polling should wait: the queued records would fill half of the free buffer capacity, and running
    /// records may unblock some of them.
    pub(crate) fn is_full(&self, core: &EngineCore) -> bool {
        let (_, running) = core.load();
        running > 0 && self.bytes > core.bytes_until_full() / 2
    }

    /// Queues an end-of-partition event behind the early records of its assignment. Returns false if there are none.
    pub(super) fn defer_eof(&mut self, assignment: Assignment, end: Offset) -> bool {
        let queue = self.queues.get_mut(&assignment);
        queue.map(|queue| queue.eof = Some(end)).is_some()
    }

    /// Returns the earliest deadline of a queued record.
    pub(crate) fn deadline(&self) -> Timestamp {
        let heads = self
            .queues
            .values()
            .filter_map(|queue| queue.records.front());
        heads.map(|(due, _)| *due).min().unwrap_or(Timestamp::NEVER)
    }

    /// Moves `arrivals` to their partition's queue if they may have arrived before their causes, or if that queue is
    /// not empty.
    pub(super) fn queue_if_early(
        &mut self,
        core: &EngineCore,
        assignment: Assignment,
        arrivals: &mut Vec<Arrival<Message>>,
        now: Timestamp,
    ) {
        let has_held = core
            .gate()
            .as_causal()
            .is_some_and(|gate| gate.has_prefix_wait(None));
        let is_backlog = arrivals.len() >= MIN_BACKLOG;
        if (has_held && is_backlog && !self.is_bypassed) || self.queues.contains_key(&assignment) {
            let queue = self.queues.entry(assignment).or_default();
            // A few new records inherit the last deadline instead of extending it, so the queue empties once the
            // backlog is processed.
            let last = queue.records.back().filter(|_| !is_backlog);
            let due = last.map_or(now.after(MAX_WAIT), |(due, _)| *due);
            self.bytes += total_bytes(arrivals.iter());
            queue
                .records
                .extend(arrivals.drain(..).map(|arrival| (due, arrival)));
            queue.eof = None;
        }
    }

    /// Passes to `deliver` the records that are not behind a held one, or whose deadline is at most `due_by`. `deliver`
    /// returns false if it had to rewind the partition.
    pub(super) fn release(
        &mut self,
        core: &mut EngineCore,
        due_by: Timestamp,
        now: Timestamp,
        mut deliver: impl FnMut(&mut EngineCore, Assignment, &mut Vec<Arrival<Message>>) -> bool,
    ) {
        // Over the memory budget: flush the longest queue to the core, which pauses that partition. Records that don't
        // fit are fetched again later.
        while self.bytes > core.bytes_until_full() * EARLY_BYTES_PER_FREE_BYTE {
            let longest = self
                .queues
                .iter_mut()
                .max_by_key(|(_, queue)| queue.records.len());
            let (assignment, queue) = longest.expect("the counted bytes belong to some queue");
            self.bytes -= queue.release(core, *assignment, Timestamp::NEVER, now, &mut deliver);
        }
        self.queues.retain(|assignment, queue| {
            self.bytes -= queue.release(core, *assignment, due_by, now, &mut deliver);
            !queue.records.is_empty()
        });
    }
}

impl Queue {
    /// Like [`EarlyRecords::release`], for one queue. Returns the number of bytes removed from it.
    fn release(
        &mut self,
        core: &mut EngineCore,
        assignment @ (slot, epoch): Assignment,
        due_by: Timestamp,
        now: Timestamp,
        mut deliver: impl FnMut(&mut EngineCore, Assignment, &mut Vec<Arrival<Message>>) -> bool,
    ) -> usize {
        let mut removed = 0;
        let mut chunk = Vec::new();
        while let Some((due, _)) = self.records.front() {
            let gate = core.gate().as_causal();
            if *due > due_by && gate.is_some_and(|gate| gate.has_prefix_wait(Some(slot))) {
                return removed;
            }
            let next = self.records.drain(..CHUNK_RECORDS.min(self.records.len()));
            chunk.extend(next.map(|(_, arrival)| arrival));
            removed += total_bytes(chunk.iter());
            if !deliver(core, assignment, &mut chunk) {
                // The rest is fetched again, including the end-of-partition event.
                let rest = std::mem::take(self).records;
                return removed + total_bytes(rest.iter().map(|(_, arrival)| arrival));
            }
        }
        if let Some(end) = self.eof {
            core.position_reached(slot, epoch, end, now);
        }
        removed
    }
}

/// Notifies the observer of records that the causal gate has held or released. Call it before released records are dispatched.
pub(crate) fn notify_causal_holds(core: &mut EngineCore, cx: &Context) {
    for event in core.gate_mut().take_hold_events() {
        let partition = cx.slots.partition(event.slot);
        let (offset, key) = (event.offset.get(), event.key.as_deref());
        cx.notify(|observer| {
            if event.is_released {
                observer.released(partition, offset, key);
            } else {
                observer.held(partition, offset, key);
            }
        });
    }
}
