//! Tests of the source and its group client with the mock broker.

mod admin;
mod admin_client;
mod advice;
mod assignment;
mod closing;
mod commits;
mod configuration;
mod producing;
mod property_limits;
mod queries;
mod reading;
mod rejoins;
mod returned;
mod synthetic;
#[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
mod tokens;
mod transactions;

use std::time::{Duration, Instant};

use rdkafka::ClientConfig;

use self::returned::until_returned;
use super::headers::NamedValue;
use super::source::Waker;
use super::{
    GroupClient, NativeRecord, Prefetch, Source, SourceConfig, SourceEvent, Start, TopicPartition,
    prepare,
};
use crate::testing::mock::MockBroker;

/// The timeout for a condition to hold.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const TOPIC: &str = "orders";

pub(crate) fn broker(partitions: i32) -> MockBroker {
    let broker = MockBroker::start(1).expect("a mock broker");
    broker.create_topic(TOPIC, partitions).expect("a topic");
    broker
}

/// Returns a broker that refuses connections. It keeps its port reserved, so no other process can take it.
fn unreachable_broker() -> MockBroker {
    let broker = broker(1);
    broker.broker_down(1).expect("down");
    broker
}

fn tp(partition: i32) -> TopicPartition {
    TopicPartition::new(TOPIC, partition)
}

pub(crate) fn properties(broker: &MockBroker) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", "g")
        .set("session.timeout.ms", "6000")
        .set("heartbeat.interval.ms", "200");
    config
}

fn headers(record: &NativeRecord) -> Vec<NamedValue<'_>> {
    record.header_source().expect("readable").iter().collect()
}

/// A consumer with the records and events that it has received.
pub(crate) struct Consumer {
    source: Source,
    pub(crate) group: GroupClient,
    waker: Waker,
    records: Vec<NativeRecord>,
    events: Vec<SourceEvent>,
    partitions: std::collections::BTreeSet<TopicPartition>,
}

impl Consumer {
    fn open(config: &ClientConfig) -> Self {
        Self::open_with(config, |_| {})
    }

    fn open_with(config: &ClientConfig, change: impl FnOnce(&mut SourceConfig)) -> Self {
        Self::subscribed(config, &[TOPIC], change)
    }

    fn subscribed(
        config: &ClientConfig,
        topics: &[&str],
        change: impl FnOnce(&mut SourceConfig),
    ) -> Self {
        let prepared = prepare(config, Prefetch::default()).expect("valid properties");
        let mut config = SourceConfig::new(prepared.client);
        change(&mut config);
        let (mut source, group, waker) = Source::open(&config).expect("a source");
        source
            .subscribe(topics.iter().copied())
            .expect("a subscription");
        Self {
            source,
            group,
            waker,
            records: Vec::new(),
            events: Vec::new(),
            partitions: Default::default(),
        }
    }

    /// Returns a consumer that has all partitions, and reads them from offset 0.
    pub(crate) fn reading(broker: &MockBroker) -> Self {
        let mut member = Self::open(&properties(broker));
        member.take_assignment(|_| 0);
        member
    }

    fn poll(&mut self) {
        self.source
            .poll(1_000, Duration::from_millis(50), &mut self.records);
        self.events
            .extend(std::iter::from_fn(|| self.source.next_event()));
    }

    /// Polls until the condition holds.
    fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !holds(self) {
            assert!(
                Instant::now() < deadline,
                "timed out waiting for {what}; events {:?}",
                self.events
            );
            self.poll();
        }
    }

    fn assigned(&self) -> usize {
        self.partitions.len()
    }

    fn assignment(&mut self) -> Vec<TopicPartition> {
        let mut found = None;
        self.until("an assignment", |member| {
            found = member.events.iter().find_map(|event| match event {
                SourceEvent::Assign(partitions) => Some(partitions.clone()),
                _ => None,
            });
            found.is_some()
        });
        found.expect("found")
    }

    fn take_assignment(&mut self, offset: impl Fn(i32) -> i64) {
        let starts: Vec<Start> = self
            .assignment()
            .into_iter()
            .map(|tp| Start {
                offset: offset(tp.partition),
                epoch_bound: None,
                tp,
            })
            .collect();
        self.source.assign(&starts).expect("assign");
        self.partitions = starts.into_iter().map(|start| start.tp).collect();
        self.events.clear();
    }

    fn until_records(&mut self, count: usize) {
        // Each record restarts the timeout.
        while self.records.len() < count {
            let received = self.records.len();
            self.until("records", |member| member.records.len() > received);
        }
    }

    fn offsets(&self, partition: i32) -> Vec<i64> {
        let of_partition = self
            .records
            .iter()
            .filter(|record| record.partition() == partition);
        of_partition.map(NativeRecord::offset).collect()
    }
}
