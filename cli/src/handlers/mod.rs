//! The handlers of `keyway run`: builds the route for the one that `--handler` names.

mod admission;
mod batch;
mod concurrency;
mod decoded_memory;
mod exec;
mod exhaustion;
mod external;
mod http;
mod json;
mod key_schemas;
mod kind;
mod on_success;
mod output_retention;
mod record_map;
mod request;
mod simulated;
mod stats;
mod token_bucket;
mod tombstones;

use std::sync::Arc;
use std::time::Duration;

use keyway::{Outcome, Route};
use keyway_registry::Registry;

use crate::output::error::{CliError, FatalError};
use admission::Admission;
pub(crate) use concurrency::Concurrency;
pub(crate) use exec::ChildPool;
use external::{External, external_route, is_retryable_failure, timeout_error};
use http::HttpHandler;
pub(crate) use http::{Statuses, TlsOptions};
pub(crate) use kind::HandlerKind;
use on_success::OnSuccess;
pub(crate) use output_retention::OutputRetention;
pub(crate) use request::RequestOptions;
use simulated::{Bernoulli, blocking_route, sleep_route, spin_route};
pub(crate) use stats::HandlerStats;

/// The options that choose and configure the handler.
pub(crate) struct Settings<'a> {
    pub(crate) handler: &'a HandlerKind,
    pub(crate) concurrency: &'a Arc<Concurrency>,
    pub(crate) batch: Option<usize>,
    pub(crate) output: Option<&'a str>,
    pub(crate) output_retention: Arc<OutputRetention>,
    pub(crate) handler_timeout: Duration,
    pub(crate) quote_responses: bool,
    pub(crate) statuses: &'a Statuses,
    pub(crate) tls: &'a TlsOptions,
    pub(crate) requests: &'a RequestOptions,
    pub(crate) registry: Option<Registry>,
    /// In bytes.
    pub(crate) memory_budget: usize,
    /// The errors of the files that a record is written to before its call.
    pub(crate) write_errors: Vec<FatalError>,
}

/// Returns the route for the chosen handler, and its child processes.
pub(crate) fn route(
    settings: &Settings<'_>,
    stats: &Arc<HandlerStats>,
) -> Result<(Route, Option<Arc<ChildPool>>), CliError> {
    let admission = Arc::new(Admission {
        stats: Arc::clone(stats),
        write_errors: settings.write_errors.clone(),
    });
    let on_success = OnSuccess::new(settings);
    let mut children = None;
    let url = match settings.handler {
        HandlerKind::Http(url) => Some(url),
        _ => None,
    };
    settings.tls.check(url).map_err(CliError::BadInput)?;
    settings
        .requests
        .check(url.is_some() && settings.batch.is_none())
        .map_err(CliError::BadInput)?;
    let route = match settings.handler {
        HandlerKind::Noop => blocking_route(settings.batch, admission, move |record| {
            on_success.of(record)
        }),
        HandlerKind::Fail(probability) => {
            let bernoulli = Bernoulli::new(*probability);
            blocking_route(settings.batch, admission, move |record| {
                if bernoulli.sample() {
                    Outcome::Failed("simulated by --handler fail:P".into())
                } else {
                    on_success.of(record)
                }
            })
        }
        HandlerKind::Spin(time) => spin_route(settings.batch, admission, *time, on_success),
        HandlerKind::Sleep(time) => sleep_route(settings.batch, admission, *time, on_success),
        HandlerKind::Exec(command) => {
            let handler = Arc::new(ChildPool::new(command, settings));
            children = Some(Arc::clone(&handler));
            external_route(settings.batch, admission, handler)
        }
        HandlerKind::Http(url) => {
            let handler = HttpHandler::new(url.clone(), settings).map_err(CliError::BadInput)?;
            external_route(settings.batch, admission, Arc::new(handler))
        }
    };
    let calls = settings.concurrency.configured();
    settings.handler.raise_file_limit(calls);
    Ok((route.concurrency(calls), children))
}
