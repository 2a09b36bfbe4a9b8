//! A checked configuration, and the choices in it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{BufferConfig, CommitConfig, Core, CoreConfig, Leases, RouteId};
use keyway_offsets::Limits;
use keyway_rider::BadMetadata;
use rdkafka::ClientConfig;

use crate::causal::{CausalSettings, EngineGate};
use crate::clock::Clock;
use crate::context::Shared;
use crate::dead_letters::DeadLetters;
use crate::hooks::Hooks;
use crate::jobs::commits::TransactionalId;
use crate::kafka::{Prepared, TokenProvider};
use crate::limits::{self, Change, Rate, Rates, TopicRates};
use crate::metrics::Labels;
use crate::observer::Observer;
use crate::output::Outlets;
use crate::record::Message;
use crate::riders::RiderSettings;
use crate::route::RoutePlan;
use crate::subscription::{ByTopic, Subscription};
use crate::trace::Tracer;
use crate::workers::{ReportSender, RouteContext};

/// The start of a partition without a committed offset, if it existed when the group first saw its topic.
///
/// Partitions that are added later, and topics that are created while a member runs, are read from their first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartAt {
    /// At the first record of the log.
    Earliest,
    /// After the last record that the log has at the time of the first assignment.
    Latest,
    /// At the first record with this timestamp or a later one, in milliseconds since 1970; after the last record if there is
    /// none.
    Timestamp(i64),
}

/// The treatment of hole maps whose commit has no leader epoch.
///
/// Java's Parallel Consumer writes such commits. So do tools that copy a group to another cluster, where every record has
/// another offset and the holes are wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapsWithoutEpoch {
    /// Use the map, and warn once.
    #[default]
    Accept,
    /// Discard the map as [`BadMetadata`] says. For groups that were copied from another cluster.
    Discard,
}

/// The time and the way in which finished records are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommitMode {
    /// At this interval, and at every revocation, drain and stop.
    Periodic(Duration),
    /// As soon as a record is complete and the previous commit is answered. The fewest records run again after a crash, at the
    /// cost of one request after another.
    Synchronous,
    /// Exactly once: one transaction stores the outputs and dead letters of finished records together with their offsets. It is
    /// made at this interval, and at every revocation, drain and stop. A consumer with `isolation.level=read_committed` reads
    /// each output once.
    ///
    /// Handlers keep no transaction open. Their outputs wait in the buffers, and a transaction is made sooner when those fill
    /// up. With a longer interval each output costs less and is visible later.
    ///
    /// If a broker refuses an output, its record runs again as after any failed attempt. So do later records of the same key
    /// that had finished with outputs.
    ///
    /// The `transactional.id` comes from the client's configuration, and no other member may have the same. Without one it is
    /// made of the group and the `group.instance.id`, or of the group and a random part.
    Transactional(Duration),
}

impl Default for CommitMode {
    fn default() -> Self {
        CommitMode::Periodic(Duration::from_secs(1))
    }
}

/// A checked configuration.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) client: Prepared,
    pub(crate) subscription: Arc<Subscription>,
    /// The routes. Route 0 serves the topics without a route of their own, if there are any.
    pub(crate) routes: Vec<RoutePlan>,
    /// The topics with a route of their own, each with its index in `routes`.
    pub(crate) topic_routes: Vec<(String, usize)>,
    pub(crate) default_route: Option<usize>,
    pub(crate) start: StartAt,
    pub(crate) bad_metadata: BadMetadata,
    pub(crate) maps_without_epoch: MapsWithoutEpoch,
    pub(crate) limits: Limits,
    pub(crate) buffers: BufferConfig,
    pub(crate) commit: CommitConfig,
    /// Set if commits are transactional.
    pub(crate) transactional_id: Option<TransactionalId>,
    pub(crate) commit_timeout: Duration,
    pub(crate) revoke_wait: Duration,
    pub(crate) record_limit: Option<u64>,
    pub(crate) rate: Option<Rate>,
    pub(crate) riders: RiderSettings,
    pub(crate) causal: Option<CausalSettings>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// True if records depend on earlier ones of their key. With transactions, done records are then kept until they are
    /// complete, and run again when an earlier one does.
    pub(crate) keeps_done: bool,
    pub(crate) hooks: Hooks,
    /// The properties as the user gave them, for clients beside the group.
    pub(crate) given_client: ClientConfig,
    pub(crate) metric_labels: Labels,
    pub(crate) log_keys: bool,
    pub(crate) tracer: Option<Arc<Tracer>>,
    pub(crate) token_provider: Option<TokenProvider>,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("subscription", &self.subscription)
            .field("routes", &self.routes)
            .finish_non_exhaustive()
    }
}

