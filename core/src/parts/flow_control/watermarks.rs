//! The state machine of back-pressure: a high and a low watermark.
//!
//! librdkafka has one queue for all partitions. A member that stops polling blocks them all, and one that pauses a partition
//! discards its prefetch. So the member stops polling only while that delays nobody. Otherwise it pauses all backlogs at once,
//! and refills the buffers in one go.
//!
//! ```text
//!                 high watermark               the buffers turn over slowly,
//!   .---------.  ---------------->  .------.   or a partition starves      .----------.
//!   | Filling |                     | Full |  -------------------------->  | Draining |
//!   '---------'  <----------------  '------'                               '----------'
//!     ^     |      no longer full                                            ^     |
//!     |     '------------- high watermark, after a slow drain ---------------'     |
//!     '------------------- low watermark, or a quick turnover ---------------------'
//! ```
//!
//! | state | the member polls | partitions with a backlog |
//! |---|---|---|
//! | `Filling` | yes | are resumed in turn |
//! | `Full` | only to replace completed records | wait in librdkafka's queue, as all others do |
//! | `Draining` | yes, into the reserve above the high watermark | are paused, unless their route is short of work |

use std::time::Duration;

use crate::base::Timestamp;

/// An amount of records, as a fraction of the buffers' record limit or byte limit, whichever is larger.
pub(crate) type Level = f64;

/// Buffers that take longer than this to turn over are slow. It is how long a live record may wait in librdkafka's queue.
pub(crate) const TURNOVER_TIME: Duration = Duration::from_secs(1);

/// The smallest refill, as a fraction of the high watermark. Each refill discards one prefetch.
const MIN_REFILL: f64 = 1.0 / 6.0;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FlowState {
    Filling { was_slow: bool },
    Full { since: Timestamp },
    Draining { since: Timestamp },
}

/// What the next state depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation {
    /// What the buffers hold, as a fraction of the high watermark.
    pub(crate) fill: f64,
    /// The part of that which is draining. The rest is stuck, or is replaced as it completes.
    pub(crate) draining: f64,
    /// True if a partition waits for the next refill.
    pub(crate) is_refill_awaited: bool,
    /// How often the buffered records were replaced in the current state.
    pub(crate) turnover: f64,
    pub(crate) is_any_starving: bool,
}

impl Observation {
    /// Returns false if the records that don't drain leave no capacity for a refill.
    pub(crate) fn allows_refill(self) -> bool {
        self.fill - self.draining <= 1.0 - MIN_REFILL
    }

    /// Returns true if records would wait long for a member that stops polling. `elapsed` is the time in the current state.
    fn needs_polling(self, elapsed: Duration) -> bool {
        self.is_any_starving || self.turnover < elapsed.div_duration_f64(TURNOVER_TIME).max(1.0)
    }

    /// The low watermark is a third of the high one, not counting the records that don't drain.
    fn is_low(self) -> bool {
        if self.is_refill_awaited {
            self.allows_refill() && 2.0 * self.draining <= 1.0 - self.fill
        } else {
            3.0 * self.fill <= 1.0
        }
    }
}

impl FlowState {
    pub(crate) fn is_draining(self) -> bool {
        matches!(self, Self::Draining { .. })
    }

    pub(crate) fn is_filling(self) -> bool {
        matches!(self, Self::Filling { .. })
    }

    /// Returns when the state changes or begins again, even if nothing happens.
    pub(crate) fn deadline(self) -> Timestamp {
        match self {
            Self::Full { since } => since.after(TURNOVER_TIME),
            Self::Filling { .. } | Self::Draining { .. } => Timestamp::NEVER,
        }
    }

    pub(crate) fn next(self, seen: Observation, now: Timestamp) -> Self {
        match self {
            Self::Filling { .. } if seen.fill < 1.0 => self,
            Self::Filling { was_slow: true } => Self::Draining { since: now },
            Self::Filling { was_slow: false } => Self::Full { since: now },
            Self::Full { .. } if now < self.deadline() => self,
            Self::Full { .. } if seen.fill < 1.0 - MIN_REFILL => Self::Filling { was_slow: false },
            Self::Full { since } if seen.needs_polling(now.since(since)) => {
                Self::Draining { since: now }
            }
            Self::Full { .. } => Self::Full { since: now },
            Self::Draining { since }
                if seen.allows_refill() && !seen.needs_polling(now.since(since)) =>
            {
                Self::Filling { was_slow: false }
            }
            Self::Draining { since } if seen.is_low() => Self::Filling {
                // A drain covers two thirds of the buffered records.
                was_slow: now.since(since) > TURNOVER_TIME * 2 / 3,
            },
            Self::Draining { .. } => self,
        }
    }
}

/// Returns the max-min fair share of `capacity`: smaller demands are met in full, and the others share the rest equally.
pub(crate) fn fair_share(mut demands: Vec<Level>, mut capacity: Level) -> Level {
    demands.sort_unstable_by(Level::total_cmp);
    for (met, demand) in demands.iter().enumerate() {
        let share = capacity / (demands.len() - met) as Level;
        if *demand > share {
            return share;
        }
        capacity -= demand;
    }
    Level::INFINITY
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_demands_leave_more_for_others() {
        assert_eq!(fair_share(vec![9.0, 0.0, 1.0, 5.0], 7.0), 3.0);
        assert_eq!(fair_share(vec![9.0, 8.0], 7.0), 3.5);
        assert_eq!(fair_share(vec![5.0, 2.0], 7.0), Level::INFINITY);
    }
}
