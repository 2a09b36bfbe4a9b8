//! Timers as records: a partition's owner reads the clock and sends a record, and the logic sees only that record.
//!
//! Times in this module are Unix milliseconds, as in Kafka.

mod backlog;
mod outbox;
mod ticks;
mod wakes;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) use self::ticks::{MIN_TICK_INTERVAL, Ticks, read_tick};
pub use self::wakes::WAKE_HEADER;
pub(crate) use self::wakes::Wakes;
pub(crate) use keyway::__private::wake_time as scheduled_wake_time;

#[derive(Clone)]
pub(crate) enum Clock {
    System,
    /// A simulated clock in Unix milliseconds, set by the test harness.
    Test(Arc<AtomicI64>),
}

impl Clock {
    pub(crate) fn now(&self) -> i64 {
        match self {
            Self::System => to_unix_millis(SystemTime::now()),
            Self::Test(millis) => millis.load(Ordering::Relaxed),
        }
    }
}

/// Converts to Unix milliseconds; earlier times become 0.
pub(crate) fn to_unix_millis(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, whole_millis)
}

pub(crate) fn whole_millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Converts from Unix milliseconds; negative or out-of-range values become the epoch.
pub(crate) fn from_unix_millis(millis: i64) -> SystemTime {
    let since = Duration::from_millis(u64::try_from(millis).unwrap_or(0));
    UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH)
}

/// Parses a decimal number.
fn parse_decimal<N: std::str::FromStr>(text: Option<&[u8]>) -> Option<N> {
    std::str::from_utf8(text?).ok()?.parse().ok()
}
