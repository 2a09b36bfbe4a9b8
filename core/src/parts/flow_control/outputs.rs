//! At-least-once outputs, and the limit on their bytes in flight.
//!
//! ```text
//!   handler finished --Send--> acknowledged: complete
//!                         \--> failed: handled like a failed attempt
//! ```

use crate::base::{TaskResult, Verdict};
#[cfg(doc)]
use crate::core::Core;

/// Tracks the outputs in flight against their byte limit.
#[derive(Debug)]
pub(crate) struct Outputs {
    /// The byte limit: [`BufferConfig::output_bytes`](crate::BufferConfig::output_bytes), and any [loan](super::loan).
    max_bytes: usize,
    /// The bytes of outputs that are in flight or wait for their transaction.
    bytes: usize,
    /// The mean size of a record's outputs in recent reports.
    mean_bytes: usize,
    /// True if records could not start because too many outputs were in flight.
    has_blocked_starts: bool,
    /// Records whose outputs or dead letter are being written, those of ended assignments included.
    writes: usize,
}

impl Outputs {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            max_bytes,
            bytes: 0,
            mean_bytes: 0,
            has_blocked_starts: false,
            writes: 0,
        }
    }

    pub(crate) fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    pub(crate) fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    pub(crate) fn add(&mut self, bytes: u32) {
        self.bytes += bytes as usize;
    }

    pub(crate) fn remove(&mut self, bytes: u32) {
        self.bytes -= bytes as usize;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn begin_write(&mut self) {
        self.writes += 1;
    }

    pub(crate) fn end_write(&mut self) {
        self.writes -= 1;
    }

    /// Returns true if outputs or a dead letter wait for a broker's response.
    pub(crate) fn have_writes_in_flight(&self) -> bool {
        self.writes > 0
    }

    /// Returns true if recent records had outputs.
    pub(crate) fn are_recently_produced(&self) -> bool {
        self.mean_bytes > 0
    }

    pub(crate) fn are_within_limit(&self) -> bool {
        self.bytes < self.max_bytes
    }

    /// Returns true if no record can start until outputs are acknowledged.
    pub(crate) fn are_full(&self) -> bool {
        self.has_blocked_starts || !self.are_within_limit()
    }

    /// Returns true while another record may start. Running handlers may exceed the limit. A false result is remembered
    /// for [`Outputs::take_blocked_starts`].
    pub(crate) fn have_capacity(&mut self) -> bool {
        let has_capacity = self.are_within_limit();
        self.has_blocked_starts |= !has_capacity;
        has_capacity
    }

    /// Returns true if the output limit lets more records queue at busy workers. Fast handlers have hundreds of records
    /// at their workers, so the estimated outputs of the `running` records are added to the outputs in flight.
    pub(crate) fn allow_queueing(&mut self, running: usize) -> bool {
        let expected = running.saturating_mul(self.mean_bytes);
        let allowed = self.bytes.saturating_add(expected) < self.max_bytes;
        self.has_blocked_starts |= !allowed;
        allowed
    }

    /// Returns true if a record has waited for output capacity since the last call.
    pub(crate) fn take_blocked_starts(&mut self) -> bool {
        std::mem::take(&mut self.has_blocked_starts)
    }

    /// Updates the mean size from a report. Attempts without outputs count too.
    fn update_mean(&mut self, bytes: usize, attempts: usize) {
        if attempts > 0 && (bytes > 0 || self.mean_bytes > 0) {
            let mean = bytes / attempts;
            // Exponential moving average: the new value has a weight of a quarter, so that a few reports are enough to
            // adapt.
            self.mean_bytes = (self.mean_bytes * 3 + mean) / 4;
        }
    }

    /// Updates the mean output size from a report with this many attempts.
    pub(crate) fn record_output_bytes<P>(&mut self, finished: &[TaskResult<P>], attempts: usize) {
        let bytes = finished.iter().map(|finished| match finished.verdict {
            Verdict::Outputs { bytes, .. } | Verdict::Staged { bytes, .. } => bytes as usize,
            _ => 0,
        });
        self.update_mean(bytes.sum(), attempts);
    }
}
