//! How long a revoke waits for its partitions' calls, writes and final commit.

use std::time::Duration;

/// The default wait for what should take no time: long enough for an in-flight request, and short enough not to stall the
/// rebalance.
const DEFAULT_BASE: Duration = Duration::from_secs(10);

/// The limits of a revoke.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RevokeWait {
    /// The max wait for running calls and a stream's unacknowledged records. One that is already older counts as stuck.
    pub(crate) calls: Duration,
    /// The max wait for stuck calls and for writes. The final commit gets as long again.
    pub(crate) base: Duration,
}

impl RevokeWait {
    /// Returns the default for this `max.poll.interval.ms`, which is also the group's rebalance timeout. The calls get a third
    /// of it, the final commit at most another, and the last is left for noticing the rebalance and rejoining.
    pub(crate) fn within(max_poll_interval: Duration) -> Self {
        let calls = max_poll_interval / 3;
        Self {
            calls,
            base: DEFAULT_BASE.min(calls),
        }
    }

    /// Returns the limits for the user's `revoke_wait`.
    pub(crate) fn fixed(wait: Duration) -> Self {
        Self {
            calls: wait,
            base: wait,
        }
    }

    /// Returns the max duration of a whole revoke.
    pub(crate) fn total(self) -> Duration {
        self.calls.saturating_add(self.base)
    }
}
