//! The test fixture: a mock broker with a topic, an engine, and a log of the engine's events.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::error::KafkaResult;
use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::rdkafka::{Offset, TopicPartitionList};
use keyway::testing::MockBroker;
use keyway::{
    Builder, ClientConfig, Engine, Keyway, Observer, Record, RecordId, Report, StartAt, Status,
    StopReason, TopicPartition,
};
use keyway_tests::retired_ports::RetireOnDrop;
use keyway_tests::{count, wait};

/// The timeout for any single wait, generous enough for a busy machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// A time that outlasts every wait of a test.
pub(crate) const AN_HOUR: Duration = Duration::from_secs(3_600);

/// The default session timeout, so long that a stalled machine doesn't get a member evicted.
const LONG_SESSION_MILLIS: &str = "60000";

/// The session timeout that [`World::with_short_sessions`] selects.
const SHORT_SESSION_MILLIS: &str = "3000";

/// A test fixture: a mock broker with the topic `t` and the group `g`.
pub(crate) struct World {
    pub(crate) broker: MockBroker,
    /// Must follow `broker`, to be dropped after it.
    _ports: RetireOnDrop,
    partitions: u32,
    group: &'static str,
    session_millis: &'static str,
}

impl World {
    /// Starts one broker, on which `t` has this many partitions.
    pub(crate) fn of(partitions: u32) -> Self {
        Self::with_brokers(1, partitions)
    }

    pub(crate) fn with_brokers(brokers: i32, partitions: u32) -> Self {
        let broker = MockBroker::start(brokers).expect("a broker");
        broker.set_first_rebalance_delay(Duration::ZERO);
        broker
            .create_topic("t", partitions as i32)
            .expect("a topic");
        Self {
            _ports: RetireOnDrop::new(&broker.bootstrap()),
            broker,
            partitions,
            group: "g",
            session_millis: LONG_SESSION_MILLIS,
        }
    }

    /// Shortens the session timeout, for tests in which a group rebalances more than once. The mock broker delays each
    /// rebalance except a group's first by the session timeout minus one second.
    pub(crate) fn with_short_sessions(mut self) -> Self {
        self.session_millis = SHORT_SESSION_MILLIS;
        self
    }

    /// Switches to a new group with the same commits. A successor then needn't wait for the session of a member that
    /// couldn't leave.
    pub(crate) fn with_new_group(mut self) -> Self {
        let group = "successors";
        for partition in 0..self.partitions as i32 {
            let commit = wait::until("the group's commit", WAIT_TIMEOUT, || {
                self.fetch_commit(partition).ok()
            });
            if let Some((offset, metadata)) = commit {
                self.commit_as_non_member(group, partition, offset, &metadata);
            }
        }
        self.group = group;
        self
    }

    /// Creates one partition with `records` records, each with a unique key.
    pub(crate) fn filled(records: u64) -> Self {
        let world = Self::of(1);
        world.produce(records, records);
        world
    }

    /// Appends records. The value of each is its number, and the key is that number modulo `keys`. Each key has one
    /// partition.
    pub(crate) fn produce(&self, records: u64, keys: u64) {
        let partitions = u64::from(self.partitions);
        self.produce_to(
            "t",
            (0..records).map(|n| {
                let key = n % keys;
                (
                    (key % partitions) as i32,
                    Some(key.to_string()),
                    n.to_string(),
                )
            }),
        );
    }

    /// Appends records given as partition, key and value.
    pub(crate) fn produce_to(
        &self,
        topic: &str,
        records: impl IntoIterator<Item = (i32, Option<String>, String)>,
    ) {
        let producer: BaseProducer = self
            .client()
            .set("linger.ms", "5")
            .set("queue.buffering.max.messages", "1000000")
            .create()
            .expect("a producer");
        for (partition, key, value) in records {
            let mut record = BaseRecord::to(topic).partition(partition).payload(&value);
            if let Some(key) = &key {
                record = record.key(key);
            }
            producer
                .send(record)
                .expect("the producer queue has capacity");
        }
        producer.flush(WAIT_TIMEOUT).expect("delivered");
    }

    /// Returns the properties for a client of this broker.
    pub(crate) fn client(&self) -> ClientConfig {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", self.broker.bootstrap());
        client
    }

