//! A revoke waits for its partitions' running handlers and final commit. The other partitions continue meanwhile.

use keyway_core::{CommitReason, PartitionSlot, Timestamp};

use super::{Membership, record_rebalance};
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::slots::{SlottedPartition, without_slots};

/// Partitions that are being revoked.
pub(super) struct PendingRevoke {
    partitions: Vec<SlottedPartition>,
    since: Timestamp,
    /// The deadline for running handlers.
    handler_deadline: Timestamp,
    /// The deadline for the purge of writes and the final commit, one more `revoke_wait` later.
    commit_deadline: Timestamp,
}

impl PendingRevoke {
    pub(super) fn deadlines(&self) -> [Timestamp; 2] {
        [self.handler_deadline, self.commit_deadline]
    }

    /// Drives the final commit. Returns true once the handlers, the writes and that commit have finished or timed out.
    fn poll(&self, core: &mut EngineCore, owned: &OwnedPartitions, now: Timestamp) -> bool {
        let slots: Vec<_> = self.partitions.iter().map(|(slot, _)| *slot).collect();
        let is_quiet = slots.iter().all(|slot| core.is_quiet(*slot));
        if now < self.handler_deadline && !is_quiet {
            return false;
        }
        let is_purged = now < self.handler_deadline || purge_writes(core, owned, &slots);
        // A partition whose commits are denied, as for a deleted topic, does not delay the others.
        if slots.iter().all(|slot| core.is_settled(*slot)) {
            return is_purged || now >= self.commit_deadline;
        }
        if now >= self.commit_deadline {
            tracing::warn!(
                partitions = ?without_slots(&self.partitions),
                runbook = runbook::LAST_COMMIT,
                "the final commit before a revoke timed out: its records may be processed again"
            );
            return true;
        }
        core.commit_now(CommitReason::Revoke, Some(&slots), now);
        false
    }
}

/// Cancels the outputs and dead letters of partitions that are about to be released. Returns true once none is in flight.
fn purge_writes(core: &EngineCore, owned: &OwnedPartitions, slots: &[PartitionSlot]) -> bool {
    for slot in slots {
        owned.cancel_writes(*slot);
    }
    !slots.iter().any(|slot| core.has_writes_in_flight(*slot))
}

impl Membership {
    /// Returns true while a revoke waits for running handlers or its final commit.
    pub(crate) fn is_revoking(&self) -> bool {
        self.revoke.is_some()
    }

    /// Drives the revoke in progress. Returns its partitions once it has finished waiting.
    pub(crate) fn poll_revoke(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        now: Timestamp,
    ) -> Option<Vec<SlottedPartition>> {
        let revoke = self
            .revoke
            .take_if(|revoke| revoke.poll(core, &cx.owned, now))?;
        metrics::sample(
            metrics::REVOKE_DURATION,
            now.since(revoke.since).as_secs_f64(),
        );
        Some(revoke.partitions)
    }

    /// Cancels the outputs and dead letters of all partitions. Returns true once none is in flight.
    pub(crate) fn purge_all_writes(&self, core: &EngineCore, cx: &Context) -> bool {
        let slots = Vec::from_iter(cx.slots.assigned().map(|(slot, _)| slot));
        purge_writes(core, &cx.owned, &slots)
    }

    /// Stops waiting for the revoke in progress, and returns its partitions.
    pub(crate) fn abort_revoke(&mut self) -> Option<Vec<SlottedPartition>> {
        Some(self.revoke.take()?.partitions)
    }

    /// Stops dispatching records of these partitions, and starts to wait for their handlers.
    pub(crate) fn begin_revoke(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        partitions: &[TopicPartition],
        is_eager: bool,
        now: Timestamp,
    ) {
        if is_eager && !partitions.is_empty() {
            self.eager_pause.begin(now);
        }
        tracing::info!(?partitions, "partitions are revoked");
        record_rebalance(cx, "revoked", partitions);
        self.release_stale(partitions);
        self.audit.on_rebalance(now);
        let partitions = cx.slots.with_slots(partitions);
        for (slot, partition) in &partitions {
            core.revoking(*slot);
            cx.notify(|observer| observer.revoked(partition));
        }
        cx.shared.notify_cancelled();
        let handler_deadline = now.after(self.revoke_wait);
        self.revoke = Some(PendingRevoke {
            partitions,
            since: now,
            handler_deadline,
            commit_deadline: handler_deadline.after(self.revoke_wait),
        });
    }
}
