//! Ends assignments without a rebalance: after a recreated topic, a truncated log, another client's commit, a failed consumer or a
//! change of cluster.

use keyway_core::Timestamp;

use super::Member;
use super::slots::without_slots;
use crate::api::errors::stop::StopReason;
use crate::cluster::Cluster;
use crate::cluster::jobs::commits::KeepAliveJob;
use crate::kafka::{ClientError, TopicPartition};

impl<C: Cluster> Member<C> {
    /// Ends assignments and begins them again from the committed offsets, without a rebalance. Records that are complete
    /// but not committed are processed again.
    ///
    /// The cause may be an offset out of range, a truncated log, or causal delivery. If the topic `is_recreated`, they begin
    /// at the start of its log instead.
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
        self.request_deferred_restores();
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
    pub(super) fn restart_remaining(&mut self, now: Timestamp) {
        let (Some(causal), false) = (&mut self.causal, self.shutdown.is_in_progress()) else {
            return;
        };
        let remaining = without_slots(&self.cx.slots.assigned_partitions());
        if !remaining.is_empty() {
            causal.record_restart(&remaining);
            self.restart_partitions(&remaining, false, now);
        }
    }

    /// Stops the partitions for which a keep-alive has found another client's commit.
    pub(super) fn yield_to_foreign_commits(&mut self, job: &KeepAliveJob, now: Timestamp) {
        let contested = self
            .membership
            .report_foreign_commits(&mut self.cx, job, now);
        if contested.is_empty() {
            return;
        }
        let is_clean = self.end_without_commit(&contested, now);
        self.partitions
            .pause_contested(&mut self.cluster, contested, now);
        if !is_clean {
            self.restart_remaining(now);
        }
    }

    /// Drops all partitions, which the group gives to others once the session has expired, and joins with a new consumer.
    pub(super) fn replace_consumer(&mut self, error: ClientError, now: Timestamp) {
        self.abort_revoke(now);
        self.drop_all_partitions(now);
        self.membership.await_assignment();
        self.on_client_error(error, None, now);
        let result = self.cluster.replace_consumer();
        self.stop_on_error(result.map_err(StopReason::Client), now);
    }

    /// Drops all partitions and stops the member if its client has reached another cluster. Call it between receiving
    /// records, start offsets or topic ids and using them: librdkafka has the new cluster id by then.
    pub(super) fn stop_if_cluster_changed(&mut self) {
        let Err(error) = self.topics.check_cluster_id(&self.cluster) else {
            return;
        };
        let now = self.cx.now();
        self.abort_revoke(now);
        self.partitions.cancel_restores();
        let assigned = self.cx.slots.assigned_partitions();
        self.end_without_commit(&assigned, now);
        self.stop_with(error.into(), now);
    }
}
