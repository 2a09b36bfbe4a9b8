//! Estimates handler service time, and from it the queue depth per worker.
//!
//! A record dispatched to a worker waits for those ahead of it there. With fast handlers that is cheaper than waking
//! another thread per record; with slow ones it would cause head-of-line blocking of other keys.
//!
//! Two measurements decide: the mean time of an attempt, and the fraction of attempts that took longer than
//! [`SLOW_ATTEMPT`]. The fraction guards against mixed loads, where the mean predicts little about the next record.

use std::time::Duration;

use crate::base::SLOW_ATTEMPT;

/// The mean time below which queueing at a busy worker is cheaper than waking an idle one: about twice the cost of
/// waking a thread.
const WAKE_UP_THRESHOLD_NANOS: f64 = 20_000.0;

/// The fraction of slow attempts at which queueing behind a running record stops. At 1 %, it would show in the p99
/// latency.
const MAX_SLOW_FRACTION: f64 = 0.01;

/// The time constant of the moving averages: after this many attempts, a sample has lost about two thirds of its
/// weight.
const AVERAGING_WINDOW: f64 = 64.0;

/// The max number of records queued at a worker, however fast the handler. It bounds what a revoke must take back.
const MAX_DEPTH: u32 = 16_384;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceTime {
    mean_nanos: f64,
    slow_fraction: f64,
    depth: u32,
    is_measured: bool,
}

impl ServiceTime {
    /// Returns the initial estimate: a mean of half a slow attempt, so that the first records spread over the workers.
    pub(crate) fn unknown() -> Self {
        let mut service = Self {
            mean_nanos: SLOW_ATTEMPT.as_nanos() as f64 / 2.0,
            slow_fraction: 0.0,
            depth: 1,
            is_measured: false,
        };
        service.update_depth();
        service
    }

    /// Records `attempts` that took `busy` in total, `slow` of them longer than [`SLOW_ATTEMPT`].
    pub(crate) fn observe(&mut self, attempts: u32, busy: Duration, slow: u32) {
        if attempts == 0 {
            return;
        }
        self.is_measured = true;
        let count = f64::from(attempts);
        // The weight that the newest `count` observations have in an exponential average.
        let weight = 1.0 - (-count / AVERAGING_WINDOW).exp();
        self.mean_nanos += weight * (busy.as_nanos() as f64 / count - self.mean_nanos);
        self.slow_fraction += weight * (f64::from(slow) / count - self.slow_fraction);
        self.update_depth();
    }

    fn update_depth(&mut self) {
        self.depth = if self.slow_fraction >= MAX_SLOW_FRACTION {
            1
        } else {
            self.attempts_within(SLOW_ATTEMPT).clamp(1, MAX_DEPTH)
        };
    }

    /// Returns how many attempts of the mean duration fit into `time`.
    pub(crate) fn attempts_within(&self, time: Duration) -> u32 {
        (time.as_nanos() as u64 as f64 / self.mean_nanos.max(1.0)) as u32
    }

    /// Returns true once an attempt has been observed.
    pub(crate) fn is_measured(&self) -> bool {
        self.is_measured
    }

    /// Returns the max number of records per worker, including the running one.
    pub(crate) fn depth(&self) -> u32 {
        self.depth
    }

    /// Returns true if waking an idle worker is better than queueing at a busy one.
    pub(crate) fn prefers_idle_worker(&self) -> bool {
        self.depth == 1 || self.mean_nanos >= WAKE_UP_THRESHOLD_NANOS
    }

    /// Returns true if the mean attempt is known to take at least `time`.
    #[inline]
    pub(crate) fn takes_at_least(&self, time: Duration) -> bool {
        self.is_measured && self.mean_nanos >= time.as_nanos() as u64 as f64
    }

    pub(crate) fn mean(&self) -> Duration {
        Duration::from_nanos(self.mean_nanos as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_handlers_queue_without_wakeups() {
        let mut service = ServiceTime::unknown();
        service.observe(10_000, Duration::from_millis(1), 0);
        assert!(service.depth() > 5_000, "{}", service.depth());
        assert!(!service.prefers_idle_worker());
    }

    #[test]
    fn slow_handlers_do_not_queue() {
        let mut service = ServiceTime::unknown();
        service.observe(100, Duration::from_millis(4_000), 100);
        assert_eq!(service.depth(), 1);
        assert!(service.prefers_idle_worker());
    }

    #[test]
    fn frequent_slow_attempts_stop_queueing() {
        let mut service = ServiceTime::unknown();
        for _ in 0..100 {
            service.observe(10, Duration::from_micros(1_200), 1);
        }
        assert_eq!(service.depth(), 1);
    }

    #[test]
    fn single_slow_attempt_decays_quickly() {
        let mut service = ServiceTime::unknown();
        service.observe(100_000, Duration::from_millis(10), 0);
        service.observe(1, Duration::from_millis(5), 1);
        assert_eq!(service.depth(), 1);
        service.observe(600, Duration::from_micros(60), 0);
        assert!(service.depth() > 100, "{}", service.depth());
    }
}
