//! The validated configuration, and its public enums.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::{BufferConfig, CommitConfig, Leases, RouteId};
use keyway_offsets::Limits;
use keyway_rider::{BadMetadata, MapFormat};
use rdkafka::ClientConfig;

use crate::api::context::Shared;
use crate::api::hooks::Hooks;
use crate::api::observer::Observer;
use crate::api::output::OutputTopics;
use crate::api::rider::RiderSettings;
use crate::api::stamping::{Stamping, Writer};
use crate::api::subscription::{ByTopic, Subscription};
use crate::api::trace::Tracer;
use crate::base::clock::Clock;
use crate::base::metrics::Labels;
use crate::config::causal::{CausalSettings, OutputCauses};
use crate::config::fetch_size::FetchSizing;
use crate::config::filter::RecordFilter;
use crate::config::key_isolation::KeyIsolation;
use crate::config::limits::{self, Change, Rate};
use crate::config::revoke_wait::RevokeWait;
use crate::config::route::RoutePlan;
use crate::config::sequencing::Sequencing;
use crate::config::transactional_id::TransactionalId;
use crate::kafka::{Prepared, TokenProvider};

/// The offset reset policy: where a partition without a committed offset starts, if it existed when the group first saw
/// its topic.
///
/// Partitions that are added later, and topics that are created while a member runs, are read from their first record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("auto.offset.reset", "OffsetResetPolicy"))]
pub enum StartAt {
    /// At the first record of the log.
    Earliest,
    /// After the last record that the log has at the time of the first assignment.
    Latest,
    /// At the first record with this timestamp or a later one, in milliseconds since 1970; after the last record if there is
    /// none.
    Timestamp(i64),
}

/// When a member may choose an offset, because the group has none that is in the log. Otherwise it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetResets {
    Always,
    /// `auto.offset.reset=error` with `start_at`.
    WithoutCommit,
    /// `auto.offset.reset=error`. A log that is created while the member runs is still read from offset 0.
    Never,
}

/// Policy for all hole maps whose commit has no leader epoch.
///
/// Java's Parallel Consumer writes such commits. So do tools that copy a group to another cluster, where records have
/// other offsets and the holes are wrong. Without a policy, a map in [Java's format](MapFormat::Java) is used, and a
/// [compact](MapFormat::Compact) one is discarded if the log's records have epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapsWithoutEpoch {
    /// Use the map. For a broker that has leader epochs, but does not store them with commits.
    Accept,
    /// Discard the map as [`BadMetadata`] says. For a group with maps in Java's format that was copied from another cluster.
    Discard,
}

/// When and how finished records are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommitMode {
    /// Commits at this interval, and at every revocation, drain and stop.
    Periodic(Duration),
    /// Commits as soon as a record is complete and the previous commit is acknowledged. The fewest records run again
    /// after a crash, at the cost of back-to-back commit requests.
    Synchronous,
    /// Exactly once: one transaction stores the outputs and dead letters of finished records together with their offsets. It is
    /// made at this interval, and at every revocation, drain and stop. A consumer with `isolation.level=read_committed` reads
    /// each output once.
    ///
    /// Handlers keep no transaction open. Their outputs wait in the buffers, and a transaction is made sooner when those fill
    /// up. With a longer interval each output costs less and is visible later.
    ///
    /// If a broker rejects an output, its record is retried as after any failed attempt. So are later records of the
    /// same key that had finished with outputs.
    ///
    /// The `transactional.id` comes from the client's configuration, and must be unique to this member. If it is unset,
    /// it is derived from the group and the `group.instance.id`, or from the group and a random suffix.
    #[doc(alias("exactly_once", "EOS"))]
    Transactional(Duration),
}

impl Default for CommitMode {
    fn default() -> Self {
        CommitMode::Periodic(default_commit_interval(false))
    }
}

/// Returns the default commit interval. With causal delivery it is shorter, since a cause counts on other members only once
/// it is committed.
#[cfg_attr(not(feature = "serde"), allow(unreachable_pub))]
pub fn default_commit_interval(is_causal: bool) -> Duration {
    if is_causal {
        Duration::from_millis(100)
    } else {
        Duration::from_secs(1)
    }
}

/// The property `partitioner` for single topics of transactional outputs.
pub(crate) type Partitioners = BTreeMap<Arc<str>, &'static str>;

/// Minimum membership lease: three commit round trips must fit into it.
pub(crate) const MIN_LEASE: Duration = Duration::from_secs(1);

