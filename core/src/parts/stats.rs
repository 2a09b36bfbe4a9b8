//! The statistics that the core collects for operators: the counters, and each partition's counts and latencies.

pub(crate) mod histogram;
pub(crate) mod timestamps;

use std::sync::Arc;
use std::time::Duration;

use keyway_offsets::Offset;

use self::histogram::Durations;
use self::timestamps::Timestamps;
use crate::base::{Counters, PartitionSlot, TaskRef, Timestamp};

/// Accessors with which the core reads a payload's timestamp, error and key for status reports.
#[derive(Clone, Debug)]
#[doc(alias = "payload accessors")]
pub struct PayloadAccessors<P> {
    /// Returns the record's timestamp in milliseconds since 1970. Called once for each record.
    pub timestamp: fn(&P) -> Option<i64>,
    /// Returns the error of the record's last attempt.
    pub error: fn(&P) -> Option<AttemptError>,
    /// Returns the key of a record that has failed, if it may be shown.
    pub key: fn(&P) -> Option<Arc<str>>,
}

impl<P> PayloadAccessors<P> {
    /// Returns accessors that find nothing.
    pub(crate) fn empty() -> Self {
        Self {
            timestamp: |_| None,
            error: |_| None,
            key: |_| None,
        }
    }
}

/// The error of a record's last attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptError {
    /// The error message.
    pub text: Arc<str>,
    /// How the attempt failed.
    pub kind: ErrorKind,
    /// The time of the record's first failure, in milliseconds since 1970.
    pub first_at: i64,
}

/// How an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The handler returned an error, or its outputs failed.
    Failed,
    /// The attempt timed out.
    TimedOut,
    /// The handler panicked.
    Panicked,
}

/// The ends of the years 1970 and 1999, in Unix milliseconds.
const END_OF_1970: i64 = 31_536_000_000;
const END_OF_1999: i64 = 946_684_800_000;

/// Returns true for a timestamp in 1970 or before, unless the clock is a test's that starts there.
fn is_implausible(timestamp: i64, wall_millis: i64) -> bool {
    timestamp < END_OF_1970 && wall_millis > END_OF_1999
}

/// Converts the core's time to Unix time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallClock {
    ahead_millis: i64,
}

impl WallClock {
    /// Returns the milliseconds since 1970.
    pub(crate) fn millis(self, now: Timestamp) -> i64 {
        let millis = (now.as_nanos() / 1_000_000) as i64;
        self.ahead_millis.saturating_add(millis)
    }

    /// Like [`WallClock::age`], but `None` for a negative timestamp, or one in 1970, which is usually in seconds.
    pub(crate) fn plausible_age(self, timestamp: i64, now: Timestamp) -> Option<Duration> {
        (!is_implausible(timestamp, self.millis(now))).then(|| self.age(timestamp, now))
    }

    /// Returns the age of a timestamp; zero for one in the future.
    pub(crate) fn age(self, timestamp: i64, now: Timestamp) -> Duration {
        let millis = self.millis(now).saturating_sub(timestamp);
        Duration::from_millis(u64::try_from(millis).unwrap_or(0))
    }
}

/// The member's counters and per-partition statistics.
#[derive(Debug)]
pub(crate) struct Stats<P> {
    pub(crate) counters: Counters,
    accessors: PayloadAccessors<P>,
    wall: WallClock,
    /// Statistics per slot. They outlive assignments, so that a partition's last counts are not lost.
    per_partition: Vec<PartitionStats>,
}

impl<P> Default for Stats<P> {
    fn default() -> Self {
        Self {
            counters: Counters::default(),
            accessors: PayloadAccessors::empty(),
            wall: WallClock::default(),
            per_partition: Vec::new(),
        }
    }
}

impl<P> Stats<P> {
    pub(crate) fn accessors(&self) -> &PayloadAccessors<P> {
        &self.accessors
    }

    pub(crate) fn set_accessors(&mut self, accessors: PayloadAccessors<P>) {
        self.accessors = accessors;
    }

    pub(crate) fn wall(&self) -> WallClock {
        self.wall
    }

    /// Sets the Unix time, in milliseconds, that corresponds to `now`.
    pub(crate) fn set_wall_time(&mut self, millis: i64, now: Timestamp) {
        let ahead_millis = millis.saturating_sub(WallClock::default().millis(now));
        self.wall = WallClock { ahead_millis };
    }

    pub(crate) fn timestamp_of(&self, payload: &P) -> Option<i64> {
        (self.accessors.timestamp)(payload)
    }

    pub(crate) fn add_slot(&mut self) {
        self.per_partition.push(PartitionStats::default());
    }

