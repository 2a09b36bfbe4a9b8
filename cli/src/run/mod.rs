//! `keyway run`: the engine as a command.
//!
//! ```text
//!     options --> plan (config, handlers) --+--> engine --> supervisor (signals, idleness, progress) --> summary
//!     options --> events, record file ------'      ^
//!     options --> serve --> admin --> tuning ------'
//! ```

mod admin;
mod events;
mod log_lines;
mod observer;
mod private_file;
mod record_file;
mod resumed;
mod summary;
mod torn_tail;
mod tuning;

use std::cell::RefCell;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyway::__private::admin_api;
use keyway::group::OpenTransactions;
use signal_hook::consts::SIGHUP;
use signal_hook::iterator::Signals;

use admin::Admin;
use events::EventLog;
use log_lines::PeriodicLog;
use observer::RunObserver;
use record_file::RecordFile;
use resumed::StartTracker;
use tuning::RuntimeLimits;

use crate::handlers::ChildPool;
use crate::options::sources::{CommandLine, Resolved};
use crate::options::traces::Traces;
use crate::options::{Options, Plan, args};
use crate::output::error::CliError;
use crate::output::progress::Progress;
use crate::output::{escape, log};
use crate::properties::GROUP;
use crate::supervisor::{self, Supervisor, UntilEnd, signals};

pub(crate) fn execute(command_line: CommandLine, json: bool) -> ExitCode {
    run(command_line, json).unwrap_or_else(CliError::report)
}

fn run(command_line: CommandLine, json: bool) -> Result<ExitCode, CliError> {
    // Install the handlers before any slow step, so that no signal is missed.
    let hangups = command_line.file().map(|_| Signals::new([SIGHUP]));
    let hangups = hangups.transpose().map_err(signal_error)?;
    let (sender, signals) = signals::listen_to(hangups.is_none()).map_err(signal_error)?;
    let resolved = Arc::new(Resolved::of(&command_line)?);
    let options @ Options { args, .. } = &resolved.options;
    log::init(options.log, Traces::layer());
    resolved.warn();

    let (events, record_file) = open_output_files(args)?;
    let dead_letter_counter = options.guard.dead_letter_counter(args).map(Arc::new);
    let write_errors = [
        events.as_ref().map(EventLog::fatal_error),
        record_file.as_deref().map(RecordFile::fatal_error),
    ];
    let plan = Plan::of(&resolved, write_errors.iter().flatten().cloned().collect())?;
    let [events_error, record_file_error] = write_errors;
    let fatal_errors = [
        plan.children.as_deref().map(ChildPool::fatal_error),
        events_error,
        record_file_error,
        dead_letter_counter
            .as_ref()
            .map(|dead_letter_counter| dead_letter_counter.fatal_error()),
    ];
    // Bind before joining the group, so that a port conflict does not cause a rebalance.
    let listener = options.serve.bind(resolved.source("http"))?;
    let resumed = args
        .requested_start()
        .map(|_| Arc::new(StartTracker::default()));
    let until_end = args
        .until_end
        .then(|| watch_log_ends(options, &plan))
        .transpose()?;
    let engine = Arc::new(supervisor::start(plan.builder.observer(RunObserver {
        resumed: resumed.clone(),
        stats: Arc::clone(&plan.stats),
        events,
        record_file: record_file.clone(),
        dead_letter_counter,
    }))?);
    log_lines::log_startup(options, plan.connection.client.get(GROUP), &plan.topics);

    let tuning = RuntimeLimits {
        limits: engine.limits(),
        concurrency: Arc::clone(&plan.concurrency),
        handler: args.handler.clone(),
    };
    if let Some(hangups) = hangups {
        let reloading =
            tuning
                .clone()
                .reload_on_sighup(hangups, command_line, Arc::clone(&resolved));
        reloading.map_err(signal_error)?;
    }
    let server = listener.map(|listener| {
        let admin = Admin {
            engine: Arc::clone(&engine),
            api: admin_api(plan.token, listener.hosts()),
            tuning,
            signals: sender,
        };
        listener.serve(move |request| admin.respond(request))
    });
    let server = server.transpose()?;

    let (children, limits) = (plan.children, engine.limits());
    let progress = Progress::on_terminal().filter(|_| !json && options.log == log::Format::Text);
    let periodic_log = progress
        .is_none()
        .then(|| RefCell::new(PeriodicLog::new(Instant::now())));
    let supervisor = Supervisor {
        engine: &engine,
        signals: &signals,
        shutdown: options.shutdown,
        until_idle: args.until_idle,
        until_end,
        is_work_done: Box::new(|status| {
            resumed.iter().for_each(|resumed| resumed.poll(status));
            periodic_log
                .iter()
                .for_each(|it| it.borrow_mut().poll(status));
            plan.concurrency.apply(&limits);
            children.iter().for_each(|children| children.audit_if_due());
            false
        }),
        fatal_errors: fatal_errors.into_iter().flatten().collect(),
        progress,
        on_signal: Box::new(|| {
            children
                .iter()
                .for_each(|children| children.cancel_backoffs());
        }),
        before_exit: Box::new(|| children.iter().for_each(|children| children.kill())),
    };
    let mut end = supervisor.run_to_end();
    resumed.iter().for_each(|resumed| resumed.end());
    if let Some(children) = &children {
        let contradiction = || children.fatal_error().get().cloned();
        // If a child has contradicted its own response, shut down gracefully: the other children's last lines may
        // identify more affected records.
        if end.left_running() && contradiction().is_none() {
            children.kill();
        } else {
            children.end();
        }
        children.finish_stderr();
        end.fatal_error = end.fatal_error.or_else(contradiction);
    }
    if let Some(warning) = record_file.as_deref().and_then(RecordFile::report) {
        log::print_error(warning);
    }
    if let Some(server) = server {
        server.finish();
    }
    Traces::finish(end.deadline);
    Ok(summary::print_and_exit_code(
        &end,
        &engine.status(),
        &plan.stats,
        &signals,
    ))
}

fn watch_log_ends(options: &Options, plan: &Plan) -> Result<UntilEnd, CliError> {
    const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
    let group = plan
        .connection
        .open(REQUEST_TIMEOUT, OpenTransactions::LookPast);
    let group = group.map_err(|error| CliError::BadInput(error.to_string()))?;
    let delay = options.overload.delay.unwrap_or_default();
    // Progress shows only in the next commit.
    let stall_timeout = options
        .args
        .stall_timeout
        .map(|timeout| timeout.saturating_add(options.commit_interval()));
    UntilEnd::start(group, plan.topics.clone(), stall_timeout, delay)
        .map_err(|error| CliError::Failed(format!("failed to start a thread: {error}")))
}

fn signal_error(error: io::Error) -> CliError {
    CliError::Failed(format!("failed to install signal handlers: {error}"))
}

/// Opens the files of `--events` and `--record`.
fn open_output_files(
    args: &args::Args,
) -> Result<(Option<EventLog>, Option<Arc<RecordFile>>), CliError> {
    let events = args.events.as_deref().map(|path| {
        let events = EventLog::open(path).map(|events| events.escaped_by(escape::json));
        events.map_err(|error| {
            CliError::BadInput(format!("{} can't be written: {error}", path.display()))
        })
    });
    let record_file = args.record.as_deref().map(|path| {
        let record_file = RecordFile::open(path).map(Arc::new);
        record_file.map_err(|error| CliError::BadInput(error.of(path)))
    });
    let files = (events.transpose()?, record_file.transpose()?);
    for path in args.events.iter().chain(&args.record) {
        private_file::restrict(path)?;
    }
    Ok(files)
}