    /// Returns a builder for the world's group over `t`. It reads from the first record, and commits at short intervals.
    pub(crate) fn builder(&self) -> Builder {
        Keyway::builder(self.client())
            .group(self.group)
            .topics(["t"])
            .start_at(StartAt::Earliest)
            .commit_interval(Duration::from_millis(100))
            .property("session.timeout.ms", self.session_millis)
            .property("heartbeat.interval.ms", "100")
            .property("reconnect.backoff.max.ms", "500")
    }

    pub(crate) fn start(&self, configure: impl FnOnce(Builder) -> Builder) -> Run {
        Run::of(configure(self.builder()))
    }

    /// Returns the committed offset and metadata of a partition of `t`.
    pub(crate) fn committed(&self, partition: i32) -> Option<(i64, String)> {
        self.fetch_commit(partition).ok().flatten()
    }

    fn fetch_commit(&self, partition: i32) -> KafkaResult<Option<(i64, String)>> {
        let consumer: BaseConsumer = self.client().set("group.id", self.group).create()?;
        let mut list = TopicPartitionList::new();
        list.add_partition("t", partition);
        let list = consumer.committed_offsets(list, Duration::from_secs(5))?;
        let Some(part) = list.find_partition("t", partition) else {
            return Ok(None);
        };
        Ok(match part.offset() {
            Offset::Offset(offset) => Some((offset, part.metadata().to_owned())),
            _ => None,
        })
    }

    /// Commits an offset and metadata from a consumer that has not joined the group.
    pub(crate) fn commit_as_non_member(
        &self,
        group: &str,
        partition: i32,
        offset: i64,
        text: &str,
    ) {
        let consumer: BaseConsumer = self
            .client()
            .set("group.id", group)
            .create()
            .expect("a consumer");
        let mut list = TopicPartitionList::new();
        let mut part = list.add_partition("t", partition);
        part.set_offset(Offset::Offset(offset)).expect("an offset");
        part.set_metadata(text);
        consumer.commit(&list, CommitMode::Sync).expect("committed");
    }

    /// Waits until partition 0 is committed up to `offset` without a hole.
    #[track_caller]
    pub(crate) fn until_committed(&self, offset: i64) {
        let mut last = None;
        let all = wait::try_until(WAIT_TIMEOUT, || {
            last = self.committed(0);
            let (committed, metadata) = last.as_ref()?;
            (count::exactly(*committed, offset) && metadata.is_empty()).then_some(())
        });
        assert!(
            all.is_some(),
            "timed out waiting for a commit at {offset}, last saw {last:?}"
        );
    }
}

/// Raises the timeouts that could end a blocked shutdown beyond the wait of [`Run::end`], so that only its deadline can.
/// The member can't have a successor in its group, since the mock broker delays that rebalance by the session timeout.
pub(crate) fn without_timeouts(builder: Builder) -> Builder {
    // The mock broker's timers overflow with a session timeout above 35 minutes.
    let timeout = AN_HOUR / 2;
    let millis = timeout.as_millis().to_string();
    builder
        .commit_timeout(timeout)
        .revoke_wait(timeout / 3)
        .property("session.timeout.ms", &millis)
        .property("max.poll.interval.ms", &millis)
        .property("message.timeout.ms", &millis)
        // librdkafka's maximum.
        .property("socket.timeout.ms", "300000")
}

/// An engine and the log of its events. Dropping it stops the engine.
pub(crate) struct Run {
    pub(crate) engine: Engine,
    pub(crate) seen: EventRecorder,
}

impl Run {
    pub(crate) fn of(builder: Builder) -> Self {
        let seen = EventRecorder::default();
        let keyway = builder
            .observer(seen.clone())
            .build()
            .expect("a valid configuration");
        let engine = keyway.start().expect("started");
        Self { engine, seen }
    }

    pub(crate) fn status(&self) -> Arc<Status> {
        self.engine.status()
    }

    /// Waits until this many records are done and the engine has counted them.
    #[track_caller]
    pub(crate) fn until_done(&self, records: usize) {
        // The observer is called before the engine gets the result. A result that arrives after a revoke is dropped.
        let is_counted = || {
            let status = self.status();
            count::at_least(status.completed as usize + status.staged, records)
                || self.seen.revoked() + self.seen.lost() > 0
                || self.engine.ended().is_some()
        };
        let done = wait::try_until(WAIT_TIMEOUT, || {
            (is_counted()
                && count::at_least(
                    self.seen.count(|event| matches!(event, Event::Done(_))),
                    records,
                ))
            .then_some(())
        });
        let number = self.seen.done().len();
        assert!(
            done.is_some(),
            "timed out with {number} of {records} records done; status {:?}, engine result {:?}",
            self.status(),
            self.engine.ended()
        );
    }

