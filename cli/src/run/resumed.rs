//! Reports if `--start` had no effect. The option is for partitions without a commit, but many people expect it to go
//! back to the beginning.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use keyway::Status;

/// Tracks whether partitions resumed from a commit or used `--start`. The atomics are relaxed, since no other data
/// depends on them.
#[derive(Debug, Default)]
pub(super) struct StartTracker {
    /// The number of partitions that continue from a commit.
    resumed: AtomicUsize,
    /// True if any partition started at the `--start` position.
    has_effect: AtomicBool,
    is_logged: AtomicBool,
}

impl StartTracker {
    pub(super) fn restored(&self, committed: Option<i64>) {
        match committed {
            Some(_) => drop(self.resumed.fetch_add(1, Ordering::Relaxed)),
            None => self.has_effect.store(true, Ordering::Relaxed),
        }
    }

    /// Logs whether `--start` was ignored, once all assigned partitions have been restored.
    pub(super) fn poll(&self, status: &Status) {
        if !status.partitions.is_empty() && status.restoring.is_empty() {
            self.end();
        }
    }

    /// Logs a hint if `--start` had no effect on any partition seen so far. Logs at most once.
    pub(super) fn end(&self) {
        let resumed = self.resumed.load(Ordering::Relaxed);
        if resumed == 0
            || self.has_effect.load(Ordering::Relaxed)
            || self.is_logged.swap(true, Ordering::Relaxed)
        {
            return;
        }
        tracing::info!(
            "--start had no effect: it is for partitions without a commit, and the group has one for all {resumed} \
             assigned to this member. To read them again, stop the group, reset its offsets with \
             `keyway group reset`, and start it again"
        );
    }
}
