//! The event loop of one consumer group member. Its thread has exclusive ownership of the cluster connection and the core.
//!
//! ```text
//!   one iteration:  inbox, worker reports --> core --> execute actions      (actions.rs)
//!                   timers: rebalances, topic refresh, shutdown
//!                   wait for records, a wake-up or a deadline
//!                   records --> core --> execute actions
//!                   cluster events: rebalances, end of partition, errors
//! ```
//!
//! The loop never blocks on a broker or a handler. The cluster's threads wait for brokers and respond through the inbox.
//!
//! The state is split among components, each a type with private fields in its own folder. `CONTRIBUTING.md` lists them.
//! Their methods borrow the core, the cluster and the [`Context`] as needed. They don't know each other, except that
//! [`HealthMonitor`] reads the others. The files beside this one are methods of [`Member`], which sequences any operation that
//! involves several. Only it executes the core's actions or starts a shutdown, because both can affect every component.

mod actions;
mod assignments;
mod awaited;
mod causal;
mod check_timer;
mod context;
mod core_config;
mod gate;
mod handlers;
mod health;
mod inbox;
mod leave;
mod membership;
mod partitions;
mod rebalance;
mod receive;
mod records;
mod responses;
mod restarts;
mod shutdown;
mod slots;
mod stages;
mod start;
mod stepping;
mod topics;
mod writes;

use std::sync::Arc;

use crossbeam_channel::Sender;
use keyway_core::{CommitReason, RouteId, Timestamp};
use keyway_offsets::Offset;

use self::causal::Causal;
use self::context::Context;
use self::gate::EngineCore;
use self::handlers::Handlers;
use self::health::{HealthMonitor, MemberView};
pub(crate) use self::inbox::{Inbound, Inbox, InboxSender, inbox};
use self::membership::Membership;
use self::partitions::Partitions;
pub(crate) use self::partitions::PauseTarget;
use self::receive::PollState;
use self::records::Records;
use self::shutdown::{Shutdown, ShutdownPlan};
use self::stages::Stages;
pub(crate) use self::start::MemberParts;
pub(crate) use self::topics::RefreshSchedule;
use self::topics::Topics;
use self::writes::{Handover, Writes};
use crate::api::errors::stop::{CommitError, Report, StopReason};
use crate::api::stream::DroppedBy;
use crate::base::runbook;
use crate::cluster::Cluster;
use crate::config::limits::Change;
use crate::kafka::SourceEvent;
use crate::status::snapshot::SharedStatus;

/// One member of a consumer group on one cluster.
pub(crate) struct Member<C> {
    core: EngineCore,
    cluster: C,
    cx: Context,
    poll_state: PollState,
    records: Records,
    handlers: Handlers,
    inbox: Inbox,
    topics: Topics,
    membership: Membership,
    partitions: Partitions,
    /// `None` without causal delivery.
    causal: Option<Causal>,
    stages: Stages,
    writes: Writes,
    health: HealthMonitor,
    shutdown: Shutdown,
}

impl<C: Cluster> Member<C> {
    /// Runs the loop until the member has shut down. Also returns the deadline of that shutdown, if it has one.
    pub(crate) fn run(mut self) -> (Result<Report, StopReason>, Option<Timestamp>) {
        while self.run_once() {}
        let deadline = self.shutdown.deadline();
        (self.finish(), deadline)
    }

    /// Runs one loop iteration: does all work that is ready, then waits for more. Returns false after the last iteration,
    /// which must be followed by [`Member::finish`].
    pub(crate) fn run_once(&mut self) -> bool {
        self.shared_status().heartbeat.beat(self.cx.now());
        self.drain_inbox();
        let now = self.drain_reports();
        if now >= self.core.next_deadline() {
            self.core.tick(now);
        }
        self.membership
            .maintain_lease(&mut self.core, &mut self.cx, now);
        if self.cx.shared.is_membership_expired() {
            self.cx.shared.notify_cancelled();
        }
        self.release_early_records(now);
        self.writes
            .release_checked_outputs(&mut self.core, &self.cx, now);
        self.execute_actions(now);
        self.poll_causal(now);
        self.send_standalone_outputs();
        self.topics.request_initial_metadata(&mut self.cluster);
        self.poll_rebalance(now);
        self.topics.refresh_if_due(&mut self.cluster, now);
        self.stop_at_record_limit(now);
        self.stop_if_runtime_lost(now);
        self.poll_streams(now);
        if self.poll_shutdown(now) || self.shutdown.is_abandoned() {
            return false;
        }
        self.reclaim_from_slow_workers(now);
        self.execute_actions(now);
        self.poll_catch_up(now);
        self.poll_commit_waiters(now);
        self.check_deferred_keys(now);
        self.query_settings_and_owners(now);
        self.publish_if_due(now);
        self.receive();
        self.drain_cluster_events();
        true
    }

