//! Builds the engine configuration from the options. `keyway config check` uses it too, so both reject the same input.

use std::sync::Arc;
use std::time::Duration;

use keyway::{Builder, Causal, CommitMode, DeadLetters, Exhausted, Retry, Route};

use super::args::{self, DeadLetterForm, MapFormat, MapsWithoutEpoch, Ordering};
use super::guard::Guard;
use super::memory_limit::default_budget;
use super::mock_broker::MockCluster;
use super::sources::Resolved;
use super::{Options, client};
use crate::handlers::{self, ChildPool, Concurrency, HandlerStats, OutputRetention};
use crate::http::Token;
use crate::login::Connection;
use crate::output::error::{CliError, FatalError};
use crate::parse::Retries;

/// Everything needed to start a run. Building it writes no file, spawns no child and contacts no cluster.
pub(crate) struct Plan {
    pub(crate) builder: Builder,
    pub(crate) connection: Connection,
    pub(crate) topics: Vec<String>,
    /// The in-process mock broker, which must outlive the engine.
    pub(crate) mock: Option<MockCluster>,
    pub(crate) stats: Arc<HandlerStats>,
    pub(crate) concurrency: Arc<Concurrency>,
    pub(crate) children: Option<Arc<ChildPool>>,
    pub(crate) token: Option<Token>,
}

impl Plan {
    /// No handler is called once one of `write_errors` is set.
    pub(crate) fn of(resolved: &Resolved, write_errors: Vec<FatalError>) -> Result<Self, CliError> {
        let options @ Options { args, .. } = &resolved.options;
        let token = options.serve.token()?;
        let mock = MockCluster::start(args)?;
        let connection = client::connection(args, mock.as_ref())?;
        let topics = client::topics(args, mock.as_ref())?;
        if let Some(error) = resolved.missing_handler() {
            return Err(CliError::BadInput(error));
        }
        options
            .guard
            .check_output(args, &connection.client, &topics)?;
        let stats = Arc::new(HandlerStats::default());
        let calls = args.handler.effective_concurrency(args.concurrency);
        let concurrency = Arc::new(Concurrency::new(calls));
        let memory_budget = args.memory_budget.unwrap_or_else(default_budget);
        let handler = handlers::Settings {
            handler: &args.handler,
            concurrency: &concurrency,
            batch: args.batch,
            output: args.output.as_deref(),
            output_retention: Arc::new(OutputRetention::new(connection.clone(), args.exactly_once)),
            handler_timeout: args.handler_timeout,
            quote_responses: args.quote_answers,
            statuses: &args.statuses,
            tls: &args.tls,
            requests: &args.requests,
            registry: args.registry.open(&connection.client)?,
            memory_budget,
            write_errors,
        };
        let (route, children) = handlers::route(&handler, &stats)?;
        let builder = builder(options, &connection, route)?
            .memory_budget(memory_budget)
            .topics(&topics);
        Ok(Self {
            builder,
            connection,
            topics,
            mock,
            stats,
            concurrency,
            children,
            token,
        })
    }
}

