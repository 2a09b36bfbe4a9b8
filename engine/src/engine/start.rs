//! Starts an engine: creates its clients, workers and threads, and closes the clients at its end.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway_core::Leases;
use tokio::runtime::Handle;

use super::startup_log::log_startup;
use super::{Engine, fetch_sample};
use crate::api::context::Shared;
use crate::api::errors::stop::StopReason;
use crate::api::handler::Handler;
use crate::base::clock::Clock;
use crate::base::metrics::{LabelClaim, inherited};
use crate::base::panics::caught;
use crate::cluster::kafka::writer::{ProducerKind, Producers};
use crate::cluster::kafka::{KafkaCluster, KafkaThreads};
use crate::cluster::owned::OwnedPartitions;
use crate::cluster::start_error::StartError;
use crate::config::resolved::Settings;
use crate::kafka::{ClientError, ClientScope, Source, SourceConfig, topic_refresh};
use crate::member::{Inbound, Member, MemberParts, RefreshSchedule, inbox};
use crate::workers::{ReportSender, RouteContext, Wake, WorkerPool, reports};

/// The max wait for the Kafka clients to be destroyed. That takes longer only while a request or a name lookup hangs.
const MAX_CLOSE_WAIT: Duration = Duration::from_secs(2);

/// The name of the member's thread.
const MEMBER_THREAD_NAME: &str = "keyway-poll";

impl Engine {
    pub(crate) fn start(settings: Settings) -> Result<Self, StartError> {
        let clients = Arc::<ClientScope>::default();
        let started = clients.enter(|| Self::start_in_scope(settings));
        // Most programs exit at this error.
        started.inspect_err(|_| close_clients(&clients, None))
    }

    fn start_in_scope(settings: Settings) -> Result<Self, StartError> {
        let mut settings = settings.of_new_member();
        fetch_sample::choose_fetch_size(&mut settings);
        let mut config = source_config(&settings);
        if settings.transactional_id.is_some() {
            config.track_api_versions();
        }
        let (source, group, waker) = Source::open(&config)?;
        check_producer(&settings)?;
        log_startup(&settings);
        let wake = || {
            let waker = waker.clone();
            Arc::new(Wake::new(move || waker.wake()))
        };
        let (sender, inbox) = inbox(wake());
        let (report_sender, reports) = reports(wake());
        let leases = Arc::new(Leases::default());
        let shared = settings.shared(Arc::clone(&leases), Clock::new());
        let runtime = Handle::try_current().ok();
        let pools = start_pools(&settings, &shared, &report_sender, runtime.as_ref())?;
        let mut handlers = settings.routes.iter().map(|route| &route.handler);
        let is_async = handlers.any(|handler| matches!(handler, Handler::Async(_)));
        let handler_runtime = runtime.clone().filter(|_| is_async);
        let owned = Arc::new(OwnedPartitions::default());
        let cluster = KafkaThreads {
            settings: &settings,
            group,
            shared: Arc::clone(&shared),
            owned: Arc::clone(&owned),
            runtime,
            responses: sender.replies(Inbound::Cluster),
        };
        let cluster = cluster.start(source)?;
        let refresh_schedule = topic_refresh(&settings.client.client).map(|interval| {
            let group = settings.client.client.get("group.id");
            RefreshSchedule::new(group.unwrap_or_default(), interval)
        });
        let limits = settings.runtime_limits({
            let sender = sender.clone();
            move |change| sender.send(Inbound::Limit(change))
        });
        let clock = shared.clock().clone();
        let pruned_ranges = Arc::clone(shared.pruned_ranges());
        let parts = MemberParts {
            cluster,
            shared,
            leases,
            pools,
            reports,
            inbox,
            owned,
            observer: settings.observer.clone(),
            refresh_schedule,
            seed: RandomState::new().hash_one(0_u8),
        };
        let member = Member::new(&settings, parts);
        let engine = Self {
            inbox: sender,
            clock,
            limits,
            shared_status: Arc::clone(member.shared_status()),
            pruned_ranges,
            end: Arc::default(),
            clients: ClientScope::current(),
            runtime: handler_runtime,
        };
        spawn_member_thread(member, LabelClaim::new(&settings.metric_labels), &engine)?;
        Ok(engine)
    }
}

