//! A route: a handler with its workers, its queue of ready lanes and its failure policy.

pub(crate) mod batching;
pub(crate) mod merge;
pub(crate) mod pool;
pub(crate) mod priority;
pub(crate) mod queue;
pub(crate) mod shedding;
pub(crate) mod tenants;
pub(crate) mod turns;
mod workers;

use std::time::Duration;

use self::batching::Batching;
use self::merge::{Merge, Sequencing};
use self::pool::PoolLoad;
use self::priority::Priorities;
use self::queue::RouteQueue;
use self::shedding::Shedding;
use self::tenants::TenantNames;
use self::workers::Worker;
use super::lanes::Lane;
use crate::base::{
    BatchConfig, Filter, KeyDeferral, OverloadHooks, RouteId, RouteSettings, RouteStatus, Shape,
    Task, TenantFn, Timestamp, WorkerIndex,
};
use crate::parts::run_length::RunLength;
use crate::parts::service_time::ServiceTime;
use crate::resilience::{Resilience, WaitList};

/// The duration from which the order of calls matters more than the cost of choosing it. Shorter calls form runs.
const SLOW_CALL: Duration = Duration::from_millis(3);

/// The same for each record of a batch.
const SLOW_BATCH_RECORD: Duration = Duration::from_micros(40);

/// A rate limit binds for this long after its latest delay.
const RATE_LIMIT_MEMORY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Route<P> {
    pub(crate) config: RouteSettings,
    pub(crate) service: ServiceTime,
    pub(crate) run_length: RunLength,
    /// True once one of its lanes has had outputs in its pipeline.
    pub(crate) has_pipelines: bool,
    pub(crate) resilience: Resilience,
    pub(crate) tenants: Option<Box<TenantNames<P>>>,
    pub(crate) shedding: Shedding<P>,
    pub(crate) hooks: OverloadHooks<P>,
    workers: Vec<Worker<P>>,
    /// A stack of idle workers, so that the most recently used (cache-warm) one is used first.
    idle: Vec<WorkerIndex>,
    /// The worker that new lanes go to while it has capacity.
    preferred: WorkerIndex,
    /// Workers with pending records.
    with_pending: Vec<WorkerIndex>,
    pub(crate) pool: PoolLoad,
    /// The configured concurrency.
    pub(crate) configured_concurrency: u32,
    /// Extra concurrency that replaces hanging calls.
    extra_concurrency: u32,
    pub(crate) queue: RouteQueue,
    pub(crate) priorities: Priorities,
    rate_limited_until: Timestamp,
    /// Set if the records of a partition start one after the other.
    pub(crate) sequencing: Option<Sequencing>,
    pub(crate) batching: Batching,
}

impl<P> Route<P> {
    pub(crate) fn new(
        config: RouteSettings,
        hooks: OverloadHooks<P>,
        filter: Option<Filter<P>>,
        tenant_of: TenantFn<P>,
    ) -> Self {
        let (count, calls) = match config.shape {
            Shape::Pinned { workers } => (workers.max(1), workers.max(1)),
            Shape::Pool { concurrency } => (0, concurrency.max(1)),
        };
        let tenants = match config.keys.clone() {
            Some((selector, KeyDeferral::Tenants { .. })) => Some(Box::new(TenantNames {
                selector,
                tenant_of,
            })),
            _ => None,
        };
        Self {
            resilience: Resilience::new(config.clone(), calls),
            shedding: Shedding::new(config.overload, filter),
            config,
            service: ServiceTime::unknown(),
            run_length: RunLength::default(),
            has_pipelines: false,
            tenants,
            hooks,
            workers: (0..count).map(|_| Worker::new()).collect(),
            idle: (0..count).rev().map(WorkerIndex).collect(),
            preferred: WorkerIndex(0),
            with_pending: Vec::new(),
            pool: PoolLoad::default(),
            configured_concurrency: calls,
            extra_concurrency: 0,
            queue: RouteQueue::default(),
            priorities: Priorities::default(),
            rate_limited_until: Timestamp::ZERO,
            sequencing: None,
            batching: Batching::default(),
        }
    }

    /// Applies the settings for a sequence and a merge, which need transactions.
    pub(crate) fn enable_sequencing(&mut self, is_causal: bool) {
        if self.config.is_sequential && self.is_pinned() && self.config.batch.is_none() {
            let merge = self.config.merge.as_ref();
            self.sequencing = Some(Sequencing {
                merge: merge.map(|merge| Merge::new(merge, is_causal)),
                ..Sequencing::default()
            });
        }
    }