impl Settings {
    /// Creates the state machine for these settings.
    pub(crate) fn core(&self, leases: Arc<Leases>) -> Core<Message, EngineGate> {
        let gate = self
            .causal
            .as_ref()
            .map(|causal| causal.gate(&self.limits, self.observer.is_some()));
        let mut core = Core::with_gate(
            CoreConfig {
                routes: self.routes.iter().map(RoutePlan::config).collect(),
                limits: self.limits,
                buffers: self.buffers,
                commit: self.commit,
                riders: self.riders.source(),
            },
            leases,
            gate.unwrap_or_default(),
        );
        core.set_lens(Message::lens(self.log_keys));
        if self.keeps_done {
            core.chain_lanes();
        }
        if let Some(limit) = self.record_limit {
            core.limit_starts(limit);
        }
        for (route, settings) in (0..).zip(&self.routes) {
            let letters = settings.dead_letters.as_ref();
            if let Some(bound) = letters.and_then(DeadLetters::bound) {
                core.bound_letters(RouteId(route), bound);
            }
        }
        core
    }

    /// Returns the rates to begin with. `seed` is for the hashes of keys.
    pub(crate) fn rates(&self, seed: u64) -> Rates {
        let of_route = |route: usize| self.routes[route].rates;
        let by_route = self.by_topic(of_route);
        let otherwise = self.default_route.map_or(TopicRates::default(), of_route);
        Rates::new(self.rate, by_route, otherwise, seed)
    }

    /// Returns a value for each topic with a route of its own, taken from that route.
    pub(crate) fn by_topic<T: Copy + PartialEq>(
        &self,
        of_route: impl Fn(usize) -> T,
    ) -> ByTopic<T> {
        let own = self.topic_routes.iter();
        let own = own.map(|(topic, route)| (topic.clone(), of_route(*route)));
        ByTopic::new(&self.subscription, own)
    }

    /// Returns true if any route writes dead letters.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.routes.iter().any(|route| route.dead_letters.is_some())
    }

    /// Creates the data that the threads of one member share.
    pub(crate) fn shared(&self, leases: Arc<Leases>, clock: Clock) -> Arc<Shared> {
        let shared = Shared::with_clock(leases, clock)
            .keeping_failures(self.has_dead_letters())
            .logging_keys(self.log_keys)
            .with_tracer(self.tracer.clone())
            .staging_outputs(self.commit.transactional)
            .keeping_done(self.keeps_done && self.commit.transactional)
            .with_outlets(self.outlets());
        Arc::new(shared)
    }

    /// Returns each route with the context for its workers.
    pub(crate) fn contexts<'s>(
        &'s self,
        shared: &'s Arc<Shared>,
        reports: &'s ReportSender,
        observer: Option<&'s Arc<dyn Observer>>,
    ) -> impl Iterator<Item = (&'s RoutePlan, RouteContext)> {
        self.routes.iter().enumerate().map(move |(index, route)| {
            let context = RouteContext {
                route: RouteId(index as u16),
                shared: Arc::clone(shared),
                reports: reports.clone(),
                observer: observer.cloned(),
                timeout: route.timeout,
            };
            (route, context)
        })
    }

    /// Returns the topics to which outputs may go.
    pub(crate) fn outlets(&self) -> Outlets {
        Outlets::without_loops(
            Arc::clone(&self.subscription),
            self.by_topic(|route| route),
            self.default_route.unwrap_or(0),
            self.routes.iter().map(|route| route.output_loops).collect(),
        )
    }

    /// Returns the limits that can be changed at run time. `send` passes a change on, and returns false if the engine has
    /// ended.
    pub(crate) fn changeable(
        &self,
        send: impl Fn(Change) -> bool + Send + Sync + 'static,
    ) -> limits::Limits {
        let route = |index: usize| RouteId(index as u16);
        let routes = limits::Routes {
            most_calls: self.routes.iter().map(RoutePlan::most_calls).collect(),
            by_topic: self.by_topic(route),
            default: self.default_route.map(route),
        };
        limits::Limits::new(routes, send)
    }
}
