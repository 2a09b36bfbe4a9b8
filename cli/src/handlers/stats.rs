//! The statistics of the handlers.

use std::sync::atomic::{AtomicU64, Ordering};

use keyway::Record;

/// Counts the records in flight in handlers, and the bytes of completed records.
#[derive(Debug, Default)]
pub(crate) struct HandlerStats {
    in_flight: AtomicU64,
    max_in_flight: AtomicU64,
    done_bytes: AtomicU64,
}

/// A guard that counts records as in flight until it is dropped, even by a panic.
pub(super) struct InFlightGuard<'g> {
    stats: &'g HandlerStats,
    records: u64,
}

// All counters are relaxed: they guard no other memory, and are reported after the engine has stopped, which
// synchronizes with all earlier updates.
impl HandlerStats {
    pub(super) fn enter(&self, records: u64) -> InFlightGuard<'_> {
        let in_flight = self.in_flight.fetch_add(records, Ordering::Relaxed) + records;
        // A new maximum is rare, so load first to avoid a write.
        if in_flight > self.max_in_flight.load(Ordering::Relaxed) {
            self.max_in_flight.fetch_max(in_flight, Ordering::Relaxed);
        }
        InFlightGuard {
            stats: self,
            records,
        }
    }

    /// Returns the peak number of records in flight.
    pub(crate) fn max_running(&self) -> u64 {
        self.max_in_flight.load(Ordering::Relaxed)
    }

    /// Counts a completed record: done, forwarded, skipped or dead-lettered.
    pub(crate) fn done(&self, record: &Record) {
        let bytes = record.size() as u64;
        self.done_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the key and value bytes of completed records, for comparison with librdkafka's `rxbytes`.
    pub(crate) fn done_bytes(&self) -> u64 {
        self.done_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.stats
            .in_flight
            .fetch_sub(self.records, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stats_track_peak_in_flight() {
        let stats = HandlerStats::default();
        {
            let _first = stats.enter(1);
            let _second = stats.enter(5);
        }
        let _third = stats.enter(2);
        assert_eq!(stats.max_running(), 6);
    }
}
