//! The times of calls on their way from a worker to the metrics. They travel with its reports.
//!
//! Quick calls of one partition share an entry, so a fast handler pays two additions for each reading of the clock.

use std::time::Duration;

use keyway_core::{Durations, PartitionSlot};

/// The bound of the histogram's first bucket, within which calls need not be told apart.
const QUICK_NANOS: u64 = (Durations::BOUNDS[0] * 1e9) as u64;

/// One call, or several quick ones of one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub(crate) slot: PartitionSlot,
    pub(crate) calls: u32,
    /// Their times together.
    nanos: u64,
}

impl Timing {
    /// Returns the mean time of its calls in seconds.
    pub(crate) fn mean(&self) -> f64 {
        self.nanos as f64 / (f64::from(self.calls) * 1e9)
    }
}

/// The times for one report. Most have a single entry, which needs no vector.
#[derive(Debug, Default)]
pub(crate) struct Timings {
    last: Option<Timing>,
    pub(super) earlier: Vec<Timing>,
}

impl Timings {
    /// Adds calls that took `time` together. `spare` returns an empty vector.
    #[inline]
    pub(super) fn add(
        &mut self,
        slot: PartitionSlot,
        calls: u32,
        time: Duration,
        spare: impl Fn() -> Vec<Timing>,
    ) {
        let nanos = time.as_nanos() as u64;
        match &mut self.last {
            Some(last) if last.slot == slot && last.nanos.max(nanos) <= QUICK_NANOS => {
                last.calls += calls;
                last.nanos += nanos;
            }
            // Calls are timed together only while each takes under a microsecond, so one of these has taken it all.
            _ if calls > 1 && nanos > QUICK_NANOS => {
                for (calls, nanos) in [(calls - 1, 0), (1, nanos)] {
                    self.push(Timing { slot, calls, nanos }, &spare);
                }
            }
            _ => self.push(Timing { slot, calls, nanos }, spare),
        }
    }

    fn push(&mut self, timing: Timing, spare: impl Fn() -> Vec<Timing>) {
        if let Some(before) = self.last.replace(timing) {
            if self.earlier.capacity() == 0 {
                self.earlier = spare();
            }
            self.earlier.push(before);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Timing> {
        self.earlier.iter().chain(&self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_calls_share_an_entry_and_a_slow_one_among_them_keeps_its_time() {
        let mut timings = Timings::default();
        for (slot, calls, micros) in [
            (0, 8, 8),
            (0, 8, 8),
            (0, 8, 2_000_000),
            (0, 1, 1),
            (1, 1, 1),
        ] {
            timings.add(
                PartitionSlot(slot),
                calls,
                Duration::from_micros(micros),
                Vec::new,
            );
        }
        let entries: Vec<_> = timings
            .iter()
            .map(|entry| (entry.calls, entry.mean()))
            .collect();
        assert_eq!(
            entries,
            [(16, 1e-6), (7, 0.0), (1, 2.0), (1, 1e-6), (1, 1e-6)]
        );
    }
}
