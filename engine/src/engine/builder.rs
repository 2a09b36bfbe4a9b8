//! The builder: every setting with its default. `validate` turns the settings into a configuration, or reports what is
//! wrong.

// These modules are not sorted, since rustdoc lists the methods of `Builder` in this order.
mod essentials;

mod options;

mod routes;

mod handlers;

mod riders;

mod hooks;

mod external;

#[cfg(feature = "serde")]
pub(crate) mod settings;

mod conflicts;
mod route_plans;
mod validate;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_offsets::{DEFAULT_CAP_CHARS, DEFAULT_MAX_WINDOW};
use keyway_rider::{BadMetadata, MapFormat};
use rdkafka::ClientConfig;

use crate::api::hooks::Hooks;
use crate::api::observer::Observer;
use crate::api::rider::RiderSettings;
use crate::api::trace::TraceSettings;
use crate::base::metrics::{Labels, Registry};
use crate::cluster::start_error::StartError;
use crate::config::budget::DEFAULT_MEMORY_BUDGET;
use crate::config::causal::Causal;
use crate::config::fetch_size::SAMPLE_TIMEOUT;
use crate::config::filter::RecordFilter;
use crate::config::key_isolation::KeyIsolation;
use crate::config::limits::Rate;
use crate::config::resolved::{CommitMode, MapsWithoutEpoch, Partitioners, Settings, StartAt};
use crate::config::route::{Route, RouteSettings};
use crate::config::sequencing::Sequencing;
use crate::config::transactional_id::TransactionalId;
use crate::engine::Engine;
use crate::kafka::{ConfigError, TokenProvider};

/// A validated configuration, ready to start. Build one with [`Keyway::connect`] or [`Keyway::builder`].
///
/// A clone starts another engine of the same configuration. With a `group.instance.id` or a `transactional.id`, the first
/// engine has to have ended by then, as Kafka allows one client for each of these.
#[derive(Clone, Debug)]
#[must_use]
pub struct Keyway {
    pub(crate) settings: Settings,
}

impl Keyway {
    /// Begins a configuration for the cluster with these brokers: `host:port`, or several with commas between them. No
    /// connection is made before [`Keyway::start`].
    ///
    /// A group, a topic and a handler are also required.
    ///
    /// ```no_run
    /// use keyway::{Keyway, Record};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let engine = Keyway::connect("localhost:9092")
    ///     .group("billing")
    ///     .topics(["orders"])
    ///     .handler(|record: &Record| println!("{}", record.id()))
    ///     .build()? // validates the settings, without connecting
    ///     .start()?;
    /// engine.wait()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn connect(brokers: impl Into<String>) -> Builder {
        Self::builder(ClientConfig::new()).property("bootstrap.servers", &brokers.into())
    }

    /// Begins a configuration like [`Keyway::connect`], from the properties of an rdkafka client, `bootstrap.servers` among them.
    pub fn builder(client: ClientConfig) -> Builder {
        Builder {
            client,
            property_errors: BTreeMap::new(),
            topics: Vec::new(),
            route: None,
            topic_routes: Vec::new(),
            route_settings: RouteSettings::default(),
            defaults: RouteSettings::default(),
            handler_in_defaults: false,
            start: None,
            bad_metadata: None,
            maps_without_epoch: None,
            map_format: MapFormat::default(),
            key_isolation: KeyIsolation::default(),
            sample_timeout: SAMPLE_TIMEOUT,
            metadata_limit: DEFAULT_CAP_CHARS,
            metadata_threshold: 0.75,
            max_window: DEFAULT_MAX_WINDOW,
            memory_budget: DEFAULT_MEMORY_BUDGET,
            partition_records: None,
            commit: None,
            commit_timeout: Duration::from_secs(10),
            revoke_wait: None,
            lease: None,
            record_limit: None,
            rate: None,
            group_rate: None,
            riders: RiderSettings::default(),
            rider_refresh: None,
            has_two_rider_sources: false,
            causal: None,
            stamps_outputs: false,
            observer: None,
            hooks: Hooks::default(),
            metric_labels: Labels::default(),
            log_keys: false,
            remembers_failures: false,
            admin_api: None,
            ends_when_idle: false,
            sequencing: None,
            skips_wakes: true,
            filter: RecordFilter::default(),
            partitioners: Partitioners::new(),
            trace: None,
            token_provider: None,
            output_cluster: None,
        }
    }

    /// Opens the Kafka client and starts the engine on threads of its own. An error that comes later, such as from a
    /// broker, is returned by [`Engine::wait`].
    ///
    /// This blocks for up to a second to sample the topics for the fetch size, unless `fetch.max.bytes` is set or the
    /// caller is on a current-thread runtime. Distant brokers get up to 32 round trips, and at most 8 s.
    ///
    /// # Errors
    /// When librdkafka rejects the configuration, or a thread can't be spawned.
    pub fn start(mut self) -> Result<Engine, StartError> {
        let id = self.settings.transactional_id.take();
        self.settings.transactional_id = id.map(TransactionalId::with_random_suffix);
        self.settings.client.announce();
        if let Some(cluster) = &self.settings.output_cluster {
            cluster.announce();
        }
        if let Some(warning) = self.settings.fetch_warning() {
            tracing::warn!(runbook = crate::base::runbook::SETTINGS, "{warning}");
        }
        let labels = self.settings.metric_labels.clone();
        Registry::new(labels).enter(|| Engine::start(self.settings))
    }
}

