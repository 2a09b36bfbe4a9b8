//! Counts of one partition, which the engine sums by topic.

use super::{Durations, ErrorKind};
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::{PartitionSlot, Timestamp};
use crate::work::TaskRef;

/// The results of a partition's records since the counts were last taken.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Tally {
    /// Records completed, in whatever way.
    pub completed: u64,
    /// Records completed by the acknowledgement of their outputs.
    pub sent: u64,
    /// Records completed by a dead letter.
    pub dead_letters: u64,
    /// Records that their handler skipped. With transactions they count here before they are complete.
    pub skipped: u64,
    /// Records that were skipped after a failed attempt, counted like `skipped`.
    pub passed_over: u64,
    /// Attempts that ended with an error.
    pub failed: u64,
    /// Attempts that ended at their time limit.
    pub timed_out: u64,
    /// Attempts that ended with a panic.
    pub panicked: u64,
    /// Attempts that failed in any way while the circuit was open. They count only here.
    pub forgiven: u64,
    /// The times from the timestamps of records to their completion.
    pub ages: Durations,
}

impl Tally {
    /// Adds the counts of another tally.
    pub fn merge(&mut self, other: &Self) {
        self.completed += other.completed;
        self.sent += other.sent;
        self.dead_letters += other.dead_letters;
        self.skipped += other.skipped;
        self.passed_over += other.passed_over;
        self.failed += other.failed;
        self.timed_out += other.timed_out;
        self.panicked += other.panicked;
        self.forgiven += other.forgiven;
        self.ages.merge(&other.ages);
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Takes the counts of each slot that has some. Call it before [`Core::free_slots`] too, or they count for the
    /// slot's next partition.
    pub fn take_tallies(&mut self) -> impl Iterator<Item = (PartitionSlot, Tally)> + '_ {
        let tallies = (0..).map(PartitionSlot).zip(&mut self.watch.tallies);
        tallies
            .filter(|(_, tally)| **tally != Tally::default())
            .map(|(slot, tally)| (slot, std::mem::take(tally)))
    }

    pub(crate) fn tally(&mut self, at: &TaskRef) -> &mut Tally {
        &mut self.watch.tallies[at.slot.index()]
    }

    /// Counts a record that its outputs have completed.
    pub(crate) fn count_sent(&mut self, at: &TaskRef) {
        self.counters.sent += 1;
        self.tally(at).sent += 1;
    }

    /// Counts a record that its dead letter has completed.
    pub(crate) fn count_dead(&mut self, at: &TaskRef) {
        self.counters.dead_letters += 1;
        self.tally(at).dead_letters += 1;
    }

    /// Counts a failed attempt, and keeps its error.
    pub(crate) fn count_failed(
        &mut self,
        at: &TaskRef,
        payload: &P,
        forgiven: bool,
        now: Timestamp,
    ) {
        self.counters.failed += 1;
        let kind = self.note_failure(at, payload, now);
        let tally = self.tally(at);
        match kind {
            _ if forgiven => tally.forgiven += 1,
            ErrorKind::Failed => tally.failed += 1,
            ErrorKind::TimedOut => tally.timed_out += 1,
            ErrorKind::Panicked => tally.panicked += 1,
        }
    }

    /// Counts complete records of one partition with their ages.
    pub(crate) fn count_ages(&mut self, slot: PartitionSlot, records: &[TaskRef], now: Timestamp) {
        let (tally, wall) = (&mut self.watch.tallies[slot.index()], self.watch.wall);
        tally.completed += records.len() as u64;
        let timestamps = &mut self.partitions[slot.index()].timestamps;
        timestamps.remove(records, |timestamp, count| {
            tally
                .ages
                .add(wall.age(timestamp, now).as_secs_f64(), count);
        });
    }
}