    /// Takes the non-empty statistics of each slot.
    pub(crate) fn take_partition_stats(
        &mut self,
    ) -> impl Iterator<Item = (PartitionSlot, PartitionStats)> + '_ {
        let per_partition = (0..).map(PartitionSlot).zip(&mut self.per_partition);
        per_partition
            .filter(|(_, stats)| **stats != PartitionStats::default())
            .map(|(slot, stats)| (slot, std::mem::take(stats)))
    }

    pub(crate) fn partition_stats(&mut self, at: &TaskRef) -> &mut PartitionStats {
        &mut self.per_partition[at.slot.index()]
    }

    /// Adds the timestamp of a received record to its partition's `timestamps`.
    #[inline]
    pub(crate) fn record_arrival(
        &self,
        timestamps: &mut Timestamps,
        offset: Offset,
        payload: &P,
        now: Timestamp,
    ) {
        timestamps.add(offset, (self.accessors.timestamp)(payload), || {
            self.wall.millis(now)
        });
    }

    pub(crate) fn count_skipped(&mut self, at: &TaskRef) {
        self.counters.skipped += 1;
        self.partition_stats(at).skipped += 1;
    }

    /// Counts a record completed by the acknowledgement of its outputs.
    pub(crate) fn count_sent(&mut self, at: &TaskRef) {
        self.counters.sent += 1;
        self.partition_stats(at).sent += 1;
    }

    /// Counts a record completed by its dead letter.
    pub(crate) fn count_dead_letter(&mut self, at: &TaskRef) {
        self.counters.dead_letters += 1;
        self.partition_stats(at).dead_letters += 1;
    }

    /// Counts a record that has expired, before its skip or its dead letter.
    pub(crate) fn count_expired(&mut self, at: &TaskRef) {
        self.counters.expired += 1;
        self.partition_stats(at).expired += 1;
    }

    pub(crate) fn count_filtered(&mut self, at: &TaskRef) {
        self.counters.filtered += 1;
        self.partition_stats(at).filtered += 1;
    }

    /// Counts a failed attempt.
    pub(crate) fn count_failed(&mut self, at: &TaskRef, kind: ErrorKind, uncounted: bool) {
        self.counters.failed += 1;

        let stats = self.partition_stats(at);
        match kind {
            _ if uncounted => stats.forgiven += 1,
            ErrorKind::Failed => stats.failed += 1,
            ErrorKind::TimedOut => stats.timed_out += 1,
            ErrorKind::Panicked => stats.panicked += 1,
        }
    }

    /// Counts complete records of one partition with their ages.
    pub(crate) fn count_completed(
        &mut self,
        slot: PartitionSlot,
        timestamps: &mut Timestamps,
        records: &[TaskRef],
        now: Timestamp,
    ) {
        self.counters.completed += records.len() as u64;
        let (stats, wall) = (&mut self.per_partition[slot.index()], self.wall);
        stats.completed += records.len() as u64;

        timestamps.remove(records, |timestamp, count| {
            stats
                .ages
                .add(wall.age(timestamp, now).as_secs_f64(), count);
        });
    }
}

/// A partition's statistics since they were last taken.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
#[doc(alias("statistics", "counters"))]
pub struct PartitionStats {
    /// Records completed, whatever their outcome.
    pub completed: u64,
    /// Records completed by the acknowledgement of their outputs.
    pub sent: u64,
    /// Records completed by a dead letter.
    pub dead_letters: u64,
    /// Records that their handler skipped. With transactions, they are counted when skipped, before their transaction
    /// commits.
    pub skipped: u64,
    /// Records that were skipped after a failed attempt, counted like `skipped`.
    #[doc(alias = "skipped after failure")]
    pub passed_over: u64,
    /// Records that expired.
    pub expired: u64,
    /// Records that a filter has excluded.
    pub filtered: u64,
    /// Attempts that ended with an error.
    pub failed: u64,
    /// Attempts that timed out.
    pub timed_out: u64,
    /// Attempts that ended with a panic.
    pub panicked: u64,
    /// Attempts that failed in any way while the circuit breaker was open. They are not included in `failed`,
    /// `timed_out` or `panicked`.
    #[doc(alias = "not counted")]
    pub forgiven: u64,
    /// End-to-end latency: the time from each record's timestamp to its completion.
    #[doc(alias = "latency")]
    pub ages: Durations,
}

impl PartitionStats {
    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.completed += other.completed;
        self.sent += other.sent;
        self.dead_letters += other.dead_letters;
        self.skipped += other.skipped;
        self.passed_over += other.passed_over;
        self.expired += other.expired;
        self.filtered += other.filtered;
        self.failed += other.failed;
        self.timed_out += other.timed_out;
        self.panicked += other.panicked;
        self.forgiven += other.forgiven;
        self.ages.merge(&other.ages);
    }
}
