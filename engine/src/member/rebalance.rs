//! Sequences the steps of a rebalance across the components. The state and the rules are in `membership/` and `partitions/`.
//!
//! ```text
//!   Assign  --> fetch start offsets ----------------------------------------> begin_assignment --> Cluster::assign
//!   Revoke  --> stop dispatching --> wait for handlers, writes, commit -----> end_assignments  --> Cluster::unassign
//!   Lost    ----------------------------------------------------------------> end_assignments  --> Cluster::unassign
//!   restart --> end_assignments --> pause, fetch start offsets -------------> begin_assignment --> Cluster::seek, resume
//! ```
//!
//! No event waits for an earlier one: librdkafka has moved on, and so has the group. The new event settles the old one.
//!
//! | still in progress | eager | cooperative |
//! |---|---|---|
//! | a revoke | its partitions are lost | its partitions are lost |
//! | an assignment that waits for start offsets | cancelled | acknowledged, and paused until they arrive |
//! | running partitions, at an assignment or a rejoin | lost | kept |

use std::slice;

use keyway_core::{PartitionSlot, Timestamp};

use super::Member;
use super::awaited::Awaited;
use super::context::warn_on_error;
use super::gate::EngineCore;
use super::partitions::Restore;
use super::slots::{SlottedPartition, without_slots};
use crate::cluster::Cluster;
use crate::cluster::jobs::restore::{ResolvedStart, RestoreResponse};
use crate::kafka::{Start, TopicPartition};

impl<C: Cluster> Member<C> {
    /// Returns true while partitions are being assigned or revoked.
    pub(crate) fn is_rebalancing(&self) -> bool {
        self.membership.is_revoking() || self.partitions.is_restoring()
    }

    pub(super) fn on_assign(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        // The rejoin that led to this assignment may have been reported before an older event.
        self.on_rejoined(now);
        self.begin_rebalance_event(now);
        // An empty assignment does not prove membership: librdkafka sends one after each revoke, without contacting the
        // coordinator.
        if !partitions.is_empty() {
            self.core.renew_lease(now, now);
        }
        if self.shutdown.is_in_progress() {
            tracing::debug!(
                ?partitions,
                "ignoring partitions that were assigned during shutdown"
            );
            return warn_on_error(self.cluster.assign(&[]));
        }
        let subscription = self.topics.subscriber().subscription();
        let subscribed = self.membership.reject_stale(subscription, partitions, now);
        self.assign(&subscribed, now);
    }

    pub(super) fn on_revoke(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        self.begin_rebalance_event(now);
        self.partitions
            .cancel_deferred(&self.cx.slots.with_slots(partitions));
        let is_eager = self.cluster.is_eager();
        self.membership
            .begin_revoke(&mut self.core, &mut self.cx, partitions, is_eager, now);
        self.reclaim_all_queued(now);
        self.poll_rebalance(now);
    }

    pub(super) fn on_lost(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        // One response covers both, since the first would let librdkafka rejoin.
        let mut lost = without_slots(&self.membership.abort_revoke().unwrap_or_default());
        lost.retain(|partition| !partitions.contains(partition));
        lost.extend_from_slice(partitions);
        self.begin_rebalance_event(now);
        self.drop_lost(&lost, now);
    }

    /// Drops the partitions that a rejoin has released to the group. After a completed revoke there are none.
    pub(super) fn on_rejoined(&mut self, now: Timestamp) {
        self.abort_revoke(now);
        if self.cluster.is_eager() {
            self.drop_all_partitions(now);
        }
    }

    /// Treats all partitions as lost, also those that wait for their start offsets.
    pub(super) fn drop_all_partitions(&mut self, now: Timestamp) {
        let mut released = self.partitions.cancel_restores();
        released.extend(without_slots(&self.cx.slots.assigned_partitions()));
        if !released.is_empty() {
            self.drop_lost(&released, now);
        }
    }

    /// Records a rebalance event, and settles the previous one if that still awaits its response.
    fn begin_rebalance_event(&mut self, now: Timestamp) {
        self.membership.on_coordinator_response();
        self.records.on_rebalance();
        self.abort_revoke(now);
        if self.cluster.is_eager() {
            self.partitions.cancel_restores();
            self.membership.release_all_stale();
        } else if let Some(restore) = self.partitions.take_any_pending_assign() {
            // Its partitions stay paused until their start offsets are known.
            self.finish_assign(restore, Vec::new(), now);
        }
    }

    /// Ends the revoke in progress without its final commit, since the partitions may already have a new owner.
    pub(super) fn abort_revoke(&mut self, now: Timestamp) {
        let Some(revoked) = self.membership.abort_revoke() else {
            return;
        };
        if !self.drop_lost(&without_slots(&revoked), now) {
            self.restart_remaining(now);
        }
    }