fn builder(options: &Options, connection: &Connection, route: Route) -> Result<Builder, CliError> {
    let Options { args, guard, .. } = options;
    let route = route.ordering(match args.ordering {
        Ordering::Key => keyway::Ordering::Key,
        Ordering::Partition => keyway::Ordering::Partition,
        Ordering::Unordered => keyway::Ordering::Unordered,
    });
    let mut route = with_retry(args, guard, route)?;
    if let Some(wait) = args.batch_wait {
        route = route.batch_wait(wait);
    }
    if let Some(bytes) = args.batch_bytes {
        route = route.batch_bytes(bytes);
    }
    if args.batch_same_lane {
        route = route.batch_same_lane(true);
    }
    if let Some(selector) = &args.order_by {
        route = route.order_by(selector.clone());
    }
    if let Some(circuit) = guard.circuit(args) {
        route = route.circuit(circuit);
    }
    let mut builder = connection
        .builder()
        .log_keys(options.log_keys)
        .route(route)
        .skip_wakes(args.skip_wakes)
        .map_format(match args.map_format {
            MapFormat::Compact => keyway::MapFormat::Compact,
            MapFormat::Java => keyway::MapFormat::Java,
        });
    if let Some(policy) = args.maps_without_epoch {
        builder = builder.maps_without_epoch(match policy {
            MapsWithoutEpoch::Accept => keyway::MapsWithoutEpoch::Accept,
            MapsWithoutEpoch::Discard => keyway::MapsWithoutEpoch::Discard,
        });
    }
    if let Some(chars) = args.metadata_limit {
        builder = builder.metadata_limit(chars);
    }
    if args.exactly_once {
        builder = builder.commit_mode(CommitMode::Transactional(options.commit_interval()));
    } else if let Some(interval) = args.commit_interval {
        builder = builder.commit_mode(CommitMode::Periodic(interval));
    }
    if let Some(start) = args.requested_start() {
        builder = builder.start_at(start.resolve_and_log());
    }
    for loss in &options.accept_state_loss {
        builder = builder.accept_state_loss(loss);
    }
    if options.remember_failures {
        builder = builder.remember_failures();
    }
    if let Some(enabled) = args.defer_keys {
        builder = builder.defer_keys(enabled);
    }
    if let Some(rate) = args.catch_up_rate {
        builder = builder.catch_up_rate(rate);
    }
    if let Some(lease) = args.lease {
        builder = builder.lease(lease);
    }
    if let Some(records) = args.records {
        builder = builder.record_limit(records);
    }
    if let Some(rate) = args.rate {
        builder = builder.rate(rate);
    }
    if let Some(rate) = args.key_rate {
        builder = builder.key_rate(rate);
    }
    if let Some(wait) = args.revoke_wait {
        builder = builder.revoke_wait(wait);
    }
    if guard.allow_loop {
        builder = builder.allow_output_loops();
    }
    if let Some(rider) = args.rider_hex.clone() {
        builder = builder.rider(move |_| Some(rider.as_slice().to_vec()));
        // This supplier can't hang, so only a starved process would time out. The builder caps the wait.
        builder = builder.supplier_timeout(Duration::from_secs(60));
    }
    if args.stamp_outputs {
        builder = builder.stamp_outputs();
    }
    if args.causal {
        builder = builder.causal(causal(args)?);
    }
    if args.until_idle.is_some() || args.until_end {
        builder = keyway::__private::until_idle(builder);
    }
    if options.guard.forbids_breakers(args) {
        builder = keyway::__private::without_tenant_breakers(builder);
    }
    let builder = options.filter.apply(builder);
    let builder = options
        .overload
        .apply(options.tenants.apply(builder), args.dead_letter.is_some())?;
    options.traces.apply(keyway::__private::serve_as_command(
        builder,
        options.serve.has_admin_api(),
    ))
}

/// Returns the settings of causal delivery from the options.
fn causal(args: &args::Args) -> Result<Causal, CliError> {
    let mut causal = Causal::default();
    if args.causal_scope == Some(args::CausalScope::Partition) {
        causal = causal.copartitioned();
    }
    if args.write_lineage {
        causal = causal.write_lineage();
    }
    if args.per_key {
        causal = causal.per_key();
    }
    if let Some(topics) = &args.require_stamps {
        causal = causal.require_stamps(topics);
    }
    if args.accept_lost_frontier {
        causal = causal.accept_lost_frontier();
    }
    if args.rebuild_lost_frontier {
        causal = causal.rebuild_lost_frontier();
    }
    if args.skip_joined {
        causal = causal.skip_joined();
    }
    for id in &args.forget_topic {
        causal = causal.forget_topic(*id);
    }
    for record in &args.accept_undecodable {
        causal = causal.accept_undecodable(&record.topic, record.partition, record.offset);
    }
    if args.dead_letters_settle {
        causal = causal.dead_letters_settle();
    }
    Ok(causal)
}

/// Sets the retry policy and what happens after the last attempt.
fn with_retry(args: &args::Args, guard: &Guard, route: Route) -> Result<Route, CliError> {
    let with_strict = |policy: Retry| {
        if args.retry_strict {
            policy.strict()
        } else {
            policy
        }
    };
    let Some(topic) = &args.dead_letter else {
        let policy = args.retry.map(|retry| retry.policy).unwrap_or_default();
        return Ok(route.retry(with_strict(policy)));
    };
    let retry = args.retry.unwrap_or_else(Retries::with_dead_letter_default);
    if retry.attempts == 0 {
        return Err(CliError::BadInput(
            "--dead-letter needs a limit of attempts: the last number of --retry".to_owned(),
        ));
    }
    let dead_letters = match args.dead_letter_form {
        DeadLetterForm::Headers => DeadLetters::headers(topic),
        DeadLetterForm::Envelope => DeadLetters::envelope(topic),
    };
    Ok(route
        .retry(with_strict(retry.policy.then(Exhausted::DeadLetter)))
        .dead_letters(guard.apply_dead_letter_limit(args, dead_letters)))
}
