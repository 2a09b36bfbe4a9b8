//! `keyway run`: the engine as a command.
//!
//! ```text
//!     options --> plan (config, handlers) --+--> engine --> watch (signals, idleness, progress) --> summary
//!     options --> events, tape -------------'      ^
//!     options --> serve --> admin --> tuning ------'
//! ```

mod admin;
mod args;
mod config;
mod events;
mod generate;
mod guard;
mod handlers;
mod lacks;
mod log_lines;
mod observe;
mod plan;
mod progress;
mod resumed;
mod serve;
mod signals;
mod start;
mod summary;
mod tape;
mod topics;
mod traces;
mod tuning;
mod watch;

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use keyway::{Builder, Engine, Keyway, StartError};
use signal_hook::consts::SIGHUP;
use signal_hook::iterator::Signals;

use admin::Admin;
use events::EventLog;
use guard::Guard;
use log_lines::Minutes;
use observe::Told;
pub(crate) use plan::Plan;
pub(crate) use progress::{AboveProgress, Progress};
use resumed::Resumed;
pub(crate) use signals::{Ending, Signal, listen};
pub(crate) use start::millis;
use tape::Tape;
use traces::Traces;
use tuning::Tuning;
pub(crate) use watch::{Cause, Watch};

use crate::config::{Resolved, Typed};
use crate::log;
use crate::properties::{GROUP, told};
use crate::refusal::Refusal;
use crate::units::Retries;

// No doc comment: the command's is that of `args`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Read options from a TOML file. SIGHUP then reads it again, and applies its rate and concurrency
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,

    #[command(flatten)]
    pub(crate) args: args::Args,

    #[command(flatten)]
    guard: Guard,

    #[command(flatten)]
    ending: Ending,

    #[command(flatten)]
    serve: serve::Serve,

    /// Form of the log on stderr. The variable RUST_LOG sets its levels
    #[arg(long, value_name = "FORM", ignore_case = true, default_value = "text")]
    log: log::Format,

    /// Show the keys of records that fail: in the log, in /status and on the page. Keys may be personal data
    #[arg(long)]
    log_keys: bool,

    #[command(flatten)]
    traces: Traces,
}

impl Options {
    /// Returns the options whose defaults depend on others, each with its value if it is not set.
    pub(crate) fn dependent_defaults(&self) -> [(&'static str, String); 3] {
        let Self { args, guard, .. } = self;
        let retry = Retries::text(Default::default(), args.dead_letter.is_some());
        [
            ("retry", retry),
            ("circuit", guard.circuit_text(args)),
            ("max-dead-letters", guard.letters_text(args)),
        ]
    }
}

pub(crate) fn execute(typed: Typed, json: bool) -> ExitCode {
    run(typed, json).unwrap_or_else(Refusal::report)
}

fn run(typed: Typed, json: bool) -> Result<ExitCode, Refusal> {
    // Before anything takes time, so that a signal finds somebody who listens.
    let hangups = typed.file().map(|_| Signals::new([SIGHUP]));
    let hangups = hangups.transpose().map_err(deaf)?;
    let (sender, signals) = signals::listen_to(hangups.is_none()).map_err(deaf)?;
    let resolved = Arc::new(Resolved::of(&typed)?);
    let options @ Options { args, .. } = &resolved.options;
    log::begin(options.log, Traces::layer());
    resolved.warn();

    let (events, tape) = files(args)?;
    let deaths = options.guard.deaths(args).map(Arc::new);
    let faults = [
        events.as_ref().map(EventLog::fault),
        tape.as_deref().map(Tape::fault),
        deaths.as_ref().map(|deaths| deaths.fault()),
    ];
    let plan = Plan::of(options)?;
    // A port that is taken must not cost the group a rebalance.
    let listener = options.serve.bind(resolved.source("http"))?;
    let resumed = args.wished_start().map(|_| Arc::new(Resumed::default()));
    let engine = Arc::new(start(plan.builder.observer(Told {
        resumed: resumed.clone(),
        gauge: Arc::clone(&plan.gauge),
        events,
        tape: tape.clone(),
        deaths,
    }))?);
    log_lines::announce(options, plan.client.get(GROUP), &plan.topics);

    let tuning = Tuning {
        limits: engine.limits(),
        handler: args.handler.clone(),
    };
    if let Some(hangups) = hangups {
        let following = tuning.clone().follow(hangups, typed, Arc::clone(&resolved));
        following.map_err(deaf)?;
    }
    let admin = Admin {
        engine: Arc::clone(&engine),
        token: plan.token,
        tuning,
        signals: sender,
    };
    let server = listener.map(|listener| listener.serve(move |request| admin.answer(request)));
    let server = server.transpose()?;

    let children = plan.children;
    let progress = Progress::on_terminal().filter(|_| !json && options.log == log::Format::Text);
    let minutes = progress
        .is_none()
        .then(|| RefCell::new(Minutes::new(Instant::now())));
    let watch = Watch {
        engine: &engine,
        signals: &signals,
        ending: options.ending,
        until_idle: args.until_idle,
        until: Box::new(|status| {
            resumed.iter().for_each(|resumed| resumed.look(status));
            minutes.iter().for_each(|it| it.borrow_mut().look(status));
            false
        }),
        faults: faults.into_iter().flatten().collect(),
        progress,
        at_signal: Box::new(|| children.iter().for_each(|children| children.hurry())),
        before_exit: Box::new(|| children.iter().for_each(|children| children.kill())),
    };
    let end = watch.until_end();
    resumed.iter().for_each(|resumed| resumed.end());
    if let Some(children) = &children {
        match end.left_running() {
            true => children.kill(),
            false => children.end(),
        }
    }
    for line in tape.iter().flat_map(|tape| tape.report()) {
        log::complain(line);
    }
    if let Some(server) = server {
        server.finish();
    }
    Traces::finish(end.deadline);
    Ok(summary::conclude(&end, &engine.status(), &plan.gauge))
}

fn deaf(error: io::Error) -> Refusal {
    Refusal::Failed(format!("signals can't be received: {error}"))
}

/// Opens the files for events and for records.
fn files(args: &args::Args) -> Result<(Option<EventLog>, Option<Arc<Tape>>), Refusal> {
    let events = args.events.as_deref().map(|path| {
        EventLog::open(path).map_err(|error| {
            Refusal::BadInput(format!("{} can't be written: {error}", path.display()))
        })
    });
    let tape = args.record.as_deref().map(|path| {
        let tape = Tape::open(path).map(Arc::new);
        tape.map_err(|no_tape| Refusal::BadInput(no_tape.of(path)))
    });
    Ok((events.transpose()?, tape.transpose()?))
}

pub(crate) fn build(builder: Builder) -> Result<Keyway, Refusal> {
    builder
        .build()
        .map_err(|error| Refusal::BadInput(told(&error)))
}

pub(crate) fn start(builder: Builder) -> Result<Engine, Refusal> {
    build(builder)?.start().map_err(not_started)
}

pub(crate) fn not_started(error: StartError) -> Refusal {
    match error {
        StartError::Client(_) | StartError::ProducerProperty { .. } => {
            Refusal::BadInput(error.to_string())
        }
        _ => Refusal::Failed(error.to_string()),
    }
}
