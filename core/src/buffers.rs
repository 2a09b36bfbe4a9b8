//! The buffers: the room that records take up until they are complete, and how much of it a partition may have.
//!
//! ```text
//!   0 ................... 3/5 ................ 4/5 ................. all    what all partitions have
//!   for whoever comes      | full: nothing is   | each has its share of
//!                          | fetched, for now   | this for itself
//! ```
//!
//! A partition is paused at its own bound, or when it has twice as much as is free in the part for all. It is never
//! paused below its share of the last fifth. So partitions whose records do not get done leave room for the others,
//! however many they are. Partitions that are alike fill the buffers together before any of them is paused: a pause
//! throws away what was fetched ahead. (With an equal share of the whole for each, twelve alike fetched two and a half
//! times what they processed.)
//!
//! While most records wait for the causes that they name, each partition has an equal part of the first three fifths
//! instead. Otherwise those that are ahead would fill the buffers, and there would be no room for what they wait for.

use std::time::Duration;

use crate::config::BufferConfig;
use crate::ids::Timestamp;

/// The parts into which the buffers are divided for the following numbers.
const PARTS: usize = 5;

/// The parts from which on the buffers are full.
const FULL: usize = 3;

/// The parts that are for all; the rest is divided into equal shares.
const FOR_ALL: usize = 4;

/// The records or bytes that a partition may have for each one that is still free. With 2, four partitions that are
/// alike each have a third of what would pause them when the buffers are full, and one alone is paused at its own bound
/// of half.
const LEAD: usize = 2;

/// The time for which the buffers are full without a break before fetching goes on into the reserve. Handlers that get
/// done make room more often than once a second. Where they do not, it costs one prefetch each time that the reserve
/// fills up.
const PATIENCE: Duration = Duration::from_secs(1);

/// Records that were received and are not complete, and their bytes. Only [`Buffers`] changes these sums.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Buffered {
    records: usize,
    bytes: usize,
}

impl Buffered {
    pub(crate) fn records(self) -> usize {
        self.records
    }

    pub(crate) fn bytes(self) -> usize {
        self.bytes
    }

    fn remove(&mut self, bytes: u32) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes as usize);
    }
}

/// The records of all partitions, and how long the buffers have been full.
#[derive(Debug)]
pub(crate) struct Buffers {
    bounds: BufferConfig,
    /// Partitions that are assigned, those being revoked included.
    assigned: usize,
    /// Records in the core or at workers, those of ended assignments included.
    all: Buffered,
    /// Records at workers.
    out: usize,
    /// When the buffers last became full.
    full_since: Timestamp,
    /// True if the buffers have been full for so long that partitions with few records are fetched all the same.
    reserve_open: bool,
    /// True if back-pressure may have paused a partition.
    some_paused: bool,
    /// When the paused partitions were last checked.
    checked_at: Timestamp,
    /// True while most records wait for causes.
    in_step: bool,
}

impl Buffers {
    pub(crate) fn new(bounds: BufferConfig) -> Self {
        Self {
            bounds,
            assigned: 0,
            all: Buffered::default(),
            out: 0,
            full_since: Timestamp::ZERO,
            reserve_open: false,
            some_paused: false,
            checked_at: Timestamp::ZERO,
            in_step: false,
        }
    }

    pub(crate) fn begin_assignment(&mut self) {
        self.assigned += 1;
    }

    pub(crate) fn end_assignment(&mut self) {
        self.assigned -= 1;
    }

    /// Returns true if some partition is assigned, or being revoked.
    pub(crate) fn have_assignments(&self) -> bool {
        self.assigned > 0
    }

    /// Adds a record to those of its partition, `own`, and to the sum.
    pub(crate) fn receive(&mut self, own: &mut Buffered, bytes: u32) {
        for sum in [own, &mut self.all] {
            sum.records += 1;
            sum.bytes += bytes as usize;
        }
    }

    /// Takes `bytes` off a record that stays.
    pub(crate) fn shrink(&mut self, own: &mut Buffered, bytes: u32) {
        own.bytes -= bytes as usize;
        self.all.bytes -= bytes as usize;
    }

    /// Removes a record of the running assignment.
    pub(crate) fn forget(&mut self, own: &mut Buffered, bytes: u32) {
        own.remove(bytes);
        self.all.remove(bytes);
    }

    /// Removes a record of an ended assignment. Its partition's own sum ends with the assignment.
    pub(crate) fn forget_late(&mut self, bytes: u32) {
        self.all.remove(bytes);
    }

    /// Counts a record that leaves for a worker.
    pub(crate) fn hand_out(&mut self) {
        self.out += 1;
    }

    /// Counts records that a worker has given back, finished or not.
    pub(crate) fn take_back(&mut self, records: usize) {
        self.out -= records;
    }

    /// Returns the records at workers.
    pub(crate) fn out(&self) -> usize {
        self.out
    }

    /// Returns the records of all partitions, those of ended assignments included.
    pub(crate) fn all(&self) -> Buffered {
        self.all
    }

    /// Decides whether the partitions are kept in step: from the time when more than half of the records wait for causes until
    /// fewer than a quarter do.
    pub(crate) fn note_held(&mut self, held: usize) {
        let most = match self.in_step {
            true => self.all.records / 4,
            false => self.all.records / 2,
        };
        self.in_step = held > most;
    }

