//! The limits on in-flight messages and bytes. That on bytes keeps a throttled producer from queueing more than it can send.
//!
//! A message that outlasts `message.timeout.ms` is resent, and becomes a duplicate if its request was already on the
//! wire. Under a quota, a long queue makes nearly every batch time out that way. A broker announces throttling only
//! after the bytes were sent, so the window works like TCP's congestion window: it starts small, grows while it limits
//! sending, and halves while the producer is throttled.

use std::time::{Duration, Instant};

/// The initial and min window size. Even a quota of 5 kB/s sends this much in half of the default `message.timeout.ms`.
const MIN_BYTES: usize = 64 << 10;

/// The largest window: enough to fill librdkafka's batches, and little memory.
const MAX_BYTES: usize = 8 << 20;

/// The max number of in-flight messages to a nearby broker. More would only fall out of the CPU's cache.
const MAX_MESSAGES_NEARBY: usize = 10_000;

/// The same for a distant broker, where it limits the rate: each partition's next batch waits for a round trip.
///
/// On a slow link, more messages only queue up, and are duplicated after a timeout or a revoke. So the limit rises only for
/// messages without a timeout, and only to as many as were acknowledged in the last period.
const MAX_MESSAGES_DISTANT: usize = 50_000;

/// The round trip from which a broker counts as distant.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(5);

/// The interval between two time-based adjustments of the window.
const ADJUST_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Window {
    bytes: usize,
    max_messages: usize,
    has_message_timeout: bool,
    is_distant: bool,
    /// The max in-flight bytes of this period.
    peak_in_flight: usize,
    is_throttled: bool,
    /// The messages that were acknowledged in this period.
    acks: usize,
    period_start: Instant,
}

impl Window {
    pub(super) fn new(has_message_timeout: bool, now: Instant) -> Self {
        Self {
            bytes: MIN_BYTES,
            max_messages: MAX_MESSAGES_NEARBY,
            has_message_timeout,
            is_distant: false,
            peak_in_flight: 0,
            is_throttled: false,
            acks: 0,
            period_start: now,
        }
    }

    /// Returns true if another message may be sent, whatever its size.
    pub(super) fn admits(&self, in_flight: usize) -> bool {
        in_flight < self.bytes
    }

    /// Returns the max number of in-flight messages.
    pub(super) fn max_messages(&self) -> usize {
        self.max_messages
    }

    /// Sets the network's round trip to the nearest broker.
    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.is_distant = round_trip >= DISTANT_ROUND_TRIP;
    }

    /// Grows the window by half of the acknowledged bytes. A broker allows a burst of about ten seconds' quota before
    /// it throttles, so about five seconds' worth are in flight when throttling begins.
    pub(super) fn acknowledged(&mut self, bytes: usize) {
        self.acks += 1;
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
        let is_stalled = self.acks == 0 && !self.admits(in_flight);
        self.resize(match (is_throttled, is_stalled) {
            (true, _) => self.bytes / 2,
            // Messages to a missing topic or an offline partition must not block the others.
            (false, true) => in_flight + MIN_BYTES,
            // Shrink a window that was not fully used, since the quota was never tested at that size.
            (false, false) => self.bytes.min(self.peak_in_flight.saturating_mul(2)),
        });
        self.max_messages = if self.is_distant && !self.has_message_timeout {
            self.acks.clamp(MAX_MESSAGES_NEARBY, MAX_MESSAGES_DISTANT)
        } else {
            MAX_MESSAGES_NEARBY
        };
        (self.peak_in_flight, self.acks, self.period_start) = (0, 0, now);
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
        let mut window = Window::new(true, now);
        assert!(!window.admits(MIN_BYTES));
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

    /// Returns the limit after a period with this round trip and this many acknowledgements.
    fn limit_after(window: &mut Window, round_trip_micros: u64, acks: usize) -> usize {
        window.set_round_trip(Duration::from_micros(round_trip_micros));
        (0..acks).for_each(|_| window.acknowledged(100));
        window.update(0, false, window.period_start + ADJUST_INTERVAL);
        window.max_messages()
    }

    #[test]
    fn message_limit_follows_the_round_trip() {
        let mut window = Window::new(false, Instant::now());
        for (micros, limit) in [(0, 10_000), (5_000, 50_000), (4_900, 10_000)] {
            assert_eq!(limit_after(&mut window, micros, 60_000), limit);
        }
    }

    #[test]
    fn slow_link_keeps_the_lower_limit() {
        let mut window = Window::new(false, Instant::now());
        for (acks, limit) in [(800, 10_000), (25_000, 25_000), (0, 10_000)] {
            assert_eq!(limit_after(&mut window, 40_000, acks), limit);
        }
    }

    #[test]
    fn message_timeout_keeps_the_lower_limit() {
        let mut window = Window::new(true, Instant::now());
        assert_eq!(limit_after(&mut window, 40_000, 60_000), 10_000);
    }

    #[test]
    fn unused_window_resets() {
        let (mut window, now) = max_size_window();
        window.update(0, false, now + ADJUST_INTERVAL);
        assert_eq!(window.bytes, MAX_BYTES);
        window.update(0, false, now + ADJUST_INTERVAL * 2);
        assert_eq!(window.bytes, MIN_BYTES);
    }

    #[test]
    fn stalled_messages_do_not_block_others() {
        let now = Instant::now();
        let mut window = Window::new(true, now);
        window.update(1 << 20, false, now + ADJUST_INTERVAL);
        assert!(window.admits(1 << 20));
    }
}