    /// Returns how many calls the failure policy lets start now.
    #[inline]
    pub(crate) fn allowed_calls(&self) -> u32 {
        self.resilience
            .allowed_calls(|| self.calls(), self.concurrency())
    }

    /// Records that a rate limit delays a record until this time.
    pub(crate) fn record_rate_limit(&mut self, until: Timestamp) {
        self.rate_limited_until = self.rate_limited_until.max(until.after(RATE_LIMIT_MEMORY));
    }

    /// Returns true if the failure policy limits the calls, or a rate limit binds.
    #[inline]
    pub(crate) fn is_throttled(&self, now: Timestamp) -> bool {
        self.resilience.is_metered() || now < self.rate_limited_until
    }

    /// Returns the number of calls in flight.
    pub(crate) fn calls(&self) -> u32 {
        if self.is_pinned() {
            self.workers
                .iter()
                .filter(|worker| !worker.in_flight.is_empty())
                .count() as u32
        } else {
            self.pool.runs.min(self.concurrency())
        }
    }

    /// Returns how many records can be in calls at once.
    pub(crate) fn max_running_records(&self) -> usize {
        let per_call = self
            .config
            .batch
            .map_or(1, |batch| batch.max_records.max(1));
        per_call.saturating_mul(self.concurrency() as usize)
    }

    /// Returns how many long lanes can be in calls at once.
    pub(crate) fn max_running_lanes(&self) -> usize {
        match self.config.batch {
            Some(batch) if !batch.same_lane => self.max_running_records(),
            _ => self.concurrency() as usize,
        }
    }

    #[inline]
    pub(crate) fn has_slow_calls(&self) -> bool {
        match &self.config.batch {
            None => self.service.takes_at_least(SLOW_CALL),
            Some(batch) => {
                self.service.takes_at_least(SLOW_BATCH_RECORD)
                    && (self.service.attempts_within(SLOW_CALL) as usize) < batch.max_records
            }
        }
    }

    /// Returns true if lanes wait for their turn, in the ready queue or in a wait list.
    pub(crate) fn has_waiting_lanes(&self) -> bool {
        !self.queue.is_empty()
            || self.resilience.waiting_lanes() > 0
            || !self.batching.split_lanes.is_empty()
    }

    /// Returns true if a batch of ready lanes should start now, even beyond the limit by rejections.
    pub(crate) fn wants_batch_test(&self, now: Timestamp) -> bool {
        !self.queue.is_empty() && self.resilience.wants_batch_test(now)
    }

    /// Returns where a lane waits apart.
    pub(crate) fn wait_list(&self, lane: &Lane<P>) -> Option<WaitList> {
        self.resilience
            .wait_list(lane.id, lane.tenant, self.is_sequential())
    }

