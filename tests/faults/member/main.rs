//! A member process for the fault suite: an engine with an event log, which kills itself at a given crash point.
//!
//! `fault-member brokers=.. group=.. topic=.. events=FILE protocol=range|cooperative|consumer work=MILLIS
//! [crash=POINT:N] [kill-after=RECORDS] [causal=true] [lease=MILLIS]`. `topic` may be a comma-separated list.
//!
//! `fault-member brokers=.. fold=APPLICATION marks=FOLDER protocol=.. [store=FOLDER] [crash=POINT:N]` runs a fold
//! instead (`fold.rs`). Arguments with a dot in their name are client properties.
//!
//! `fault-member brokers=.. recipe=NAME application=.. protocol=.. [kill-after=RECORDS]` runs one of `recipes.rs`.
//!
//! With `outage=FILE [output=TOPIC] [tenants=true]`, or `defer=true` for a fold, some keys are slow or fail, and are deferred
//! (`bad_keys.rs`).
//!
//! With `poison=DEATH dead=TOPIC [with=FEATURES]`, some records kill the process (`poison.rs`).
//!
//! With `pipelined=TOPIC`, records have outputs, and some of those are rejected (`pipelined.rs`).
//!
//! With `rider-state=true`, a rider state adds up each partition's records (`rider_state.rs`).
//!
//! With `stream-time=FILE`, the rider is each partition's stream time (`stream_time.rs`).
//!
//! The observer is called before an event has any effect outside the process, so killing the process from the observer
//! hits the point exactly. SIGTERM starts a drain.

mod bad_keys;
// Reuses the command's event log writer, so that the format has one implementation.
#[allow(dead_code, reason = "the command uses the rest")]
#[path = "../../../cli/src/run/events.rs"]
mod events;
mod fold;
mod join;
mod kill_switch;
mod pipelined;
mod poison;
mod recipes;
mod rider_state;
mod stream_time;
mod sum;

