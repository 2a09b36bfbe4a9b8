//! The fetch sweep: what a whole backlog costs in downloads, memory and CPU, for each kind of topic and handler.
//!
//! A proxy counts the bytes of the Fetch responses. The plain consumer reads each topic once, without pausing.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::ValueEnum;
use keyway_tests::benchmarks;
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::proxy::Proxy;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::{Value, json};

use crate::contender::{Contender, Measurement, Task, Work};
use crate::entrant::Entrant;

/// What a record takes in Keyway's buffers beside its value.
pub(crate) const RECORD_OVERHEAD: u64 = 512;

/// The number of values that a compressed record has for each random one, which gives a ratio a little below it.
const COMPRESSION: usize = 10;

/// A partition gets this many bytes in a row, so that the batches are full as under a busy producer.
const RUN_BYTES: u64 = 64 << 10;

const CONCURRENCY: u32 = 16;

/// How the records are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Handler {
    /// A no-op.
    KeepsUp,
    /// All workers are busy.
    Saturated,
    /// A no-op under a rate limit.
    RateLimited,
    /// A no-op whose records become due one after the other.
    Delayed,
}

/// The cells of a sweep: each combination of these.
#[derive(Debug, clap::Parser)]
pub struct Sweep {
    /// Sizes of a value in bytes.
    #[arg(long, value_delimiter = ',', default_value = "100,10000,1000000", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    bytes: Vec<u64>,
    /// The producer's codecs. Compressed values shrink about 9 times.
    #[arg(long, value_delimiter = ',', default_value = "none,lz4,zstd", value_parser = ["none", "lz4", "zstd"])]
    codecs: Vec<String>,
    /// Partition counts.
    #[arg(long, value_delimiter = ',', default_value = "1,8,2000", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Vec<i32>,
    /// Kinds of handlers.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "keeps-up,saturated,rate-limited,delayed"
    )]
    handlers: Vec<Handler>,
    /// The size of a backlog in Keyway's buffers, in MB. The default is ten times what they hold.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    megabytes: u64,
    /// The time in which the slow handlers finish a backlog.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Measures another build of this program.
    #[arg(long)]
    program: Option<PathBuf>,
}

/// A filled topic.
struct Backlog {
    topic: String,
    records: u64,
    /// The timestamp of the first record, in milliseconds. The others follow evenly over the sweep's seconds.
    began: u64,
}

pub(crate) fn unix_millis() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_millis() as u64
}

impl Sweep {
    /// Prints one row of a Markdown table for each cell, and returns the cells.
    ///
    /// # Errors
    /// If a contender fails.
    pub fn run(&self, cluster: &Cluster) -> Result<Value, String> {
        let mut cells = Vec::new();
        println!(
            "| bytes | codec | partitions | handler | downloaded, of plain | peak MiB | plain MiB | CPU, of plain |"
        );
        println!("|--:|---|--:|---|--:|--:|--:|--:|");
        for &partitions in &self.partitions {
            for &bytes in &self.bytes {
                for codec in &self.codecs {
                    let backlog = self.fill(cluster, partitions, bytes, codec);
                    let plain = self.measure(cluster, &backlog, None)?;
                    for &handler in &self.handlers {
                        let own = self.measure(cluster, &backlog, Some(handler))?;
                        let downloaded = |it: &Measurement| it.downloaded_bytes.unwrap_or(0) as f64;
                        println!(
                            "| {bytes} | {codec} | {partitions} | {handler:?} | {:.2} | {} | {} | {:.1} |",
                            downloaded(&own) / downloaded(&plain),
                            own.peak_bytes >> 20,
                            plain.peak_bytes >> 20,
                            own.cpu() / plain.cpu(),
                        );
                        cells.push(json!({
                            "bytes": bytes,
                            "codec": codec,
                            "partitions": partitions,
                            "handler": format!("{handler:?}"),
                            "download_ratio": downloaded(&own) / downloaded(&plain),
                            "peak_mib": own.peak_bytes >> 20,
                        }));
                    }
                    cluster.delete_topic(&backlog.topic);
                }
            }
        }
        Ok(cells.into())
    }

    fn fill(&self, cluster: &Cluster, partitions: i32, bytes: u64, codec: &str) -> Backlog {
        let topic = cluster.unique("sweep");
        cluster.create_topic(&topic, partitions, &[]);
        let mut config = benchmarks::producer_config(cluster);
        config
            .set("compression.type", codec)
            .set("message.max.bytes", "1040000");
        let producer: BaseProducer = config.create().expect("a producer");
        let records = (self.megabytes * 1_000_000).div_ceil(bytes + RECORD_OVERHEAD);
        let began = unix_millis() - self.seconds * 1_000;
        let (mut value, mut random) = (vec![b'v'; bytes as usize], fastrand::Rng::with_seed(1));
        for number in 0..records {
            let random_bytes = value.len().div_ceil(COMPRESSION);
            random.fill(&mut value[..random_bytes]);
            let (key, run) = (
                (number % 10_000).to_string(),
                number / RUN_BYTES.div_ceil(bytes + RECORD_OVERHEAD),
            );
            let record = BaseRecord::to(&topic).key(&key).payload(&value);
            let timestamp = began + self.seconds * 1_000 * number / records;
            send_blocking(
                &producer,
                record
                    .partition((run % partitions as u64) as i32)
                    .timestamp(timestamp as i64),
            );
        }
        producer.flush(Duration::from_secs(600)).expect("delivered");
        Backlog {
            topic,
            records,
            began,
        }
    }

    /// Runs Keyway with this handler, or else the plain consumer.
    fn measure(
        &self,
        cluster: &Cluster,
        backlog: &Backlog,
        handler: Option<Handler>,
    ) -> Result<Measurement, String> {
        let proxy = Proxy::start(cluster);
        let per_second = backlog.records.div_ceil(self.seconds) as u32;
        // A timer takes at least a millisecond, so small records need more calls at once.
        let at_once = CONCURRENCY.max(per_second / 200);
        let call = Duration::from_secs(at_once.into()) / per_second;
        let task = Task {
            contender: handler.map_or(Contender::Poll, |_| Contender::Key),
            brokers: proxy.address(),
            group: cluster.unique("sweep"),
            topic: backlog.topic.clone(),
            records: backlog.records,
            work: if handler == Some(Handler::Saturated) {
                Work::Wait(call)
            } else {
                Work::NoOp
            },
            at_once: (handler == Some(Handler::Saturated)).then_some(at_once),
            rate: (handler == Some(Handler::RateLimited)).then_some(per_second),
            // The first record is due in two seconds, by when the buffers are full.
            delay: (handler == Some(Handler::Delayed))
                .then(|| unix_millis() - backlog.began + 2_000),
            output: None,
            changelog: None,
            trickle: None,
            capacity: None,
            properties: Vec::new(),
            warm_up: false,
            seconds: None,
        };
        let program = self.program.clone().map_or_else(std::env::current_exe, Ok);
        let entrant = Entrant {
            contender: task.contender,
            program: program.map_err(|error| error.to_string())?,
            suffix: "",
            baseline: 0,
        };
        let measured = entrant.measure(cluster, &task, None)?;
        Ok(Measurement {
            downloaded_bytes: Some(proxy.fetched_bytes()),
            ..measured
        })
    }
}
