//! The state machine: events in by method, actions out by [`Core::next_action`].
//!
//! One thread owns the core. It has no clock, randomness or I/O: methods take the time as an argument, and the same
//! events produce the same actions.
//!
//! [`Core`] has the public entry points and orders the steps of each event, in one submodule per group of events. Its
//! fields are private to this module. The steps themselves belong to the types that own the state, or to short-lived
//! *handlers* such as [`Dispatcher`], which borrow only the fields that they need and never call back into the core.

mod arrival;
mod assignments;
mod back_pressure;
mod batches;
mod commits;
mod completion;
mod config;
mod crashes;
mod deferral;
mod failures;
mod gate;
mod invariants;
mod merge;
mod pipelining;
mod reports;
mod reruns;
mod scheduling;
mod shedding;
mod status;
mod stream;
mod transactions;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keyway_offsets::Offset;

pub use self::config::{Config, LedgerSetup, Pipelining};
pub use self::invariants::check_invariants;
use crate::base::{
    Action, BufferConfig, CommitConfig, Gate, LaneIndex, OpenGate, PartitionSlot, RiderSource,
    RouteSettings, Task, TaskRef, Timestamp,
};
use crate::parts::batch_writes::BatchWrites;
use crate::parts::commits::keep_alive::KeepAlives;
use crate::parts::commits::rider::RiderRefresh;
use crate::parts::commits::schedule::Commits;
use crate::parts::commits::staging::Staging;
use crate::parts::crashes::guard::CrashGuard;
use crate::parts::flow_control::buffers::Buffers;
use crate::parts::flow_control::outputs::Outputs;
use crate::parts::flow_control::rate_limit::RateLimiter;
use crate::parts::flow_control::start_limit::StartLimit;
use crate::parts::stats::Stats;
use crate::parts::task_vectors::TaskVectors;
use crate::parts::timers::Retries;
use crate::resilience::Call;
use crate::shared::leases::Leases;
use crate::state::lanes::LaneTable;
use crate::state::membership::MembershipLease;
use crate::state::partition::Partition;
use crate::state::route::Route;
use crate::steps::admission::TurnLimits;
use crate::steps::back_pressure::BackPressure;
use crate::steps::back_pressure::review::Reviews;
use crate::steps::breaker::BreakerHandler;
use crate::steps::commits::CommitHandler;
use crate::steps::deferral::{Deferral, DeferralHandler};
use crate::steps::dispatch::Dispatcher;
use crate::steps::failures::FailureHandler;
use crate::steps::keep_alive::KeepAliveHandler;
use crate::steps::picker::Picker;
use crate::steps::queue::LaneQueue;
use crate::steps::staging::StagingHandler;
use crate::steps::writes::WriteHandler;

/// The state of one member: its partitions, their lanes and its routes.
///
/// `P` is the payload that handlers get. It is opaque to the core.
#[derive(Debug)]
pub struct Core<P, G = OpenGate> {
    commit_config: CommitConfig,
    buffer_config: BufferConfig,
    rider_source: RiderSource,
    gate: G,
    leases: Arc<Leases>,
    partitions: Vec<Partition<P>>,
    /// Unused slots, available for new partitions.
    free_slots: BTreeSet<PartitionSlot>,
    lanes: LaneTable<P>,
    routes: Vec<Route<P>>,
    retries: Retries,
    rate_limiter: RateLimiter<P>,
    /// The lane of each record that the causal gate blocks.
    awaiting_causes: BTreeMap<(PartitionSlot, Offset), LaneIndex>,
    deferral: Deferral<P>,
    /// Set if failures are stored in the riders.
    crash_guard: Option<Box<CrashGuard<P>>>,
    commits: Commits,
    keep_alives: KeepAlives,
    lease: MembershipLease,
    staging: Staging,
    buffers: Buffers,
    flow_reviews: Reviews,
    outputs: Outputs,
    batch_writes: BatchWrites<P>,

