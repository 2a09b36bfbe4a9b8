//! The member's health: client errors, readiness, and the status snapshot for operators, probes and metrics.
//!
//! ```text
//!   client errors --> latched until resolved --.
//!   the other components (read only) ----------+--> snapshot --> troubles, events --> metrics, shared snapshot
//! ```

mod batch_limits;
mod causes;
mod circuits;
mod client_errors;
mod crashes;
mod deferred;
mod events;
mod fetch_states;
mod fetches;
mod incidents;
mod lag;
mod latched_errors;
mod not_deferred;
mod outages;
mod readiness;
mod restart;
mod retention;
mod snapshot;
mod tenants;
mod troubles;
mod unhandled_share;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use keyway_core::{
    CircuitState, CommitAnswer, CommitFinished, Durations, LaneScan, LaneSnapshot, PartitionAnswer,
    PartitionSlot, RouteId, Timestamp,
};

use self::batch_limits::BatchLimitLog;
use self::circuits::CircuitLog;
use self::crashes::Crashes;
pub(super) use self::crashes::log_crash_event;
use self::events::OngoingIssues;
use self::fetch_states::FetchStates;
use self::fetches::FetchWatch;
use self::incidents::Incidents;
use self::latched_errors::{LatchedErrors, Probe};
use self::not_deferred::DeferralExplainer;
use self::outages::Outages;
use self::restart::RestartWatch;
use self::retention::RetentionWatch;
use self::snapshot::SnapshotBuilder;
use self::troubles::{MAX_TROUBLES, TroubleFinder};
use self::unhandled_share::UnhandledShares;
use self::waits::WaitWatch;
use super::causal::Causal;
use super::check_timer::CheckTimer;
use super::context::Context;
use super::gate::EngineCore;
use super::handlers::Handlers;
use super::membership::Membership;
use super::partitions::Partitions;
use super::records::Records;
use super::stages::Stages;
use super::topics::Topics;
use super::writes::Writes;
use crate::api::causal_status::CausalStatus;
use crate::api::subscription::Match;
use crate::base::metrics;
use crate::cluster::Cluster;
use crate::cluster::jobs::topics::{EndOffsets, FoundTopics, TopicIdsFetched};
use crate::config::resolved::Settings;
use crate::kafka::{ClientError, TopicPartition, fetch_bytes};
use crate::status::health::NotReady;
use crate::status::lag_trend::LagTrends;
use crate::status::metrics::publish::MetricsPublisher;
use crate::status::snapshot::{
    FetchState, History, Ownership, PartitionStatus, Sample, SharedStatus, Status, Trouble,
};

/// Tracks errors, and publishes the member's status and metrics.
pub(crate) struct HealthMonitor {
    shared_status: Arc<SharedStatus>,
    metrics: MetricsPublisher,
    latched: LatchedErrors,
    /// The client's last transient error and its time, except for "all brokers down".
    last_transient_error: Option<(ClientError, Timestamp)>,
    lane_scan: LaneScan,
    fetch_states: FetchStates,
    restart: RestartWatch,
    retention: RetentionWatch,
    trends: Trends,
    detectors: Detectors,
    status_timer: CheckTimer,
    /// When the member was last busy, for computing its idle time.
    active_at: Timestamp,
}

/// What earlier snapshots contribute to the next.
struct Trends {
    history: History,
    lag: LagTrends,
    waits: WaitWatch,
    started_at: Timestamp,
    was_ready: bool,
}

/// Each of these finds, explains or logs one kind of problem in a snapshot.
struct Detectors {
    circuits: CircuitLog,
    fetches: FetchWatch,
    deferral: DeferralExplainer,
    batch_limits: BatchLimitLog,
    incidents: Incidents,
    unhandled_shares: UnhandledShares,
    crashes: Crashes,
    outages: Outages,
    troubles: TroubleFinder,
    ongoing: OngoingIssues,
}

/// Read-only access to the rest of the member, for a status snapshot.
pub(crate) struct MemberView<'a, C> {
    pub(crate) core: &'a EngineCore,
    pub(crate) cluster: &'a C,
    pub(crate) topics: &'a Topics,
    pub(crate) membership: &'a Membership,
    pub(crate) partitions: &'a Partitions,
    pub(crate) causal: Option<&'a Causal>,
    pub(crate) stages: &'a Stages,
    pub(crate) records: &'a Records,
    pub(crate) handlers: &'a Handlers,
    pub(crate) writes: &'a Writes,
    pub(crate) overdue_acks: &'a [Trouble],
    pub(crate) is_idle: bool,
    pub(crate) is_stopping: bool,
}

