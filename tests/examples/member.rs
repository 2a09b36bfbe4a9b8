//! An engine in its own process, for tests that measure or kill it. It is controlled by its arguments and by commands
//! on stdin from `keyway_tests::member_process`.
//!
//! ```text
//!     arguments   brokers=.. group=.. topic=.. events=FILE concurrency=N budget=MIB interval=MS work=MICROS
//!                 sample_timeout=SECONDS
//!                 protocol=range|cooperative|consumer property.NAME=VALUE
//!                 poison=KEY    every attempt for this key fails, until `heal`
//!                 defer=true    defer keys
//!                 count=true    the rider counts each partition's completed records
//!                 abort=KEY     the process aborts at the first record of this key
//!                 output=TOPIC  one output per record, with its key and a value that identifies it
//!                 transactional=true  outputs and commits in one transaction per `interval`
//!                 log=FILE      the log of the engine and librdkafka, at `info` unless `RUST_LOG` is set; without
//!                               it warnings and errors go to stderr
//!     stdin       status        prints one JSON line on stdout
//!                 heal, work MICROS
//!                 end of file   stops, commits and leaves; the report is the last line on stdout
//! ```

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, Write};
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway::{
    Assigned, ClientConfig, CommitMode, Engine, Keyway, Observer, Outcome, Output, Record, Retry,
    RiderState, StartAt, TopicPartition,
};
use keyway_tests::checker::outputs::Source;
use keyway_tests::world::Protocol;
use serde_json::{Value, json};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The deadline for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The retry delay of a poisoned record.
const RETRY_DELAY: Duration = Duration::from_millis(200);

struct Arguments(BTreeMap<String, String>);

impl Arguments {
    fn read() -> Self {
        let pair = |argument: String| {
            let (name, value) = argument.split_once('=').expect("name=value");
            (name.to_owned(), value.to_owned())
        };
        Self(std::env::args().skip(1).map(pair).collect())
    }

    fn text(&self, name: &str) -> &str {
        self.0
            .get(name)
            .unwrap_or_else(|| panic!("{name}=.. is missing"))
    }

    fn number(&self, name: &str, default: u64) -> u64 {
        let number = |text: &String| text.parse().expect("a number");
        self.0.get(name).map_or(default, number)
    }
}

/// The handlers' behaviour and counters.
#[derive(Default)]
struct HandlerState {
    poison: Option<String>,
    abort: Option<String>,
    output: Option<Arc<str>>,
    counts: bool,
    is_poison_disabled: AtomicBool,
    work_micros: AtomicU64,
    done_bytes: AtomicU64,
}

impl HandlerState {
    async fn handle(self: Arc<Self>, record: Record) -> Outcome {
        let is = |key: &Option<String>| {
            let key = key.as_ref().map(String::as_bytes);
            key.is_some() && record.key() == key
        };
        if is(&self.abort) {
            process::abort();
        }
        let work = Duration::from_micros(self.work_micros.load(Ordering::Relaxed));
        if !work.is_zero() {
            tokio::time::sleep(work).await;
        }
        if is(&self.poison) && !self.is_poison_disabled.load(Ordering::Relaxed) {
            return Outcome::Failed("poisoned".into());
        }
        self.done_bytes
            .fetch_add(record.size() as u64, Ordering::Relaxed);
        match &self.output {
            Some(topic) => Outcome::Send(vec![output_of(&record, topic)]),
            None if self.counts => Outcome::done_with(()),
            None => Outcome::Done,
        }
    }
}

#[derive(Clone)]
struct Count(u64);

impl Count {
    fn restore(assigned: &Assigned) -> Self {
        let stored = assigned
            .rider
            .bytes()
            .and_then(|bytes| bytes.try_into().ok());
        Self(stored.map_or(0, u64::from_be_bytes))
    }
}

impl RiderState for Count {
    type Update = ();

    fn apply(&mut self, (): &()) {
        self.0 += 1;
    }

    fn encode(&self, _max_bytes: usize) -> Option<Vec<u8>> {
        Some(self.0.to_be_bytes().to_vec())
    }
}

fn output_of(record: &Record, topic: &Arc<str>) -> Output {
    Output::to(Arc::clone(topic))
        .key(record.key().expect("input records have a key"))
        .value(Source::of(record).to_string())
}

/// Writes the record and commit events in the format of `keyway run --events`.
struct EventWriter {
    file: File,
    member: String,
}

impl EventWriter {
    fn record(&self, event: &str, record: &Record) {
        let key = record.key().map(|key| {
            let digits = key.iter().map(|byte| format!("{byte:02x}"));
            digits.collect::<String>()
        });
        self.write(&json!({
            "ns": now_nanos(), "event": event, "member": self.member, "topic": record.topic(),
            "partition": record.partition(), "offset": record.offset(), "key": key, "attempt": record.attempt(),
        }));
    }

    /// Writes the line with a single system call.
    fn write(&self, line: &Value) {
        let written = (&self.file).write_all(format!("{line}\n").as_bytes());
        written.expect("the event log can be written");
    }
}

impl Observer for EventWriter {
    fn started(&self, record: &Record) {
        self.record("start", record);
    }

    fn done(&self, record: &Record) {
        self.record("done", record);
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        self.write(&json!({
            "ns": now_nanos(), "event": "committed", "member": self.member, "topic": &*partition.topic,
            "partition": partition.partition, "offset": offset, "metadata": metadata,
        }));
    }
}