    /// Waits until `predicate` accepts the status.
    #[track_caller]
    pub(crate) fn until_status(&self, what: &str, predicate: impl Fn(&Status) -> bool) {
        let met = wait::try_until(WAIT_TIMEOUT, || predicate(&self.status()).then_some(()));
        assert!(
            met.is_some(),
            "timed out waiting for {what}: {:?}",
            self.status()
        );
    }

    /// Waits until this many partitions are assigned and restored.
    #[track_caller]
    pub(crate) fn until_assigned(&self, partitions: usize) {
        self.until_status("an assignment", |status| {
            count::exactly(status.partitions.len(), partitions)
        });
    }

    /// Waits until the engine has stopped, for any reason.
    pub(crate) fn end(&self) -> Result<Report, StopReason> {
        wait::until_ended(&self.engine, 3 * WAIT_TIMEOUT)
    }

    /// Stops the engine gracefully.
    #[track_caller]
    pub(crate) fn stop(self) -> Report {
        self.engine.stop(Duration::from_secs(10));
        self.end().expect("a graceful shutdown")
    }

    /// Finishes all buffered records, then stops the engine.
    #[track_caller]
    pub(crate) fn drain(self) -> Report {
        self.engine.drain(WAIT_TIMEOUT);
        self.end().expect("a graceful shutdown")
    }
}

/// An event of a record or a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Started(RecordId, Vec<u8>, u32),
    Done(RecordId),
    Dead(RecordId),
    Failed(RecordId, String),
    Assigned(TopicPartition),
    Revoked(TopicPartition),
    Lost(TopicPartition),
    Committed(TopicPartition, i64, String),
}

/// An observer that records all events of an engine, in order.
#[derive(Clone, Default)]
pub(crate) struct EventRecorder(Arc<Mutex<Vec<Event>>>);

impl EventRecorder {
    fn lock(&self) -> MutexGuard<'_, Vec<Event>> {
        self.0.lock().expect("not poisoned")
    }

    fn record(&self, event: Event) {
        self.lock().push(event);
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        self.lock().clone()
    }

    fn collect<T>(&self, pick: impl FnMut(&Event) -> Option<T>) -> Vec<T> {
        self.lock().iter().filter_map(pick).collect()
    }

    /// Returns the records in the order in which they were done.
    pub(crate) fn done(&self) -> Vec<RecordId> {
        self.collect(|event| match event {
            Event::Done(id) => Some(id.clone()),
            _ => None,
        })
    }

    pub(crate) fn done_offsets(&self) -> Vec<i64> {
        self.done().into_iter().map(|id| id.offset).collect()
    }

    /// Returns the offsets in the order in which attempts began.
    pub(crate) fn started(&self) -> Vec<i64> {
        self.collect(|event| match event {
            Event::Started(id, ..) => Some(id.offset),
            _ => None,
        })
    }

    pub(crate) fn failures(&self) -> Vec<String> {
        self.collect(|event| match event {
            Event::Failed(_, text) => Some(text.clone()),
            _ => None,
        })
    }

    pub(crate) fn count(&self, is: impl Fn(&Event) -> bool) -> usize {
        self.lock().iter().filter(|event| is(event)).count()
    }

    pub(crate) fn revoked(&self) -> usize {
        self.count(|event| matches!(event, Event::Revoked(_)))
    }

    pub(crate) fn lost(&self) -> usize {
        self.count(|event| matches!(event, Event::Lost(_)))
    }

    pub(crate) fn assigned(&self) -> usize {
        self.count(|event| matches!(event, Event::Assigned(_)))
    }

    /// Asserts that each of this many records was done exactly once.
    #[track_caller]
    pub(crate) fn assert_each_done_once(&self, records: usize) {
        let mut done = self.done();
        let number = done.len();
        done.sort();
        done.dedup();
        assert_eq!((done.len(), number), (records, records), "distinct, all");
    }

    /// Asserts that within each lane attempts never overlapped and records were done in offset order. `lane` maps a
    /// record to its lane.
    #[track_caller]
    pub(crate) fn assert_lanes(&self, lane: impl Fn(&RecordId, &[u8]) -> Vec<u8>) {
        let mut lanes = HashMap::new();
        let mut in_flight: HashMap<Vec<u8>, RecordId> = HashMap::new();
        let mut last: HashMap<Vec<u8>, i64> = HashMap::new();
        for event in self.events() {
            match event {
                Event::Started(id, key, _) => {
                    let lane = lane(&id, &key);
                    lanes.insert(id.clone(), lane.clone());
                    if let Some(other) = in_flight.insert(lane, id.clone()) {
                        panic!("record {id} started while record {other} of its lane was running");
                    }
                }
                Event::Done(id) => {
                    let lane = lanes[&id].clone();
                    in_flight.remove(&lane);
                    let before = last.insert(lane.clone(), id.offset);
                    if before.is_some_and(|before| before >= id.offset) {
                        let history = self.history(|event| lanes.get(event) == Some(&lane));
                        panic!(
                            "record {id} finished after offset {before:?} of its lane:\n{history}"
                        );
                    }
                }
                Event::Failed(id, _) | Event::Dead(id) => {
                    in_flight.remove(&lanes[&id]);
                }
                _ => {}
            }
        }
    }

    /// Returns the last events of the records that `of` selects.
    fn history(&self, of: impl Fn(&RecordId) -> bool) -> String {
        let events = self.events();
        let picked = events.iter().filter(|event| match event {
            Event::Started(id, ..) | Event::Done(id) | Event::Dead(id) | Event::Failed(id, _) => {
                of(id)
            }
            _ => true,
        });
        let lines: Vec<_> = picked.map(|event| format!("{event:?}")).collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// Asserts the same as [`EventRecorder::assert_lanes`] for records with equal keys in one partition.
    #[track_caller]
    pub(crate) fn assert_key_order(&self) {
        self.assert_lanes(|id, key| [&id.partition.to_be_bytes(), key].concat());
    }
}

