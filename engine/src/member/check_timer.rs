//! The timer of a check that is too costly for each loop iteration.

use std::time::Duration;

use keyway_core::Timestamp;

const INTERVAL: Duration = Duration::from_millis(250);

/// Is due four times a second.
#[derive(Debug, Default)]
pub(super) struct CheckTimer {
    started_at: Timestamp,
}

impl CheckTimer {
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        now.since(self.started_at) >= INTERVAL
    }

    pub(super) fn restart(&mut self, now: Timestamp) {
        self.started_at = now;
    }

    /// Restarts the timer if it is due, and returns true if so.
    pub(super) fn take_due(&mut self, now: Timestamp) -> bool {
        let is_due = self.is_due(now);
        if is_due {
            self.restart(now);
        }
        is_due
    }
}
