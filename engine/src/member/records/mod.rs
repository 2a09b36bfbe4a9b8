//! A record's path through the member: from the poll to the core, to a worker, and back as a report.
//!
//! ```text
//!   Cluster::poll --> lane ------> early records --> core ------> worker pools --> core
//!   receive.rs        lanes.rs     early.rs          deliver.rs   mod.rs           reports.rs
//! ```
//!
//! The records of deferred keys reach the core through `deferred.rs` instead.
//!
//! This is the hot path. It reuses its buffers, and does not allocate per record.

mod conflicts;
mod deferred;
mod deliver;
mod early;
mod failures;
mod group_share;
mod lanes;
mod order_conflicts;
mod partitioners;
mod rate_limiter;
mod receive;
mod reports;
mod stuck_calls;
mod timestamps;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::TopicId;
use keyway_core::{CommitPlan, PartitionSlot, RouteId, Task, Timestamp, WorkerIndex};

use self::conflicts::Conflicts;
pub(super) use self::deferred::DeferredKeys;
use self::deliver::Delivery;
use self::early::EarlyRecords;
pub(super) use self::early::notify_causal_holds;
pub(super) use self::failures::{log_on_hold, report_skipped, rider_update_error};
use self::group_share::GroupShare;
use self::lanes::LaneAssigner;
use self::partitioners::PartitionerCheck;
use self::rate_limiter::RateLimits;
use self::receive::PollState;
use self::reports::ProcessingStats;
pub(super) use self::stuck_calls::CallScan;
use self::stuck_calls::StuckCallDetector;
use super::context::Context;
use super::gate::EngineCore;
use crate::api::record::Message;
use crate::api::stream::{DroppedBy, OpenStream};
use crate::cluster::Cluster;
use crate::config::limits::Change;
use crate::config::resolved::Settings;
use crate::config::route::RoutePlan;
use crate::workers::{Reports, WorkerPool};

/// How often to check a worker that has records queued behind a running attempt.
const WORKER_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// Everything between the cluster's poll and the handlers, except the core.
pub(crate) struct Records {
    /// The workers of each route.
    pools: Vec<WorkerPool>,
    streams: Vec<OpenStream>,
    rate_limits: RateLimits,
    group_share: GroupShare,
    reports: Reports,
    poll_state: PollState,
    lanes: LaneAssigner,
    /// `None` unless the group is co-partitioned.
    partitioners: Option<PartitionerCheck>,
    delivery: Delivery,
    skips_wakes: bool,
    early: EarlyRecords,
    deferred: DeferredKeys,
    stuck_calls: StuckCallDetector,
    conflicts: Conflicts,
    progress: ProcessingStats,
    /// A buffer for the tasks that are reclaimed from a worker.
    reclaimed: Vec<Task<Message>>,
    workers_checked_at: Timestamp,
}

impl Records {
    /// Creates the component and installs its rate limits in the core. `seed` is for hashing keys.
    pub(crate) fn new(
        settings: &Settings,
        core: &mut EngineCore,
        pools: Vec<WorkerPool>,
        reports: Reports,
        seed: u64,
    ) -> Self {
        let rate_limits = RateLimits::new(settings, seed);
        rate_limits.apply_to(core);
        let open_stream = |route: &RoutePlan| Some(route.needs.stream.as_ref()?.open());
        let causal = settings.causal.as_ref();
        Self {
            pools,
            streams: settings.routes.iter().filter_map(open_stream).collect(),
            rate_limits,
            group_share: GroupShare::new(settings.group_rate.is_some()),
            reports,
            poll_state: PollState::default(),
            lanes: LaneAssigner::new(settings, seed),
            partitioners: causal
                .is_some_and(|settings| settings.causal.is_copartitioned)
                .then(PartitionerCheck::default),
            delivery: Delivery::new(settings),
            skips_wakes: settings.skips_wakes,
            early: EarlyRecords::new(settings),
            deferred: DeferredKeys::new(settings),
            stuck_calls: StuckCallDetector::new(settings),
            conflicts: Conflicts::new(settings),
            progress: ProcessingStats::default(),
            reclaimed: Vec::new(),
            workers_checked_at: Timestamp::default(),
        }
    }

