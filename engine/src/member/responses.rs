//! Dispatches the cluster's responses and errors to the components that they concern.

use keyway_core::{CommitAnswer, CommitFinished, DeletedRecords, PartitionSlot, Timestamp};

use super::Member;
use super::causal::CausalUpdate;
use crate::api::errors::stop::StopReason;
use crate::cluster::jobs::causal::CausalResponse;
use crate::cluster::jobs::commits::Transacted;
use crate::cluster::jobs::restore::PRE_JOIN_ID;
use crate::cluster::jobs::topics::{AuditResult, EndOffsets, TopicIdsFetched, TopicsListed};
use crate::cluster::metadata::encoder::log_format_change;
use crate::cluster::{Cluster, Defect, Response};
use crate::kafka::{ClientError, OutputEnds, TopicPartition};

impl<C: Cluster> Member<C> {
    pub(super) fn on_response(&mut self, response: Response, now: Timestamp) {
        if matches!(
            response,
            Response::Restored(_)
                | Response::TopicIdsFetched(_)
                | Response::Causal(_)
                | Response::CatchUp(_)
        ) {
            self.stop_if_cluster_changed();
        }
        match response {
            Response::Committed(finished) => self.on_commit_response(&finished, now),
            Response::Transacted(response) => self.on_transaction_response(*response, now),
            Response::KeptAlive(job) => {
                // First, so that the core plans no other commit of those partitions.
                self.yield_to_foreign_commits(&job, now);
                self.membership
                    .on_keep_alive_response(&mut self.core, &self.cx, &job, now);
                self.request_deferred_restores();
            }
            Response::MetadataNotStored(partition) => {
                self.cx.owned.distrust_metadata();
                self.membership.renew_lease(&mut self.core, &self.cx, now);
                let result =
                    self.writes
                        .on_metadata_not_stored(&mut self.core, &self.cx, partition, now);
                self.stop_on_error(result, now);
            }
            Response::TransactionalIdDenied(error) => {
                self.stop_without_commit(StopReason::Client(error), now);
            }
            Response::Restored(response) if response.id == PRE_JOIN_ID => {
                self.on_initial_metadata(response.failure, now);
            }
            Response::Restored(response) => self.on_start_offsets(response, now),
            Response::Causal(response) => self.on_causal_response(response, now),
            Response::CatchUp(read) => {
                let deferred = self.records.deferred_mut();
                if let Some((slot, deleted)) =
                    deferred.on_response(&mut self.core, &self.cx, *read, now)
                {
                    self.on_deleted_unread(slot, &deleted, now);
                }
            }
            Response::Barrier(barrier) => {
                let result = self
                    .stages
                    .on_barrier(&mut self.core, &self.cx, *barrier, now);
                self.stop_on_error(result, now);
            }
            Response::TopicsListed(response) => self.on_topic_list(response, now),
            Response::TopicIdsFetched(response) => self.on_topic_ids(&response, now),
            Response::TopicChecked(topic, finding) => {
                if let Some(error) = self.topics.required_mut().on_response(&topic, finding, now) {
                    self.on_client_error(error, None, now);
                }
            }
            Response::PartitionsCounted(total) => self.records.on_partitions_counted(total, now),
            Response::RetentionFetched(topic, retention) => {
                self.topics.settings_mut().on_response(&topic, retention);
            }
            Response::LogEndsFetched(ends) => self.on_log_ends(ends, now),
            Response::Audited(..) if self.shutdown.is_in_progress() => {}
            Response::Audited(round, result) => self.on_audit((round, result), now),
            Response::Written(reply) => {
                self.writes
                    .on_writer_reply(&mut self.core, &self.cx, reply, now);
            }
            Response::Defect(Defect { thread, panic }) => {
                self.stop_with(StopReason::Defect(format!("`{thread}`: {panic}")), now);
            }
        }
    }

    /// The core has already skipped these records of deferred keys, so another commit would hide them from the next start.
    pub(super) fn on_deleted_unread(
        &mut self,
        slot: PartitionSlot,
        deleted: &DeletedRecords,
        now: Timestamp,
    ) {
        if let Err(reason) = self
            .partitions
            .report_deleted_unread(&mut self.cx, slot, deleted)
        {
            self.stop_without_commit(reason, now);
        }
    }

    pub(super) fn on_client_error(
        &mut self,
        error: ClientError,
        partition: Option<&TopicPartition>,
        now: Timestamp,
    ) {
        if error.unauthorized_topic() == Some("") {
            // The response has an error for each topic that lacks its ACL.
            self.topics.expedite_ids(now);
        }
        let result = self.health.on_client_error(
            &mut self.cluster,
            &self.cx,
            &self.topics,
            error,
            partition,
            now,
        );
        self.stop_on_error(result, now);
    }

    /// Call it before the core has the response, and with it plans the next commit.
    fn notify_stored(&mut self, finished: &CommitFinished, ends: &OutputEnds, now: Timestamp) {
        if let Some(causal) = &mut self.causal {
            causal.check_topic_lists(&mut self.core, &self.cx, finished);
        }
        self.partitions
            .report_omissions(&mut self.core, &mut self.cx, now);
        self.writes.notify_stored(&self.cx, finished, ends);
        let encode_error = self.cx.owned.encode_error().take();
        if let Some(reason) = encode_error {
            self.stop_without_commit(reason, now);
        }
    }