impl HealthMonitor {
    /// Creates the component, and registers the metric series of the topics that are subscribed by name.
    pub(crate) fn new(settings: &Settings, cx: &Context, now: Timestamp) -> Self {
        let shared_status = Arc::new(SharedStatus::new(settings, cx.shared.clock().clone()));
        let mut metrics = MetricsPublisher::default();
        for topic in settings.subscription.names() {
            if let Some(route) = cx.slots.route_of(topic) {
                metrics.topics.topic_entry(topic, route, Timestamp::NEVER);
            }
        }
        let fetch_bytes = fetch_bytes(&settings.client.client);
        Self {
            shared_status,
            metrics,
            latched: LatchedErrors::default(),
            last_transient_error: None,
            lane_scan: LaneScan::default(),
            fetch_states: FetchStates::default(),
            restart: RestartWatch::new(),
            retention: RetentionWatch::default(),
            trends: Trends {
                history: History::default(),
                lag: LagTrends::default(),
                waits: WaitWatch::new(settings),
                started_at: now,
                was_ready: false,
            },
            detectors: Detectors {
                circuits: CircuitLog::default(),
                fetches: FetchWatch::new(fetch_bytes, settings.fetch_sizing.budget, now),
                deferral: DeferralExplainer::new(settings.deferrals()),
                batch_limits: BatchLimitLog::default(),
                incidents: Incidents::default(),
                unhandled_shares: UnhandledShares::default(),
                crashes: Crashes::default(),
                outages: Outages::default(),
                troubles: TroubleFinder::new(settings.commit.interval),
                ongoing: OngoingIssues::default(),
            },
            status_timer: CheckTimer::default(),
            active_at: Timestamp::default(),
        }
    }

    pub(crate) fn shared_status(&self) -> &Arc<SharedStatus> {
        &self.shared_status
    }
}

// Events that latch or clear errors.
impl HealthMonitor {
    /// Latches an error that concerns no particular partition. Returns true if it is new.
    pub(crate) fn latch_error(&mut self, error: &ClientError, now: Timestamp) -> bool {
        self.latched.latch(error, None, now)
    }

    /// Records that a record or the end of this partition was read.
    pub(crate) fn on_partition_read(&mut self, partition: &TopicPartition) {
        if !self.latched.is_empty() {
            self.latched.on_read(partition);
        }
    }

    pub(crate) fn on_assignment(&mut self, partitions: &[TopicPartition]) {
        self.latched.on_assignment(partitions);
    }

    pub(crate) fn on_partition_unassigned(&mut self, partition: &TopicPartition) {
        self.latched.on_unassigned(partition);
    }

    pub(crate) fn on_commit_finished(&mut self, finished: &CommitFinished) {
        let is_stored = |part: &PartitionAnswer| part.answer == CommitAnswer::Stored;
        if finished.partitions.iter().any(is_stored) {
            self.latched.on_commit_stored();
        }
        let is_sent = |part: &PartitionAnswer| part.answer != CommitAnswer::Unchanged;
        if finished.partitions.iter().any(is_sent) {
            metrics::sample(metrics::COMMIT_DURATION, finished.took.as_secs_f64());
        }
        tracing::trace!(plan = finished.plan.0, took = ?finished.took, "commit finished");
    }

    pub(crate) fn on_topic_list(&mut self, topics: &Topics, found: &FoundTopics) {
        for (pattern, matched) in topics
            .subscriber()
            .subscription()
            .patterns()
            .zip(&found.matched)
        {
            if matches!(matched, Match::Topics(_)) {
                self.latched.on_topic_visible(pattern);
            }
        }
        self.latched.on_topic_list(&found.topics);
    }

    pub(crate) fn on_topic_ids(
        &mut self,
        topics: &Topics,
        response: &TopicIdsFetched,
        now: Timestamp,
    ) {
        for (topic, id) in response.ids.iter().flatten() {
            match id {
                Ok(_) => self.latched.on_topic_visible(topic),
                Err(error) if topics.subscriber().is_pattern_topic_gone(error, false) => {}
                Err(error) => {
                    if self.latch_error(error, now) && error.unauthorized_topic().is_some() {
                        client_errors::log_denied(error, None);
                    }
                }
            }
        }
    }

    /// Returns the retries that are due for latched errors whose recovery no other event would reveal.
    pub(crate) fn due_probe(&mut self, cx: &Context, now: Timestamp) -> Option<Probe> {
        self.latched
            .probe(|partition| cx.slots.is_assigned(partition), now)
    }

    /// Returns true if this probe needs a topic refresh.
    pub(crate) fn needs_topic_list(&self, probe: &Probe, topics: &Topics, now: Timestamp) -> bool {
        probe.lists_topics()
            && !self
                .latched
                .is_listing_redundant(topics.subscriber().subscription(), now)
    }

