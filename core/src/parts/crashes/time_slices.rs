//! Divides the time equally between the quarantined records' lone calls and waves of other records.
//!
//! ```text
//!     Idle -> Lone -> Waves -> Draining -> Lone or Idle
//! ```
//!
//! A wave's calls can outlast its slice. Lone calls then follow each other until they have had as much time.

use std::time::Duration;

use crate::base::Timestamp;

#[derive(Clone, Copy, Debug, Default)]
enum Slice {
    #[default]
    Idle,
    Lone {
        since: Timestamp,
    },
    /// Waves roll although quarantined records wait.
    Waves {
        until: Timestamp,
    },
    /// The next quarantined record waits for the records that are listed.
    Draining {
        since: Timestamp,
    },
}

#[derive(Debug, Default)]
pub(crate) struct TimeSlices {
    current: Slice,
    /// How much more time waves have had than lone calls.
    overrun: Duration,
}

impl TimeSlices {
    pub(crate) fn begin_lone_call(&mut self, now: Timestamp) {
        if let Slice::Draining { since } = self.current {
            self.overrun = now.since(since);
        }
        self.current = Slice::Lone { since: now };
    }

    /// Gives the waves as much time as the lone call took, less their overrun.
    pub(crate) fn end_lone_call(&mut self, now: Timestamp) {
        let Slice::Lone { since } = self.current else {
            return;
        };
        let elapsed = now.since(since);
        self.current = match elapsed.saturating_sub(self.overrun) {
            Duration::ZERO => Slice::Idle,
            length => Slice::Waves {
                until: now.after(length),
            },
        };
        self.overrun = self.overrun.saturating_sub(elapsed);
    }

    /// Ends the waves' slice. Time that they have not used is not saved up.
    pub(crate) fn drain_waves(&mut self, now: Timestamp) {
        if let Slice::Waves { until } = self.current {
            self.current = Slice::Draining {
                since: until.min(now),
            };
        }
    }

    /// Returns when the waves' slice ends; `None` outside it.
    pub(crate) fn waves_until(&self) -> Option<Timestamp> {
        match self.current {
            Slice::Waves { until } => Some(until),
            _ => None,
        }
    }

    /// Returns true during the waves' slice, and while they drain.
    pub(crate) fn delays_quarantined(&self) -> bool {
        matches!(self.current, Slice::Waves { .. } | Slice::Draining { .. })
    }

    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}
