//! Measures the latency of fast keys until their handler starts, with and without slow keys in the mix.
//!
//! This uses the in-process mock broker, since a JVM on the same cores would distort the results.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use keyway::testing::MockBroker;
use keyway::{ClientConfig, Engine, Keyway, Record, StartAt};
use keyway_tests::wait;

use super::{Measurement, Task, meter};

/// Records per second.
pub(crate) const RECORDS_PER_SECOND: u64 = 2_000;

/// The time that the handler of a slow key takes.
pub(super) const SLOW_HANDLER_TIME: Duration = Duration::from_millis(20);

const PARTITIONS: i32 = 8;
const KEYS: u64 = 1_000;
const TOPIC: &str = "mixed";
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of a value in bytes: the record's number, and padding.
const VALUE_BYTES: usize = 100;

/// Each record's timestamps in nanoseconds since the start, indexed by the record's number.
struct Timestamps {
    start_time: Instant,
    produced: Vec<AtomicU64>,
    received: Vec<AtomicU64>,
    /// For each record of a fast key, the microseconds from producing and from receiving it to the start of its
    /// handler.
    latencies_us: Mutex<Vec<[f64; 2]>>,
}

impl Timestamps {
    fn new(records: u64) -> Self {
        let zeros = || (0..records).map(|_| AtomicU64::new(0)).collect();
        Self {
            start_time: Instant::now(),
            produced: zeros(),
            received: zeros(),
            latencies_us: Mutex::default(),
        }
    }

    fn now(&self) -> u64 {
        self.start_time.elapsed().as_nanos() as u64
    }

    fn started(&self, number: usize) {
        let now = self.now();
        let since = |times: &[AtomicU64]| {
            let then = times[number].load(Ordering::Relaxed);
            now.saturating_sub(then) as f64 / 1_000.0
        };
        let wait = [since(&self.received), since(&self.produced)];
        self.latencies_us
            .lock()
            .expect("the lock is not poisoned")
            .push(wait);
    }
}

/// Runs the engine while records arrive at a steady rate. One key in ten takes `slow`.
pub(super) fn run(task: &Task, slow: Duration) -> Measurement {
    let broker = MockBroker::start(1).expect("failed to start the mock broker");
    broker.set_first_rebalance_delay(Duration::ZERO);
    broker
        .create_topic(TOPIC, PARTITIONS)
        .expect("failed to create the topic");
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", broker.bootstrap());
    let times = Arc::new(Timestamps::new(task.records));
    let engine = start(client.clone(), &times, slow);
    // Otherwise the percentiles would measure the join, which can outlast the warm-up.
    wait::until("the assignment", JOIN_TIMEOUT, || {
        engine.health().is_ready().then_some(())
    });
    produce(&client, &times);
    let measured = meter::wait_for_records(task.records);
    let mut latencies_us = times.latencies_us.lock().expect("the lock is not poisoned");
    // Discard the first tenth as warm-up: connections, threads, and the service time estimate.
    let first_tenth = latencies_us.len() / 10;
    let warm = latencies_us.split_off(first_tenth);
    Measurement {
        since_received: meter::percentiles(warm.iter().map(|wait| wait[0])),
        since_produced: meter::percentiles(warm.iter().map(|wait| wait[1])),
        ..measured
    }
}

fn start(client: ClientConfig, times: &Arc<Timestamps>, slow: Duration) -> Engine {
    let (received, started) = (Arc::clone(times), Arc::clone(times));
    let engine = Keyway::builder(client)
        .group(TOPIC)
        .topics([TOPIC])
        .start_at(StartAt::Earliest)
        // The mock broker responds to a fetch either immediately or after the full wait, so keep the wait short.
        .property("fetch.wait.max.ms", "2")
        .concurrency(256)
        // The engine calls `lane_by` when it receives a record, so the receive time is taken here.
        .lane_by(move |record| {
            received.received[record_number(record)].store(received.now(), Ordering::Relaxed);
            record.key().map(<[u8]>::to_vec)
        })
        .handler(move |record: &Record| {
            let number = record_number(record);
            match key_of(number as u64) % 10 {
                0 => thread::sleep(slow),
                _ => started.started(number),
            }
            meter::count_handled();
        });
    let engine = engine.build().expect("the configuration is valid");
    engine.start().expect("started")
}

fn produce(client: &ClientConfig, times: &Timestamps) {
    let mut client = client.clone();
    let producer: BaseProducer = client
        .set("linger.ms", "1")
        .create()
        .expect("failed to create the producer");
    let start_time = Instant::now();
    for (number, produced) in (0..).zip(&times.produced) {
        let due = start_time + Duration::from_nanos(number * 1_000_000_000 / RECORDS_PER_SECOND);
        // Wait in whole milliseconds, so that the producer leaves the CPU to the other threads.
        while Instant::now() < due {
            producer.poll(Duration::from_millis(1));
        }
        let key = key_of(number).to_be_bytes();
        let mut value = [0; VALUE_BYTES];
        value[..8].copy_from_slice(&number.to_be_bytes());
        produced.store(times.now(), Ordering::Relaxed);
        let record = BaseRecord::to(TOPIC)
            .partition((key_of(number) % PARTITIONS as u64) as i32)
            .key(&key)
            .payload(&value);
        producer
            .send(record)
            .expect("the producer queue has capacity");
    }
    producer.flush(Duration::from_secs(30)).expect("delivered");
}

fn key_of(number: u64) -> u64 {
    number * 7_919 % KEYS
}

fn record_number(record: &Record) -> usize {
    let value = record.value().expect("each record has a value");
    let number = value[..8]
        .try_into()
        .expect("a value starts with an 8-byte record number");
    u64::from_be_bytes(number) as usize
}
