//! Time as data. The owner of a partition reads the clock and sends a record; logic sees only the record.
//!
//! Times are milliseconds since 1970 here, as in Kafka.

mod outbox;
mod ticks;
mod wakes;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) use self::ticks::{SHORTEST_TICK, Ticks, read_tick};
pub use self::wakes::WAKE_HEADER;
pub(crate) use self::wakes::{Wakes, wake_of};

#[derive(Clone)]
pub(crate) enum Clock {
    System,
    /// Set by the harness.
    Test(Arc<AtomicI64>),
}

impl Clock {
    pub(crate) fn now(&self) -> i64 {
        match self {
            Self::System => millis_of(SystemTime::now()),
            Self::Test(millis) => millis.load(Ordering::Relaxed),
        }
    }
}

/// Counts a time before 1970 as its start.
pub(crate) fn millis_of(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, whole_millis)
}

pub(crate) fn whole_millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Counts a time before 1970, or beyond what the system can hold, as the start of 1970.
pub(crate) fn time_of(millis: i64) -> SystemTime {
    let since = Duration::from_millis(u64::try_from(millis).unwrap_or(0));
    UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH)
}

/// Reads a number in decimal digits.
fn number<N: std::str::FromStr>(text: Option<&[u8]>) -> Option<N> {
    std::str::from_utf8(text?).ok()?.parse().ok()
}