    /// Returns how many more records and bytes a partition may receive before it reaches its bound.
    pub(crate) fn room(&self, own: Buffered) -> (usize, usize) {
        let room = |bound: usize, own: usize, total: usize, all: usize| {
            if self.in_step {
                return bound.min(self.equal_part(total)).saturating_sub(own);
            }
            // What it takes is no longer free: with x more it has as much as it may.
            let led = LEAD * for_all(total).saturating_sub(all);
            let x = led.saturating_sub(own).div_ceil(LEAD + 1);
            let share = self.share(total).saturating_sub(own);
            bound.saturating_sub(own).min(x.max(share))
        };
        let bounds = &self.bounds;
        (
            room(
                bounds.partition_records,
                own.records,
                bounds.total_records,
                self.all.records,
            ),
            room(
                bounds.partition_bytes,
                own.bytes,
                bounds.total_bytes,
                self.all.bytes,
            ),
        )
    }

    /// Returns how many records to ask for so that they find room: half of the free bytes, by the mean size of those
    /// here.
    pub(crate) fn room_for_records(&self) -> usize {
        let free = self.bounds.total_bytes.saturating_sub(self.all.bytes);
        let mean = self.all.bytes / self.all.records.max(1);
        (free / 2 / mean.max(1)).max(1)
    }

    /// Returns true if the partition has reached one of its bounds.
    pub(crate) fn must_pause(&self, own: Buffered) -> bool {
        let most = self.most_of_one();
        own.records >= most.records || own.bytes >= most.bytes
    }

    /// Returns true if the partition is down to a quarter of its bounds. Fetching goes on only then, so that what a
    /// pause threw away is fetched again once for many records.
    pub(crate) fn may_resume(&self, own: Buffered) -> bool {
        let most = self.most_of_one();
        own.records <= most.records / 4 && own.bytes <= most.bytes / 4
    }

    /// Returns the bounds of one partition at this moment. An empty partition is always within them.
    fn most_of_one(&self) -> Buffered {
        let free = |total: usize, all: usize| match self.in_step {
            true => self.equal_part(total),
            false => {
                let led = LEAD * for_all(total).saturating_sub(all);
                led.max(self.share(total)).max(1)
            }
        };
        let bounds = &self.bounds;
        Buffered {
            records: bounds
                .partition_records
                .min(free(bounds.total_records, self.all.records)),
            bytes: bounds
                .partition_bytes
                .min(free(bounds.total_bytes, self.all.bytes)),
        }
    }

    /// Returns the part of each partition while they are kept in step.
    fn equal_part(&self, total: usize) -> usize {
        (total / PARTS * FULL / self.assigned.max(1)).max(1)
    }

    /// Returns the share that each partition has for itself, however much the others have.
    fn share(&self, total: usize) -> usize {
        (total - for_all(total)) / self.assigned.max(1)
    }

    /// Returns true if the buffers are full up to the reserve, the last two fifths.
    pub(crate) fn are_pressed(&self) -> bool {
        self.all.records >= full(self.bounds.total_records) || self.bytes_until_full() == 0
    }

    pub(crate) fn bytes_until_full(&self) -> usize {
        full(self.bounds.total_bytes).saturating_sub(self.all.bytes)
    }

    /// Returns true if the buffers are full and the reserve is closed.
    pub(crate) fn are_full(&self) -> bool {
        self.are_pressed() && !self.reserve_open
    }

    pub(crate) fn is_reserve_open(&self) -> bool {
        self.reserve_open
    }

    /// Notes the time if records have just filled the buffers. `was_pressed` is the state before them.
    pub(crate) fn note_arrivals(&mut self, was_pressed: bool, now: Timestamp) {
        if !was_pressed && self.are_pressed() {
            self.full_since = now;
        }
    }

    /// Opens or closes the reserve as time passes.
    pub(crate) fn judge_reserve(&mut self, now: Timestamp) {
        let has_waited = self.reserve_open || now.since(self.full_since) >= PATIENCE;
        self.reserve_open = self.are_pressed() && has_waited;
    }

    /// Returns when the reserve opens if the buffers stay full.
    pub(crate) fn reserve_opens_at(&self) -> Timestamp {
        self.full_since.after(PATIENCE)
    }

    /// Notes whether any partition is paused.
    pub(crate) fn note_paused(&mut self, some_paused: bool) {
        self.some_paused = some_paused;
    }

    /// Returns when the paused partitions are next checked, which may have room because others got done.
    pub(crate) fn next_check(&self) -> Timestamp {
        match self.some_paused {
            true => self.checked_at.after(PATIENCE),
            false => Timestamp::NEVER,
        }
    }

    /// Returns true if a check of the paused partitions is due, and notes that it is made.
    pub(crate) fn take_check(&mut self, now: Timestamp) -> bool {
        let is_due = self.some_paused && now.since(self.checked_at) >= PATIENCE;
        if is_due {
            self.checked_at = now;
        }
        is_due
    }
}

/// Returns the part of the buffers from which on they are full.
fn full(total: usize) -> usize {
    (total / PARTS * FULL).max(1)
}

/// Returns the part of the buffers that is for all.
fn for_all(total: usize) -> usize {
    total / PARTS * FOR_ALL
}
