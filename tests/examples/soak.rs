//! A soak test: runs one member with a million distinct keys, topics that come and go, and a commit every 100 ms.
//! Prints its resident memory over time.
//!
//! `cargo run --release -p keyway-tests --example soak [-- --minutes 10 --rate 3000 --turnover 20]`
//!
//! The member is a separate process (`examples/member.rs`) that subscribes to a pattern. One topic is permanent. Every
//! `--turnover` seconds a temporary one is created and filled, and all but the latest two are deleted.
//!
//! Prints one line per minute, and finally the memory growth since the first quarter, in which caches and the allocator
//! warm up. Exits with 1 if that exceeds 2 MiB per minute, or 32 MiB in a short run.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use keyway_tests::benchmarks::numeric_options;
use keyway_tests::cluster::{Cluster, Config, send_blocking};
use keyway_tests::count;
use keyway_tests::member_process::MemberProcess;

const MIB: f64 = 1_048_576.0;
const KEYS: u64 = 1_000_000;
const PARTITIONS: i32 = 8;

/// Records per temporary topic.
const TEMPORARY_RECORDS: u64 = 1_000;

/// The growth in MiB per minute that does not count as a leak. A short run is allowed `MIN_ALLOWED_GROWTH`.
const MAX_GROWTH_PER_MINUTE: f64 = 2.0;
const MIN_ALLOWED_GROWTH: f64 = 32.0;

/// The timeout for anything that takes seconds on an idle machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

struct Options {
    minutes: u64,
    /// Records per second into the permanent topic.
    rate: u64,
    /// Seconds between two temporary topics.
    turnover: u64,
}

impl Options {
    fn from_arguments() -> Self {
        let numeric_options = numeric_options([("minutes", 10), ("rate", 3_000), ("turnover", 20)]);
        Self {
            minutes: numeric_options["minutes"],
            rate: numeric_options["rate"],
            turnover: numeric_options["turnover"],
        }
    }
}

/// The run's topics and the producer that fills them.
struct Topics {
    cluster: &'static Cluster,
    producer: BaseProducer,
    prefix: String,
    temporary: Vec<String>,
    created: u64,
    deleted: u64,
    written: u64,
}

impl Topics {
    fn new(cluster: &'static Cluster) -> Self {
        let prefix = cluster.unique("soak");
        cluster.create_topic(&format!("{prefix}-stays"), PARTITIONS, &[]);
        Self {
            cluster,
            producer: cluster
                .client()
                .set("linger.ms", "20")
                .create()
                .expect("a producer"),
            prefix,
            temporary: Vec::new(),
            created: 0,
            deleted: 0,
            written: 0,
        }
    }

    fn pattern(&self) -> String {
        format!("^{}-.*", self.prefix)
    }

    fn append(&mut self, topic: &str, key: u64) {
        let key = format!("key-{key}");
        let record = BaseRecord::to(topic)
            .key(&key)
            .payload("a hundred bytes or so");
        send_blocking(&self.producer, record);
        self.producer.poll(Duration::ZERO);
        self.written += 1;
    }

    /// Creates and fills a temporary topic, and deletes all but the latest two.
    fn rotate_temporary_topics(&mut self) {
        let topic = format!("{}-{}", self.prefix, self.created);
        self.cluster.create_topic(&topic, 2, &[]);
        self.created += 1;
        for n in 0..TEMPORARY_RECORDS {
            self.append(&topic, n);
        }
        self.producer.flush(WAIT_TIMEOUT).expect("delivered");
        self.temporary.push(topic);
        if self.temporary.len() > 2 {
            let old = self.temporary.remove(0);
            self.cluster.delete_topic(&old);
            self.deleted += 1;
        }
    }
}

fn main() -> ExitCode {
    let options = Options::from_arguments();
    let mut topics = Topics::new(Box::leak(Box::new(Cluster::with(Config::default()))));
    let mut member = MemberProcess::start(&[
        format!("brokers={}", topics.cluster.bootstrap()),
        format!("group={}", topics.cluster.unique("group")),
        format!("topic={}", topics.pattern()),
        "interval=100".to_owned(),
        // New topics are discovered by metadata refreshes.
        "property.topic.metadata.refresh.interval.ms=2000".to_owned(),
    ]);
    member.until("the assignment", WAIT_TIMEOUT, |status| {
        count::at_least(&status["partitions"], PARTITIONS)
    });

    let began = Instant::now();
    let time = Duration::from_secs(options.minutes * 60);
    let (mut sent, mut samples) = (0_u64, Vec::new());
    let mut next_sample = Duration::ZERO;
    while began.elapsed() < time {
        let now = began.elapsed();
        if now.as_secs() / options.turnover >= topics.created {
            topics.rotate_temporary_topics();
        }
        let due = (now.as_secs_f64() * options.rate as f64) as u64;
        let permanent = format!("{}-stays", topics.prefix);
        while sent < due {
            // Cycles through all keys before repeating one.
            topics.append(&permanent, sent * 7_919 % KEYS);
            sent += 1;
        }
        if now >= next_sample {
            next_sample = now + Duration::from_secs(10);
            samples.push((
                now,
                sample_memory(&mut member, &topics, now, samples.len() % 6 == 0),
            ));
        }
        topics.producer.poll(Duration::from_millis(5));
    }
    report_growth(member, &topics, &samples, time)
}

/// Returns the resident memory in MiB, and prints it if `print` is true.
fn sample_memory(member: &mut MemberProcess, topics: &Topics, now: Duration, print: bool) -> f64 {
    let resident = member.resident() as f64 / MIB;
    if print {
        let status = member.status();
        println!(
            "{:>5.0} s   {resident:>6.1} MiB resident   {} of {} records, {} partitions, {} commits, {} topics \
             created, {} deleted",
            now.as_secs_f64(),
            status["completed"],
            topics.written,
            status["partitions"],
            status["commits"],
            topics.created,
            topics.deleted,
        );
    }
    resident
}

fn report_growth(
    mut member: MemberProcess,
    topics: &Topics,
    samples: &[(Duration, f64)],
    time: Duration,
) -> ExitCode {
    topics.producer.flush(WAIT_TIMEOUT).expect("delivered");
    let status = member.until("everything is committed", WAIT_TIMEOUT, |status| {
        status["uncommitted"] == 0
    });
    println!("at the end: {status}");
    let mean = |from: Duration, to: Duration| {
        let within = samples.iter().filter(|(at, _)| (from..=to).contains(at));
        let values: Vec<f64> = within.map(|(_, value)| *value).collect();
        values.iter().sum::<f64>() / values.len().max(1) as f64
    };
    let (early, late) = (mean(time / 4, time / 2), mean(time * 3 / 4, time));
    let growth = late - early;
    // The time from the middle of the run's second quarter to the middle of its last quarter.
    let minutes = time.as_secs_f64() / 60.0 / 2.0;
    println!(
        "resident: {early:.1} MiB in the second quarter, {late:.1} MiB in the last: {:+.2} MiB per minute",
        growth / minutes
    );
    member.stop();
    if growth > (MAX_GROWTH_PER_MINUTE * minutes).max(MIN_ALLOWED_GROWTH) {
        println!("memory is growing");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
