//! Sequences the steps of a rebalance across the components. The state and the rules are in [`Partitions`](super::Partitions).
//!
//! ```text
//!   Assign  --> fetch start offsets ----------------------------------------> begin_assignment --> Cluster::assign
//!   Revoke  --> stop dispatching --> wait for handlers --> final commit ----> end_assignments  --> Cluster::unassign
//!   Lost    ----------------------------------------------------------------> end_assignments  --> Cluster::unassign
//!   restart --> end_assignments --> pause, fetch start offsets -------------> begin_assignment --> Cluster::seek, resume
//! ```

use std::slice;

use keyway_core::{PartitionSlot, Timestamp};

use super::Member;
use super::context::warn_on_error;
use super::partitions::{RebalanceStep, check_unread_deleted, start_position};
use super::slots::{SlottedPartition, without_slots};
use crate::base::metrics;
use crate::cluster::Cluster;
use crate::cluster::kafka::restore::{ResolvedStart, RestoreResponse};
use crate::kafka::{Start, TopicPartition};

impl<C: Cluster> Member<C> {
    pub(super) fn on_rebalance(&mut self, step: RebalanceStep, now: Timestamp) {
        self.partitions.on_coordinator_response();
        self.records.on_rebalance();
        match &step {
            // An empty assignment does not prove membership: librdkafka sends one after each revoke, without contacting the
            // coordinator.
            RebalanceStep::Assign(partitions) if !partitions.is_empty() => {
                self.core.renew_lease(now, now);
            }
            // The rebalance in progress belongs to a membership that has ended.
            RebalanceStep::Lost(_) => self.abort_rebalance(),
            _ => {}
        }
        self.partitions.queue_rebalance(step);
        self.poll_rebalance(now);
    }

    pub(super) fn abort_rebalance(&mut self) {
        if let Some(revoked) = self.partitions.abort_rebalance() {
            self.end_assignments(&revoked);
        }
    }

    /// Runs rebalance steps until one has to wait.
    pub(super) fn poll_rebalance(&mut self, now: Timestamp) {
        while let Some(step) = self.partitions.next_rebalance_step(&mut self.core, now) {
            match step {
                RebalanceStep::Assign(partitions) if self.shutdown.is_in_progress() => {
                    tracing::debug!(
                        ?partitions,
                        "ignoring partitions that were assigned during shutdown"
                    );
                    warn_on_error(self.cluster.assign(&[]));
                }
                RebalanceStep::Assign(partitions) => self.assign(&partitions, now),
                RebalanceStep::Revoke(partitions) => {
                    self.partitions
                        .begin_revoke(&mut self.core, &mut self.cx, &partitions, now);
                    self.reclaim_all_queued(now);
                }
                RebalanceStep::FinishRevoke { partitions, since } => {
                    self.finish_revoke(&partitions, now);
                    metrics::sample(metrics::REVOKE_DURATION, now.since(since).as_secs_f64());
                }
                RebalanceStep::Lost(partitions) => self.drop_lost(&partitions, now),
            }
        }
    }