    fn on_commit_response(&mut self, finished: &CommitFinished, now: Timestamp) {
        self.writes.end_commit_span(&self.cx, finished, &[]);
        self.health.on_commit_finished(finished);
        if let Some(causal) = &mut self.causal {
            causal.on_commit_response(&self.cx, finished, now);
        }
        self.notify_stored(finished, &OutputEnds::new(), now);
        self.partitions
            .end_riders(&mut self.core, &self.cx, finished, false, now);
        let mut parts = finished.partitions.iter();
        if parts.all(|part| part.answer != CommitAnswer::Unknown) {
            self.membership.on_coordinator_response();
        }
        self.membership.renew_lease(&mut self.core, &self.cx, now);
        let format = self.core.map_format();
        self.core.commit_finished(finished, now);
        log_format_change(format, self.core.map_format());
        self.request_deferred_restores();
    }

    fn on_transaction_response(&mut self, mut response: Transacted, now: Timestamp) {
        self.topics.required_mut().on_transaction(&response, now);
        let finished = &response.end.finished;
        self.writes
            .end_commit_span(&self.cx, finished, &response.end.staged);
        self.health.on_commit_finished(finished);
        self.stages
            .advance_changelogs(&self.cx, finished, &response.ends);
        self.notify_stored(finished, &response.ends, now);
        self.partitions
            .end_riders(&mut self.core, &self.cx, finished, true, now);
        self.writes
            .on_transaction_finished(&self.cx, &mut response, now);
        if !response.got_no_response {
            self.membership.on_coordinator_response();
        }
        self.membership.renew_lease(&mut self.core, &self.cx, now);
        let format = self.core.map_format();
        self.core.transaction_ended(&mut response.end, now);
        log_format_change(format, self.core.map_format());
        self.request_deferred_restores();
        // The next transaction runs while the records of this one are freed.
        self.execute_actions(now);
        super::writes::drop_staged(response.end.staged);
    }

    /// Joins the group once the initial metadata is known. After an error, the restorer retries by itself.
    fn on_initial_metadata(&mut self, error: Option<ClientError>, now: Timestamp) {
        self.topics.on_initial_metadata(error.as_ref(), now);
        if let Some(error) = error {
            return self.on_client_error(error, None, now);
        }
        let result = self
            .topics
            .join_group(&mut self.cluster, self.shutdown.is_in_progress(), now);
        self.stop_on_error(result, now);
    }

    fn on_topic_list(&mut self, response: TopicsListed, now: Timestamp) {
        if let Some(found) = &response.found {
            self.topics
                .subscriber()
                .log_matches(found, |error| self.health.latch_error(error, now));
            self.health.on_topic_list(&self.topics, found);
            if self.topics.observe_listed_counts(found) {
                self.membership.on_count_changed(now);
            }
        }
        let is_stopping = self.shutdown.is_in_progress();
        let result = self
            .topics
            .on_list(&mut self.cluster, response, is_stopping, now);
        self.stop_on_error(result, now);
    }

    fn on_topic_ids(&mut self, response: &TopicIdsFetched, now: Timestamp) {
        self.health.on_topic_ids(&self.topics, response, now);
        let (has_new_count, recreated) = self.topics.on_ids(response, now);
        if has_new_count {
            self.membership.on_count_changed(now);
        }
        if let Some(causal) = &mut self.causal {
            causal.detect_deleted_topics(&mut self.core, response, now);
        }
        let is_recreated = true;
        self.restart_partitions(&recreated, is_recreated, now);
        self.topics.report_known_ids(&mut self.core, &self.cx);
    }

    fn on_audit(&mut self, audit: (u64, AuditResult), now: Timestamp) {
        let is_rebalancing = self.is_rebalancing();
        let (membership, cluster) = (&mut self.membership, &mut self.cluster);
        if membership.accept_empty_assignment(audit.0, &audit.1, is_rebalancing, now) {
            self.health.on_assignment(&[]);
        }
        if membership.on_audit(cluster, &self.cx, audit, is_rebalancing, now) {
            self.topics.resubscribe(cluster, now);
        }
    }

    fn on_log_ends(&mut self, ends: Vec<(TopicPartition, EndOffsets)>, now: Timestamp) {
        if !self.shutdown.is_in_progress() {
            let status = self.shared_status().status();
            let is_rebalancing = self.is_rebalancing();
            let result = ends.iter().try_for_each(|(partition, _)| {
                self.topics
                    .check_first_fetch(&self.cluster, &status, partition, is_rebalancing)
            });
            self.stop_on_error(result.map_err(StopReason::from), now);
        }
        self.health.on_log_ends(&self.cx, ends, now);
    }

    fn on_causal_response(&mut self, response: CausalResponse, now: Timestamp) {
        let Some(causal) = &mut self.causal else {
            return;
        };
        if let CausalResponse::Group {
            group_snapshot: Ok(group),
            ..
        } = &response
        {
            self.records.on_causal_topics(&group.topics);
        }
        match causal.on_response(&mut self.core, &self.cx, response, now) {
            CausalUpdate::TopicMissing => return,
            CausalUpdate::GroupRead { unblocked } => {
                self.stop_if_gate_failed(now);
                if self.shutdown.has_error() {
                    // A startup failure must recur on the next start, so don't start any partition: it would commit its
                    // initial offset.
                    return;
                }
                for response in unblocked {
                    self.on_start_offsets(response, now);
                }
                // The group's commits may release records even if no partition starts.
                self.core.poll_gate(now);
            }
            CausalUpdate::Other => {}
        }
        self.stop_if_gate_failed(now);
    }
}
