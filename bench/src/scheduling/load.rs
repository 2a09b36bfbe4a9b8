//! Produces a row's records. Each value begins with the record's number.

use std::time::Duration;

use fastrand::Rng;
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::WAIT_TIMEOUT;
use keyway_tests::{benchmarks, count, wait};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord};

use super::results::{Sent, unix_seconds};
use super::rows::{Keys, Live, Metric, Row};
use crate::contender::tune_fetching;
use crate::sweep::unix_millis;
use crate::topics::{flush, zipf_keys};

pub(super) const HOT_KEY: &str = "hot";

/// The number of partitions that have only live records.
const LIVE_PARTITIONS: usize = 4;

/// The size of a producer batch before compression. A partition gets this many bytes in a row, so that batches are full.
const BATCH_BYTES: usize = 50_000;

/// One part in this many of a value is random, which is about its compression ratio.
const COMPRESSION: usize = 6;

/// The size of the pool of random bytes. It is far above a batch, so that they rarely repeat within one.
const NOISE_BYTES: usize = 4 << 20;

pub(super) struct Load<'a> {
    cluster: &'a Cluster,
    row: Row,
    producer: BaseProducer,
    random: Rng,
    noise: Vec<u8>,
    zipf_key: Box<dyn Fn(&mut Rng) -> String>,
    /// The backlog's topic, and that of the live records if they have their own.
    pub(super) topics: Vec<String>,
    /// The timestamp of a delay queue's first record, in milliseconds.
    pub(super) began: u64,
    /// The mean size of a record in Fetch responses, if the row measures downloads.
    pub(super) wire_bytes: Option<f64>,
    /// By number.
    pub(super) sent: Vec<Sent>,
}

impl<'a> Load<'a> {
    /// Creates the topics, and stores the backlog.
    pub(super) fn fill(cluster: &'a Cluster, row: Row) -> Self {
        let create = |partitions: usize| {
            let topic = cluster.unique(row.name);
            cluster.create_topic(&topic, partitions as i32, &[]);
            topic
        };
        let topics = match row.live {
            Live::SamePartitions => vec![create(row.partitions)],
            Live::OwnPartitions => vec![create(row.partitions + LIVE_PARTITIONS)],
            Live::OwnTopic => vec![create(row.partitions), create(LIVE_PARTITIONS)],
        };
        let producer = benchmarks::producer_config(cluster)
            .set("compression.type", row.codec)
            .set("batch.size", BATCH_BYTES.to_string())
            .create();
        let (mut random, mut noise) = (Rng::with_seed(1), vec![0; NOISE_BYTES]);
        random.fill(&mut noise);
        let span = row
            .due_per_second
            .map_or(0, |rate| row.backlog as u64 * 1_000 / rate);
        let mut load = Self {
            cluster,
            row,
            producer: producer.expect("a producer"),
            random,
            noise,
            zipf_key: Box::new(zipf_keys(1.0)),
            topics,
            began: unix_millis() - span,
            wire_bytes: None,
            sent: Vec::new(),
        };
        (0..row.backlog).for_each(|_| load.send_next());
        flush(&load.producer);
        load.wire_bytes = (row.metric == Metric::Downloads)
            .then(|| load.read_backlog() as f64 / row.backlog as f64);
        load
    }

    /// Reads the backlog once, and returns the bytes downloaded.
    fn read_backlog(&self) -> u64 {
        let (proxy, topic) = (Proxy::start(self.cluster), &self.topics[0]);
        let consumer: BaseConsumer =
            tune_fetching(&mut keyway_tests::cluster::client(&proxy.address()))
                .set("group.id", topic)
                .set("auto.offset.reset", "earliest")
                .create()
                .expect("failed to create the consumer");
        consumer.subscribe(&[topic]).expect("failed to subscribe");
        let mut missing = self.row.backlog;
        wait::until("the whole backlog", WAIT_TIMEOUT, || {
            let polled = std::iter::from_fn(|| consumer.poll(Duration::from_millis(100)));
            missing -= polled.flatten().take(missing).count();
            count::exactly(missing, 0).then_some(())
        });
        proxy.fetched_bytes()
    }

    /// Sends the live records that are due after this time.
    pub(super) fn send_live(&mut self, elapsed: Duration) {
        let due = (elapsed * self.row.live_per_second).as_secs() as usize;
        while self.sent.len() < self.row.backlog + due {
            self.send_next();
        }
        self.producer.poll(Duration::ZERO);
    }

    fn send_next(&mut self) {
        let number = self.sent.len();
        let (key, value) = (self.key(number), self.value(number));
        let (topic, partition) = self.destination(number);
        let mut record = BaseRecord::to(topic).key(&key).payload(&value);
        record.partition = partition.map(|partition| partition as i32);
        record.timestamp = self
            .row
            .due_per_second
            .map(|rate| (self.began + number as u64 * 1_000 / rate) as i64);
        let at = unix_seconds();
        send_blocking(&self.producer, record);
        self.sent.push(Sent { key, at });
    }

    fn key(&mut self, number: usize) -> String {
        match self.row.keys {
            Keys::Hot(percent) if self.random.u8(..100) < percent => HOT_KEY.to_owned(),
            Keys::Hot(_) | Keys::Distinct => number.to_string(),
            Keys::Zipf => (self.zipf_key)(&mut self.random),
            Keys::Few(keys) => self.random.u32(..keys).to_string(),
            Keys::Sorted(run) => (number / run).to_string(),
        }
    }

    fn value(&mut self, number: usize) -> Vec<u8> {
        let mut value = vec![0; self.row.value_bytes];
        let length = value.len() / COMPRESSION;
        let noise = &self.noise[self.random.usize(..NOISE_BYTES - length)..];
        value[..length].copy_from_slice(&noise[..length]);
        value[..8].copy_from_slice(&(number as u64).to_be_bytes());
        value
    }

    /// Returns the topic, and the partition unless the key's hash decides.
    fn destination(&self, number: usize) -> (&str, Option<usize>) {
        let (row, is_live) = (&self.row, number >= self.row.backlog);
        let round_robin = |run: usize| Some(number / run % row.partitions);
        let (topic, partition) = match (row.live, row.keys) {
            (Live::OwnTopic, _) if is_live => (1, Some(number % LIVE_PARTITIONS)),
            (Live::OwnPartitions, _) if is_live => {
                (0, Some(row.partitions + number % LIVE_PARTITIONS))
            }
            (_, Keys::Distinct) if !is_live => {
                (0, round_robin(BATCH_BYTES.div_ceil(row.value_bytes)))
            }
            (_, Keys::Sorted(run)) => (0, round_robin(run)),
            _ => (0, None),
        };
        (&self.topics[topic], partition)
    }

    pub(super) fn delete(self) {
        drop(self.producer);
        for topic in &self.topics {
            self.cluster.delete_topic(topic);
        }
    }
}

/// Returns the number of the record with this value.
pub(super) fn number_of(value: Option<&[u8]>) -> usize {
    let number = value.and_then(<[u8]>::first_chunk);
    u64::from_be_bytes(*number.expect("a value begins with its number")) as usize
}