/// The settings of an engine, from [`Keyway::builder`] to [`Builder::build`].
///
/// A group, at least one topic, and a handler are required. Every other setting has a default, which its method
/// documents.
///
/// | to set | use |
/// |---|---|
/// | the records to read | [`group`](Self::group), [`topics`](Self::topics), [`topic_pattern`](Self::topic_pattern), [`start_at`](Self::start_at) |
/// | the handler | [`handler`](Self::handler) for one that blocks, [`cpu_handler`](Self::cpu_handler), [`async_handler`](Self::async_handler), one for [batches](Self::batch_handler), one with [shared state](Self::async_handler_with) or [a connection](Self::handler_with), or a [`stream`](Self::stream) |
/// | ordering and throughput | [`ordering`](Self::ordering), [`order_by`](Self::order_by), [`tenants`](Self::tenants), [`concurrency`](Self::concurrency), [`rate`](Self::rate), [`memory_budget`](Self::memory_budget) |
/// | error handling | [`retry`](Self::retry), [`dead_letters`](Self::dead_letters), [`circuit`](Self::circuit), [`defer_keys`](Self::defer_keys), [`remember_failures`](Self::remember_failures) |
/// | commits, and exactly once | [`commit_mode`](Self::commit_mode) |
/// | outputs to another cluster | [`write_to`](Self::write_to) |
/// | state in the offset metadata | [`rider_state`](Self::rider_state), [`rider`](Self::rider) |
/// | external state | [`prepare`](Self::prepare), [`commit_outputs`](Self::commit_outputs), [`external_offsets`](Self::external_offsets) |
/// | observability | [`observer`](Self::observer), [`metric_label`](Self::metric_label), [`log_keys`](Self::log_keys), [`tracing`](Self::tracing), [`span`](Self::span) |
///
/// Settings that a [`Route`] has too, such as `concurrency` and `retry`, are for the *default route*: the handler of all topics
/// without one of their own. A topic gets its own with [`Builder::topic`], and [`Builder::defaults`] changes the settings that all
/// routes have in common.
#[must_use]
pub struct Builder {
    pub(super) client: ClientConfig,
    /// The errors of properties that only the builder rejects, by name.
    property_errors: BTreeMap<String, ConfigError>,
    topics: Vec<String>,
    route: Option<Route>,
    topic_routes: Vec<(String, Route)>,
    /// Settings of the default route. They may be given before its handler.
    route_settings: RouteSettings,
    /// Default settings for all routes.
    defaults: RouteSettings,
    handler_in_defaults: bool,
    start: Option<StartAt>,
    bad_metadata: Option<BadMetadata>,
    maps_without_epoch: Option<MapsWithoutEpoch>,
    map_format: MapFormat,
    pub(super) key_isolation: KeyIsolation,
    pub(super) sample_timeout: Duration,
    metadata_limit: usize,
    metadata_threshold: f64,
    max_window: u64,
    memory_budget: usize,
    partition_records: Option<usize>,
    commit: Option<CommitMode>,
    commit_timeout: Duration,
    revoke_wait: Option<Duration>,
    lease: Option<Duration>,
    record_limit: Option<u64>,
    rate: Option<Rate>,
    group_rate: Option<Rate>,
    riders: RiderSettings,
    rider_refresh: Option<Duration>,
    /// Set when a second source of riders was given.
    has_two_rider_sources: bool,
    pub(super) causal: Option<Causal>,
    stamps_outputs: bool,
    observer: Option<Arc<dyn Observer>>,
    pub(super) hooks: Hooks,
    metric_labels: Labels,
    log_keys: bool,
    remembers_failures: bool,
    pub(super) admin_api: Option<bool>,
    pub(super) ends_when_idle: bool,
    pub(super) sequencing: Option<Sequencing>,
    skips_wakes: bool,
    pub(super) filter: RecordFilter,
    pub(super) partitioners: Partitioners,
    trace: Option<TraceSettings>,
    token_provider: Option<TokenProvider>,
    output_cluster: Option<ClientConfig>,
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("topics", &self.topics)
            .finish_non_exhaustive()
    }
}