/// Returns the configuration of the client that reads the records.
fn source_config(settings: &Settings) -> SourceConfig {
    let mut config = SourceConfig::new(settings.client.client.clone());
    config
        .on_statistics
        .clone_from(&settings.hooks.on_statistics);
    config.token_refresh = settings.token_provider.is_some();
    if settings.subscription.has_patterns() {
        // The engine subscribes to matching topics by name, so librdkafka would recreate a deleted one.
        config.client.set("allow.auto.create.topics", "false");
    }
    if !settings.has_consumer_protocol() {
        // librdkafka's own refresh rejoins the group even during a revoke. The member refreshes its topics instead.
        config
            .client
            .set("topic.metadata.refresh.interval.ms", "-1");
    }
    config
}

/// Creates and drops an engine's clients, without brokers. librdkafka validates some properties only on creation.
#[cfg(feature = "serde")]
pub(crate) fn check_clients(settings: &Settings) -> Result<(), StartError> {
    let mut config = source_config(settings);
    config
        .client
        .remove("bootstrap.servers")
        .remove("metadata.broker.list");
    // Silence librdkafka's warning that no brokers are configured.
    config
        .client
        .set("log_level", "0")
        .set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
    drop(Source::open(&config)?);
    check_producer(settings)
}

/// Starts the workers of each route.
fn start_pools(
    settings: &Settings,
    shared: &Arc<Shared>,
    reports: &ReportSender,
    runtime: Option<&Handle>,
) -> Result<Vec<WorkerPool>, StartError> {
    let contexts = RouteContext::for_routes(settings, shared, reports, settings.observer.as_ref());
    let pools = contexts.map(|(route, context)| {
        let handler = route.handler.clone();
        WorkerPool::start(handler, route.concurrency, context, runtime.cloned())
    });
    Ok(pools.collect::<Result<_, _>>()?)
}

/// Starts the member's thread.
fn spawn_member_thread(
    member: Member<KafkaCluster>,
    labels: LabelClaim,
    engine: &Engine,
) -> Result<(), StartError> {
    let (end, clients) = (Arc::clone(&engine.end), Arc::clone(&engine.clients));
    let clock = engine.clock.clone();
    let body = move || {
        // The member is dropped after a panic, so its inconsistent state is never observed.
        let (result, deadline) =
            caught(|| clients.enter(|| member.run())).unwrap_or_else(|panic| {
                let reason = StopReason::Defect(format!("`{MEMBER_THREAD_NAME}`: {panic}"));
                (Err(reason), None)
            });
        close_clients(&clients, deadline.map(|at| at.since(clock.now())));
        // Whoever sees the end may start the next engine with these labels.
        drop(labels);
        end.set(result);
    };
    let thread = std::thread::Builder::new().name(MEMBER_THREAD_NAME.to_owned());
    let spawned = thread.spawn(inherited(body));
    spawned.map(drop).map_err(StartError::Threads)
}

/// Waits until an engine's clients are destroyed, so that the process can exit safely.
fn close_clients(clients: &Arc<ClientScope>, time_left: Option<Duration>) {
    let timeout = time_left.map_or(MAX_CLOSE_WAIT, |left| left.min(MAX_CLOSE_WAIT));
    if !clients.close(Instant::now() + timeout) {
        tracing::debug!("Kafka clients are still closing in the background");
    }
}

/// Validates the producer's configuration at startup. Any handler may return outputs, and a property that librdkafka
/// rejects would fail all of them.
fn check_producer(settings: &Settings) -> Result<(), StartError> {
    let kind = match settings.transactional_id.clone() {
        Some(id) => ProducerKind::Transactional { id: id.name },
        None => ProducerKind::Plain,
    };
    let (client, _) = settings.producer_login();
    let result = match settings.output_cluster {
        // No consumer has validated this login.
        Some(_) => Producers::check_with_login(client),
        None => Producers::check(&kind, client),
    };
    let Err(error) = result else {
        return Ok(());
    };
    let reason = match &error {
        ClientError::Fatal { text, .. } => text.clone(),
        _ => return Err(error.into()),
    };
    // librdkafka quotes property names in backticks, the rejected one first.
    let named: Vec<&str> = reason.split('`').skip(1).step_by(2).collect();
    let chosen = named.iter().find(|name| client.get(name).is_some());
    // The user may have set the property under an alias, so fall back to the first name quoted.
    let property = chosen.or(named.first()).map(|name| (*name).to_owned());
    Err(match property {
        Some(property) => StartError::ProducerProperty { property, reason },
        None => error.into(),
    })
}