    /// Counts a call for the failure policy. `lane` returns the lane whose result will stand for it.
    #[inline]
    pub(crate) fn record_call<'l>(
        &mut self,
        tasks: &'l [Task<P>],
        lane: impl FnOnce() -> Option<&'l Lane<P>>,
        now: Timestamp,
    ) {
        let is_sequential = self.is_sequential();
        let lane = |policy: &Resilience| {
            lane().map(|lane| {
                (
                    lane.id,
                    policy.wait_list(lane.id, lane.tenant, is_sequential),
                )
            })
        };
        self.resilience
            .on_call(tasks.iter().map(|task| &task.at), lane, now);
    }

    #[inline]
    pub(crate) fn has_causal_merge(&self) -> bool {
        self.merge().is_some_and(|merge| merge.is_causal)
    }

    /// Returns true if the circuit breaker and a merge let a ready lane be dispatched by `until`.
    pub(crate) fn may_dispatch_by(&self, until: Timestamp) -> bool {
        self.has_waiting_lanes()
            && !self.merge().is_some_and(|merge| merge.waits_beyond(until))
            && self.resilience.allows_call_by(until)
    }

    /// Returns the max number of records per worker. With batches it is 1: nothing queues behind a call that lasts as
    /// long as its slowest record. Under overload control's limit it is 1 too.
    pub(crate) fn depth(&self) -> u32 {
        if self.config.batch.is_some() || self.resilience.limits_concurrency() {
            1
        } else {
            self.service.depth()
        }
    }

    /// Returns true if a pool may start another run.
    pub(crate) fn pool_has_capacity(&self) -> bool {
        matches!(self.config.shape, Shape::Pool { concurrency } if self.pool.runs < concurrency.max(1))
    }

    pub(crate) fn batch_wait(&self) -> Duration {
        self.config.batch.map_or(Duration::ZERO, |batch| batch.wait)
    }

    /// Returns the configured plus the extra concurrency.
    pub(crate) fn concurrency(&self) -> u32 {
        self.configured_concurrency
            .saturating_add(self.extra_concurrency)
    }

    /// Returns true for a pool whose handler takes single records.
    pub(crate) fn has_runs(&self) -> bool {
        !self.is_pinned() && self.config.batch.is_none()
    }

    /// Returns true if a lane's records may queue at a pinned worker in any order among the lanes.
    pub(crate) fn pipelines_lanes(&self) -> bool {
        self.is_pinned() && self.config.batch.is_none() && !self.is_sequential()
    }

    pub(crate) fn is_pinned(&self) -> bool {
        matches!(self.config.shape, Shape::Pinned { .. })
    }

    #[inline]
    pub(crate) fn is_sequential(&self) -> bool {
        self.sequencing.is_some()
    }

    pub(crate) fn merge(&self) -> Option<&Merge> {
        self.sequencing.as_ref()?.merge.as_ref()
    }

    pub(crate) fn merge_mut(&mut self) -> Option<&mut Merge> {
        self.sequencing.as_mut()?.merge.as_mut()
    }

    /// Frees the capacity of a pool's batch. Each batch ends with one report.
    pub(crate) fn end_batch(&mut self) {
        if self.config.batch.is_some() {
            self.pool.runs = self.pool.runs.saturating_sub(1);
        }
    }

    /// Counts a record that has returned from a pool. If it was the last of its run, that frees one unit of concurrency.
    #[inline]
    pub(crate) fn end_run_if_last(&mut self, lane: &Lane<P>) {
        if !self.has_runs() {
            return;
        }
        self.pool.records = self.pool.records.saturating_sub(1);
        // A record whose outputs or dead letter are being written occupies no worker.
        if lane.in_flight == lane.writes {
            self.pool.runs = self.pool.runs.saturating_sub(1);
        }
    }

    /// Sets the concurrency, at least 1. It takes effect with [`Route::resize`].
    pub(crate) fn set_concurrency(&mut self, calls: u32) {
        self.configured_concurrency = calls.max(1);
    }

    /// Sets the extra concurrency that replaces hanging calls. It takes effect with [`Route::resize`].
    pub(crate) fn set_extra_concurrency(&mut self, calls: u32) {
        self.extra_concurrency = calls;
    }

    /// Returns the limits of the next batch; `None` for a route without batches.
    pub(crate) fn batch_config(&self) -> Option<BatchConfig> {
        let mut batch = self.config.batch?;
        // A probe has one record, since a single bad record would fail a whole batch of good ones.
        if self.resilience.is_breaker_tripped() {
            batch.max_records = 1;
        }
        Some(batch)
    }

    /// Returns when a batch, a probe, a change of the limit or the end of a wait is next due.
    pub(crate) fn deadline(&self) -> Timestamp {
        self.batching
            .deadline()
            .min(self.resilience.deadline(|| self.has_waiting_lanes()))
            .min(self.merge().map_or(Timestamp::NEVER, Merge::deadline))
    }

    pub(crate) fn status(&self, route: RouteId) -> RouteStatus {
        let is_leaving = |worker: &&Worker<P>| worker.retired && !worker.in_flight.is_empty();
        let policy = self.resilience.status(self.configured_concurrency);
        RouteStatus {
            route,
            limit: policy.limit,
            limit_reason: policy.limit_reason,
            latency_limit: policy.latency_limit,
            depth: self.depth(),
            concurrency: self.configured_concurrency,
            circuit: policy.circuit,
            is_fully_rejected: policy.is_fully_rejected,
            is_rationing: policy.is_rationing,
            suspects: policy.degraded,
            tenants_in_trouble: policy.tenants_in_trouble,
            leaving: self.workers.iter().filter(is_leaving).count(),
        }
    }
}