    /// Finishes the revoke in progress once it has nothing more to wait for, and rejoins the group when that is due.
    pub(super) fn poll_rebalance(&mut self, now: Timestamp) {
        if let Some(slots) = self.membership.overdue_revoke(now) {
            self.writes
                .end_stream_rows(&mut self.core, &self.cx, slots.iter().copied(), now);
        }
        let (handlers, writes, cx) = (&self.handlers, &self.writes, &self.cx);
        let is_running = |core: &EngineCore, awaited: &Awaited| {
            !handlers.running_calls(core, cx, awaited).is_empty()
                || writes.awaits_stream_ack(cx, awaited)
        };
        let revoked = self
            .membership
            .poll_revoke(&mut self.core, cx, is_running, now);
        if let Some(revoked) = revoked {
            self.finish_revoke(&revoked, now);
        }
        if !self.shutdown.is_in_progress() {
            let has_contested = self.partitions.has_contested();
            self.membership
                .rejoin_if_due(&mut self.cluster, has_contested, now);
        }
    }

    fn assign(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        self.membership.on_assign(&mut self.cx, partitions, now);
        self.topics.on_assign(now);
        // Flush pending actions and counters first: they may refer to the slot (index) of an old partition, which is
        // about to be freed.
        self.execute_actions(now);
        self.collect_counters(now);
        let restoring = self.partitions.restoring();
        match self
            .cx
            .slots
            .allocate(&mut self.core, partitions, &restoring)
        {
            Ok(slotted) => {
                self.health.on_assignment(partitions);
                if slotted.is_empty() {
                    warn_on_error(self.cluster.assign(&[]));
                    self.membership.complete_assignment(now);
                } else {
                    let job = self
                        .partitions
                        .begin_assign(&mut self.cluster, slotted, now);
                    self.read_group_for(job);
                }
            }
            Err(reason) => {
                self.stop_with(reason, now);
                warn_on_error(self.cluster.assign(&[]));
            }
        }
    }

    fn finish_revoke(&mut self, partitions: &[SlottedPartition], now: Timestamp) {
        let is_clean = self.end_assignments(partitions);
        warn_on_error(self.cluster.unassign(&without_slots(partitions)));
        if self.cluster.is_eager() {
            // An eager protocol revokes everything and then assigns again. Otherwise the remaining partitions are final.
            self.membership.await_assignment();
        } else if !is_clean {
            self.restart_remaining(now);
        }
    }

    /// Ends the assignments of lost partitions, and unassigns them. Returns true if nothing was left to commit.
    fn drop_lost(&mut self, partitions: &[TopicPartition], now: Timestamp) -> bool {
        let lost = self.membership.on_lost(&mut self.cx, partitions);
        let is_clean = self.end_without_commit(&lost, now);
        warn_on_error(self.cluster.unassign(partitions));
        is_clean
    }

    pub(super) fn end_without_commit(
        &mut self,
        partitions: &[SlottedPartition],
        now: Timestamp,
    ) -> bool {
        // End the assignments before notifying the observer, so that none of their records starts while a slow observer
        // runs.
        let is_clean = self.end_assignments(partitions);
        for (_, partition) in partitions {
            self.cx.notify(|observer| observer.lost(partition));
        }
        self.reclaim_all_queued(now);
        is_clean
    }

    /// Requests the start offsets of paused partitions. Call it whenever a commit has ended.
    pub(super) fn request_deferred_restores(&mut self) {
        while let Some(job) = self
            .partitions
            .request_deferred_restore(&self.core, &mut self.cluster)
        {
            self.read_group_for(job);
        }
    }

    fn read_group_for(&mut self, job: u64) {
        if let Some(causal) = &mut self.causal {
            causal.read_group_for(job, &self.core, &mut self.cluster);
        }
    }

    /// Handles start offsets from the restorer. A response may cover only some of the requested partitions.
    pub(super) fn on_start_offsets(&mut self, response: RestoreResponse, now: Timestamp) {
        self.partitions.record_restore_error(&response);
        let admitted = match &mut self.causal {
            _ if response.restored.is_empty() => None,
            Some(causal) => causal.block_until_group_read(&self.cx.slots, response, now),
            None => Some(response),
        };
        let Some(response) = admitted else {
            return;
        };
        let mut resolved = Vec::with_capacity(response.restored.len());
        for (slot, result) in response.restored {
            match result {
                Ok(found) => resolved.push((slot, found)),
                Err(reason) => self.stop_with(reason, now),
            }
        }
        let Some(mut restore) = self.partitions.take_pending_assign(response.id) else {
            return self.start_deferred(response.id, &resolved, now);
        };
        let starts = self.begin_assignments(&restore.take_resolved(&resolved), now);
        self.finish_assign(restore, starts, now);
    }

    fn finish_assign(&mut self, restore: Restore, starts: Vec<Start>, now: Timestamp) {
        let is_stopping = self.shutdown.is_in_progress();
        self.partitions
            .finish_assign(&mut self.cluster, restore, starts, is_stopping);
        self.membership.complete_assignment(now);
    }

    /// Starts partitions that were assigned, and paused until their start offsets were known.
    fn start_deferred(
        &mut self,
        job: u64,
        resolved: &[(PartitionSlot, ResolvedStart)],
        now: Timestamp,
    ) {
        let ready = resolved.iter().filter_map(|(slot, found)| {
            Some((*slot, self.partitions.take_deferred(job, *slot)?, found))
        });
        let ready = Vec::from_iter(ready);
        for start in self.begin_assignments(&ready, now) {
            warn_on_error(self.cluster.seek(slice::from_ref(&start)));
            if !self.shutdown.is_in_progress() {
                warn_on_error(self.cluster.resume(&[start.tp]));
            }
        }
    }
}
