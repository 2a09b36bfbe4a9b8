//! Reads whole topics: committed data only, or all data.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};

use super::{Cluster, WAIT_TIMEOUT, unique};
use crate::wait;

/// A record that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Received {
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The key; `None` for a null key.
    pub key: Option<Vec<u8>>,
    /// The value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers, in the record's order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// Milliseconds since 1970.
    pub timestamp: Option<i64>,
}

impl Cluster {
    /// Reads all committed records of a topic, in offset order within each partition.
    ///
    /// A coordinator acknowledges a commit before it writes the transaction markers. So this first waits until every
    /// transaction that already has records in the topic has its markers. Later transactions don't delay it.
    #[track_caller]
    pub fn read(&self, topic: &str) -> Vec<Received> {
        let ends = self.end_offsets(topic);
        wait::until("pending transaction markers", WAIT_TIMEOUT, || {
            self.is_stable_up_to(topic, &ends).then_some(())
        });
        self.read_during_transaction(topic)
    }

    /// Reads up to the last stable offset without waiting for markers. Only for tests that leave a transaction open on
    /// purpose: the result may lack records whose commit was already acknowledged.
    pub fn read_during_transaction(&self, topic: &str) -> Vec<Received> {
        read_topic(self.plain_client(), topic, self.partitions(topic))
    }

    /// Reads a topic like [`read`](Self::read), with the records of aborted and open transactions.
    pub fn read_uncommitted(&self, topic: &str) -> Vec<Received> {
        let mut client = self.plain_client();
        client.set("isolation.level", "read_uncommitted");
        read_topic(client, topic, self.partitions(topic))
    }
}

/// Reads a topic like [`Cluster::read`], through any client. The topic has this many partitions.
pub fn read_topic(mut client: ClientConfig, topic: &str, partitions: i32) -> Vec<Received> {
    let consumer: BaseConsumer = client
        .set("group.id", unique("keyway-tests-reader"))
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "50")
        .create()
        .expect("a consumer needs no network to be created");
    // Track partitions rather than count EOFs, since a partition that grows reports EOF again.
    let mut open = BTreeSet::from_iter(0..partitions);
    let mut list = TopicPartitionList::new();
    for partition in 0..partitions {
        list.add_partition_offset(topic, partition, Offset::Beginning)
            .expect("`Beginning` is an offset");
    }
    consumer.assign(&list).expect("the partitions exist");
    let mut read = Vec::new();
    let mut deadline = Instant::now() + WAIT_TIMEOUT;
    while !open.is_empty() {
        assert!(
            Instant::now() < deadline,
            "{topic}: no EOF on partitions {open:?} after {WAIT_TIMEOUT:?}"
        );
        match consumer.poll(Duration::from_millis(100)) {
            None => {}
            Some(Ok(message)) => {
                read.push(received(&message));
                deadline = Instant::now() + WAIT_TIMEOUT;
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => drop(open.remove(&partition)),
            // The client continues with the other brokers of a cluster in which one is down.
            Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::BrokerTransportFailure))) => {
            }
            Some(Err(error)) => panic!("reading {topic} failed: {error}"),
        }
    }
    read
}

fn received(message: &BorrowedMessage<'_>) -> Received {
    let headers = message
        .headers()
        .into_iter()
        .flat_map(|headers| headers.iter());
    Received {
        timestamp: message.timestamp().to_millis(),
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers
            .map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec)))
            .collect(),
    }
}