/// A validated configuration.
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
    pub(crate) resets: OffsetResets,
    pub(crate) bad_metadata: BadMetadata,
    pub(crate) maps_without_epoch: Option<MapsWithoutEpoch>,
    pub(crate) map_format: MapFormat,
    pub(crate) key_isolation: KeyIsolation,
    pub(crate) limits: Limits,
    pub(crate) buffers: BufferConfig,
    pub(crate) fetch_sizing: FetchSizing,
    pub(crate) sample_timeout: Duration,
    pub(crate) commit: CommitConfig,
    /// Set if commits are transactional.
    pub(crate) transactional_id: Option<TransactionalId>,
    pub(crate) commit_timeout: Duration,
    pub(crate) revoke_wait: RevokeWait,
    /// The length of the membership lease, if it was set. Zero turns it off.
    pub(crate) lease: Option<Duration>,
    pub(crate) record_limit: Option<u64>,
    pub(crate) rate: Option<Rate>,
    pub(crate) group_rate: Option<Rate>,
    pub(crate) riders: RiderSettings,
    pub(crate) causal: Option<CausalSettings>,
    pub(crate) stamps_outputs: bool,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// True if records depend on earlier ones of their key. With transactions, processed records are then kept until
    /// their transaction commits, and are replayed if an earlier record of their key is.
    pub(crate) stages_done_records: bool,
    pub(crate) hooks: Hooks,
    /// The user's client properties, for admin clients.
    pub(crate) user_client: ClientConfig,
    pub(crate) metric_labels: Labels,
    pub(crate) log_keys: bool,
    /// True if each commit's rider has a failure ledger.
    pub(crate) remembers_failures: bool,
    /// Whether the command serves its admin API; `None` in the library.
    pub(crate) admin_api: Option<bool>,
    /// True if the command stops the engine once it is idle.
    pub(crate) ends_when_idle: bool,
    pub(crate) sequencing: Option<Sequencing>,
    pub(crate) skips_wakes: bool,
    pub(crate) filter: RecordFilter,
    pub(crate) partitioners: Partitioners,
    pub(crate) tracer: Option<Arc<Tracer>>,
    pub(crate) token_provider: Option<TokenProvider>,
    /// Set if outputs and dead letters go to another cluster.
    pub(crate) output_cluster: Option<Prepared>,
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
    /// Returns a warning if the application's fetch properties don't fit into the memory budget.
    pub(crate) fn fetch_warning(&self) -> Option<String> {
        self.fetch_sizing
            .warning(crate::kafka::fetch_bytes(&self.client.client))
    }

    /// Maps each topic that has its own route to `of_route(index)`, where `index` is that route's index.
    pub(crate) fn by_topic<T: Copy + PartialEq>(
        &self,
        of_route: impl Fn(usize) -> T,
    ) -> ByTopic<T> {
        let own = self.topic_routes.iter();
        let own = own.map(|(topic, route)| (topic.clone(), of_route(*route)));
        ByTopic::new(&self.subscription, own)
    }

    /// Returns true with `group.protocol=consumer`.
    pub(crate) fn has_consumer_protocol(&self) -> bool {
        let protocol = self.client.client.get("group.protocol");
        protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case("consumer"))
    }

    /// Returns the properties and the token provider of producers. Another cluster must never get the consumer's.
    pub(crate) fn producer_login(&self) -> (&ClientConfig, Option<TokenProvider>) {
        match &self.output_cluster {
            Some(other) => (&other.client, None),
            None => (&self.client.client, self.token_provider.clone()),
        }
    }

    /// Returns true if the route's keys wait for the acknowledgement of each record's outputs. Outside transactions, a state
    /// can't be rewound, and a record that expires before its rerun would end its key on an old output.
    pub(crate) fn awaits_outputs(&self, route: &RoutePlan) -> bool {
        let can_not_rerun = route.needs.is_keyed
            || route.overload.expiry.is_some()
            || self.has_state_hooks()
            || self.sequencing.is_some();
        can_not_rerun && !self.commit.transactional && !route.needs.is_ordered_stream
    }

    /// Returns true if any route writes dead letters.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.routes.iter().any(|route| route.dead_letters.is_some())
    }

    fn stamping(&self) -> Option<Stamping> {
        let causal = self.causal.as_ref().map(|it| &it.causal);
        let writer = match causal.map(|causal| causal.output_causes) {
            None => self.stamps_outputs.then_some(Writer::Clock),
            Some(OutputCauses::Member) => None,
            Some(OutputCauses::Input) => Some(Writer::Lineage),
            Some(OutputCauses::Key) => Some(Writer::PerKey(Arc::default())),
        };
        let required = causal.and_then(|causal| causal.stamped_topics.clone());
        Stamping::new(writer, required.unwrap_or_default())
    }

    /// Creates the data that the threads of one member share.
    pub(crate) fn shared(&self, leases: Arc<Leases>, clock: Clock) -> Arc<Shared> {
        let shared = Shared::with_clock(leases, clock)
            .in_group(self.client.client.get("group.id").unwrap_or_default())
            .keeping_long_errors(self.has_dead_letters())
            .logging_keys(self.log_keys)
            .with_stamping(self.stamping())
            .with_tracer(self.tracer.clone())
            .staging_outputs(self.commit.transactional)
            .staging_done_records(self.stages_done_records && self.commit.transactional)
            .with_output_topics(self.output_topics());
        Arc::new(shared)
    }

    /// Returns the checks on output topics.
    pub(crate) fn output_topics(&self) -> OutputTopics {
        OutputTopics::with_loop_detection(
            Arc::clone(&self.subscription),
            self.by_topic(|route| route),
            self.default_route,
            self.routes.iter().map(|route| route.output_loops).collect(),
        )
    }

    /// Returns the limits that can be changed at run time. `send` passes a change on, and returns false if the engine has
    /// ended.
    pub(crate) fn runtime_limits(
        &self,
        send: impl Fn(Change) -> bool + Send + Sync + 'static,
    ) -> limits::Limits {
        let route = |index: usize| RouteId(index as u16);
        let routes = limits::Routes {
            max_concurrency: self.routes.iter().map(RoutePlan::max_concurrency).collect(),
            by_topic: self.by_topic(route),
            default: self.default_route.map(route),
        };
        limits::Limits::new(routes, send)
    }
}
