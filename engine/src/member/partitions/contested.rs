//! Partitions that another client commits to while this member owns them.
//!
//! The member can't tell which of the two is the true owner, so it stops the partition and lets the group decide:
//!
//! ```text
//!   a keep-alive yields --> end the assignment, pause --> backoff --> leave and rejoin --> start from the group's commit
//! ```

use std::time::Duration;

use keyway_core::Timestamp;

use super::Partitions;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::kafka::commits::KeepAliveJob;
use crate::member::context::{Context, warn_on_error};
use crate::member::slots::{SlottedPartition, without_slots};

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
    fn schedule(&mut self, now: Timestamp) -> Duration {
        if let Some(due_at) = self.due_at {
            return due_at.since(now);
        }
        self.backoff = match now < self.resets_at {
            true => MAX_BACKOFF.min(self.backoff * 2),
            false => INITIAL_BACKOFF,
        };
        self.due_at = Some(now.after(self.backoff));
        self.resets_at = now.after(self.backoff + RESET_AFTER);
        self.backoff
    }
}

impl Partitions {
    /// Reports the assignments whose keep-alive has yielded, schedules a rejoin, and returns them.
    pub(crate) fn report_foreign_commits(
        &mut self,
        cx: &mut Context,
        job: &KeepAliveJob,
        now: Timestamp,
    ) -> Vec<SlottedPartition> {
        let mut contested = Vec::new();
        for part in &job.parts {
            let (slot, epoch) = part.assignment;
            if part.foreign_offset.is_none() || cx.slots.epoch(slot) != Some(epoch) {
                continue;
            }
            let rejoin_in = self.rejoins.schedule(now);
            tracing::warn!(
                topic = &*part.name.topic,
                partition = %part.name,
                own_offset = part.commit.offset,
                foreign_offset = part.foreign_offset,
                ?rejoin_in,
                runbook = runbook::FOREIGN_COMMIT,
                "another client has committed to a partition of this member: stopping it, and rejoining the group"
            );
            contested.push((slot, part.name.clone()));
        }
        if !contested.is_empty() {
            cx.record_partition_event("contested", &without_slots(&contested));
        }
        contested
    }

    /// Rejoins the group after the backoff, unless a rebalance has revoked the contested partitions meanwhile.
    pub(crate) fn rejoin_if_due(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        // Under the consumer protocol, leaving would cut a revoke short.
        if self.rebalances.is_revoking() {
            return;
        }
        let is_due = self
            .rejoins
            .due_at
            .take_if(|due_at| *due_at <= now)
            .is_some();
        if is_due && self.restores.has_contested() {
            self.await_assignment();
            warn_on_error(cluster.rejoin());
        }
    }
}
