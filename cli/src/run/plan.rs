//! Turns the options into an engine's configuration. `keyway config check` does the same, so it refuses the same.

use std::sync::Arc;

use keyway::{Builder, Causal, ClientConfig, CommitMode, DeadLetters, Exhausted, Keyway, Route};

use super::args::{self, LetterForm, MOCK, Ordering};
use super::generate::MockWorld;
use super::guard::Guard;
use super::handlers::{self, Children, Gauge};
use super::{Options, config};
use crate::http::Token;
use crate::refusal::Refusal;
use crate::units::Retries;

/// A run before it has written a file, started a child or reached a cluster.
pub(crate) struct Plan {
    pub(crate) builder: Builder,
    pub(crate) client: ClientConfig,
    pub(crate) topics: Vec<String>,
    /// The broker inside the process. It has to live as long as the engine.
    pub(crate) mock: Option<MockWorld>,
    pub(super) gauge: Arc<Gauge>,
    pub(super) children: Option<Arc<Children>>,
    pub(super) token: Option<Token>,
}

impl Plan {
    pub(crate) fn of(options: &Options) -> Result<Self, Refusal> {
        let args = &options.args;
        let token = options.serve.token()?;
        let mock = MockWorld::start(args)?;
        let client = config::client(args, mock.as_ref())?;
        let topics = config::topics(args, mock.as_ref())?;
        options.guard.check_output(args, &client, &topics)?;
        let gauge = Arc::new(Gauge::default());
        let (route, children) = handlers::route(args, &gauge)?;
        let builder = builder(options, &client, route)?.topics(&topics);
        Ok(Self {
            builder,
            client,
            topics,
            mock,
            gauge,
            children,
            token,
        })
    }
}

fn builder(options: &Options, client: &ClientConfig, route: Route) -> Result<Builder, Refusal> {
    let Options { args, guard, .. } = options;
    let route = route.ordering(match args.ordering {
        Ordering::Key => keyway::Ordering::Key,
        Ordering::Partition => keyway::Ordering::Partition,
        Ordering::Unordered => keyway::Ordering::Unordered,
    });
    let mut route = with_retry(args, guard, route)?;
    if let Some(circuit) = guard.circuit(args) {
        route = route.circuit(circuit);
    }
    let mut builder = Keyway::builder(client.clone())
        .log_keys(options.log_keys)
        .route(route)
        .commit_mode(match args.exactly_once {
            true => CommitMode::Transactional(args.commit_interval),
            false => CommitMode::Periodic(args.commit_interval),
        });
    if let Some(start) = config::start(args, client) {
        builder = builder.start_at(start);
    }
    if let Some(records) = args.records {
        builder = builder.record_limit(records);
    }
    if let Some(rate) = args.rate {
        builder = builder.rate(rate);
    }
    if guard.allow_loop {
        builder = builder.allow_output_loops();
    }
    if let Some(rider) = args.rider_hex.clone() {
        builder = builder.rider(move |_| Some(rider.as_slice().to_vec()));
    }
    if args.causal {
        builder = builder.causal(causal(args)?);
    }
    options.traces.apply(builder)
}

/// Returns the settings of causal delivery from the options.
fn causal(args: &args::Args) -> Result<Causal, Refusal> {
    if args.brokers.as_deref() == Some(MOCK) {
        return Err(Refusal::BadInput(
            "--causal needs a real broker: that inside this process can't be asked for the ids of topics".to_owned(),
        ));
    }
    let mut causal = Causal::default();
    if args.accept_lost_frontier {
        causal = causal.accept_lost_frontier();
    }
    if args.rebuild_lost_frontier {
        causal = causal.rebuild_lost_frontier();
    }
    if args.skip_joined {
        causal = causal.skip_joined();
    }
    for record in &args.accept_undecodable {
        causal = causal.accept_undecodable(&record.topic, record.partition, record.offset);
    }
    if args.dead_letters_settle {
        causal = causal.dead_letters_settle();
    }
    Ok(causal)
}

/// Sets the retry policy, and what follows the last attempt.
fn with_retry(args: &args::Args, guard: &Guard, route: Route) -> Result<Route, Refusal> {
    let Some(topic) = &args.dead_letter else {
        return Ok(match args.retry {
            Some(retry) => route.retry(retry.policy),
            None => route,
        });
    };
    let retry = args.retry.unwrap_or_else(Retries::before_dead_letter);
    if retry.attempts == 0 {
        return Err(Refusal::BadInput(
            "--dead-letter needs a limit of attempts: the last number of --retry".to_owned(),
        ));
    }
    let letters = match args.dead_letter_form {
        LetterForm::Headers => DeadLetters::headers(topic),
        LetterForm::Envelope => DeadLetters::envelope(topic),
    };
    Ok(route
        .retry(retry.policy.then(Exhausted::DeadLetter))
        .dead_letters(guard.bound(args, letters)))
}
