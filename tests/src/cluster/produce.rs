//! Produces records in order, acknowledged by all replicas, and returns their offsets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Header, OwnedHeaders, ToBytes};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Message as _};

use super::{Cluster, WAIT_TIMEOUT, unique};
use crate::wait;

/// A record to be produced. A tuple `(partition, key, value)` converts into one: `(Some(0), Some("key"), "value")`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// The partition; `None` to choose it by the key's hash, as every client would.
    pub partition: Option<i32>,
    /// The key; `None` for a null key, which differs from an empty one.
    pub key: Option<Vec<u8>>,
    /// The value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers, in order. Names may repeat.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// Milliseconds since 1970; `None` for the current time.
    pub timestamp: Option<i64>,
}

impl Record {
    /// Adds a header.
    pub fn header(mut self, name: &str, value: Option<&[u8]>) -> Record {
        self.headers
            .push((name.to_owned(), value.map(<[u8]>::to_vec)));
        self
    }
}

impl<K: Into<Vec<u8>>, V: Into<Vec<u8>>> From<(Option<i32>, Option<K>, V)> for Record {
    fn from((partition, key, value): (Option<i32>, Option<K>, V)) -> Record {
        Record {
            partition,
            key: key.map(Into::into),
            value: Some(value.into()),
            ..Record::default()
        }
    }
}

/// The partition and offset of a produced record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Produced {
    /// The partition, explicit or chosen by the key.
    pub partition: i32,
    /// The offset, as given by the broker.
    pub offset: i64,
}

impl Cluster {
    /// Produces the records. Returns their partitions and offsets in the same order.
    pub fn produce<R: Into<Record>>(
        &self,
        topic: &str,
        records: impl IntoIterator<Item = R>,
    ) -> Vec<Produced> {
        send(self.producer(), topic, records)
    }

    /// Returns the producer that all calls share, since a new one needs a second to get its producer id.
    pub(super) fn producer(&self) -> &Producer {
        self.producer
            .get_or_init(|| producer(self.plain_client().set("enable.idempotence", "true")))
    }

    /// Produces the records in one transaction, and commits or aborts it. Either way the records take up offsets, and
    /// so does the marker after them in each partition.
    pub fn produce_transaction<R: Into<Record>>(
        &self,
        topic: &str,
        records: impl IntoIterator<Item = R>,
        commit: bool,
    ) -> Vec<Produced> {
        let producer = producer(
            self.plain_client()
                .set("transactional.id", unique("keyway-tests")),
        );
        producer
            .init_transactions(WAIT_TIMEOUT)
            .expect("a unique transactional id can be initialised");
        producer
            .begin_transaction()
            .expect("the producer is initialised");
        let positions = send(&producer, topic, records);
        let ended = if commit {
            producer.commit_transaction(WAIT_TIMEOUT)
        } else {
            producer.abort_transaction(WAIT_TIMEOUT)
        };
        ended.unwrap_or_else(|error| {
            panic!("committing or aborting the transaction on {topic} failed: {error}")
        });
        self.await_markers(topic, &positions);
        positions
    }

    /// Takes over a transactional id, as another process with the same id would. The previous owner is fenced, and its
    /// open transaction is aborted.
    pub fn take_over(&self, transactional_id: &str) {
        let producer = producer(
            self.plain_client()
                .set("transactional.id", transactional_id),
        );
        producer
            .init_transactions(WAIT_TIMEOUT)
            .unwrap_or_else(|error| {
                panic!("taking over transactional id {transactional_id} failed: {error}")
            });
    }

    /// Waits for the transaction's markers, since the coordinator responds before they are written.
    fn await_markers(&self, topic: &str, positions: &[Produced]) {
        let mut last: BTreeMap<i32, i64> = BTreeMap::new();
        for at in positions {
            let offset = last.entry(at.partition).or_insert(at.offset);
            *offset = at.offset.max(*offset);
        }
        wait::until("the transaction's markers", WAIT_TIMEOUT, || {
            let ends = self.end_offsets(topic);
            let is_there = |(partition, offset): (&i32, &i64)| {
                usize::try_from(*partition)
                    .ok()
                    .and_then(|partition| ends.get(partition))
                    .is_some_and(|end| *end > offset + 1)
            };
            last.iter().all(is_there).then_some(())
        });
    }
}

