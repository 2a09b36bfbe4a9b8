//! The things that the core keeps for operators.
//!
//! | file | keeps |
//! |---|---|
//! | `tally` | counts and ages of each partition's finished records |
//! | `timestamps` | the timestamps of buffered records |
//! | `failures` | the last failure of each record that is not complete |
//! | `survey` | nothing: it finds the lanes that stand still, and how late the others are |

mod durations;
mod failures;
mod survey;
mod tally;
mod timestamps;

use std::sync::Arc;
use std::time::Duration;

pub use self::durations::Durations;
pub(crate) use self::failures::Failure;
pub use self::survey::{FailingLane, NextAttempt, PartitionSurvey, Survey};
pub use self::tally::Tally;
pub(crate) use self::timestamps::Timestamps;
use crate::core::Core;
use crate::gate::Gate;
use crate::ids::Timestamp;

/// Functions with which the core reads from a payload what operators want to see.
#[derive(Debug)]
pub struct Lens<P> {
    /// Returns the record's timestamp in milliseconds since 1970. Called once for each record.
    pub timestamp: fn(&P) -> Option<i64>,
    /// Returns the error of the record's last attempt.
    pub error: fn(&P) -> Option<AttemptError>,
    /// Returns the key of a record that has failed, if it may be shown.
    pub key: fn(&P) -> Option<Arc<str>>,
}

/// The error of a record's last attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptError {
    /// Its text.
    pub text: Arc<str>,
    /// The way in which the attempt ended.
    pub kind: ErrorKind,
    /// The time of the record's first failure, in milliseconds since 1970.
    pub first_at: i64,
}

/// The way in which a failed attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// With an error of the handler, or of its outputs.
    Failed,
    /// At its time limit.
    TimedOut,
    /// With a panic.
    Panicked,
}

/// The distance from the core's time to the time since 1970.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallClock {
    ahead_millis: i64,
}

impl WallClock {
    /// Returns the milliseconds since 1970.
    pub(crate) fn millis(self, now: Timestamp) -> i64 {
        let millis = (now.as_nanos() / 1_000_000) as i64;
        self.ahead_millis.saturating_add(millis)
    }

    /// Returns the age of a timestamp; zero for one in the future.
    pub(crate) fn age(self, timestamp: i64, now: Timestamp) -> Duration {
        let millis = self.millis(now).saturating_sub(timestamp);
        Duration::from_millis(u64::try_from(millis).unwrap_or(0))
    }
}

#[derive(Debug)]
pub(crate) struct Watch<P> {
    pub(crate) lens: Lens<P>,
    pub(crate) wall: WallClock,
    /// One for each slot. They outlast assignments, so that a partition's last counts are not lost.
    pub(crate) tallies: Vec<Tally>,
}

impl<P> Default for Watch<P> {
    fn default() -> Self {
        Self {
            lens: Lens {
                timestamp: |_| None,
                error: |_| None,
                key: |_| None,
            },
            wall: WallClock::default(),
            tallies: Vec::new(),
        }
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Sets the functions that read payloads. Without them, records have no age and failures no text.
    pub fn set_lens(&mut self, lens: Lens<P>) {
        self.watch.lens = lens;
    }

    /// Tells the core that `now` is so many milliseconds after 1970. Call it now and then, since that clock may be set.
    pub fn set_wall_time(&mut self, millis: i64, now: Timestamp) {
        let ahead_millis = millis.saturating_sub(WallClock::default().millis(now));
        self.watch.wall = WallClock { ahead_millis };
    }
}
