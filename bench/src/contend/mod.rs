//! A contender: a process that reads a topic, measures itself, and writes its figures as one line of JSON.
//!
//! ```text
//!     arguments   Task
//!     stdin       a line        everything has arrived: measure (only for those that write)
//!                 end of file   ends the process
//!     stdout      Measured      once
//! ```
//!
//! Older builds are measured with the same arguments. So a new argument or figure needs a default, and none is renamed.

mod engine;
mod loops;
mod meter;
mod slow_keys;
mod stages;

use std::fmt;
use std::io::{self, BufRead as _};
use std::process;
use std::str::FromStr;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use clap::ValueEnum;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

pub use self::stages::STAGE;

/// The programs that are measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, ValueEnum)]
pub enum Contender {
    /// One thread that calls `BaseConsumer::poll`.
    Poll,
    /// `StreamConsumer` with `buffer_unordered`.
    Stream,
    /// Java's Parallel Consumer in the order of each key.
    Java,
    /// Java's Parallel Consumer with an output for each record, in transactions.
    JavaTransactional,
    /// Keyway in the order of each key.
    Key,
    /// Keyway in the order of each partition.
    Partition,
    /// Keyway without an order.
    Unordered,
    /// Keyway in the order of each key, with causal delivery.
    Causal,
    /// Keyway with an output for each record, in transactions.
    Transactional,
    /// A stage that changes its key's state and has an output for each record.
    Fold,
    /// A stage that changes its key's state for each record.
    StateOnly,
    /// A stage that reads its changelog into memory.
    Restore,
    /// A stage that starts with its state on disk.
    Restart,
    /// Keyway at a steady rate with fast handlers only, to measure how long records wait for their handler.
    AllFast,
    /// Like `AllFast`, but one key in ten takes 20 ms.
    SomeSlow,
}

impl Contender {
    /// Returns the name that the page shows.
    pub fn title(self) -> &'static str {
        match self {
            Contender::Poll => "`BaseConsumer::poll`",
            Contender::Stream => "`buffer_unordered`",
            Contender::Java => "Java's Parallel Consumer",
            Contender::JavaTransactional => "Java's Parallel Consumer, transactions",
            Contender::Key => "Keyway, key order",
            Contender::Partition => "Keyway, partition order",
            Contender::Unordered => "Keyway, unordered",
            Contender::Causal => "Keyway, causal delivery",
            Contender::Transactional => "Keyway, transactions",
            Contender::Fold => "a fold with an output",
            Contender::StateOnly => "a fold without",
            Contender::Restore => "a restore into memory",
            Contender::Restart => "a restart with fjall",
            Contender::AllFast => "Keyway, all keys fast",
            Contender::SomeSlow => "Keyway, one key in ten takes 20 ms",
        }
    }

    /// Returns true for a JVM process.
    pub fn is_java(self) -> bool {
        matches!(self, Contender::Java | Contender::JavaTransactional)
    }

    /// Returns true for the contenders that run Keyway.
    pub fn is_keyway(self) -> bool {
        !self.is_java() && !matches!(self, Contender::Poll | Contender::Stream)
    }

    /// Returns its name on a command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("none is skipped");
        value.get_name().to_owned()
    }
}

/// The work of a handler for a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Returns at once.
    Nothing,
    /// Keeps a core busy until the thread has used this much processor time.
    Spin(Duration),
    /// Waits for a timer.
    Wait(Duration),
}

impl Work {
    /// Does the work on this thread. Does nothing for a wait, which is left to async handlers.
    fn spin(self) {
        if let Work::Spin(time) = self {
            // Not by the wall clock: a thread without a core would be done as soon as one with a core.
            let end = thread_cpu() + time;
            while thread_cpu() < end {}
        }
    }
}

fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

impl fmt::Display for Work {
    /// Writes `nothing`, `spin:MICROS` or `wait:MICROS`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Nothing => f.write_str("nothing"),
            Work::Spin(time) => write!(f, "spin:{}", time.as_micros()),
            Work::Wait(time) => write!(f, "wait:{}", time.as_micros()),
        }
    }
}

impl FromStr for Work {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, micros) = text.split_once(':').unwrap_or((text, "0"));
        let time = micros.parse().map(Duration::from_micros);
        let time = time.map_err(|error| format!("{micros}: {error}"))?;
        match name {
            "nothing" => Ok(Work::Nothing),
            "spin" => Ok(Work::Spin(time)),
            "wait" => Ok(Work::Wait(time)),
            _ => Err(format!("{text}: nothing, spin:MICROS or wait:MICROS")),
        }
    }
}