    pub(crate) fn change_rate_limit(&self, core: &mut EngineCore, change: &Change, now: Timestamp) {
        self.rate_limits.change(change, core, now);
    }

    /// Adjusts this member's share of the group's rate limit to its assignment.
    pub(crate) fn update_group_share(
        &mut self,
        cluster: &mut impl Cluster,
        cx: &Context,
        now: Timestamp,
    ) {
        self.group_share
            .update(cx.slots.assigned().count(), cluster, now);
        self.apply_group_share(now);
    }

    /// Publishes the signs in recent records that their order is at risk.
    pub(crate) fn report_order_problems(&mut self, cx: &mut Context, now: Timestamp) {
        self.lanes.conflicts.report(cx, now);
        if let Some(check) = &mut self.partitioners {
            check.report(cx);
        }
    }

    /// Takes the topics of a causal group, each with its id and partition count.
    pub(crate) fn on_causal_topics(&mut self, topics: &[(Arc<str>, TopicId, u32)]) {
        if let Some(check) = &mut self.partitioners {
            check.set_topics(topics);
        }
    }

    pub(crate) fn on_rebalance(&mut self) {
        self.group_share.on_rebalance();
    }

    pub(crate) fn on_partitions_counted(&mut self, total: Option<usize>, now: Timestamp) {
        self.group_share.on_counted(total, now);
        self.apply_group_share(now);
    }

    fn apply_group_share(&mut self, now: Timestamp) {
        if let Some(fraction) = self.group_share.fraction() {
            self.rate_limits.set_group_share(fraction, now);
        }
    }

    /// Returns the number of partitions of all subscribed topics, once they have been counted.
    pub(crate) fn group_partitions(&self) -> Option<usize> {
        self.group_share.total()
    }

    pub(crate) fn group_share(&self) -> Option<f64> {
        self.group_share.fraction()
    }

    /// Returns the known timestamps at the offsets of a commit plan, if a rider supplier needs them.
    pub(crate) fn timestamps_at(&mut self, plan: &CommitPlan) -> BTreeMap<PartitionSlot, i64> {
        let timestamps = self.delivery.timestamps.as_mut();
        timestamps.map_or_else(BTreeMap::new, |timestamps| timestamps.at_offsets(plan))
    }

    pub(crate) fn deferred(&self) -> &DeferredKeys {
        &self.deferred
    }

    pub(crate) fn deferred_mut(&mut self) -> &mut DeferredKeys {
        &mut self.deferred
    }
}

// The worker pools.
impl Records {
    pub(crate) fn routes(&self) -> impl Iterator<Item = RouteId> + use<> {
        (0..self.pools.len()).map(|index| RouteId(index as u16))
    }

    pub(crate) fn pool_mut(&mut self, route: RouteId) -> &mut WorkerPool {
        &mut self.pools[route.index()]
    }

    pub(crate) fn flush_pools(&mut self, core: &EngineCore) {
        for (route, pool) in (0..).map(RouteId).zip(&mut self.pools) {
            pool.flush(core.concurrency(route));
        }
    }

    /// Removes the pools' lookahead from the counts of running records. Records that free workers are about to take still
    /// count, so that a busy engine never looks idle.
    pub(crate) fn discount_queued(&self, core: &EngineCore, status: &mut keyway_core::Status) {
        for (index, pool) in self.pools.iter().enumerate() {
            pool.for_each_queued(core.lookahead(RouteId(index as u16)), |at| {
                status.running = status.running.saturating_sub(1);
                if let Ok(index) = status
                    .partitions
                    .binary_search_by_key(&at.slot, |part| part.slot)
                {
                    let running = &mut status.partitions[index].running;
                    *running = running.saturating_sub(1);
                }
            });
        }
    }