fn now_nanos() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("after 1970").as_nanos() as u64
}

fn main() {
    let arguments = Arguments::read();
    init_logging(arguments.0.get("log"));
    let handling = Arc::new(HandlerState {
        poison: arguments.0.get("poison").cloned(),
        abort: arguments.0.get("abort").cloned(),
        output: arguments.0.get("output").map(|topic| topic.as_str().into()),
        counts: arguments.0.contains_key("count"),
        work_micros: arguments.number("work", 0).into(),
        ..HandlerState::default()
    });
    let engine = start(&arguments, &handling);
    for line in io::stdin().lock().lines() {
        let line = line.expect("UTF-8 on stdin");
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("status", _) => respond(&status(&engine)),
            ("heal", _) => handling.is_poison_disabled.store(true, Ordering::Relaxed),
            ("work", micros) => {
                let micros = micros.parse().expect("microseconds");
                handling.work_micros.store(micros, Ordering::Relaxed);
            }
            _ => panic!("unknown command: {line}"),
        }
    }
    engine.stop(STOP_TIMEOUT);
    let report = engine.wait().expect("a graceful shutdown");
    respond(&json!({
        "records": report.records, "all_committed": report.all_committed, "left_running": report.left_running,
        "fetched_bytes": report.fetched_bytes, "processed_bytes": handling.done_bytes.load(Ordering::Relaxed),
    }));
}

/// Sets up logging: INFO and above to the file, or without one, warnings and errors to stderr. `RUST_LOG` overrides the
/// level.
fn init_logging(log: Option<&String>) {
    let level = match log {
        Some(_) => LevelFilter::INFO,
        None => LevelFilter::WARN,
    };
    let filter = EnvFilter::builder()
        .with_default_directive(level.into())
        .from_env_lossy();
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false);
    match log {
        Some(path) => subscriber.with_writer(open_for_append(path)).init(),
        None => subscriber.with_writer(io::stderr).init(),
    }
}

fn open_for_append(path: &str) -> File {
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn start(arguments: &Arguments, handling: &Arc<HandlerState>) -> Engine {
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", arguments.text("brokers"))
        .set("session.timeout.ms", "6000")
        .set("heartbeat.interval.ms", "500");
    for (name, value) in &arguments.0 {
        if let Some(property) = name.strip_prefix("property.") {
            client.set(property, value);
        }
    }
    if let Some(protocol) = arguments.0.get("protocol") {
        protocol
            .parse::<Protocol>()
            .expect("a valid protocol")
            .set(&mut client);
    }
    Protocol::apply_default(&mut client);
    let handling = Arc::clone(handling);
    let interval = Duration::from_millis(arguments.number("interval", 1_000));
    let mode = if arguments.0.contains_key("transactional") {
        CommitMode::Transactional(interval)
    } else {
        CommitMode::Periodic(interval)
    };
    let mut builder = Keyway::builder(client)
        .group(arguments.text("group"))
        .topics(arguments.text("topic").split(','))
        .start_at(StartAt::Earliest)
        .concurrency(arguments.number("concurrency", 16) as u32)
        .commit_mode(mode)
        .retry(Retry::exponential(RETRY_DELAY).up_to(RETRY_DELAY))
        .async_handler(move |record| Arc::clone(&handling).handle(record));
    builder = builder.defer_keys(arguments.0.contains_key("defer"));
    if arguments.0.contains_key("count") {
        builder = builder.rider_state(Count::restore);
    }
    if arguments.0.contains_key("sample_timeout") {
        let timeout = Duration::from_secs(arguments.number("sample_timeout", 0));
        builder = keyway::__private::with_sample_timeout(builder, timeout);
    }
    if arguments.0.contains_key("budget") {
        builder = builder.memory_budget(arguments.number("budget", 0) as usize * 1024 * 1024);
    }
    if let Some(path) = arguments.0.get("events") {
        builder = builder.observer(EventWriter {
            file: open_for_append(path),
            member: process::id().to_string(),
        });
    }
    builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts")
}

fn status(engine: &Engine) -> Value {
    let status = engine.status();
    let partitions = &status.partitions;
    json!({
        "partitions": partitions.len(), "completed": status.completed, "failed": status.failed,
        "running": status.running, "staged": status.staged, "buffered": status.buffered, "buffered_bytes": status.buffered_bytes,
        "full": status.full, "retries": status.retries,
        "deferred": partitions.iter().flat_map(|partition| &partition.deferred).map(|keys| keys.keys).sum::<usize>(), "commits": status.commits,
        "paused": partitions.iter().filter(|partition| partition.paused).count(),
        "uncommitted": partitions.iter().filter(|partition| partition.uncommitted).count(),
        "map_chars": partitions.iter().map(|partition| partition.map_chars).max(),
        "map_limit": status.metadata_limit,
        "idle_millis": status.idle_for.map(|time| time.as_millis() as u64),
        // Per-partition progress, for diagnosing a stalled partition.
        "logs": partitions.iter().map(|partition| json!({
            "partition": partition.partition.to_string(), "base": partition.base, "log_end": partition.log_end,
            "buffered": partition.buffered, "paused": partition.paused,
        })).collect::<Vec<_>>(),
        "ended": engine.ended().map(|end| format!("{end:?}")),
    })
}

fn respond(line: &Value) {
    let mut out = io::stdout().lock();
    let written = writeln!(out, "{line}").and_then(|()| out.flush());
    written.expect("stdout is open");
}