    /// Returns the shared snapshot to which the member publishes its status.
    pub(crate) fn shared_status(&self) -> &Arc<SharedStatus> {
        self.health.shared_status()
    }

    fn drain_inbox(&mut self) {
        while let Some(message) = self.inbox.next() {
            let now = self.cx.now();
            match message {
                Inbound::Cluster(response) => self.on_response(response, now),
                Inbound::Drain { deadline } => {
                    self.begin_shutdown(ShutdownPlan::drain::<C>(deadline, now), now);
                }
                Inbound::Stop { deadline } => {
                    self.begin_shutdown(ShutdownPlan::stop::<C>(deadline, now), now);
                }
                Inbound::Commit { deadline, reply } => self.request_commit(deadline, reply, now),
                Inbound::Prepared(prepared) => {
                    let result = self.on_prepared(prepared, now);
                    self.stop_on_error(result, now);
                }
                Inbound::Send(request) => self.writes.queue_standalone(&self.cx, request),
                Inbound::Stream(event) => {
                    self.writes
                        .on_stream_event(&mut self.core, &self.cx, event, now);
                }
                Inbound::RewriteRiders(partitions) => self.rewrite_riders(&partitions),
                Inbound::Pause(target) => self.set_paused(&target, true, now),
                Inbound::Resume(target) => self.set_paused(&target, false, now),
                Inbound::Intervene(request) => {
                    request.serve(self.shutdown.is_in_progress(), now, |(action, record)| {
                        self.handlers
                            .intervene(&mut self.core, &mut self.cx, action, &record)
                    });
                }
                Inbound::InterveneInBulk(request) => {
                    request.serve(self.shutdown.is_in_progress(), now, |action| {
                        Ok(self
                            .handlers
                            .intervene_in_bulk(&mut self.core, &mut self.cx, action))
                    });
                }
                Inbound::Limit(change) => self.change_limit(&change, now),
                Inbound::Abandon => self.shutdown.abandon(),
            }
        }
    }

    /// Handles the events of the last poll. Call it after the records of that poll are delivered.
    fn drain_cluster_events(&mut self) {
        let now = self.cx.now();
        while let Some(event) = self.cluster.next_event() {
            match event {
                SourceEvent::Assign(tps) => self.on_assign(&tps, now),
                SourceEvent::Revoke(tps) => self.on_revoke(&tps, now),
                SourceEvent::Lost(tps) => self.on_lost(&tps, now),
                SourceEvent::Rejoined => self.on_rejoined(now),
                SourceEvent::EndOfPartition { tp, offset } => {
                    self.health.on_partition_read(&tp);
                    self.records
                        .on_partition_eof(&mut self.core, &self.cx, &tp, offset, now);
                }
                SourceEvent::OffsetOutOfRange { tp, offset, error } => {
                    self.health.on_partition_read(&tp);
                    tracing::warn!(
                        topic = &*tp.topic,
                        partition = %tp,
                        offset,
                        %error,
                        runbook = runbook::LOG_CUT_OFF,
                        "offset out of range: restarting the partition from its committed offset"
                    );
                    self.restart_out_of_range(tp, now);
                }
                SourceEvent::TokenRefresh => self.cluster.renew_token(),
                SourceEvent::PartitionError { tp, error } => {
                    self.on_client_error(error, Some(&tp), now);
                }
                SourceEvent::ConsumerFailed(error) => self.replace_consumer(error, now),
                SourceEvent::Error(error) => self.on_client_error(error, None, now),
            }
        }
    }

    /// Passes the workers' reports to the core. Returns the time at which the last report was read.
    fn drain_reports(&mut self) -> Timestamp {
        self.writes.apply_stream_acks(&mut self.core, &self.cx);
        self.handlers.drain_reports(&mut self.core, &self.cx)
    }

    fn release_early_records(&mut self, now: Timestamp) {
        let is_stopping = self.shutdown.is_in_progress();
        let (core, cluster) = (&mut self.core, &mut self.cluster);
        self.records
            .release_early(core, cluster, &self.cx, is_stopping, now);
    }