/// One run of a contender. Each field is an argument of the process.
#[derive(Debug, Clone, clap::Args)]
pub struct Task {
    /// The program.
    pub contender: Contender,
    /// `bootstrap.servers`.
    #[arg(long, default_value = "")]
    pub brokers: String,
    /// Consumer group, which nobody else uses.
    #[arg(long, default_value = "")]
    pub group: String,
    /// Topics, separated by commas.
    #[arg(long, default_value = "")]
    pub topic: String,
    /// The number of records in the topics.
    #[arg(long)]
    pub records: u64,
    /// The work of a handler: nothing, spin:MICROS or wait:MICROS.
    #[arg(long, default_value = "nothing")]
    pub work: Work,
    /// Records inside handlers at once; without it each contender has its default.
    #[arg(long)]
    pub at_once: Option<u32>,
    /// The topic of the outputs.
    #[arg(long)]
    pub output: Option<String>,
    /// The topic of a stage's state.
    #[arg(long)]
    pub changelog: Option<String>,
}

impl Task {
    /// Returns the arguments of the process: the contender, then pairs of names and values.
    pub fn arguments(&self) -> Vec<String> {
        let mut all = vec![self.contender.name()];
        let mut add = |name: &str, value: String| all.extend([format!("--{name}"), value]);
        add("brokers", self.brokers.clone());
        add("group", self.group.clone());
        add("topic", self.topic.clone());
        add("records", self.records.to_string());
        add("work", self.work.to_string());
        if let Some(at_once) = self.at_once {
            add("at-once", at_once.to_string());
        }
        if let Some(output) = &self.output {
            add("output", output.clone());
        }
        if let Some(changelog) = &self.changelog {
            add("changelog", changelog.clone());
        }
        all
    }
}

/// The figures of one run, from the first record handled to the last.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Measured {
    /// Records handled.
    pub records: u64,
    /// The time from the first record to the last.
    pub nanos: u64,
    /// Processor time of the whole process.
    pub cpu_nanos: u64,
    /// The part of [`cpu_nanos`](Self::cpu_nanos) that librdkafka's own threads took, in steps of the kernel's tick. 0
    /// on a system without `/proc`.
    pub client_cpu_nanos: u64,
    /// Records that waited for their causes.
    pub held: u64,
    /// Microseconds from a record's receipt to the start of its handler, at the 50th, 99th and 99.9th percentile.
    pub since_received: Option<[f64; 3]>,
    /// Microseconds from producing a record to the start of its handler, at the same percentiles. Includes the way
    /// through the broker.
    pub since_produced: Option<[f64; 3]>,
}

impl Measured {
    /// Returns records a second.
    pub fn rate(&self) -> f64 {
        self.records as f64 * 1e9 / self.nanos as f64
    }

    /// Returns nanoseconds of processor time for each record.
    pub fn cpu(&self) -> f64 {
        self.cpu_nanos as f64 / self.records as f64
    }
}

/// Runs the contender, writes its figures to stdout, and waits for the end of its input.
pub fn contend(task: &Task) {
    let arrived = watch_input();
    let measured = match task.contender {
        Contender::Poll => loops::poll(task),
        Contender::Stream => loops::stream(task),
        Contender::Fold | Contender::StateOnly => stages::fold(task, &arrived),
        Contender::Restore => stages::restore(task),
        Contender::Restart => stages::restart(task),
        Contender::AllFast => slow_keys::run(task, Duration::ZERO),
        Contender::SomeSlow => slow_keys::run(task, slow_keys::SLOW),
        Contender::Java | Contender::JavaTransactional => {
            panic!("tests/java/interop has Java's contenders")
        }
        _ => engine::run(task, &arrived),
    };
    let line = serde_json::to_string(&measured).expect("numbers alone");
    println!("{line}");
    // Whoever measures ends this process: what an orderly end costs is nobody's figure.
    loop {
        thread::park();
    }
}

/// Sends a signal for each line of the input. Ends the process at the end of the input, so that it never outlives the
/// process that started it.
fn watch_input() -> Receiver<()> {
    let (tell, arrived) = mpsc::channel();
    thread::spawn(move || {
        for _ in io::stdin().lock().lines().map_while(Result::ok) {
            // Only a contender with outputs listens.
            let _ = tell.send(());
        }
        process::exit(0);
    });
    arrived
}