    stats: Stats<P>,
    actions: VecDeque<Action<P>>,
    spare_vectors: TaskVectors<P>,
    start_limit: StartLimit,
    draining: bool,
    /// See [`Config::chains_lanes`].
    chains_lanes: bool,
    pipelining: Pipelining<P>,
    rider_refresh: RiderRefresh,
    /// Scratch buffer for the consecutive successes in a worker's report, reused to avoid allocations.
    success_buffer: Vec<TaskRef>,
    /// The same for the calls of a report.
    call_buffer: Vec<Call>,
    last_epoch: u64,
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns a core without partitions.
    pub fn new(config: Config<P>, leases: Arc<Leases>, gate: G, now: Timestamp) -> Self {
        let is_transactional = config.commit.transactional;
        let new_route = |settings: &RouteSettings| {
            let mut route = Route::new(
                settings.clone(),
                config.hooks,
                config.filter.clone(),
                config.tenant_of,
            );
            if is_transactional {
                route.enable_sequencing(gate.keeps_cut());
            }
            route
        };
        let new_guard =
            |ledger: LedgerSetup<P>| Box::new(CrashGuard::new(ledger.process, ledger.mark_blamed));
        let mut core = Self {
            routes: config.routes.iter().map(new_route).collect(),
            commit_config: config.commit,
            buffer_config: config.buffers,
            rider_source: config.riders,
            gate,
            leases,
            partitions: Vec::new(),
            free_slots: BTreeSet::new(),
            lanes: LaneTable::new(),
            retries: Retries::default(),
            rate_limiter: RateLimiter::none(),
            awaiting_causes: BTreeMap::new(),
            deferral: Deferral::new(config.lane_names, config.hash_key, &config.routes),
            crash_guard: config.ledger.map(new_guard),
            commits: Commits::new(config.limits),
            keep_alives: KeepAlives::default(),
            lease: MembershipLease::default(),
            staging: Staging::default(),
            buffers: Buffers::new(config.buffers),
            flow_reviews: Reviews::default(),
            outputs: Outputs::new(config.buffers.output_bytes),
            batch_writes: BatchWrites::default(),
            stats: Stats::default(),
            actions: VecDeque::new(),
            spare_vectors: TaskVectors::default(),
            start_limit: StartLimit::default(),
            draining: false,
            chains_lanes: config.chains_lanes && is_transactional,
            pipelining: if is_transactional {
                Pipelining::default()
            } else {
                config.pipelining
            },
            rider_refresh: RiderRefresh::new(config.riders),
            success_buffer: Vec::new(),
            call_buffer: Vec::new(),
            last_epoch: 0,
        };
        core.commits.set_format(config.map_format);
        core.stats.set_accessors(config.accessors);
        if let Some(interval) = config.keep_alive_interval {
            core.keep_alives.enable(interval);
        }
        if let Some(length) = config.lease {
            core.lease.require(length);
            core.check_lease(now);
        }
        if let Some(records) = config.max_starts {
            core.start_limit.set(records);
        }
        if let Some(bytes) = config.first_transaction_bytes {
            core.staging.begin_slow_start(bytes);
        }
        core
    }

    /// Event: time passed. Starts retries that are due, and plans a commit that is due.
    pub fn tick(&mut self, now: Timestamp) {
        if self.lease.is_resume_due() {
            self.resume_lease(now);
        }
        self.check_lease(now);
        self.review_buffers_if_due(now);
        self.dispatcher().picker.end_rate_limit_delays(now);
        loop {
            while let Some(index) = self.lane_queue().next_due_lane(now) {
                self.queue_lane(index, now);
            }
            self.dispatch_all(now);
            self.review_deferral_if_due(now);
            self.review_crashes(now);
            // A record that has just left a backlog may have a restored backoff that is over.
            if self.retries.next() > now {
                break;
            }
        }
        // Records that were shed just now may have made a review due.
        self.review_buffers_if_due(now);
        self.plan_if_due(now);
        self.refresh_if_due(now);
    }

    /// Returns the deadline for the next call of [`Core::tick`].
    pub fn next_deadline(&self) -> Timestamp {
        let commit = self.commits.deadline().min(self.refresh_deadline());
        let membership = self.lease.deadline().min(self.keep_alive_deadline());
        let commit = commit.min(membership).min(self.buffer_deadline());
        let mut deadline = self
            .retries
            .next()
            .min(self.rate_limiter.next())
            .min(self.deferral.deadline(&self.stats.counters))
            .min(
                self.crash_guard
                    .as_deref()
                    .map_or(Timestamp::NEVER, CrashGuard::deadline),
            )
            .min(commit);
        if !self.leases.is_halted() {
            deadline = self
                .routes
                .iter()
                .map(Route::deadline)
                .fold(deadline, Timestamp::min);
        }
        deadline
    }