    /// Returns true if a check for slow workers is due.
    pub(crate) fn check_workers_if_due(&mut self, now: Timestamp) -> bool {
        if now.since(self.workers_checked_at) < WORKER_CHECK_INTERVAL {
            return false;
        }
        self.workers_checked_at = now;
        true
    }

    /// Returns a worker that has records queued behind a slow attempt.
    pub(crate) fn next_slow_worker(
        &self,
        core: &EngineCore,
        now: Timestamp,
    ) -> Option<(RouteId, WorkerIndex)> {
        core.find_backlogged_worker(|route, worker| self.pools[route.index()].is_slow(worker, now))
    }

    /// Moves the records that a worker has not started back to the core.
    pub(crate) fn reclaim_queued(
        &mut self,
        core: &mut EngineCore,
        route: RouteId,
        worker: WorkerIndex,
        now: Timestamp,
    ) {
        self.pools[route.index()].take_back(worker, &mut self.reclaimed);
        core.taken_back(route, worker, &mut self.reclaimed, now);
    }

    /// Runs one step of each inline pool. Returns false if none made progress.
    pub(crate) fn step_pools(&mut self) -> bool {
        let mut progressed = false;
        for pool in &mut self.pools {
            progressed |= pool.step();
        }
        progressed
    }

    /// Returns the number of async handler calls in flight in the inline pools.
    pub(crate) fn async_calls_in_flight(&self) -> usize {
        self.pools.iter().map(WorkerPool::running).sum()
    }

    pub(crate) fn has_lost_runtime(&self) -> bool {
        self.pools.iter().any(WorkerPool::has_lost_runtime)
    }

    pub(crate) fn close_pools(&mut self) {
        self.pools.iter_mut().for_each(WorkerPool::close);
    }

    /// Waits for the workers to exit, until `deadline`. Returns the number that are still running.
    pub(crate) fn join_pools(&mut self, cx: &Context, deadline: Timestamp) -> usize {
        let pools = self.pools.iter_mut();
        pools.map(|pool| pool.join(deadline.since(cx.now()))).sum()
    }
}

// Stuck handler calls.
impl Records {
    pub(crate) fn begin_call_scan(&self) -> CallScan {
        CallScan::new(self.pools.len())
    }

    /// Adds the calls in flight on one route to `scan`. Returns the number of extra workers that the route needs in place of
    /// stuck ones, if that number has changed.
    pub(crate) fn scan_calls(
        &mut self,
        scan: &mut CallScan,
        route: RouteId,
        now: Timestamp,
    ) -> Option<u32> {
        self.stuck_calls
            .scan_route(scan, route, &mut self.pools[route.index()], now)
    }

    /// Logs newly stuck calls, and keeps the scan for the status.
    pub(crate) fn finish_call_scan(&mut self, scan: CallScan, cx: &Context, now: Timestamp) {
        self.stuck_calls.finish_scan(scan, cx, now);
        self.conflicts.forget_old(now);
    }

    pub(crate) fn conflicts(&self) -> &Conflicts {
        &self.conflicts
    }

    /// Returns the handler calls in flight, as of the last scan.
    pub(crate) fn calls(&self) -> &CallScan {
        self.stuck_calls.last_scan()
    }
}

// Routes whose records the application reads as a stream.
impl Records {
    pub(crate) fn has_streams(&self) -> bool {
        !self.streams.is_empty()
    }

    pub(crate) fn stream_dropped_by(&self) -> Option<DroppedBy> {
        self.streams.iter().find_map(OpenStream::dropped_by)
    }

    pub(crate) fn close_streams(&mut self) {
        self.streams.clear();
    }

    pub(crate) fn request_flush_of_streams(&mut self, is_requested: bool) {
        for stream in &mut self.streams {
            stream.request_flush(is_requested);
        }
    }

    /// Removes the unread records of revoked partitions from the streams.
    pub(crate) fn withdraw_cancelled_from_streams(&self) {
        self.streams.iter().for_each(OpenStream::withdraw_cancelled);
    }
}
