//! Partitions that another client commits to while this member owns them.
//!
//! The member can't tell which of the two is the true owner, so it stops the partition and lets the group decide:
//!
//! ```text
//!   a keep-alive yields --> end the assignment, pause --> backoff --> leave and rejoin --> start from the group's commit
//! ```

use keyway_core::Timestamp;

use super::Membership;
use crate::base::runbook;
use crate::cluster::jobs::commits::KeepAliveJob;
use crate::member::context::Context;
use crate::member::slots::{SlottedPartition, without_slots};

impl Membership {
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
}