    /// Logs a state change of a circuit breaker, and adds it to the status history.
    pub(crate) fn on_circuit_change(
        &mut self,
        cx: &mut Context,
        writes: &Writes,
        route: RouteId,
        state: CircuitState,
        now: Timestamp,
    ) {
        self.detectors
            .circuits
            .log(&cx.slots, writes, route, state, now);
        self.detectors.circuits.record_event(cx, route, state, now);
    }
}

// Publishing the status snapshot and the metrics.
impl HealthMonitor {
    /// Resets the idle time.
    pub(crate) fn on_activity(&mut self, now: Timestamp) {
        self.active_at = now;
    }

    /// Requests log end offsets, if that is due.
    pub(crate) fn query_logs(&mut self, cluster: &mut impl Cluster, cx: &Context, now: Timestamp) {
        self.fetch_states.probe(&cx.slots, cluster, now);
    }

    pub(crate) fn on_log_ends(
        &mut self,
        cx: &Context,
        ends: Vec<(TopicPartition, EndOffsets)>,
        now: Timestamp,
    ) {
        self.fetch_states.on_response(&cx.slots, ends, now);
    }

    /// Returns the topics that had waiting records in the latest snapshot.
    pub(crate) fn take_waiting_topics(&mut self) -> Vec<Arc<str>> {
        self.retention.take_waiting_topics()
    }

    pub(crate) fn is_status_due(&self, now: Timestamp) -> bool {
        self.status_timer.is_due(now)
    }

    /// Schedules the next snapshot for one interval after `now`.
    pub(crate) fn schedule_status(&mut self, now: Timestamp) {
        self.status_timer.restart(now);
    }

    /// Adds each partition's counters and handler latencies to the metrics of its topic.
    pub(crate) fn collect_counters(
        &mut self,
        core: &mut EngineCore,
        cx: &Context,
        latencies: impl Iterator<Item = (PartitionSlot, Durations)>,
        now: Timestamp,
    ) {
        let topic_and_route = |slot| (&cx.slots.partition(slot).topic, cx.slots.route(slot));
        for (slot, counters) in core.take_partition_stats() {
            let (topic, route) = topic_and_route(slot);
            self.detectors.unhandled_shares.add(topic, &counters, now);
            self.metrics
                .topics
                .topic_entry(topic, route, now)
                .record_stats
                .merge(&counters);
        }
        for (slot, latencies) in latencies {
            let (topic, route) = topic_and_route(slot);
            self.metrics
                .topics
                .topic_entry(topic, route, now)
                .calls
                .merge(&latencies);
            self.trends.history.record_call_durations(&latencies);
        }
    }

