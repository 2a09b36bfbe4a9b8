//! A member of the fault suite in a process of its own: an engine with an event log, which kills itself at a given
//! point.
//!
//! `fault-member brokers=.. group=.. topic=.. events=FILE protocol=range|cooperative|consumer work=MILLIS
//! [doom=POINT:N]`
//!
//! `fault-member brokers=.. fold=APPLICATION marks=FOLDER protocol=.. [store=FOLDER] [doom=POINT:N]` runs a fold instead
//! (`fold.rs`). Words with a dot in their name are properties of the client.
//!
//! The observer is called before an event has any effect outside the process. So if the observer kills the process, the
//! point is exact. SIGTERM starts a drain.

// The command's own writer: one format, one writer.
#[allow(dead_code, reason = "the command looks at more of it")]
#[path = "../../../cli/src/run/events.rs"]
mod events;
mod fold;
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

use keyway::{Engine, Keyway, Observer, Record, StartAt, TopicPartition};
use keyway_tests::cluster;
use keyway_tests::doom::{Doom, Point};
use keyway_tests::wait;
use keyway_tests::world::Protocol;
use signal_hook::consts::{SIGKILL, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::raise;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::prelude::*;

use events::EventLog;

/// The bound of the drain after SIGTERM.
const DRAIN_WITHIN: Duration = Duration::from_secs(20);

/// The longest life of a member. No test needs more.
const LIFE: Duration = Duration::from_secs(3_600);

/// Counts how often the process comes to its point.
struct Fate {
    doom: Option<Doom>,
    times: AtomicU64,
}

impl Fate {
    /// Counts a visit, and returns true if it is the last.
    fn is_due(&self, point: Point) -> bool {
        self.doom.is_some_and(|doom| {
            doom.at == point && self.times.fetch_add(1, Ordering::SeqCst) + 1 == doom.time
        })
    }

    fn come_to(&self, point: Point) {
        if self.is_due(point) {
            die();
        }
    }
}

fn die() {
    raise(SIGKILL).expect("a process may kill itself");
}

struct Doomed {
    log: EventLog,
    fate: Arc<Fate>,
}

impl Observer for Doomed {
    fn started(&self, record: &Record) {
        self.log.started(record);
        self.fate.come_to(Point::BeforeHandler);
    }

    fn done(&self, record: &Record) {
        self.log.done(record);
        self.fate.come_to(Point::AfterHandler);
    }

    fn failed(&self, record: &Record, error: &str) {
        self.log.failed(record, error);
    }

    fn assigned(&self, partition: &TopicPartition) {
        self.log.assigned(partition);
        self.fate.come_to(Point::Assigned);
    }

    fn revoked(&self, partition: &TopicPartition) {
        self.log.revoked(partition);
        self.fate.come_to(Point::Revoked);
    }

    fn lost(&self, partition: &TopicPartition) {
        self.log.lost(partition);
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        self.log.committed(partition, offset, metadata);
        self.fate.come_to(Point::AfterCommit);
    }
}

fn main() -> ExitCode {
    let words: HashMap<String, String> = env::args()
        .skip(1)
        .filter_map(|word| {
            let (name, value) = word.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        })
        .collect();
    let word = |name: &str| -> &str { words.get(name).unwrap_or_else(|| panic!("{name}=")) };
    let mut signals = Signals::new([SIGTERM]).expect("SIGTERM can be received");

    let mut client = cluster::client(word("brokers"));
    // So that a member that is killed or stands still is missed soon.
    client
        .set("session.timeout.ms", "4000")
        .set("heartbeat.interval.ms", "300");
    let protocol: Protocol = word("protocol").parse().expect("a protocol");
    protocol.set(&mut client);
    for (name, value) in words.iter().filter(|(name, _)| name.contains('.')) {
        client.set(name, value);
    }
    let doom = words.get("doom").map(|text| text.parse().expect("a doom"));
    let fate = Arc::new(Fate {
        doom,
        times: AtomicU64::new(0),
    });
    let watcher = words.get("marks").map(|marks| fold::Watcher {
        fate: Arc::clone(&fate),
        marks: marks.into(),
    });
    let reads_log = doom.is_some_and(|doom| doom.at == Point::WithinSends);
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr);
    tracing_subscriber::registry()
        .with(lines.with_filter(EnvFilter::from_default_env()))
        .with(watcher.clone().filter(|_| reads_log))
        .init();
    if let Some(watcher) = watcher {
        let running = watcher.start(word("fold"), words.get("store").map(Path::new), client);
        return until_the_end(running.engine("sum").expect("its stage"), &mut signals);
    }
    let work = Duration::from_millis(word("work").parse().expect("a number"));
    let mut builder = Keyway::builder(client)
        .group(word("group"))
        .topics([word("topic")])
        .start_at(StartAt::Earliest)
        .commit_interval(Duration::from_millis(100))
        .concurrency(4)
        .observer(Doomed {
            log: EventLog::open(Path::new(word("events"))).expect("the event log can be written"),
            fate: Arc::clone(&fate),
        })
        .handler(move |_: &Record| thread::sleep(work));
    if doom.is_some_and(|doom| doom.at == Point::BeforeCommit) {
        // Asked for each partition when a commit is made, and leaves nothing in it.
        builder = builder.rider(move |_| {
            fate.come_to(Point::BeforeCommit);
            None
        });
    }
    let engine = builder.build().expect("a configuration").start();
    until_the_end(&engine.expect("a member"), &mut signals)
}

fn until_the_end(engine: &Engine, signals: &mut Signals) -> ExitCode {
    let end = wait::until("the end of a member", LIFE, || {
        if signals.pending().next().is_some() {
            engine.drain(DRAIN_WITHIN);
        }
        engine.ended()
    });
    match end {
        Ok(report) if report.all_committed && report.left_running == 0 => ExitCode::SUCCESS,
        other => {
            eprintln!("a member ended: {other:?}");
            ExitCode::FAILURE
        }
    }
}
