//! Decides when fetching may use the reserve, the last two fifths of the buffers.
//!
//! An open reserve lets other partitions overtake the partitions that have filled the buffers: each is fetched up to
//! its limit and then paused. A pause discards the partition's remaining fetched records. Little is wasted, unless a
//! highly compressed fetch brought a long *run* of consecutive records from each partition. While handlers are
//! saturated and making progress, opening the reserve would improve only fairness. In that case it stays closed until
//! the discarded runs would be at most half of the bytes received. It also stays closed for records whose delay is about to
//! end: they then leave the buffers in a stream, during which an open reserve would pause each partition again and again.
//!
//! Polls replace each completed record, so busy buffers reach the pause threshold again and again. Such a *top-up* does not
//! restart the wait for the reserve, unless the buffers turn over quickly. Even then the reserve opens after [`MAX_DEFERRAL`].

use std::time::Duration;

use super::Capacity;
use crate::base::{PartitionSlot, Timestamp};

/// How long the buffers must stay full before the reserve opens. Handlers that complete no record in this time count as
/// stuck.
const RESERVE_OPEN_DELAY: Duration = Duration::from_secs(1);

/// How long the reserve stays open before it is reviewed: enough to fetch from each partition.
const RESERVE_OPEN_TIME: Duration = Duration::from_secs(5);

/// For each prefetched byte that opening the reserve would discard, this many bytes must be received first.
const RECEIVED_BYTES_PER_DISCARDED_BYTE: u64 = 2;

/// The max time for which the reserve stays closed to save fetches. It bounds how long a backlog can starve other
/// partitions.
const MAX_DEFERRAL: Duration = Duration::from_secs(180);

/// Buffers that were not full for this long begin a new backlog, which inherits no deferral from the last.
const BACKLOG_GAP: Duration = Duration::from_secs(10);

/// What keeps the buffered records from being processed faster.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Consumption {
    /// Every route has records ready to run.
    Saturated,
    /// Every route has records whose delay ends within seconds.
    Delayed,
    /// Some route could run other partitions' records.
    Idle,
}

#[derive(Debug, Default)]
pub(super) struct Reserve {
    is_open: bool,
    /// The time at which the buffers became full, or of the last reserve review after that.
    reviewed_at: Timestamp,
    /// True if a record has completed since the last review.
    has_progress: bool,
    /// What was received since `reviewed_at`.
    turnover: Capacity,
    /// True if polls have topped the buffers up since the last review.
    was_topped_up: bool,
    /// The time since which full buffers have waited for the reserve; cleared when the reserve opens.
    deferred_at: Option<Timestamp>,
    /// The bytes received since the last review that left the reserve open.
    received_bytes: u64,
    runs: RunLengths,
}

/// Run lengths in bytes. A run is a sequence of records of one partition with none of another in between.
#[derive(Debug, Default)]
struct RunLengths {
    /// The bytes of the current fetch. They are attributed to a partition later, by `attribute_bytes_to`.
    unattributed_bytes: u64,
    slot: Option<PartitionSlot>,
    current_run_bytes: u64,
    max_run_bytes: u64,
    /// The max run length before the reserve opened. Run lengths measured while it is open are too short, since pauses
    /// truncate them.
    max_run_bytes_before_open: u64,
}

impl Reserve {
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn record_received(&mut self, bytes: u32) {
        self.turnover.add(bytes);
        self.received_bytes += u64::from(bytes);
        self.runs.unattributed_bytes += u64::from(bytes);
    }

    /// Attributes the bytes received since the last call to a partition.
    pub(super) fn attribute_bytes_to(&mut self, slot: PartitionSlot) {
        let runs = &mut self.runs;
        if runs.slot.replace(slot) != Some(slot) {
            runs.current_run_bytes = 0;
        }
        runs.current_run_bytes += std::mem::take(&mut runs.unattributed_bytes);
        runs.max_run_bytes = runs.max_run_bytes.max(runs.current_run_bytes);
    }

    pub(super) fn record_completion(&mut self) {
        self.has_progress = true;
    }

    /// Records that the buffers have just reached the pause threshold. A turnover below `max_top_up` is a top-up.
    pub(super) fn record_full(&mut self, max_top_up: Capacity, now: Timestamp) {
        let is_new_backlog = now.since(self.reviewed_at) > BACKLOG_GAP;
        if is_new_backlog {
            self.deferred_at = None;
        }
        let is_top_up = !is_new_backlog && max_top_up.minus(self.turnover).accepts();
        match self.is_overdue(now) || is_top_up {
            true => self.was_topped_up = true,
            false => self.restart_wait(now),
        }
    }

    fn restart_wait(&mut self, now: Timestamp) {
        (self.reviewed_at, self.turnover) = (now, Capacity::default());
        (self.has_progress, self.was_topped_up) = (false, false);
    }