    /// Takes a status snapshot, and publishes it to the metrics and the shared snapshot. `at_millis` is its wall-clock time.
    pub(crate) fn publish<C: Cluster>(
        &mut self,
        view: &MemberView<'_, C>,
        cx: &mut Context,
        causal: Option<CausalStatus>,
        at_millis: i64,
        now: Timestamp,
    ) {
        let stuck = view.handlers.calls().stuck_records();
        let conflicts = view.handlers.conflicts();
        let blocking = stuck
            .iter()
            .copied()
            .chain(conflicts.stuck_records())
            .collect();
        let (mut core_status, mut lanes) =
            view.core
                .periodic_status(&mut self.lane_scan, &blocking, MAX_TROUBLES, now);
        let conflicting_keys = conflicts.add_failing_keys(&mut lanes, cx, now);
        let dispatched = core_status.running;
        view.handlers.discount_queued(view.core, &mut core_status);
        let queued = dispatched - core_status.running;
        let builder = SnapshotBuilder {
            view,
            cx,
            latched: &self.latched,
            fetch_states: &self.fetch_states,
            now,
        };
        let mut status = Status {
            at_millis,
            ownership: view.membership.ownership().clone(),
            causal,
            client_error: self.recent_transient_error(now).cloned(),
            are_transactions_full: view.core.are_transactions_full(),
            ..builder.build(core_status, &mut lanes, stuck)
        };
        let fetch_stats = view.cluster.fetch_stats();
        self.fetch_states
            .update(&mut status, &cx.slots, &fetch_stats, now);
        status.idle_for = self.idle_for(view, &status, now);
        status.health.restart = self.restart.check();
        let (trends, detectors) = (&mut self.trends, &mut self.detectors);
        trends.waits.reclassify_gathered(&status, &mut lanes, now);
        trends.add_sample(&mut status, &lanes, queued, now);
        detectors.fetches.check(fetch_stats, &mut status, cx, now);
        let mut of_topics = lag::troubles(&trends.lag, &status, now.since(trends.started_at));
        of_topics.extend(conflicting_keys);
        of_topics.extend_from_slice(view.overdue_acks);
        of_topics.extend(self.fetch_states.troubles(&status, now));
        of_topics.extend(view.membership.unowned_troubles(now));
        // A failed write has its own problem, which also counts the waiting records.
        if status.dead_letter_error.is_none() {
            of_topics.extend(view.topics.required().troubles(now));
        }
        of_topics.extend(view.causal.iter().flat_map(|causal| causal.troubles(now)));
        of_topics.extend(view.stages.merge_troubles(view.core, cx, now));
        of_topics.extend(
            detectors
                .unhandled_shares
                .troubles(&cx.slots, view.writes, now),
        );
        of_topics.extend(detectors.outages.troubles(&status, &lanes, now));
        let settings = view.topics.settings();
        of_topics.extend(self.retention.check(&mut status, &lanes, settings, cx, now));
        of_topics.extend(detectors.circuits.flapping(&status, now));
        of_topics.extend(detectors.crashes.troubles(view.core, &cx.slots, now));
        of_topics.extend(status.tenants.iter().filter_map(tenants::trouble));
        of_topics.extend(self.shared_status.reported_troubles(now));
        detectors.deferral.explain(&mut status, settings);
        detectors.batch_limits.update(&status.routes);
        of_topics.extend(detectors.incidents.troubles(cx.take_incidents(), now));
        detectors.troubles.fill_troubles(
            &mut status,
            &cx.slots,
            view.writes,
            &lanes,
            of_topics,
            now,
        );
        detectors.ongoing.track_troubles(cx, &status, now);
        detectors
            .ongoing
            .track_not_ready(&status.health.not_ready, now);
        for event in cx.take_events() {
            trends.history.record_event(event);
        }
        status.history = trends.history.clone();
        detectors.ongoing.track_stall(&status, now);
        self.metrics
            .publish(&self.shared_status, &status, &view.core.counters(), now);
        metrics::series(metrics::FETCHED_BYTES, &[]).raise_counter_to(view.cluster.fetched_bytes());
        metrics::series(metrics::CATCH_UP_BYTES, &[])
            .raise_counter_to(view.records.deferred().fetched_bytes());
        self.shared_status.publish(status);
    }

    /// Removes the metric series that would be wrong after the member has exited.
    pub(crate) fn remove_stale_metrics(&mut self) {
        self.metrics.publish_end(&self.shared_status);
    }

    /// Returns for how long the member has been idle and caught up. Receiving no records is not enough, because fetches
    /// may be throttled or failing: each partition must have reached its log end offset. Paused partitions are exempt,
    /// since they are not fetched. And the audit must have found an owner for each partition, unless it can't run.
    fn idle_for<C: Cluster>(
        &mut self,
        view: &MemberView<'_, C>,
        status: &Status,
        now: Timestamp,
    ) -> Option<Duration> {
        let is_lagging = |part: &PartitionStatus| {
            (part.awaits_refill && !part.paused_by_user)
                || (!part.caught_up && part.fetch != FetchState::Paused)
        };
        // A transaction may abort, and its records then run again. Those that no commit can store are as good as on hold.
        let awaits_transaction = status.staged > 0 && !view.core.is_all_settled();
        if !view.is_idle || awaits_transaction || status.partitions.iter().any(is_lagging) {
            self.active_at = now;
            return None;
        }
        if matches!(status.ownership, Ownership::Pending | Ownership::Incomplete)
            || self.fetch_states.awaits_stable_offset()
        {
            return None;
        }
        let completed_at = view.handlers.last_completed_at().unwrap_or(Timestamp::ZERO);
        Some(now.since(self.active_at.max(completed_at)))
    }
}

impl Trends {
    /// Adds a snapshot to the history, and fills in the fields that depend on earlier snapshots.
    fn add_sample(
        &mut self,
        status: &mut Status,
        lanes: &LaneSnapshot,
        queued: usize,
        now: Timestamp,
    ) {
        // A circuit breaker only opens after records have run, so the member was ready, perhaps between two snapshots.
        let mut reasons = status.health.not_ready.iter();
        self.was_ready |= reasons.all(|reason| matches!(reason, NotReady::CircuitOpen { .. }));
        (status.was_ready, status.started) = (self.was_ready, self.started_at);
        let is_sampled = self.history.record_sample(Sample::of(status, now));
        let throughput = self.history.throughput();
        self.waits.update(status, lanes, queued, throughput, now);
        if is_sampled {
            lag::add_sample(&mut self.lag, status, now.since(self.started_at));
        }
        status.trend = self.lag.total();
    }
}
