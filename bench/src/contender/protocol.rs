//! What the benchmark and a contender's process say to each other.
//!
//! ```text
//!     arguments   Task
//!     stdin       a line        all outputs have arrived: measure (only for Java's transactions)
//!                 end of file   ends the process
//!     stdout      Measured      once
//! ```
//!
//! Older builds are measured with the same arguments, so a new argument or result field needs a default, and none may
//! be renamed.

use std::io::{self, BufRead as _};
use std::{process, thread};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::work::Work;

/// The programs that are measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Contender {
    /// One thread that calls `BaseConsumer::poll`.
    Poll,
    /// The same with fetches of 512 KiB, which stay in the CPU's cache.
    PollSmallFetches,
    /// The same with the prefetch and backoff that Keyway chooses for 1,000 partitions.
    PollLargePrefetch,
    /// The same with librdkafka's defaults, which suit distant brokers.
    PollDefaults,
    /// `StreamConsumer` with `buffer_unordered`.
    Stream,
    /// `StreamConsumer` with a `tokio::spawn` per record, limited by a semaphore.
    Spawn,
    /// `StreamConsumer` with a channel to one task per shard of the keys.
    Sharded,
    /// `StreamConsumer` with a queue and a task for each key that has records.
    KeyQueues,
    /// A poll loop that writes an output for each record, in transactions.
    TransactionLoop,
    /// The same without transactions: it commits every second, once the outputs are acknowledged.
    OutputLoop,
    /// A poll loop that gathers a batch, flushes it and commits.
    GatherLoop,
    /// Java's Parallel Consumer with key ordering.
    Java,
    /// Java's Parallel Consumer with an output for each record, in transactions.
    JavaTransactional,
    /// `ruststream-rdkafka` with workers by key.
    Ruststream,
    /// `ruststream-rdkafka` with one record at a time.
    RuststreamSequential,
    /// `prosody` with its stores in memory.
    Prosody,
    /// `sentry_arroyo`, whose concurrent tasks keep no order.
    Arroyo,
    /// Keyway with key ordering.
    Key,
    /// `keyway run --handler noop`, with `--output` if the task has outputs.
    Command,
    /// Keyway with key ordering and `remember_failures`.
    Ledger,
    /// Keyway with key ordering and an async handler, whatever the workload.
    Async,
    /// Keyway with key ordering, and all async calls in one task.
    SingleTask,
    /// Keyway with partition ordering.
    Partition,
    /// Keyway without ordering.
    Unordered,
    /// Keyway with key ordering and causal delivery.
    Causal,
    /// Two members with causal delivery.
    CausalPair,
    /// Keyway with an output for each record, in transactions.
    Transactional,
    /// Keyway with an output for each record, at least once.
    AtLeastOnce,
    /// The same with `stamp_outputs`.
    StampOutputs,
    /// The same with causal delivery and `per_key`.
    PerKey,
    /// Keyway with a batch handler that flushes 50,000 records.
    Sink,
    /// A stage that changes its key's state and has an output for each record.
    Fold,
    /// A stage that changes its key's state for each record.
    StateOnly,
    /// The same with its state in fjall.
    StateOnDisk,
    /// A stage that reads its changelog into memory.
    Restore,
    /// A stage that reads its changelog into fjall.
    RestoreOnDisk,
    /// A stage that starts with its state on disk.
    Restart,
    /// Keyway at a steady rate with only fast handlers, to measure the latency until a handler starts.
    AllFast,
    /// Like `AllFast`, but one key in ten takes 20 ms.
    SomeSlow,
}

