//! The released configuration, constructors and setters. [`Config`] replaces them.

use std::sync::Arc;
use std::time::Duration;

use keyway_offsets::Limits;
use keyway_rider::MapFormat;

use super::super::{Config, Core};
use super::Lens;
use crate::base::{
    BatchConfig, BufferConfig, CircuitPolicy, CommitConfig, Gate, LetterBound, OpenGate,
    RetryPolicy, RiderSource, RouteId, RouteSettings, Shape, Timestamp,
};
use crate::shared::leases::Leases;

/// How the records of one route are processed.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteConfig {
    /// How records are dispatched to workers.
    pub shape: Shape,
    /// The batch settings for a batch handler; `None` for a handler of single records.
    pub batch: Option<BatchConfig>,
    /// The policy for failed attempts.
    pub retry: RetryPolicy,
    /// The circuit breaker's policy; `None` for no breaker.
    pub circuit: Option<CircuitPolicy>,
    /// True if the route has a dead-letter topic. Without that topic, records that would be dead-lettered are put on
    /// hold.
    pub dead_letters: bool,
}

/// The configuration of a [`Core`](crate::Core).
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The routes; a [`RouteId`](crate::RouteId) is an index into them.
    pub routes: Vec<RouteConfig>,
    /// Limits of the offset metadata and of the hole map's window.
    pub limits: Limits,
    /// The buffer limits.
    pub buffers: BufferConfig,
    /// When to commit.
    pub commit: CommitConfig,
    /// Where the riders of commits come from.
    pub riders: RiderSource,
}

impl<P> Core<P> {
    /// Returns a core without partitions, whose gate admits every record.
    pub fn new(config: CoreConfig, leases: Arc<Leases>) -> Self {
        Self::with_gate(config, leases, OpenGate)
    }
}

impl<P, G: Gate<P>> Core<P, G> {
    /// Returns a core without partitions.
    pub fn with_gate(config: CoreConfig, leases: Arc<Leases>, gate: G) -> Self {
        let route = |route: RouteConfig| RouteSettings {
            shape: route.shape,
            batch: route.batch,
            retry: route.retry,
            circuit: route.circuit,
            dead_letters: route.dead_letters,
            // The rules for outages are younger than this constructor.
            has_early_probes: false,
            max_call_time: None,
            is_finite: true,
            ..RouteSettings::default()
        };
        let config = Config {
            routes: config.routes.into_iter().map(route).collect(),
            limits: config.limits,
            buffers: config.buffers,
            commit: config.commit,
            riders: config.riders,
            map_format: MapFormat::Java,
            ..Config::default()
        };
        Self::with_config(config, leases, gate, Timestamp::ZERO)
    }

    /// Sets the format in which the maps of plans are encoded, so that back-pressure measures what is written. Call
    /// this before the first assignment. Default: [`MapFormat::Java`], which
    /// [`CommitMap::new`](keyway_rider::CommitMap::new) writes.
    pub fn set_map_format(&mut self, format: MapFormat) {
        self.commits.set_format(format);
    }

    /// Turns keep-alive commits on: at each assignment, and for every partition that has had no commit for `interval`.
    /// Call [`Core::next_keep_alive`] along with [`Core::next_command`].
    pub fn keep_alive_every(&mut self, interval: Duration) {
        self.keep_alives.enable(interval);
    }

    /// Makes the start of every record depend on a membership lease of this length. It begins expired: call
    /// [`Core::renew_lease`] with each proof of membership.
    pub fn require_lease(&mut self, length: Duration, now: Timestamp) {
        self.lease.require(length);
        self.check_lease(now);
    }

    /// Sets the payload accessors. Without them, status reports have no record ages or error texts.
    #[doc(alias = "payload accessors")]
    pub fn set_lens(&mut self, lens: Lens<P>) {
        self.stats.set_accessors(lens);
    }

    /// Limits the first transaction to `bytes` of outputs. Each commit that reaches the limit raises it by half,
    /// up to half of the output capacity or until [one is slow](Core::transaction_was_slow). Without this, a backlog under a produce quota is written and
    /// aborted several times before a transaction is small enough.
    pub fn slow_start_transactions(&mut self, bytes: usize) {
        self.staging.begin_slow_start(bytes);
    }

    /// Makes each record depend on the earlier ones of its lane, as for handlers that keep per-key state. Workers must
    /// report every success as [`Verdict::Staged`](crate::Verdict::Staged). No effect without transactions.
    ///
    /// When a staged record is rolled back, every later result in its lane is invalid: outputs, failures, a hold, a
    /// dead letter. Those records rerun without using an attempt. Only a skipped record is not rerun, since its payload
    /// is gone.
    pub fn chain_lanes(&mut self) {
        self.chains_lanes = self.is_transactional();
    }

    /// Limits the route's dead letters to `bound`. Exceeding the limit opens its circuit breaker.
    #[doc(alias = "dead letter rate limit")]
    pub fn bound_letters(&mut self, route: RouteId, bound: LetterBound) {
        self.routes[route.index()]
            .resilience
            .limit_dead_letter_rate(bound);
    }

    /// Limits the route's dead letters without a success between them. Exceeding the limit opens its circuit breaker.
    pub fn limit_dead_letter_streak(&mut self, route: RouteId, max: u32) {
        self.routes[route.index()]
            .resilience
            .limit_dead_letter_streak(max);
    }

    /// Enables early probes: between the scheduled probes, the route's open circuit breaker also probes lanes, first
    /// those that have never failed.
    pub fn enable_early_probes(&mut self, route: RouteId) {
        self.routes[route.index()].resilience.enable_early_probes();
    }
}
