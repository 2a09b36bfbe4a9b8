//! A revoke waits for its partitions' running handlers and final commit. The other partitions continue meanwhile.
//!
//! ```text
//!   revoke                                   at most `calls` later
//!      |--- awaited calls ---|                         |
//!                            |--- `base`: writes ---|  |
//!                                                   |--- `base`: purge, final commit ---|
//! ```
//! Each phase ends as soon as it has nothing to wait for. Meanwhile the loop polls, so librdkafka keeps sending heartbeats under
//! every protocol, and its `max.poll.interval.ms` timer never fires. But the coordinator evicts a member that has not released
//! its partitions after that long.

use keyway_core::{CommitReason, PartitionSlot, Timestamp};

use super::{Membership, record_rebalance};
use crate::base::metrics;
use crate::base::runbook;
use crate::cluster::owned::OwnedPartitions;
use crate::config::revoke_wait::RevokeWait;
use crate::kafka::TopicPartition;
use crate::member::awaited::Awaited;
use crate::member::context::Context;
use crate::member::gate::EngineCore;
use crate::member::slots::{SlottedPartition, without_slots};

/// Partitions that are being revoked.
pub(super) struct PendingRevoke {
    partitions: Vec<SlottedPartition>,
    since: Timestamp,
    wait: RevokeWait,
    awaited: Awaited,
    /// When the last awaited call was seen to have ended; `None` while one runs.
    calls_ended_at: Option<Timestamp>,
}

impl PendingRevoke {
    /// Returns the deadline for handlers and writes, and that for the purge of writes and the final commit.
    pub(super) fn deadlines(&self) -> [Timestamp; 2] {
        let max = self.since.after(self.wait.calls);
        let ended_at = self.calls_ended_at;
        let of_handlers = ended_at.map_or(max, |at| at.after(self.wait.base).min(max));
        [of_handlers, of_handlers.after(self.wait.base)]
    }

    /// Drives the final commit. Returns true once the handlers, the writes and that commit have finished or timed out.
    fn poll(&self, core: &mut EngineCore, owned: &OwnedPartitions, now: Timestamp) -> bool {
        let (slots, [handler_deadline, commit_deadline]) = (self.awaited.slots(), self.deadlines());
        let is_quiet = slots.iter().all(|slot| core.is_quiet(*slot));
        if now < handler_deadline && !is_quiet {
            return false;
        }
        let is_purged = now < handler_deadline || purge_writes(core, owned, slots);
        // A partition whose commits are denied, as for a deleted topic, does not delay the others.
        if slots.iter().all(|slot| core.is_settled(*slot)) {
            return is_purged || now >= commit_deadline;
        }
        if now >= commit_deadline {
            tracing::warn!(
                partitions = ?without_slots(&self.partitions),
                runbook = runbook::LAST_COMMIT,
                "the final commit before a revoke timed out: its records may be processed again"
            );
            return true;
        }
        core.commit_now(CommitReason::Revoke, Some(slots), now);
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

    /// Returns the partitions of the revoke in progress, if it waits for their handlers no longer.
    pub(crate) fn overdue_revoke(&self, now: Timestamp) -> Option<&[PartitionSlot]> {
        let revoke = self.revoke.as_ref()?;
        (now >= revoke.deadlines()[0]).then(|| revoke.awaited.slots())
    }

    /// Drives the revoke in progress. Returns its partitions once it has finished waiting. `is_running` returns true while any
    /// of these calls runs.
    pub(crate) fn poll_revoke(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        is_running: impl FnOnce(&EngineCore, &Awaited) -> bool,
        now: Timestamp,
    ) -> Option<Vec<SlottedPartition>> {
        let revoke = self.revoke.as_mut()?;
        // A call that was admitted just before the revoke may show only at a later poll.
        let has_calls = is_running(core, &revoke.awaited);
        revoke.calls_ended_at = (!has_calls).then(|| revoke.calls_ended_at.unwrap_or(now));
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
        // A call may have started since `now`.
        let slots = partitions.iter().map(|(slot, _)| *slot);
        let awaited = Awaited::new(slots, self.revoke_wait.calls, now, cx.now());
        self.revoke = Some(PendingRevoke {
            partitions,
            since: now,
            wait: self.revoke_wait,
            awaited,
            calls_ended_at: None,
        });
    }
}