type Outcome = Result<Produced, String>;

/// The delivery results of one call's records, in order.
type Outcomes = Mutex<Vec<Option<Outcome>>>;

pub(super) type Producer = BaseProducer<Deliveries>;

/// The producer context with the delivery callback. Each record carries the index at which its result is stored.
pub(super) struct Deliveries;

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = Box<(Arc<Outcomes>, usize)>;

    fn delivery(&self, result: &DeliveryResult<'_>, slot: Self::DeliveryOpaque) {
        let outcome = match result {
            Ok(record) => Ok(Produced {
                partition: record.partition(),
                offset: record.offset(),
            }),
            Err((error, _)) => Err(error.to_string()),
        };
        let (outcomes, index) = *slot;
        outcomes.lock().expect("not poisoned")[index] = Some(outcome);
    }
}

fn producer(config: &mut ClientConfig) -> Producer {
    config
        .set("acks", "all")
        .set("linger.ms", "5")
        .set("batch.size", "1000000")
        .set("queue.buffering.max.messages", "1000000")
        // A paused node doesn't respond, so time out early and try another.
        .set("request.timeout.ms", "3000")
        .create_with_context(Deliveries)
        .expect("a producer needs no network to be created")
}

/// Enqueues a record in a producer, waiting while the producer's queue is full.
///
/// # Panics
/// If the producer rejects the record for another reason, or the queue stays full for too long.
pub fn send_blocking<C, K, P>(
    producer: &BaseProducer<C>,
    mut record: BaseRecord<'_, K, P, C::DeliveryOpaque>,
) where
    C: ProducerContext + 'static,
    K: ToBytes + ?Sized,
    P: ToBytes + ?Sized,
{
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while let Err((error, back)) = producer.send(record) {
        let full = matches!(
            error,
            KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull)
        );
        assert!(
            full && Instant::now() < deadline,
            "a record for {} could not be enqueued: {error}",
            back.topic
        );
        record = back;
        producer.poll(Duration::from_millis(10));
    }
}

/// Sends the records and waits until all are acknowledged.
fn send<R: Into<Record>>(
    producer: &Producer,
    topic: &str,
    records: impl IntoIterator<Item = R>,
) -> Vec<Produced> {
    let outcomes: Arc<Outcomes> = Arc::default();
    for (index, record) in records.into_iter().enumerate() {
        outcomes.lock().expect("not poisoned").push(None);
        let record: Record = record.into();
        let slot = Box::new((Arc::clone(&outcomes), index));
        let mut message = BaseRecord::<[u8], [u8], _>::with_opaque_to(topic, slot);
        message.partition = record.partition;
        message.key = record.key.as_deref();
        message.payload = record.value.as_deref();
        message.timestamp = record.timestamp;
        if !record.headers.is_empty() {
            let add = |headers: OwnedHeaders, (name, value): &(String, Option<Vec<u8>>)| {
                headers.insert(Header {
                    key: name,
                    value: value.as_deref(),
                })
            };
            message.headers = Some(record.headers.iter().fold(OwnedHeaders::new(), add));
        }
        send_blocking(producer, message);
    }
    producer
        .flush(WAIT_TIMEOUT)
        .unwrap_or_else(|error| panic!("records for {topic} were not acknowledged: {error}"));
    let outcomes = std::mem::take(&mut *outcomes.lock().expect("not poisoned"));
    let positions = |outcome: Option<Outcome>| {
        let outcome = outcome.expect("a flush delivers every report");
        outcome.unwrap_or_else(|error| panic!("a record for {topic} was rejected: {error}"))
    };
    outcomes.into_iter().map(positions).collect()
}