impl Contender {
    /// Returns the name shown in the report.
    pub fn title(self) -> &'static str {
        match self {
            Contender::Poll => "`BaseConsumer::poll`",
            Contender::PollSmallFetches => "`BaseConsumer::poll`, small fetches",
            Contender::PollLargePrefetch => "`BaseConsumer::poll`, large prefetch",
            Contender::PollDefaults => "`BaseConsumer::poll`, default settings",
            Contender::Command => "`keyway run`",
            Contender::Ledger => "Keyway, `remember_failures`",
            Contender::Stream => "`buffer_unordered`",
            Contender::Spawn => "`tokio::spawn` with a semaphore",
            Contender::Sharded => "tasks sharded by key",
            Contender::KeyQueues => "a queue for each key",
            Contender::TransactionLoop => "a hand-written transaction loop",
            Contender::OutputLoop => "a hand-written produce loop",
            Contender::GatherLoop => "a hand-written gathering loop",
            Contender::AtLeastOnce => "Keyway, at least once",
            Contender::Sink => "Keyway, batch handler",
            Contender::Async => "Keyway, async handler",
            Contender::SingleTask => "Keyway, key order, `single_task`",
            Contender::Java => "Java's Parallel Consumer",
            Contender::JavaTransactional => "Java's Parallel Consumer, transactions",
            Contender::Ruststream => "RustStream, workers by key",
            Contender::RuststreamSequential => "RustStream, one record at a time",
            Contender::Prosody => "Prosody",
            Contender::Arroyo => "Arroyo",
            Contender::Key => "Keyway, key order",
            Contender::Partition => "Keyway, partition order",
            Contender::Unordered => "Keyway, unordered",
            Contender::Causal => "Keyway, causal delivery",
            Contender::CausalPair => "Keyway, causal delivery, two members",
            Contender::StampOutputs => "Keyway, `stamp_outputs`",
            Contender::PerKey => "Keyway, `per_key`",
            Contender::Transactional => "Keyway, transactions",
            Contender::Fold => "a fold with an output",
            Contender::StateOnly => "a fold without",
            Contender::StateOnDisk => "a fold without, with fjall",
            Contender::Restore => "a restore into memory",
            Contender::RestoreOnDisk => "a restore into fjall",
            Contender::Restart => "a restart with fjall",
            Contender::AllFast => "Keyway, all keys fast",
            Contender::SomeSlow => "Keyway, one key in ten takes 20 ms",
        }
    }

    /// Returns true for a JVM process.
    pub fn is_java(self) -> bool {
        matches!(self, Contender::Java | Contender::JavaTransactional)
    }

    /// Returns true for another Rust library, which runs in the program of `bench/libraries/`.
    pub fn is_library(self) -> bool {
        matches!(
            self,
            Self::Ruststream | Self::RuststreamSequential | Self::Prosody | Self::Arroyo
        )
    }

    /// Returns true for the contenders that run the Keyway of their own build.
    pub fn is_keyway(self) -> bool {
        !self.is_java()
            && !self.is_library()
            && !matches!(
                self,
                Self::Poll
                    | Self::PollSmallFetches
                    | Self::PollLargePrefetch
                    | Self::PollDefaults
                    | Self::Stream
                    | Self::Spawn
                    | Self::Sharded
                    | Self::KeyQueues
                    | Self::TransactionLoop
                    | Self::OutputLoop
                    | Self::GatherLoop
                    | Self::Command
            )
    }

    /// Returns true for the stages that are measured while they write to fjall.
    pub fn has_store_on_disk(self) -> bool {
        matches!(self, Self::StateOnDisk | Self::RestoreOnDisk)
    }

    /// Returns false for the contenders that run several records of a key at once.
    pub fn keeps_key_order(self) -> bool {
        !matches!(
            self,
            Self::Stream | Self::Spawn | Self::Unordered | Self::Arroyo
        )
    }

    /// Returns the contender's name on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no variant is skipped");
        value.get_name().to_owned()
    }
}

/// One run of a contender. Each field is an argument of the process.
#[derive(Debug, Clone, clap::Args)]
pub struct Task {
    /// The consumer implementation to measure.
    pub contender: Contender,
    /// `bootstrap.servers`.
    #[arg(long, default_value = "")]
    pub brokers: String,
    /// A consumer group used only by this run.
    #[arg(long, default_value = "")]
    pub group: String,
    /// Topics, separated by commas.
    #[arg(long, default_value = "")]
    pub topic: String,
    /// The number of records in the topics.
    #[arg(long)]
    pub records: u64,
    /// The handler's workload: nothing, uneven, transform, filter, headers, spin:MICROS, wait:MICROS or http:PORT.
    #[arg(long, default_value = "nothing")]
    pub work: Work,
    /// Handler concurrency; without it each contender uses its default.
    #[arg(long)]
    pub at_once: Option<u32>,
    /// The topic of the outputs.
    #[arg(long)]
    pub output: Option<String>,
    /// The stage's changelog topic.
    #[arg(long)]
    pub changelog: Option<String>,
    /// One of the topics, to which the contender produces 1,000 records a second. It measures their latency.
    #[arg(long)]
    pub trickle: Option<String>,
    /// Measures this many seconds after a warm-up, unless the records end sooner.
    #[arg(long)]
    pub seconds: Option<u64>,
    /// Keyway's rate limit, in records per second.
    #[arg(long)]
    pub rate: Option<u32>,
    /// Keyway's delay, in milliseconds.
    #[arg(long)]
    pub delay: Option<u64>,
    /// RustStream's lanes, Prosody's `max_uncommitted` or Java's `messageBufferSize`.
    #[arg(long)]
    pub capacity: Option<u32>,
    /// Client properties, as `NAME=VALUE`.
    #[arg(long = "property")]
    pub properties: Vec<String>,
    /// Leaves the first second out of a run that handles all records, and so the start of its producer.
    #[arg(long, action = clap::ArgAction::Set, default_value_t = false)]
    pub warm_up: bool,
}