    fn poll_causal(&mut self, now: Timestamp) {
        let may_accelerate = !self.shutdown.is_in_progress() && !self.is_rebalancing();
        if let Some(causal) = &mut self.causal {
            let (core, cluster) = (&mut self.core, &mut self.cluster);
            causal.poll(core, cluster, &self.cx.slots, may_accelerate, now);
        }
        self.stop_if_gate_failed(now);
    }

    /// Stops the member when the application drops a record stream, asks it to flush, and closes the streams when the member stops.
    fn poll_streams(&mut self, now: Timestamp) {
        if !self.handlers.has_streams() {
            return;
        }
        match self.handlers.stream_dropped_by() {
            _ if self.cx.shared.is_stopping() => {}
            Some(DroppedBy::Application) => {
                tracing::info!("the record stream was dropped: stopping the engine");
                self.stop(now);
            }
            Some(DroppedBy::Runtime) => self.stop_with(StopReason::RuntimeShutDown, now),
            None => {}
        }
        if self.cx.shared.is_stopping() {
            self.handlers.close_streams();
        } else if self.is_rebalancing() {
            self.handlers.withdraw_cancelled_from_streams();
        }
        self.handlers
            .poll_failed_flushes(&mut self.core, &self.cx, now);
        let shutdown = self.shutdown.is_in_progress().then_some(Handover::Shutdown);
        let handover = shutdown.or(self.membership.is_revoking().then_some(Handover::Revoke));
        let request = |is_needed| self.handlers.request_flush_of_streams(is_needed);
        self.writes
            .request_flush(&self.core, &self.cx, handover, request);
    }

    /// A member that is shutting down leaves unread records to the partition's next owner.
    fn poll_catch_up(&mut self, now: Timestamp) {
        if !self.shutdown.is_in_progress() {
            self.records
                .deferred_mut()
                .poll(&mut self.core, &mut self.cluster, &self.cx, now);
        }
    }

    fn send_standalone_outputs(&mut self) {
        let expects_assignment = (!self.membership.has_assignment() || self.is_rebalancing())
            && !self.shutdown.is_in_progress();
        self.writes
            .send_standalone(&mut self.core, &mut self.cluster, expects_assignment);
    }

    fn set_paused(&mut self, target: &PauseTarget, paused: bool, now: Timestamp) {
        self.partitions
            .set_paused(&mut self.core, &mut self.cx, target, paused, now);
    }

    fn change_limit(&mut self, change: &Change, now: Timestamp) {
        tracing::info!("changing a limit: {change}");
        self.cx
            .record_event("limit_changed", format!("limit changed: {change}"));
        match change {
            Change::Concurrency(route, calls) => self.core.set_concurrency(*route, *calls, now),
            _ => self.records.change_rate_limit(&mut self.core, change, now),
        }
    }

    /// Starts a commit, and replies once every record that is complete now has been committed.
    fn request_commit(
        &mut self,
        deadline: Timestamp,
        reply: Sender<Result<(), CommitError>>,
        now: Timestamp,
    ) {
        // Include records whose handler has returned, even if the worker has not reported them yet.
        self.reclaim_all_queued(now);
        let now = self.drain_reports();
        self.writes
            .add_commit_waiter(self.core.mark(), deadline, reply);
        self.core.commit_now(CommitReason::Requested, None, now);
        self.execute_actions(now);
    }

    fn poll_commit_waiters(&mut self, now: Timestamp) {
        self.writes.resolve_commit_waiters(&self.core, now);
        if self.writes.has_commit_waiters() {
            self.core.commit_now(CommitReason::Requested, None, now);
            self.execute_actions(now);
        }
    }

    fn check_deferred_keys(&mut self, now: Timestamp) {
        let is_uncompacted = |topic: &str| self.topics.settings().is_uncompacted(topic);
        let (core, deferred) = (&mut self.core, self.records.deferred_mut());
        for (slot, deleted) in
            deferred.check_if_due(core, &self.cluster, &self.cx, is_uncompacted, now)
        {
            self.on_deleted_unread(slot, &deleted, now);
        }
    }

    /// Requests the topics' settings and an audit of the group's assignment, if they are due.
    fn query_settings_and_owners(&mut self, now: Timestamp) {
        if self.shutdown.is_in_progress() {
            return;
        }
        let is_rebalancing = self.is_rebalancing();
        let (core, cluster) = (&self.core, &mut self.cluster);
        self.topics.settings_mut().refresh_if_due(cluster, now);
        let subscribed = self.topics.subscriber().subscribed();
        self.membership
            .audit_if_due(core, cluster, subscribed, is_rebalancing, now);
    }

