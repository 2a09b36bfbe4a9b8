//! The handlers' side of the core: the worker pools and streams that get its records, and the reports that come back.

mod awaited_calls;
mod conflicts;
mod failures;
mod reports;
mod streams;
mod stuck_calls;

use std::time::Duration;

use keyway_core::{RouteId, Task, Timestamp, WorkerIndex};

pub(super) use self::awaited_calls::{AbandonedPool, RouteCalls};
use self::conflicts::Conflicts;
pub(super) use self::failures::{log_on_hold, report_skipped, rider_update_error};
use self::reports::ProcessingStats;
pub(super) use self::stuck_calls::CallScan;
use self::stuck_calls::StuckCallDetector;
use super::context::Context;
use super::gate::EngineCore;
use crate::api::record::Message;
use crate::api::stream::OpenStream;
use crate::config::resolved::Settings;
use crate::config::route::RoutePlan;
use crate::workers::{Reports, WorkerPool};

/// How often to check a worker that has records queued behind a running attempt.
pub(super) const WORKER_CHECK_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) struct Handlers {
    /// The workers of each route.
    pools: Vec<WorkerPool>,
    /// Whether each route's handler takes batches.
    has_batches: Vec<bool>,
    streams: Vec<(RouteId, OpenStream)>,
    reports: Reports,
    stuck_calls: StuckCallDetector,
    conflicts: Conflicts,
    stats: ProcessingStats,
    /// A buffer for the tasks that are reclaimed from a worker.
    reclaimed: Vec<Task<Message>>,
    workers_checked_at: Timestamp,
}

impl Handlers {
    pub(crate) fn new(settings: &Settings, pools: Vec<WorkerPool>, reports: Reports) -> Self {
        let open_stream = |(id, route): (_, &RoutePlan)| {
            Some((
                RouteId(id),
                route
                    .needs
                    .stream
                    .as_ref()?
                    .open(route.retry.policy().attempts),
            ))
        };
        Self {
            pools,
            has_batches: Vec::from_iter(settings.routes.iter().map(|it| it.handler.is_batch())),
            streams: (0..)
                .zip(&settings.routes)
                .filter_map(open_stream)
                .collect(),
            reports,
            stuck_calls: StuckCallDetector::new(settings),
            conflicts: Conflicts::new(settings),
            stats: ProcessingStats::default(),
            reclaimed: Vec::new(),
            workers_checked_at: Timestamp::default(),
        }
    }

    pub(crate) fn reports(&mut self) -> &mut Reports {
        &mut self.reports
    }

    /// Returns true if results wait in a pool whose workers don't signal them.
    pub(crate) fn need_polling(&self) -> bool {
        self.pools.iter().any(WorkerPool::needs_polling)
    }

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
impl Handlers {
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
