//! The state of a rebalance. Record processing continues while a revoke waits for handlers and its final commit.

use std::time::Duration;

use keyway_core::{CommitReason, PartitionSlot, Timestamp};

use super::Partitions;
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::TopicPartition;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::slots::{SlottedPartition, without_slots};

/// The revoke in progress, and whether the member has its assignment.
pub(super) struct Rebalances {
    revoke_wait: Duration,
    revoke: Option<PendingRevoke>,
    /// True if the member has its full assignment, which may be empty.
    has_assignment: bool,
    first_assigned_at: Option<Timestamp>,
}

/// Partitions that are being revoked.
struct PendingRevoke {
    partitions: Vec<SlottedPartition>,
    since: Timestamp,
    /// The deadline for running handlers.
    handler_deadline: Timestamp,
    /// The deadline for the purge of writes and the final commit, one more `revoke_wait` later.
    commit_deadline: Timestamp,
}

impl PendingRevoke {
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

impl Rebalances {
    pub(super) fn new(revoke_wait: Duration) -> Self {
        Self {
            revoke_wait,
            revoke: None,
            has_assignment: false,
            first_assigned_at: None,
        }
    }

    pub(super) fn is_revoking(&self) -> bool {
        self.revoke.is_some()
    }

    /// Returns the deadlines of the revoke in progress.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = Timestamp> {
        let revoke = self.revoke.iter();
        revoke.flat_map(|revoke| [revoke.handler_deadline, revoke.commit_deadline])
    }

    /// Records that the member has received its full assignment, which may be empty.
    pub(super) fn complete_assignment(&mut self, now: Timestamp) {
        self.has_assignment = true;
        self.first_assigned_at.get_or_insert(now);
    }
}

impl Partitions {
    /// Returns true while partitions are being assigned or revoked.
    pub(crate) fn is_rebalancing(&self) -> bool {
        self.is_revoking() || self.is_restoring()
    }

    /// Returns true while a revoke waits for running handlers or its final commit.
    pub(crate) fn is_revoking(&self) -> bool {
        self.rebalances.is_revoking()
    }

    /// Returns true if the member has its full assignment, which may be empty.
    pub(crate) fn has_assignment(&self) -> bool {
        self.rebalances.has_assignment
    }

    /// Returns true if more partitions may be about to start.
    pub(crate) fn expects_assignment(&self) -> bool {
        !self.has_assignment() || self.is_rebalancing()
    }

    /// Marks the member as unassigned until the next assignment.
    pub(crate) fn await_assignment(&mut self) {
        self.rebalances.has_assignment = false;
    }

    pub(crate) fn was_ever_assigned(&self) -> bool {
        self.rebalances.first_assigned_at.is_some()
    }

    /// Returns zero before the first assignment.
    pub(crate) fn time_since_first_assignment(&self, now: Timestamp) -> Duration {
        let first = self.rebalances.first_assigned_at;
        first.map_or(Duration::ZERO, |first| now.since(first))
    }

    /// Drives the revoke in progress. Returns its partitions once it has finished waiting.
    pub(crate) fn poll_revoke(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        now: Timestamp,
    ) -> Option<Vec<SlottedPartition>> {
        let revoke = self
            .rebalances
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
        Some(self.rebalances.revoke.take()?.partitions)
    }

    /// Reports a new assignment, and schedules its audit.
    pub(crate) fn on_assigned(
        &mut self,
        cx: &mut Context,
        partitions: &[TopicPartition],
        now: Timestamp,
    ) {
        tracing::info!(?partitions, "partitions are assigned");
        record_rebalance(cx, "assigned", partitions);
        self.eager_pause.end(now);

        self.audit.on_rebalance(now);
    }

    /// Stops dispatching records of these partitions, and starts to wait for their handlers.
    pub(crate) fn begin_revoke(
        &mut self,
        core: &mut EngineCore,
        cx: &mut Context,
        partitions: &[TopicPartition],
        now: Timestamp,
    ) {
        tracing::info!(?partitions, "partitions are revoked");
        record_rebalance(cx, "revoked", partitions);
        self.release_stale(partitions);
        self.audit.on_rebalance(now);
        let partitions = cx.slots.with_slots(partitions);
        for (slot, partition) in &partitions {
            self.restores.remove_deferred(*slot);
            core.revoking(*slot);
            cx.notify(|observer| observer.revoked(partition));
        }
        cx.shared.notify_cancelled();
        let handler_deadline = now.after(self.rebalances.revoke_wait);
        self.rebalances.revoke = Some(PendingRevoke {
            partitions,
            since: now,
            handler_deadline,
            commit_deadline: handler_deadline.after(self.rebalances.revoke_wait),
        });
    }

    /// Reports lost partitions, and returns those whose assignments have to end.
    pub(crate) fn on_lost(
        &mut self,
        cx: &mut Context,
        partitions: &[TopicPartition],
    ) -> Vec<SlottedPartition> {
        tracing::warn!(
            ?partitions,
            runbook = runbook::PARTITIONS_LOST,
            "partitions are lost: their next owner will reprocess uncommitted records"
        );
        record_rebalance(cx, "lost", partitions);
        self.eager_pause.cancel();
        self.release_stale(partitions);
        self.await_assignment();
        cx.slots.with_slots(partitions)
    }
}

/// Counts a rebalance event and adds it to the status history. `verb` is `assigned`, `revoked` or `lost`.
fn record_rebalance(cx: &mut Context, verb: &'static str, partitions: &[TopicPartition]) {
    metrics::count_one(metrics::REBALANCES, verb);
    if !partitions.is_empty() {
        cx.record_partition_event(verb, partitions);
    }
}
