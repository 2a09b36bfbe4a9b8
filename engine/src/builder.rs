//! The builder: every setting with its default. `check` turns the settings into a configuration, or says what is wrong.

// One by one, since the documentation lists the methods of `Builder` in this order.
mod engine;

mod routes;

mod handlers;

mod riders;

mod hooks;

mod spans;

#[cfg(feature = "serde")]
pub(crate) mod settings;

mod check;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyway_offsets::{DEFAULT_CAP_CHARS, DEFAULT_MAX_WINDOW};
use keyway_rider::BadMetadata;
use rdkafka::ClientConfig;

use crate::budget::DEFAULT_MEMORY_BUDGET;
use crate::causal::Causal;
use crate::engine::Engine;
use crate::hooks::Hooks;
use crate::jobs::commits::TransactionalId;
use crate::kafka::{ConfigError, TokenProvider};
use crate::limits::Rate;
use crate::metrics::{Labels, Registry};
use crate::observer::Observer;
use crate::riders::RiderSettings;
use crate::route::{Route, RouteSettings};
use crate::settings::{CommitMode, MapsWithoutEpoch, Settings, StartAt};
use crate::start_error::StartError;
use crate::trace::TraceSettings;

/// A checked configuration, ready to start. [`Keyway::connect`] or [`Keyway::builder`] begins one.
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
    /// Three things are needed besides: a group, a topic and a handler.
    ///
    /// ```no_run
    /// use keyway::{Keyway, Record};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let engine = Keyway::connect("localhost:9092")
    ///     .group("billing")
    ///     .topics(["orders"])
    ///     .handler(|record: &Record| println!("{}", record.id()))
    ///     .build()? // checks everything, and opens nothing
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
            wished_commits: None,
            topics: Vec::new(),
            route: None,
            topic_routes: Vec::new(),
            route_settings: RouteSettings::default(),
            defaults: RouteSettings::default(),
            handler_in_defaults: false,
            start: None,
            bad_metadata: None,
            maps_without_epoch: MapsWithoutEpoch::default(),
            metadata_limit: DEFAULT_CAP_CHARS,
            metadata_threshold: 0.75,
            max_window: DEFAULT_MAX_WINDOW,
            memory_budget: DEFAULT_MEMORY_BUDGET,
            partition_records: None,
            commit: CommitMode::default(),
            commit_timeout: Duration::from_secs(10),
            revoke_wait: None,
            record_limit: None,
            rate: None,
            riders: RiderSettings::default(),
            rider_refresh: None,
            two_riders: false,
            causal: None,
            observer: None,
            hooks: Hooks::default(),
            metric_labels: Labels::default(),
            log_keys: false,
            trace: None,
            token_provider: None,
        }
    }

    /// Opens the Kafka client and starts the engine on threads of its own. Returns without waiting for a broker; an error
    /// that comes later is returned by [`Engine::wait`].
    ///
    /// # Errors
    /// When librdkafka refuses the configuration, or the operating system gives no more threads.
    pub fn start(mut self) -> Result<Engine, StartError> {
        let id = self.settings.transactional_id.take();
        self.settings.transactional_id = id.map(TransactionalId::drawn);
        self.settings.client.announce();
        let labels = self.settings.metric_labels.clone();
        Registry::new(labels).enter(|| Engine::start(self.settings))
    }
}

/// The settings of an engine, from [`Keyway::builder`] to [`Builder::build`].
///
/// Required are a group, at least one topic, and a handler. Everything else has a default, which its method names.
///
/// | to set | use |
/// |---|---|
/// | the records to read | [`group`](Self::group), [`topics`](Self::topics), [`topic_pattern`](Self::topic_pattern), [`start_at`](Self::start_at) |
/// | the handler | [`handler`](Self::handler) for one that waits, [`cpu_handler`](Self::cpu_handler), [`async_handler`](Self::async_handler), one for [batches](Self::batch_handler), one with [shared state](Self::async_handler_with) or [a connection](Self::handler_with), or a [`stream`](Self::stream) |
/// | order and speed | [`ordering`](Self::ordering), [`concurrency`](Self::concurrency), [`rate`](Self::rate), [`memory_budget`](Self::memory_budget) |
/// | what follows a failure | [`retry`](Self::retry), [`dead_letters`](Self::dead_letters), [`circuit`](Self::circuit) |
/// | commits, and exactly once | [`commit_mode`](Self::commit_mode) |
/// | state beside the offsets | [`rider_state`](Self::rider_state), [`rider`](Self::rider) |
/// | state elsewhere | [`prepare`](Self::prepare), [`commit_outputs`](Self::commit_outputs) |
/// | what you see of it | [`observer`](Self::observer), [`metric_label`](Self::metric_label), [`log_keys`](Self::log_keys), [`tracing`](Self::tracing), [`span`](Self::span) |
///
/// Settings that a [`Route`] has too, such as `concurrency` and `retry`, are for the *default route*: the handler of all topics
/// without one of their own. A topic gets its own with [`Builder::topic`], and [`Builder::defaults`] changes the settings that all
/// routes have in common.
#[must_use]
pub struct Builder {
    client: ClientConfig,
    /// The refusal of `enable.auto.commit`, where it was set through the builder.
    wished_commits: Option<ConfigError>,
    topics: Vec<String>,
    route: Option<Route>,
    topic_routes: Vec<(String, Route)>,
    /// Settings of the default route. They may be given before its handler.
    route_settings: RouteSettings,
    /// Settings of all routes.
    defaults: RouteSettings,
    handler_in_defaults: bool,
    start: Option<StartAt>,
    bad_metadata: Option<BadMetadata>,
    maps_without_epoch: MapsWithoutEpoch,
    metadata_limit: usize,
    metadata_threshold: f64,
    max_window: u64,
    memory_budget: usize,
    partition_records: Option<usize>,
    commit: CommitMode,
    commit_timeout: Duration,
    revoke_wait: Option<Duration>,
    record_limit: Option<u64>,
    rate: Option<Rate>,
    riders: RiderSettings,
    rider_refresh: Option<Duration>,
    /// Set when a second source of riders was given.
    two_riders: bool,
    causal: Option<Causal>,
    observer: Option<Arc<dyn Observer>>,
    hooks: Hooks,
    metric_labels: Labels,
    log_keys: bool,
    trace: Option<TraceSettings>,
    token_provider: Option<TokenProvider>,
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("topics", &self.topics)
            .finish_non_exhaustive()
    }
}
