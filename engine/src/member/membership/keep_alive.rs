//! Keep-alive commits, which renew the membership lease and keep committed offsets from expiring.

use std::collections::HashMap;

use keyway_core::{CommitAnswer, KeepAlive, PartitionSlot, Timestamp};

use super::Membership;
use crate::cluster::Cluster;
use crate::cluster::jobs::commits::{KeepAliveJob, Resend};
use crate::kafka::{TopicId, TopicPartition};
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::status::health::NotReady;

impl Membership {
    /// Records that a commit was sent. It is retried until the coordinator responds.
    pub(crate) fn on_commit_sent(&mut self, now: Timestamp) {
        self.lease.request_sent(now);
    }

    /// Records any response of the coordinator, even an error.
    pub(crate) fn on_coordinator_response(&mut self) {
        self.lease.response_received();
    }

    /// Renews the lease from the latest commit that the coordinator has accepted.
    pub(crate) fn renew_lease(&self, core: &mut EngineCore, cx: &Context, now: Timestamp) {
        if let Some(sent_at) = cx.owned.membership_proved_at() {
            core.renew_lease(sent_at, now);
        }
    }

    /// Renews a classic member's lease, and reports when the lease expires or recovers. Call it after the core's tick.
    pub(crate) fn maintain_lease(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        now: Timestamp,
    ) {
        self.lease.maintain(core, cx, now);
    }

    /// Returns the reason for not being ready while the membership lease is expired.
    pub(crate) fn not_ready_lease_expired(
        &self,
        core: &EngineCore,
        cx: &Context,
        now: Timestamp,
    ) -> Option<NotReady> {
        Some(NotReady::LeaseExpired {
            lasting: now.since(core.lease_expired_at()?),
            error: cx.owned.any_commit_error(),
        })
    }

    /// Tells the core if the coordinator itself revokes the partitions of a recreated topic, which makes keep-alives safe.
    pub(crate) fn begin_assignment(&self, core: &mut EngineCore, slot: PartitionSlot) {
        if self.lease.assigns_by_topic_id() {
            core.topic_identified(slot);
        }
    }

    pub(crate) fn send_keep_alive(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        plan: KeepAlive,
        topic_id: impl Fn(&TopicPartition) -> Option<TopicId>,
        now: Timestamp,
    ) {
        let resend = |&(slot, epoch)| {
            let partition = cx.slots.partition(slot);
            Some(Resend {
                assignment: (slot, epoch),
                commit: cx.owned.stored(slot, epoch)?,
                topic_id: topic_id(partition),
                name: partition.clone(),
                result: CommitAnswer::Repeat,
                foreign_offset: None,
            })
        };
        let parts: Vec<_> = plan.partitions.iter().filter_map(resend).collect();
        // Only partitions with a known topic id are retried until the coordinator responds.
        if parts.iter().any(|part| part.topic_id.is_some()) {
            self.lease.request_sent(now);
        }
        cluster.keep_alive(KeepAliveJob {
            plan,
            parts,
            sent_at: now,
            has_reached_coordinator: false,
        });
    }

    pub(crate) fn on_keep_alive_response(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        job: &KeepAliveJob,
        now: Timestamp,
    ) {
        let parts = job.parts.iter();
        let results: HashMap<_, _> = parts.map(|part| (part.assignment, part.result)).collect();
        let result = |assignment| *results.get(assignment).unwrap_or(&CommitAnswer::Denied);
        let results: Vec<_> = job.plan.partitions.iter().map(result).collect();
        tracing::trace!(plan = job.plan.id.0, ?results, "keep-alive finished");
        // `CommitAnswer::Repeat` does not prove that the coordinator responded: the commit may not have been sent.
        let is_response =
            |result| !matches!(result, &CommitAnswer::Unknown | &CommitAnswer::Repeat);
        if results.iter().any(is_response) {
            self.lease.response_received();
        } else if job.has_reached_coordinator {
            self.lease.resent(job.sent_at);
        }
        self.renew_lease(core, cx, now);
        core.keep_alive_finished(&job.plan, &results, now);
    }
}