use std::collections::HashMap;
use std::env;
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use keyway::{Causal, ClientConfig, Engine, Keyway, Observer, Record, StartAt, TopicPartition};
use keyway_stages::Application;
use keyway_tests::cluster;
use keyway_tests::crash_point::{CrashPoint, Point};
use keyway_tests::wait;
use keyway_tests::world::Protocol;
use signal_hook::consts::{SIGKILL, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::raise;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::prelude::*;

use events::EventLog;
use kill_switch::KillSwitch;

/// The deadline for the drain after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum lifetime of a member. No test needs more.
const MAX_LIFETIME: Duration = Duration::from_secs(3_600);

/// Counts how often the process has reached its crash point.
struct CrashTrigger {
    crash_at: Option<CrashPoint>,
    hits: AtomicU64,
}

impl CrashTrigger {
    /// Counts a hit of `point`, and returns true if the process must crash now.
    fn is_due(&self, point: Point) -> bool {
        self.crash_at.is_some_and(|crash_at| {
            crash_at.at == point && self.hits.fetch_add(1, Ordering::SeqCst) + 1 == crash_at.time
        })
    }

    fn crash_if_due(&self, point: Point) {
        if self.is_due(point) {
            crash();
        }
    }
}

fn crash() {
    raise(SIGKILL).expect("SIGKILL is raised");
}

struct CrashingObserver {
    log: EventLog,
    trigger: Arc<CrashTrigger>,
}

impl Observer for CrashingObserver {
    fn started(&self, record: &Record) {
        self.log.started(record);
        self.trigger.crash_if_due(Point::BeforeHandler);
    }

    fn done(&self, record: &Record) {
        self.log.done(record);
        self.trigger.crash_if_due(Point::AfterHandler);
    }

    fn failed(&self, record: &Record, error: &str) {
        self.log.failed(record, error);
    }

    fn assigned(&self, partition: &TopicPartition) {
        self.log.assigned(partition);
        self.trigger.crash_if_due(Point::Assigned);
    }

    fn revoked(&self, partition: &TopicPartition) {
        self.log.revoked(partition);
        self.trigger.crash_if_due(Point::Revoked);
    }

    fn lost(&self, partition: &TopicPartition) {
        self.log.lost(partition);
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        self.log.committed(partition, offset, metadata);
        self.trigger.crash_if_due(Point::AfterCommit);
    }
}

fn main() -> ExitCode {
    let arguments: HashMap<String, String> = env::args()
        .skip(1)
        .filter_map(|argument| {
            let (name, value) = argument.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        })
        .collect();
    let argument =
        |name: &str| -> &str { arguments.get(name).unwrap_or_else(|| panic!("{name}=")) };
    let mut signals = Signals::new([SIGTERM]).expect("the signal handler is installed");

    let mut client = cluster::client(argument("brokers"));
    // A short session, so that the group soon evicts a killed or paused member.
    client
        .set("session.timeout.ms", "4000")
        .set("heartbeat.interval.ms", "300");
    let protocol: Protocol = argument("protocol").parse().expect("a valid protocol");
    protocol.set(&mut client);
    for (name, value) in arguments.iter().filter(|(name, _)| name.contains('.')) {
        client.set(name, value);
    }
    let kill_switch = KillSwitch::new(
        arguments
            .get("kill-after")
            .map(|records| records.parse().expect("a number")),
    );
    if let Some(recipe) = arguments.get("recipe") {
        tracing_subscriber::fmt().with_writer(io::stderr).init();
        return run_recipe(
            recipes::application(recipe, argument("application"), &kill_switch),
            &client,
        );
    }
    let crash_at = arguments
        .get("crash")
        .map(|text| text.parse().expect("a valid crash point"));
    let trigger = Arc::new(CrashTrigger {
        crash_at,
        hits: AtomicU64::new(0),
    });
    let watcher = arguments.get("marks").map(|marks| fold::CrashPointWatcher {
        trigger: Arc::clone(&trigger),
        marks: marks.into(),
    });
    let reads_log = crash_at.is_some_and(|crash_at| crash_at.at == Point::WithinSends);
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr);
    tracing_subscriber::registry()
        .with(lines.with_filter(EnvFilter::from_default_env()))
        .with(watcher.clone().filter(|_| reads_log))
        .init();
    if let Some(watcher) = watcher {
        let running = watcher.start(
            argument("fold"),
            arguments.get("store").map(Path::new),
            arguments.contains_key("defer"),
            client,
        );
        return run_until_stopped(
            running.engine("sum").expect("the fold's stage"),
            &mut signals,
        );
    }
    let work = Duration::from_millis(argument("work").parse().expect("a number"));
    let mut builder = Keyway::builder(client)
        .group(argument("group"))
        .topics(argument("topic").split(','))
        .start_at(StartAt::Earliest)
        .commit_interval(Duration::from_millis(100))
        .concurrency(4)
        .observer(CrashingObserver {
            log: EventLog::open(Path::new(argument("events")))
                .expect("the event log can be written"),
            trigger: Arc::clone(&trigger),
        })
        .add_observer(kill_switch.observer())
        .handler(move |_: &Record| thread::sleep(work));
    if arguments.contains_key("causal") {
        builder = builder.causal(Causal::default().dead_letters_settle());
    }
    if let Some(outage) = arguments.get("outage") {
        let output = arguments.get("output").map(|topic| topic.as_str().into());
        builder = bad_keys::configure(builder, outage.into(), output);
    }
    if let Some(topic) = arguments.get("pipelined") {
        builder = pipelined::configure(builder, topic.as_str().into(), work);
    }
    if let Some(path) = arguments.get("stream-time") {
        builder = stream_time::configure(builder, path, work);
    }
    if arguments.contains_key("rider-state") {
        builder = rider_state::configure(builder, work);
    }
    if let Some(millis) = arguments.get("lease") {
        builder = builder.lease(Duration::from_millis(millis.parse().expect("a number")));
    }
    if arguments.contains_key("poison") {
        builder = poison::configure(builder, &arguments, work);
    }
    if arguments.contains_key("tenants") {
        builder = bad_keys::with_tenants(builder);
    }
    if crash_at.is_some_and(|crash_at| crash_at.at == Point::BeforeCommit) {
        // The rider supplier is called for each partition just before a commit, and adds nothing to it.
        builder = builder.rider(move |_| {
            trigger.crash_if_due(Point::BeforeCommit);
            None
        });
    }
    let engine = builder.build().expect("a valid configuration").start();
    run_until_stopped(&engine.expect("the engine starts"), &mut signals)
}

/// Runs until a stage fails.
fn run_recipe(application: Application, client: &ClientConfig) -> ExitCode {
    application
        .create_topics(client, 3)
        .expect("the topics are created");
    let running = application.start(client).expect("the application starts");
    let end = wait::until("a stage fails", MAX_LIFETIME, || running.ended());
    eprintln!("the application stopped: {end:?}");
    ExitCode::FAILURE
}

fn run_until_stopped(engine: &Engine, signals: &mut Signals) -> ExitCode {
    let end = wait::until("the engine stops", MAX_LIFETIME, || {
        if signals.pending().next().is_some() {
            engine.drain(DRAIN_TIMEOUT);
        }
        engine.ended()
    });
    match end {
        Ok(report) if report.all_committed && report.left_running == 0 => ExitCode::SUCCESS,
        other => {
            eprintln!("the member stopped: {other:?}");
            ExitCode::FAILURE
        }
    }
}