    fn publish_if_due(&mut self, now: Timestamp) {
        if !self.is_idle() {
            self.health.on_activity(now);
        }
        if self.health.is_status_due(now) {
            self.check_and_publish(now);
        }
    }

    /// Returns true if the member has received an assignment, even an empty one, and has nothing to do.
    fn is_idle(&self) -> bool {
        self.core.is_idle()
            && self.membership.was_ever_assigned()
            && !self.is_rebalancing()
            && !self.partitions.is_preparing()
    }

    /// Runs the periodic checks, which are due four times a second, and publishes a status snapshot.
    fn check_and_publish(&mut self, now: Timestamp) {
        if let Some(probe) = self.health.due_probe(&self.cx, now) {
            if self.health.needs_topic_list(&probe, &self.topics, now) {
                self.topics.refresh(&mut self.cluster, now);
            }
            probe.run(&mut self.core, &mut self.cluster, &self.cx.slots, now);
        }
        self.topics.refresh_ids_if_due(&mut self.cluster, now);
        for (slot, partition) in self.cx.slots.assigned() {
            if let Some(log_end) = self.cluster.log_end(partition).and_then(Offset::new) {
                self.core.log_end_fetched(slot, log_end, now);
            }
        }
        self.records
            .update_group_share(&mut self.cluster, &self.cx, now);
        if self.membership.was_ever_assigned() {
            self.topics.required_mut().on_assigned();
        }
        if !self.shutdown.is_in_progress() {
            self.health.query_logs(&mut self.cluster, &self.cx, now);
            self.topics
                .required_mut()
                .check_if_due(&mut self.cluster, now);
        }
        self.cx.shared.log_limiter().log_due_summaries(now);
        self.publish_status(now);
        // The interval starts after publishing, so that slow snapshots don't run back to back.
        self.health.schedule_status(self.cx.now());
    }

    /// Takes a status snapshot, and publishes it to the metrics and the shared snapshot.
    fn publish_status(&mut self, now: Timestamp) {
        self.detect_stuck_calls(now);
        let at_millis = self.cx.shared.clock().wall_millis();
        self.core.set_wall_time(at_millis, self.cx.now());
        self.collect_counters(now);
        self.writes.prune_output_errors(&self.core, &self.cx, now);
        self.records.report_order_problems(&mut self.cx, now);
        let causal = self.causal.as_mut().zip(self.core.gate().as_causal());
        let causal = causal.map(|(causal, gate)| causal.status(gate, &self.cx.slots, now));
        let overdue_acks = self.writes.overdue_acks(&self.cx, now);
        let view = MemberView {
            core: &self.core,
            cluster: &self.cluster,
            topics: &self.topics,
            membership: &self.membership,
            partitions: &self.partitions,
            causal: self.causal.as_ref(),
            stages: &self.stages,
            records: &self.records,
            handlers: &self.handlers,
            writes: &self.writes,
            overdue_acks: &overdue_acks,
            is_idle: self.is_idle(),
            is_stopping: self.shutdown.is_in_progress(),
        };
        self.health
            .publish(&view, &mut self.cx, causal, at_millis, now);
        let waiting = self.health.take_waiting_topics();
        self.topics.settings_mut().mark_needed(waiting, now);
    }

    /// Finds handler calls that have run for too long, and adds extra workers to replace the stuck ones.
    fn detect_stuck_calls(&mut self, now: Timestamp) {
        let mut scan = self.handlers.begin_call_scan();
        for route in self.handlers.routes() {
            if let Some(extra) = self.handlers.scan_calls(&mut scan, route, now) {
                self.set_extra_workers(route, extra, now);
            }
        }
        self.handlers.finish_call_scan(scan, &self.cx, now);
    }

    fn set_extra_workers(&mut self, route: RouteId, extra: u32, now: Timestamp) {
        tracing::info!(
            topic = self.cx.slots.topic_of_route(route),
            surplus = extra,
            "adjusting the number of extra workers that replace stuck handler calls"
        );
        self.core.set_extra_concurrency(route, extra, now);
        self.execute_actions(now);
    }

    fn collect_counters(&mut self, now: Timestamp) {
        let latencies = self.handlers.take_handler_latencies();
        self.health
            .collect_counters(&mut self.core, &self.cx, latencies, now);
    }
}
