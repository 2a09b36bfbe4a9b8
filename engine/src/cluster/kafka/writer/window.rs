//! The limit on in-flight bytes, which keeps a throttled producer from queueing more than it can send.
//!
//! Under a quota, the requests of a long queue time out, and a revoke can't take them back. A broker announces throttling only
//! after the bytes were sent, so the window works like TCP's congestion window: it starts small, grows while it limits
//! sending, and halves while the producer is throttled.

use std::time::{Duration, Instant};

/// The initial and min window size. Even a quota of 5 kB/s sends this much in half of a request's timeout.
const MIN_BYTES: usize = 64 << 10;

/// The largest window: enough to fill the batches, and little memory.
const MAX_BYTES: usize = 8 << 20;

/// The interval between two time-based adjustments of the window.
const ADJUST_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    /// The max in-flight bytes of this period.
    peak_in_flight: usize,
    is_throttled: bool,
    period_start: Instant,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            bytes: MIN_BYTES,
            peak_in_flight: 0,
            is_throttled: false,
            period_start: now,
        }
    }

    pub(super) fn is_throttled(&self) -> bool {
        self.is_throttled
    }

    /// Returns the bytes that may still be sent.
    pub(super) fn capacity(&self, in_flight: usize) -> usize {
        self.bytes.saturating_sub(in_flight)
    }

    /// Grows the window by half of the acknowledged bytes. A broker allows a burst of about ten seconds' quota before
    /// it throttles, so about five seconds' worth are in flight when throttling begins.
    pub(super) fn acknowledged(&mut self, bytes: usize) {
        if !self.is_throttled {
            self.resize(self.bytes.saturating_add(bytes.div_ceil(2)));
        }
    }

    /// Adjusts the window as time passes. Call it after sending.
    pub(super) fn update(&mut self, in_flight: usize, is_throttled: bool, now: Instant) {
        self.peak_in_flight = self.peak_in_flight.max(in_flight);
        self.is_throttled = is_throttled;
        if now - self.period_start < ADJUST_INTERVAL {
            return;
        }
        self.resize(if is_throttled {
            self.bytes / 2
        } else {
            // Shrink a window that was not fully used, since the quota was never tested at that size.
            self.bytes.min(self.peak_in_flight.saturating_mul(2))
        });
        (self.peak_in_flight, self.period_start) = (0, now);
    }

    fn resize(&mut self, bytes: usize) {
        self.bytes = bytes.clamp(MIN_BYTES, MAX_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a window grown to its max size, and the start of its period.
    fn max_size_window() -> (Window, Instant) {
        let now = Instant::now();
        let mut window = Window::new(now);
        assert_eq!(window.capacity(0), MIN_BYTES);
        for _ in 0..12 {
            window.update(window.bytes, false, now);
            window.acknowledged(window.bytes);
        }
        assert_eq!(
            window.bytes, MAX_BYTES,
            "the window reaches its max after twelve round trips"
        );
        (window, now)
    }

    #[test]
    fn throttling_shrinks_the_window() {
        let (mut window, now) = max_size_window();
        for period in 1..=7 {
            window.update(MAX_BYTES, true, now + ADJUST_INTERVAL * period);
            window.acknowledged(MAX_BYTES);
        }
        assert_eq!(window.bytes, MIN_BYTES);
    }

    #[test]
    fn unused_window_resets() {
        let (mut window, now) = max_size_window();
        window.update(0, false, now + ADJUST_INTERVAL);
        assert_eq!(window.bytes, MAX_BYTES);
        window.update(0, false, now + ADJUST_INTERVAL * 2);
        assert_eq!(window.bytes, MIN_BYTES);
    }
}
