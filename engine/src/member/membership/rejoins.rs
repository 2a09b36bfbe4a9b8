//! Leaves and rejoins the group after a backoff, to give up partitions that the member must not run.

use std::time::Duration;

use keyway_core::Timestamp;

use super::Membership;
use crate::cluster::Cluster;
use crate::member::context::warn_on_error;

/// The backoff before the first rejoin. It doubles with each further one, since each rebalances the whole group.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// The time without a rejoin after which the backoff is reset.
const RESET_AFTER: Duration = Duration::from_secs(600);

/// The schedule of rejoins.
#[derive(Debug, Default)]
pub(super) struct Rejoins {
    due_at: Option<Timestamp>,
    backoff: Duration,
    resets_at: Timestamp,
}

impl Rejoins {
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.due_at
    }

    /// Schedules a rejoin unless there is one, and returns the time until then.
    pub(super) fn schedule(&mut self, now: Timestamp) -> Duration {
        if let Some(due_at) = self.due_at {
            return due_at.since(now);
        }
        self.backoff = if now < self.resets_at {
            MAX_BACKOFF.min(self.backoff * 2)
        } else {
            INITIAL_BACKOFF
        };
        self.due_at = Some(now.after(self.backoff));
        self.resets_at = now.after(self.backoff + RESET_AFTER);
        self.backoff
    }
}

impl Membership {
    /// Rejoins the group after the backoff, unless a rebalance has revoked the contested and stale partitions meanwhile.
    pub(crate) fn rejoin_if_due(
        &mut self,
        cluster: &mut impl Cluster,
        has_contested: bool,
        now: Timestamp,
    ) {
        // Under the consumer protocol, leaving would cut a revoke short.
        if self.is_revoking() {
            return;
        }
        let is_due = self
            .rejoins
            .due_at
            .take_if(|due_at| *due_at <= now)
            .is_some();
        if is_due && (has_contested || !self.stale.is_empty()) {
            self.await_assignment();
            warn_on_error(cluster.rejoin());
        }
    }
}