impl Task {
    /// Creates a task without any option.
    pub fn new(
        contender: Contender,
        brokers: &str,
        group: String,
        topic: &str,
        records: u64,
        work: Work,
    ) -> Self {
        Self {
            contender,
            brokers: brokers.to_owned(),
            group,
            topic: topic.to_owned(),
            records,
            work,
            at_once: None,
            output: None,
            changelog: None,
            trickle: None,
            seconds: None,
            rate: None,
            delay: None,
            capacity: None,
            properties: Vec::new(),
            warm_up: false,
        }
    }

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
        if let Some(trickle) = &self.trickle {
            add("trickle", trickle.clone());
        }
        if let Some(seconds) = self.seconds {
            add("seconds", seconds.to_string());
        }
        if let Some(rate) = self.rate {
            add("rate", rate.to_string());
        }
        if let Some(delay) = self.delay {
            add("delay", delay.to_string());
        }
        if let Some(capacity) = self.capacity {
            add("capacity", capacity.to_string());
        }
        for property in &self.properties {
            add("property", property.clone());
        }
        if self.warm_up {
            add("warm-up", true.to_string());
        }
        all
    }
}

/// The measurement of one run, from the first handled record to the last, or over the task's seconds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Measurement {
    /// Records handled.
    pub records: u64,
    /// The time from the first record to the last.
    pub nanos: u64,
    /// CPU time of the whole process.
    pub cpu_nanos: u64,
    /// The part of [`cpu_nanos`](Self::cpu_nanos) used by librdkafka's threads, at the resolution of the kernel's tick.
    /// 0 without `/proc`.
    pub client_cpu_nanos: u64,
    /// The part used by the thread that schedules a Keyway member's records, at the same resolution.
    pub member_cpu_nanos: u64,
    /// The mean number of async calls in flight, if they were sampled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calls: Option<f64>,
    /// What the outputs cost the broker, if a proxy has counted that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub produce: Option<ProduceCosts>,
    /// The peak resident memory of the process; 0 without `/proc`.
    pub peak_bytes: u64,
    /// The fraction of status samples in which a full hole map blocked a partition, if the status was sampled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub full_map: Option<f64>,
    /// The bytes of all Fetch responses, if a proxy has counted them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub downloaded_bytes: Option<u64>,
    /// The requests to the group coordinator, if a proxy has counted them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<RequestRates>,
    /// Records that waited for their causes.
    pub held: u64,
    /// Microseconds from a record's receipt to the start of its handler, at the 50th, 99th and 99.9th percentile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_received: Option<[f64; 3]>,
    /// Microseconds from producing a record to the start of its handler, or to the reader of its output, at the same
    /// percentiles. Includes the trips through the broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_produced: Option<[f64; 3]>,
}

/// Requests to the group coordinator, per member and second.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct RequestRates {
    /// OffsetCommit requests.
    pub commits: f64,
    /// OffsetFetch requests.
    pub polls: f64,
}

/// What a contender's outputs cost the broker.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct ProduceCosts {
    /// Produce requests.
    pub requests_per_second: f64,
    /// The size of the output topic, divided by its records.
    pub stored_bytes_per_record: f64,
}

impl Measurement {
    /// Returns the throughput in records per second.
    pub fn rate(&self) -> f64 {
        self.records as f64 * 1e9 / self.nanos as f64
    }

    /// Returns the CPU time per record, in nanoseconds.
    pub fn cpu(&self) -> f64 {
        self.cpu_nanos as f64 / self.records as f64
    }
}

/// Prints the measurement, and waits for the end of the process.
pub(crate) fn report(measured: &Measurement) -> ! {
    let line = serde_json::to_string(measured).expect("measurements serialize to JSON");
    println!("{line}");
    // The parent kills this process: the cost of a graceful shutdown is not measured.
    loop {
        thread::park();
    }
}

/// Exits at the end of stdin, so that this process never outlives its parent.
pub(crate) fn exit_at_eof() {
    io::stdin()
        .lock()
        .lines()
        .map_while(Result::ok)
        .for_each(drop);
    process::exit(0);
}
