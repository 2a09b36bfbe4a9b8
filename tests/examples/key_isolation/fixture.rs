//! Topics, engines and meters for the scenarios.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use keyway::{Builder, Engine, Keyway, Outcome, Record, StartAt};
use keyway_tests::benchmarks::producer_config;
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::{count, cpu_time, wait};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(600);
/// Keys are numbers. Those below this one are healthy.
pub(crate) const HEALTHY_KEYS: u32 = 1_000;

/// A topic with one partition, and its producer.
pub(crate) struct Topic {
    name: String,
    producer: BaseProducer,
}

impl Topic {
    pub(crate) fn new() -> Self {
        let cluster = Cluster::start();
        let name = cluster.unique("isolation");
        cluster.create_topic(&name, 1, &[]);
        let mut config = producer_config(cluster);
        // A short queue, since the peak memory of this process is measured.
        config
            .set("queue.buffering.max.messages", "20000")
            .set("linger.ms", "5");
        Self {
            name,
            producer: config.create().expect("a producer"),
        }
    }

    pub(crate) fn append(&self, keys: impl Iterator<Item = u32>) {
        self.send(keys);
        self.producer.flush(TIMEOUT).expect("delivered");
    }

    /// Like [`Topic::append`], without waiting for the broker: a flush takes at least 100 ms.
    pub(crate) fn send(&self, keys: impl Iterator<Item = u32>) {
        self.send_of(None, keys);
    }

    /// Like [`Topic::send`], with the header `tenant` if one is given.
    pub(crate) fn send_of(&self, tenant: Option<&str>, keys: impl Iterator<Item = u32>) {
        for key in keys.map(u32::to_be_bytes) {
            let mut record = BaseRecord::to(&self.name).key(&key).payload(&[b'v'; 100]);
            if tenant.is_some() {
                record = record.headers(OwnedHeaders::new().insert(Header {
                    key: "tenant",
                    value: tenant,
                }));
            }
            send_blocking(&self.producer, record);
            self.producer.poll(Duration::ZERO);
        }
    }

    /// Returns a builder with default settings for a new group.
    pub(crate) fn group(&self, defers_keys: bool) -> Builder {
        self.member(&Cluster::start().unique("group"), defers_keys)
    }

    pub(crate) fn member(&self, group: &str, defers_keys: bool) -> Builder {
        let builder = Keyway::builder(Cluster::start().client())
            .group(group)
            .topics([&self.name]);
        builder.start_at(StartAt::Earliest).defer_keys(defers_keys)
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        Cluster::start().delete_topic(&self.name);
    }
}

pub(crate) fn key_of(record: &Record) -> u32 {
    u32::from_be_bytes(
        record
            .key()
            .and_then(|key| key.try_into().ok())
            .expect("a number"),
    )
}

pub(crate) fn start(builder: Builder) -> Engine {
    builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts")
}

pub(crate) fn stop(engine: Engine) {
    engine.stop(TIMEOUT);
    assert!(engine.wait().expect("a graceful shutdown").all_committed);
}

/// Counts the records of each key, and checks that their offsets only rise.
pub(crate) struct Ledger {
    keys: Vec<KeyEntry>,
    /// True while the keys that are not healthy fail.
    pub(crate) has_outage: AtomicBool,
    is_disordered: AtomicBool,
    /// The time and the CPU time at the first record.
    pub(crate) began: OnceLock<(Instant, Duration)>,
}

#[derive(Default)]
#[repr(align(64))]
struct KeyEntry {
    next_offset: AtomicI64,
    done: AtomicU64,
}

impl Ledger {
    pub(crate) fn new(has_outage: bool) -> Arc<Self> {
        Arc::new(Self {
            keys: (0..2 * HEALTHY_KEYS).map(|_| KeyEntry::default()).collect(),
            has_outage: has_outage.into(),
            is_disordered: false.into(),
            began: OnceLock::new(),
        })
    }

    pub(crate) fn handle(&self, record: &Record) -> Outcome {
        self.began
            .get_or_init(|| (Instant::now(), cpu_time::of_process()));
        let key = key_of(record);
        if key >= HEALTHY_KEYS && self.has_outage.load(Relaxed) {
            return Outcome::Failed("the outage lasts".into());
        }
        let entry = &self.keys[key as usize];
        if entry.next_offset.swap(record.offset() + 1, Relaxed) > record.offset() {
            self.is_disordered.store(true, Relaxed);
        }
        entry.done.fetch_add(1, Relaxed);
        Outcome::Done
    }

    /// Waits for this many records of the keys below `keys`. Returns the time and the CPU time since the first record.
    pub(crate) fn until_done(&self, keys: u32, records: u64) -> (Duration, Duration) {
        let done = || {
            self.keys[..keys as usize]
                .iter()
                .map(|key| key.done.load(Relaxed))
                .sum::<u64>()
        };
        wait::until("the records", TIMEOUT, || {
            count::at_least(done(), records).then_some(())
        });
        assert!(
            done() == records && !self.is_disordered.load(Relaxed),
            "a record ran twice or out of order"
        );
        let (at, cpu) = self.began.get().expect("a record");
        (at.elapsed(), cpu_time::of_process() - *cpu)
    }
}

fn proc_numbers(path: &str, prefix: &str) -> Vec<u64> {
    let text = fs::read_to_string(path).expect("Linux");
    let line = text
        .lines()
        .find_map(|line| line.trim_start().strip_prefix(prefix));
    line.expect(prefix)
        .split_whitespace()
        .filter_map(|word| word.parse().ok())
        .collect()
}

/// Returns the bytes that have passed the loopback interface.
pub(crate) fn network_bytes() -> f64 {
    proc_numbers("/proc/net/dev", "lo:")[0] as f64
}

pub(crate) fn peak_resident_mib() -> u64 {
    proc_numbers("/proc/self/status", "VmHWM:")[0] >> 10
}