    fn assign(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        self.partitions.on_assigned(&mut self.cx, partitions, now);
        // Flush pending commands and counters first: they may refer to the slot (index) of an old partition, which is
        // about to be freed.
        self.execute_commands(now);
        self.collect_counters(now);
        let restoring = self.partitions.restoring();
        match self
            .cx
            .slots
            .allocate(&mut self.core, partitions, &restoring)
        {
            Ok(slotted) => {
                self.health.on_assignment(partitions);
                self.partitions
                    .begin_assign(&self.core, &mut self.cluster, slotted, now);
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
            self.partitions.await_assignment();
        } else if !is_clean {
            self.restart_remaining(now);
        }
    }

    fn drop_lost(&mut self, partitions: &[TopicPartition], now: Timestamp) {
        let partitions = self.partitions.on_lost(&mut self.cx, partitions);
        // End the assignments before notifying the observer, so that none of their records starts while a slow observer
        // runs.
        self.end_assignments(&partitions);
        for (_, partition) in &partitions {
            self.cx.notify(|observer| observer.lost(partition));
        }
        self.reclaim_all_queued(now);
        warn_on_error(self.cluster.unassign(&without_slots(&partitions)));
    }

    /// Handles start offsets from the restorer. A response may cover only some of the requested partitions.
    pub(super) fn on_start_offsets(&mut self, response: RestoreResponse, now: Timestamp) {
        let Some(response) = self.partitions.admit_start_offsets(&self.core, response) else {
            return;
        };
        let mut resolved = Vec::with_capacity(response.restored.len());
        for (slot, result) in response.restored {
            let check = |found: ResolvedStart| {
                let stored = found.with_key_offsets.as_ref();
                self.records
                    .deferred()
                    .check_restored(&self.cx, slot, stored)?;
                Ok(found)
            };
            match result.and_then(check) {
                Ok(found) => resolved.push((slot, found)),
                Err(reason) => self.stop_with(reason, now),
            }
        }
        let Some(mut restore) = self.partitions.take_pending_assign(response.id) else {
            return self.start_deferred(response.id, &resolved, now);
        };
        let ready = restore.take_resolved(&resolved).into_iter();
        let starts = ready
            .map(|(slot, partition, found)| self.begin_assignment(slot, &partition, found, now))
            .collect();
        let is_stopping = self.shutdown.is_in_progress();
        self.partitions
            .finish_assign(&mut self.cluster, restore, starts, is_stopping, now);
    }

    /// Starts partitions that were assigned, and paused until their start offsets were known.
    fn start_deferred(
        &mut self,
        job: u64,
        resolved: &[(PartitionSlot, ResolvedStart)],
        now: Timestamp,
    ) {
        for (slot, found) in resolved {
            let Some(partition) = self.partitions.take_deferred(job, *slot) else {
                continue;
            };
            let start = self.begin_assignment(*slot, &partition, found, now);
            warn_on_error(self.cluster.seek(slice::from_ref(&start)));
            if !self.shutdown.is_in_progress() {
                warn_on_error(self.cluster.resume(&[partition]));
            }
        }
    }

    /// Begins the assignment of a partition whose start offset is known. Returns the offset to fetch from.
    fn begin_assignment(
        &mut self,
        slot: PartitionSlot,
        partition: &TopicPartition,
        found: &ResolvedStart,
        now: Timestamp,
    ) -> Start {
        let restored = self
            .core
            .gate()
            .adjust_start(slot, partition, &found.restored);
        self.partitions.report_deleted(&mut self.cx, slot, found);
        self.stop_on_error(check_unread_deleted(&self.core, partition, &restored), now);
        let result = self.partitions.begin_assignment(
            &mut self.core,
            &self.cluster,
            &mut self.cx,
            (slot, found),
            &restored,
            now,
        );
        self.stop_on_error(result, now);
        start_position(&self.core, slot, partition, found)
    }

    /// Ends the assignments of these partitions. Returns true if all their complete records are known to be committed.
    pub(super) fn end_assignments(&mut self, partitions: &[SlottedPartition]) -> bool {
        let ended = self
            .partitions
            .end_assignments(&mut self.core, &mut self.cx, partitions);
        for (_, partition) in partitions {
            self.health.on_partition_unassigned(partition);
        }
        self.shutdown.on_assignments_ended(ended.all_committed);
        ended.is_clean
    }

    /// Ends assignments and begins them again from the committed offsets, without a rebalance. Records that are complete
    /// but not committed are processed again.
    ///
    /// The cause may be an offset out of range, a truncated log, a recreated topic (`is_recreated`), or causal delivery.
    pub(super) fn restart_partitions(
        &mut self,
        partitions: &[TopicPartition],
        is_recreated: bool,
        now: Timestamp,
    ) {
        if self.shutdown.is_in_progress() {
            return;
        }
        let restart = self.partitions.plan_restart(
            &mut self.cluster,
            &self.cx,
            partitions,
            is_recreated,
            now,
        );
        let Some(restart) = restart else {
            return;
        };
        let is_clean = self.end_assignments(restart.partitions());
        self.partitions
            .begin_restart(&self.core, &mut self.cluster, restart);
        if !is_clean {
            self.restart_remaining(now);
        }
    }

    /// Restarts a partition whose fetch offset is out of range. Its hole map is kept, to report which records were
    /// deleted.
    pub(super) fn restart_out_of_range(&mut self, partition: TopicPartition, now: Timestamp) {
        let assignment = self.cx.slots.assignment(&partition);
        // With transactions, the in-memory hole map does not apply: a finished record counts as lost unless it was
        // committed.
        let assignment = assignment.filter(|_| !self.cx.shared.stages_outputs());
        let map = assignment.map(|(slot, _)| (slot, self.core.progress(slot)));
        self.restart_partitions(&[partition], false, now);
        if let Some((slot, map)) = map {
            self.partitions.keep_out_of_range_map(slot, map);
        }
    }

    /// With causal delivery, restarts all remaining partitions after a partition was revoked or restarted with
    /// completed but uncommitted records. Outputs caused by those records may already have been sent, or be in the
    /// remaining partitions.
    fn restart_remaining(&mut self, now: Timestamp) {
        if self.shutdown.is_in_progress() {
            return;
        }
        if let Some(remaining) = self.partitions.begin_causal_restart(&self.core, &self.cx) {
            self.restart_partitions(&remaining, false, now);
        }
    }
}
