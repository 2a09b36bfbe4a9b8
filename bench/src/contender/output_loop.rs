//! A pipeline by hand: a poll loop that produces an output for each record. It commits the offsets once the outputs are
//! acknowledged or, for exactly-once, in a transaction with them.

use std::cell::LazyCell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::message::Header;
use rdkafka::producer::{
    BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer,
};
use rdkafka::{ClientContext, Message as _};

use super::engine::{COMMIT_TIMEOUT, TRANSACTION_INTERVAL};
use super::settings::COMMIT_INTERVAL;
use super::{Contender, Measurement, Task, loops, meter};

type Producer = ThreadedProducer<Deliveries>;

/// Remembers a failed delivery, after which no offset may be committed.
#[derive(Default)]
struct Deliveries {
    has_failed: AtomicBool,
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if result.is_err() {
            self.has_failed.store(true, Ordering::Release);
        }
    }
}

/// How long to wait for the producer's queue to drain before checking it again.
const DRAIN_INTERVAL: Duration = Duration::from_micros(500);

/// Runs until the last record is committed.
pub(super) fn run(task: &Task) -> Measurement {
    let consumer = loops::client(task)
        .set("enable.auto.commit", "false")
        .create();
    let consumer: BaseConsumer = consumer.expect("failed to create the consumer");
    let is_transactional = task.contender == Contender::TransactionLoop;
    // Created at the first record, as Keyway's is, so that both starts are timed or neither.
    let producer = LazyCell::new(|| {
        meter::start_clocks();
        producer(task, is_transactional)
    });
    let interval = if is_transactional {
        TRANSACTION_INTERVAL
    } else {
        COMMIT_INTERVAL
    };
    loops::subscribe(&consumer, task);
    let (mut began, mut remaining) = (None, task.records);
    while remaining > 0 {
        if let Some(message) = consumer.poll(Duration::from_millis(10)) {
            let message = message.expect("failed to consume a record");
            began.get_or_insert_with(|| {
                if is_transactional {
                    producer
                        .begin_transaction()
                        .expect("no transaction is open");
                }
                Instant::now()
            });
            if let Some(value) = task.work.output(message.payload().unwrap_or_default()) {
                send(&producer, task, message.key().unwrap_or_default(), &value);
            }
            remaining -= 1;
        }
        let is_due = |began: &mut Instant| remaining == 0 || began.elapsed() >= interval;
        if began.take_if(is_due).is_some() {
            if is_transactional {
                commit_transaction(&consumer, &producer);
            } else {
                commit(&consumer, &producer);
            }
        }
    }
    meter::measure_now()
}

/// The producer of an async loop, whose calls enqueue their outputs and wait for no acknowledgement.
pub(super) struct Outputs {
    task: Task,
    producer: OnceLock<Producer>,
}

impl Outputs {
    /// Returns `None` for a task without outputs.
    pub(super) fn of(task: &Task) -> Option<Self> {
        task.output.is_some().then(|| Self {
            task: task.clone(),
            producer: OnceLock::new(),
        })
    }

    pub(super) fn send(&self, key: &[u8], value: &[u8]) {
        let producer = self.producer.get_or_init(|| producer(&self.task, false));
        send(producer, &self.task, key, value);
    }

    /// Waits for all acknowledgements.
    pub(super) fn flush(&self) {
        self.producer.get().into_iter().for_each(flush);
    }
}

fn send(producer: &Producer, task: &Task, key: &[u8], value: &[u8]) {
    let topic = task.output.as_deref().expect("--output");
    let mut output = BaseRecord::to(topic).key(key).payload(value);
    for &(key, value) in task.work.headers() {
        let (headers, value) = (output.headers.take(), Some(value));
        output = output.headers(headers.unwrap_or_default().insert(Header { key, value }));
    }
    while let Err((_, rejected)) = producer.send(output) {
        output = rejected;
        thread::sleep(DRAIN_INTERVAL);
    }
}

fn producer(task: &Task, is_transactional: bool) -> Producer {
    let mut config = super::client_config(task);
    // Keyway's defaults, so that both write the same bytes.
    config
        .set("compression.type", "lz4")
        .set("partitioner", "murmur2_random")
        .set("enable.idempotence", "true");
    if is_transactional {
        config.set("transactional.id", &task.group);
    }
    let producer: Producer = config
        .create_with_context(Deliveries::default())
        .expect("failed to create the producer");
    if is_transactional {
        producer
            .init_transactions(COMMIT_TIMEOUT)
            .expect("a producer id");
    }
    producer
}

/// Waits for all acknowledgements. The producer's own flush would wait in steps of 100 ms.
fn flush(producer: &Producer) {
    while producer.in_flight_count() > 0 {
        thread::sleep(DRAIN_INTERVAL);
    }
    assert!(
        !producer.context().has_failed.load(Ordering::Acquire),
        "an output was not delivered"
    );
}

fn commit(consumer: &BaseConsumer, producer: &Producer) {
    flush(producer);
    consumer
        .commit_consumer_state(CommitMode::Sync)
        .expect("the offsets are committed");
}

fn commit_transaction(consumer: &BaseConsumer, producer: &Producer) {
    let offsets = consumer.position().expect("the consumer has positions");
    let group = consumer
        .group_metadata()
        .expect("the consumer is in a group");
    let added = producer.send_offsets_to_transaction(&offsets, &group, COMMIT_TIMEOUT);
    added.expect("the offsets are accepted");
    flush(producer);
    producer
        .commit_transaction(COMMIT_TIMEOUT)
        .expect("the transaction commits");
}