    /// Returns the next action. After an event, execute actions until there is none.
    ///
    /// Most are queued in the order of their causes, and a new kind belongs in that queue. Those of the crash guard
    /// and of merges are kept apart, because [`Core::free_slots`] waits for the queue.
    #[inline]
    pub fn next_action(&mut self) -> Option<Action<P>> {
        let guard = self.crash_guard.as_mut();
        if let Some(event) = guard.and_then(|guard| guard.events.pop_front()) {
            return Some(Action::Crash(event));
        }
        if let Some(action) = self.actions.pop_front() {
            return Some(action);
        }
        invariants::debug_check(self);
        self.next_merge_action()
    }

    /// Recycles the vector of a dispatch, so that the next dispatch needs no allocation.
    pub fn recycle(&mut self, tasks: Vec<Task<P>>) {
        self.spare_vectors.recycle(tasks);
    }
}

// Constructors of the short-lived handler structs. Each constructor lists all the state that its handler can touch.
impl<P, G> Core<P, G> {
    #[inline]
    fn lane_queue(&mut self) -> LaneQueue<'_, P> {
        LaneQueue {
            lanes: &mut self.lanes,
            partitions: &mut self.partitions,
            routes: &mut self.routes,
            retries: &mut self.retries,
            leases: &self.leases,
        }
    }

    #[inline]
    fn dispatcher(&mut self) -> Dispatcher<'_, P, G> {
        Dispatcher {
            picker: Picker {
                lanes: &mut self.lanes,
                partitions: &mut self.partitions,
                routes: &mut self.routes,
                retries: &mut self.retries,
                leases: &self.leases,
                limits: TurnLimits {
                    rate_limiter: &mut self.rate_limiter,
                    start_limit: &mut self.start_limit,
                    stats: &self.stats,
                },
            },
            buffers: &mut self.buffers,
            outputs: &mut self.outputs,
            gate: &mut self.gate,
            spare_vectors: &mut self.spare_vectors,
            actions: &mut self.actions,
        }
    }

    fn back_pressure(&mut self) -> BackPressure<'_, P> {
        BackPressure {
            reviews: &mut self.flow_reviews,
            buffers: &mut self.buffers,
            partitions: &mut self.partitions,
            counters: &mut self.stats.counters,
            actions: &mut self.actions,
        }
    }

    #[inline]
    fn deferral_handler(&mut self) -> DeferralHandler<'_, P> {
        DeferralHandler {
            deferral: &mut self.deferral,
            lanes: &mut self.lanes,
            partitions: &mut self.partitions,
            routes: &mut self.routes,
            retries: &mut self.retries,
            leases: &self.leases,
            buffers: &mut self.buffers,
            flow_reviews: &self.flow_reviews,
            stats: &mut self.stats,
            commits: &self.commits,
            rate_limiter: &self.rate_limiter,
            outputs: &self.outputs,
        }
    }

    fn failure_handler(&mut self) -> FailureHandler<'_, P> {
        FailureHandler {
            lanes: &mut self.lanes,
            partitions: &mut self.partitions,
            routes: &self.routes,
            retries: &mut self.retries,
            buffers: &mut self.buffers,
            stats: &mut self.stats,
        }
    }

    fn breakers(&mut self) -> BreakerHandler<'_, P> {
        BreakerHandler {
            lanes: &mut self.lanes,
            partitions: &mut self.partitions,
            routes: &mut self.routes,
            actions: &mut self.actions,
        }
    }

    fn write_handler(&mut self) -> WriteHandler<'_, P> {
        WriteHandler {
            batch_writes: &mut self.batch_writes,
            lanes: &mut self.lanes,
            partitions: &mut self.partitions,
            outputs: &mut self.outputs,
            buffers: &mut self.buffers,
            counters: &mut self.stats.counters,
        }
    }

    fn staging_handler(&mut self) -> StagingHandler<'_, P> {
        StagingHandler {
            staging: &mut self.staging,
            partitions: &mut self.partitions,
            buffers: &mut self.buffers,
            outputs: &mut self.outputs,
        }
    }

    fn commit_handler(&mut self) -> CommitHandler<'_, P, G> {
        CommitHandler {
            config: &self.commit_config,
            rider_source: self.rider_source,
            gate: &mut self.gate,
            commits: &mut self.commits,
            partitions: &mut self.partitions,
            staging: &mut self.staging,
            counters: &mut self.stats.counters,
            actions: &mut self.actions,
            has_ledgers: self.crash_guard.is_some(),
        }
    }

    fn keep_alive_handler(&mut self) -> KeepAliveHandler<'_, P> {
        KeepAliveHandler {
            keep_alives: &mut self.keep_alives,
            commits: &mut self.commits,
            partitions: &mut self.partitions,
            actions: &mut self.actions,
        }
    }
}