impl Observer for EventRecorder {
    fn started(&self, record: &Record) {
        let key = record.key().unwrap_or_default().to_vec();
        self.record(Event::Started(record.id(), key, record.attempt()));
    }

    fn done(&self, record: &Record) {
        self.record(Event::Done(record.id()));
    }

    fn dead(&self, record: &Record) {
        self.record(Event::Dead(record.id()));
    }

    fn failed(&self, record: &Record, error: &str) {
        self.record(Event::Failed(record.id(), error.to_owned()));
    }

    fn assigned(&self, partition: &TopicPartition) {
        self.record(Event::Assigned(partition.clone()));
    }

    fn revoked(&self, partition: &TopicPartition) {
        self.record(Event::Revoked(partition.clone()));
    }

    fn lost(&self, partition: &TopicPartition) {
        self.record(Event::Lost(partition.clone()));
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        self.record(Event::Committed(
            partition.clone(),
            offset,
            metadata.to_owned(),
        ));
    }
}

/// Blocks handlers until the test opens it.
#[derive(Clone, Default)]
pub(crate) struct Gate(Arc<(Mutex<GateState>, std::sync::Condvar)>);

#[derive(Debug, Default)]
struct GateState {
    is_open: bool,
    /// The number of handlers that are blocked.
    waiting: usize,
}

impl Gate {
    fn state(&self) -> std::sync::MutexGuard<'_, GateState> {
        self.0.0.lock().expect("no panic")
    }

    pub(crate) fn pass(&self) {
        let mut state = self.state();
        state.waiting += 1;
        while !state.is_open {
            state = self.0.1.wait(state).expect("no panic");
        }
        state.waiting -= 1;
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state().is_open
    }

    /// Returns true if the gate is blocking a handler.
    pub(crate) fn is_blocking(&self) -> bool {
        let state = self.state();
        !state.is_open && state.waiting > 0
    }

    /// Waits until the gate is blocking a handler.
    #[track_caller]
    pub(crate) fn until_blocking(&self) {
        wait::until("a blocked handler", WAIT_TIMEOUT, || {
            self.is_blocking().then_some(())
        });
    }

    pub(crate) fn open(&self) {
        self.state().is_open = true;
        self.0.1.notify_all();
    }

    pub(crate) fn close(&self) {
        self.state().is_open = false;
    }
}

/// Opens the gate when the test ends, even if it panics, so that no handler waits forever.
pub(crate) struct OpenOnDrop(pub(crate) Gate);

impl Drop for OpenOnDrop {
    fn drop(&mut self) {
        self.0.open();
    }
}
