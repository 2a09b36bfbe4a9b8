//! Makes a pipeline's flushes smaller after they have failed.
//!
//! The stream yields no more rows than the next flush may have, and then requests that flush. There are two limits:
//!
//! | limit | halves when | so that |
//! |---|---|---|
//! | the stream's | flushes are rejected as overloaded, and their size may be the cause. Successes raise it again | flushes fit a quota |
//! | a row's own | its flush fails, and would otherwise give it up, or flushes keep failing | a bad row ends up alone |

use std::mem;
use std::time::Duration;

use crate::api::record::Record;

/// The pause after a rejected flush, which doubles until one succeeds, and its max.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The first success adds this part of the limit, and each further one twice as much. So few flushes exceed a steady quota.
const FIRST_STEP_PART: u32 = 16;

/// After this many rejections in a row, a size that was accepted before is in doubt too.
const REJECTIONS_OF_LOWER_QUOTA: u32 = 6;

#[derive(Debug)]
pub(super) struct FlushLimit {
    /// False until a flush has failed. No row is counted before.
    is_active: bool,
    max_rows: u32,
    step: u32,
    /// The largest flush that has succeeded, and the rejections since the last success.
    accepted_rows: u32,
    rejections: u32,
    /// The plain errors since the last success. Flushes with no yield between them, as of several tables, count as one.
    errors: u32,
    has_yielded: bool,
    /// The counted rows that are with the application and in no flush, and the lowest of their own limits.
    gathered: u32,
    max_gathered: u32,
    /// Tells those from rows that were written off.
    round: u32,
}

/// A row's part in the count of gathered rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counted {
    round: u32,
}

impl Default for FlushLimit {
    fn default() -> Self {
        Self {
            is_active: false,
            max_rows: u32::MAX,
            step: 0,
            accepted_rows: 0,
            rejections: 0,
            errors: 0,
            has_yielded: false,
            gathered: 0,
            max_gathered: u32::MAX,
            round: 0,
        }
    }
}

impl FlushLimit {
    /// Returns true if a flush has to begin before the next row is yielded.
    pub(super) fn is_reached(&self, next: Option<&Record>) -> bool {
        let of_next = || next.map_or(u32::MAX, |record| record.message.max_flush_rows());
        self.gathered > 0 && self.gathered >= self.max_rows.min(self.max_gathered).min(of_next())
    }

    pub(super) fn count(&mut self, record: &Record) -> Option<Counted> {
        self.has_yielded = true;
        let max_rows = self.is_active.then(|| record.message.max_flush_rows())?;
        self.gathered += 1;
        self.max_gathered = self.max_gathered.min(max_rows);
        Some(Counted { round: self.round })
    }

    /// Records that a row is in a flush, or has its response.
    pub(super) fn uncount(&mut self, row: Counted) {
        if row.round == self.round {
            self.gathered -= 1;
        }
        if self.gathered == 0 {
            self.max_gathered = u32::MAX;
        }
    }

    /// Forgets the gathered rows, so that a lost `Ack` does not stop the stream.
    pub(super) fn write_off(&mut self) {
        (self.gathered, self.max_gathered) = (0, u32::MAX);
        self.round = self.round.wrapping_add(1);
    }

    /// Begins to obey the rows' own limits.
    pub(super) fn activate(&mut self) {
        self.is_active = true;
    }

    /// Records that a flush of this many rows was rejected, and returns the pause before the next.
    ///
    /// A store may limit its requests instead of their size, and smaller flushes would then only store less. So the limit falls
    /// only if a pause has not helped, and no flush of that size was accepted before.
    pub(super) fn record_rejection(&mut self, rows: u32) -> Duration {
        let earlier = self.rejections;
        self.rejections = earlier.saturating_add(1);
        if earlier >= REJECTIONS_OF_LOWER_QUOTA {
            self.accepted_rows = 0;
        }
        if earlier > 0 && rows > self.accepted_rows {
            self.max_rows = self.max_rows.min(rows.div_ceil(2));
            self.step = self.max_rows.div_ceil(FIRST_STEP_PART);
        }
        PAUSE
            .1
            .min(PAUSE.0.saturating_mul(2_u32.saturating_pow(earlier)))
    }

    /// Records that a flush has failed with a plain error. Returns true if its rows should run again in smaller flushes.
    ///
    /// A bad row or a timeout can fail every flush for good. But so can an outage, after which tiny flushes would crawl. So only
    /// the 2nd, 4th, 8th and so on error in a row splits its flush.
    pub(super) fn record_error(&mut self) -> bool {
        if !mem::take(&mut self.has_yielded) {
            return false;
        }
        self.errors = self.errors.saturating_add(1);
        let splits = self.errors > 1 && self.errors.is_power_of_two();
        self.is_active |= splits;
        splits
    }

    pub(super) fn record_success(&mut self, rows: u32) {
        self.errors = 0;
        self.max_rows = self.max_rows.saturating_add(self.step);
        self.step = self.step.saturating_mul(2);
        (self.accepted_rows, self.rejections) = (self.accepted_rows.max(rows), 0);
    }
}
