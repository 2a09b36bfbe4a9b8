//! Records of a backlog that were fetched before their causes. They wait here, in front of the core.
//!
//! A broker sends thousands of records of one partition, then those of the next. Where partitions name each other as causes,
//! nearly every record would have to wait in the gate, which costs several times as much as to run it. So a partition is read
//! only up to its first record that waits. The partitions then take turns, in the order in which they need each other:
//!
//! ```text
//!   questions-0   done done RUNS RUNS | waits | early early early ..
//!   answers-0     done done           | waits | early early ..          goes on when its waiting record does
//! ```
//!
//! This decides nothing: every record passes the gate. For the core, an early record has not been fetched yet.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use keyway_core::{Arrival, Epoch, PartitionSlot, Timestamp};
use keyway_offsets::Offset;

use super::Member;
use super::deliver::bytes;
use crate::budget::EARLY_BYTES_PER_FREE_BYTE;
use crate::cluster::Cluster;
use crate::record::Message;

/// The longest wait of a record here, since it may not need what those before it wait for. Fast handlers get through
/// all that fits here in half of it.
const PATIENCE: Duration = Duration::from_millis(500);

/// The records of one partition in a poll from which on they are a backlog. Fewer go to the core at once.
const BACKLOG: usize = 64;

/// The records that go to the core between two looks at the gate.
const STEP: usize = 16;

/// The early records of all partitions.
#[derive(Default)]
pub(super) struct Early {
    /// No queue is empty.
    queues: BTreeMap<(PartitionSlot, Epoch), Queue>,
    /// The bytes of all queues.
    bytes: usize,
}

/// The early records of one assignment.
#[derive(Default)]
struct Queue {
    /// Each with the time at which its wait ends.
    records: VecDeque<(Timestamp, Arrival<Message>)>,
    /// The log's end, if it was reached behind these records. Told earlier, the core would take them for a gap.
    end: Option<Offset>,
}

impl Early {
    /// Keeps the end of a log back behind the early records of its assignment. Returns false if there are none.
    pub(super) fn keep_end(&mut self, assignment: (PartitionSlot, Epoch), end: Offset) -> bool {
        let queue = self.queues.get_mut(&assignment);
        queue.map(|queue| queue.end = Some(end)).is_some()
    }

    /// Returns the time at which the first wait ends.
    pub(super) fn deadline(&self) -> Timestamp {
        let firsts = self
            .queues
            .values()
            .filter_map(|queue| queue.records.front());
        firsts
            .map(|(due, _)| *due)
            .min()
            .unwrap_or(Timestamp::NEVER)
    }
}

impl<C: Cluster> Member<C> {
    /// Takes the records out of `arrivals` if they may be early, or follow some that are.
    pub(super) fn keep_if_early(
        &mut self,
        assignment: (PartitionSlot, Epoch),
        arrivals: &mut Vec<Arrival<Message>>,
        now: Timestamp,
    ) {
        let early = &mut self.state.early;
        let some_wait = self
            .core
            .gate()
            .as_causal()
            .is_some_and(|gate| gate.has_waiting());
        let is_backlog = arrivals.len() >= BACKLOG;
        if (some_wait && is_backlog) || early.queues.contains_key(&assignment) {
            let queue = early.queues.entry(assignment).or_default();
            // Single records extend no wait, so a queue ends with its backlog.
            let last = queue.records.back().filter(|_| !is_backlog);
            let due = last.map_or(now.after(PATIENCE), |(due, _)| *due);
            early.bytes += bytes(arrivals.iter());
            queue
                .records
                .extend(arrivals.drain(..).map(|arrival| (due, arrival)));
            queue.end = None;
        }
    }

    /// Returns true if the early records would take half of the room in the buffers, and running records may let some go on.
    pub(super) fn has_enough_early(&self) -> bool {
        let (_, running) = self.core.load();
        running > 0 && self.state.early.bytes > self.core.bytes_until_full() / 2
    }

    /// Gives the core the early records whose turn has come, or whose wait is over.
    pub(super) fn deliver_early(&mut self, now: Timestamp) {
        if self.state.early.queues.is_empty() {
            return;
        }
        // On a clock that stands still, no wait would end.
        let is_over = self.is_stopping() || self.shared.clock().stands_still();
        let due_by = if is_over { Timestamp::NEVER } else { now };
        let mut queues = std::mem::take(&mut self.state.early.queues);
        // The core pauses the partition that is farthest ahead, and gives back what is beyond its part.
        while self.state.early.bytes > self.core.bytes_until_full() * EARLY_BYTES_PER_FREE_BYTE {
            let longest = queues
                .iter_mut()
                .max_by_key(|(_, queue)| queue.records.len());
            let (assignment, queue) = longest.expect("the bytes are those of a queue");
            self.deliver_queue(*assignment, queue, Timestamp::NEVER, now);
        }
        queues.retain(|assignment, queue| {
            self.deliver_queue(*assignment, queue, due_by, now);
            !queue.records.is_empty()
        });
        self.state.early.queues = queues;
    }

    fn deliver_queue(
        &mut self,
        (slot, epoch): (PartitionSlot, Epoch),
        queue: &mut Queue,
        due_by: Timestamp,
        now: Timestamp,
    ) {
        let mut step = Vec::new();
        while let Some((due, _)) = queue.records.front() {
            let gate = self.core.gate().as_causal();
            if *due > due_by && gate.is_some_and(|gate| gate.has_waiting_in(slot)) {
                return;
            }
            let next = queue.records.drain(..STEP.min(queue.records.len()));
            step.extend(next.map(|(_, arrival)| arrival));
            self.state.early.bytes -= bytes(step.iter());
            if !self.give_to_core((slot, epoch), &mut step, now) {
                // The rest is fetched again, and so is the end.
                let rest = std::mem::take(queue).records;
                self.state.early.bytes -= bytes(rest.iter().map(|(_, arrival)| arrival));
                return;
            }
        }
        if let Some(end) = queue.end {
            self.core.position_reached(slot, epoch, end, now);
        }
    }
}