    /// Returns true if the deferral has reached its limit. Begins one if there is none.
    fn is_overdue(&mut self, now: Timestamp) -> bool {
        now.since(*self.deferred_at.get_or_insert(now)) >= MAX_DEFERRAL
    }

    pub(super) fn close(&mut self) {
        self.is_open = false;
    }

    pub(super) fn next_review(&self) -> Timestamp {
        self.reviewed_at.after(if self.is_open {
            RESERVE_OPEN_TIME
        } else {
            RESERVE_OPEN_DELAY
        })
    }

    /// Opens or closes the reserve of full buffers, if a review is due.
    pub(super) fn review(&mut self, consumption: Consumption, partitions: usize, now: Timestamp) {
        if now < self.next_review() {
            return;
        }
        let run = self
            .runs
            .max_run_bytes
            .max(self.runs.max_run_bytes_before_open);
        let discarded = run.saturating_mul(partitions as u64);
        let is_wasteful = self.received_bytes / RECEIVED_BYTES_PER_DISCARDED_BYTE < discarded;
        let defers = match consumption {
            Consumption::Saturated => self.has_progress && (is_wasteful || self.was_topped_up),
            Consumption::Delayed => true,
            Consumption::Idle => false,
        };
        self.restart_wait(now);
        if defers && !self.is_overdue(now) {
            return self.close();
        }
        if !self.is_open {
            self.runs = RunLengths {
                max_run_bytes_before_open: self.runs.max_run_bytes,
                ..RunLengths::default()
            };
        }
        (self.is_open, self.deferred_at, self.received_bytes) = (true, None, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::Consumption::{Delayed, Idle, Saturated};
    use super::*;

    const PARTITIONS: u32 = 12;

    /// Returns a reserve after the buffers were filled with 24,000 bytes, `run` consecutive bytes per partition at a
    /// time.
    fn filled_in_runs(run: u32) -> Reserve {
        let mut reserve = Reserve::default();
        receive(&mut reserve, 24_000, run);
        reserve.record_full(Capacity::default(), Timestamp::ZERO);
        reserve
    }

    fn receive(reserve: &mut Reserve, bytes: u32, run: u32) {
        for received in (0..bytes).step_by(100) {
            reserve.record_received(100);
            reserve.attribute_bytes_to(PartitionSlot(received / run % PARTITIONS));
        }
    }

    /// Runs the next review at its due time, and returns that time.
    fn review(reserve: &mut Reserve, consumption: Consumption, has_progress: bool) -> Duration {
        if has_progress {
            reserve.record_completion();
        }
        let now = reserve.next_review();
        reserve.review(consumption, PARTITIONS as usize, now);
        now.since(Timestamp::ZERO)
    }

    #[test]
    fn long_runs_with_progress_defer_opening() {
        for (run, consumption, has_progress, opens) in [
            (12_000, Saturated, true, false),
            (500, Saturated, true, true),
            (12_000, Idle, true, true),
            (12_000, Saturated, false, true),
            (12_000, Delayed, false, false),
            (500, Delayed, false, false),
        ] {
            let mut reserve = filled_in_runs(run);
            assert_eq!(
                review(&mut reserve, consumption, has_progress),
                RESERVE_OPEN_DELAY
            );
            assert_eq!(
                reserve.is_open(),
                opens,
                "{run} {consumption:?} {has_progress}"
            );
        }
    }

    #[test]
    fn deferral_ends_with_bytes_received() {
        let mut reserve = filled_in_runs(2_000);
        review(&mut reserve, Saturated, true);
        assert!(!reserve.is_open());
        receive(&mut reserve, 24_000, 2_000);
        review(&mut reserve, Saturated, true);
        assert!(reserve.is_open());
    }

    #[test]
    fn new_backlog_inherits_no_deferral() {
        let mut reserve = filled_in_runs(12_000);
        let later = Timestamp::ZERO.after(2 * MAX_DEFERRAL);
        reserve.record_full(Capacity::MAX, later);
        assert_eq!(reserve.next_review(), later.after(RESERVE_OPEN_DELAY));
        review(&mut reserve, Saturated, true);
        assert!(!reserve.is_open());
    }

    #[test]
    fn deferral_is_bounded_and_repeats() {
        let mut reserve = filled_in_runs(12_000);
        for _ in 1..MAX_DEFERRAL.as_secs() {
            review(&mut reserve, Saturated, true);
            assert!(!reserve.is_open());
        }
        let opened = review(&mut reserve, Saturated, true);
        assert!(reserve.is_open());
        receive(&mut reserve, 12_000, 500);
        assert_eq!(
            review(&mut reserve, Saturated, true),
            opened + RESERVE_OPEN_TIME
        );
        assert!(
            !reserve.is_open(),
            "runs truncated by pauses must not be used to estimate the fetch size"
        );
    }
}
