//! Exactly-once processing on a real broker: what a reader of committed data finds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway::{
    Builder, CommitMode, DeadLetters, Engine, Exhausted, Keyway, Output, Record, Retry, StartAt,
    Status,
};
use keyway_tests::cluster::{Cluster, Received};
use keyway_tests::{command, wait};

use crate::SOON;

const INTERVAL: Duration = Duration::from_millis(100);

/// A topic of inputs, one for outputs, and a group.
pub(crate) struct Pipeline<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) topic: String,
    pub(crate) out: String,
    pub(crate) group: String,
}

impl<'c> Pipeline<'c> {
    fn new(partitions: i32) -> Self {
        Self::on(Cluster::start(), partitions)
    }

    pub(crate) fn on(cluster: &'c Cluster, partitions: i32) -> Self {
        let topic = cluster.unique("in");
        let out = format!("{topic}.out");
        cluster.create_topic(&topic, partitions, &[]);
        cluster.create_topic(&out, partitions, &[]);
        Self {
            group: cluster.unique("g"),
            cluster,
            topic,
            out,
        }
    }

    /// Produces records with this many keys, each key in one partition. The values are numbers from 0 on.
    fn fill(&self, keys: usize, records: usize) {
        self.add(keys, 0..records);
    }

    pub(crate) fn add(&self, keys: usize, numbers: Range<usize>) {
        let partitions = self.cluster.partitions(&self.topic) as usize;
        self.cluster.produce(
            &self.topic,
            numbers.map(|n| {
                let key = n % keys;
                let partition = Some((key % partitions) as i32);
                (partition, Some(format!("key-{key}")), format!("{n}"))
            }),
        );
    }

    pub(crate) fn builder(&self) -> Builder {
        Keyway::builder(self.cluster.client())
            .group(&self.group)
            .topics([self.topic.clone()])
            .start_at(StartAt::Earliest)
            .commit_mode(CommitMode::Transactional(INTERVAL))
            .retry(Retry::every(Duration::from_millis(100)))
    }

    /// Configures a member that copies each record.
    pub(crate) fn copying(&self) -> Builder {
        let to = self.out.clone();
        self.builder().handler(move |record: &Record| {
            Output::copy_of(record, to.as_str()).map(|copy| vec![copy])
        })
    }

    pub(crate) fn outputs(&self) -> Vec<Received> {
        self.cluster.read(&self.out)
    }

    /// Returns the outputs once no transaction is open among them.
    pub(crate) fn settled_outputs(&self) -> Vec<Received> {
        read_settled(self.cluster, &self.out)
    }

    pub(crate) fn committed(&self) -> i64 {
        let parts = self.cluster.committed(&self.group, &self.topic);
        parts.iter().map(|part| part.offset.max(0)).sum()
    }
}

/// Reads a topic once no transaction is open in it. A coordinator confirms a commit before it writes the markers.
pub(crate) fn read_settled(cluster: &Cluster, topic: &str) -> Vec<Received> {
    wait::until("the transactions' markers", SOON, || {
        (!cluster.is_in_a_transaction(topic)).then_some(())
    });
    cluster.read(topic)
}

pub(crate) fn start(builder: Builder) -> Engine {
    builder
        .build()
        .expect("a configuration")
        .start()
        .expect("started")
}

pub(crate) fn end(engine: &Engine) {
    engine.drain(Duration::from_secs(10));
    engine.wait().expect("an orderly end");
}

/// Returns the values by key, in the order in which they were read.
fn by_key(outputs: &[Received]) -> BTreeMap<String, Vec<u64>> {
    let text = |bytes: &Option<Vec<u8>>| {
        String::from_utf8(bytes.clone().unwrap_or_default()).expect("text")
    };
    let mut keys: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for output in outputs {
        let value = text(&output.value).parse().expect("a number");
        keys.entry(text(&output.key)).or_default().push(value);
    }
    keys
}

/// Waits until this many records are complete. Returns the status.
#[track_caller]
pub(crate) fn until_complete(engine: &Engine, records: u64) -> Arc<Status> {
    wait::until("all complete", SOON, || {
        let status = engine.status();
        (status.completed == records).then_some(status)
    })
}

/// Asserts that each input has one output, and that those of a key are in order.
pub(crate) fn assert_each_once(outputs: &[Received], records: usize) {
    let keys = by_key(outputs);
    for (key, values) in &keys {
        assert!(values.is_sorted(), "{key}: {values:?}");
    }
    let all: Vec<u64> = keys.into_values().flatten().collect();
    let distinct: BTreeSet<u64> = all.iter().copied().collect();
    assert_eq!((all.len(), distinct.len()), (records, records));
}

#[test]
fn outputs_and_offsets_are_committed_together() {
    let pipeline = Pipeline::new(3);
    pipeline.fill(50, 2_000);
    let engine = start(pipeline.copying());
    let status = until_complete(&engine, 2_000);
    assert_eq!((status.sent, status.staged), (2_000, 0));
    assert_eq!(pipeline.committed(), 2_000, "before any drain");
    assert_each_once(&pipeline.settled_outputs(), 2_000);
    end(&engine);
}

/// Nobody writes what a dead member had staged. Its open transaction delays its partitions only until the transaction
/// times out.
#[test]
fn a_member_that_dies_leaves_neither_outputs_nor_offsets_of_its_last_transaction() {
    let pipeline = Pipeline::new(2);
    pipeline.fill(20, 500);
    let rare = pipeline
        .copying()
        .commit_mode(CommitMode::Transactional(Duration::from_secs(600)))
        .property("session.timeout.ms", "2000")
        .property("heartbeat.interval.ms", "300");
    let engine = start(rare);
    wait::until("all staged", SOON, || {
        (engine.status().staged == 500).then_some(())
    });
    assert_eq!(engine.status().completed, 0);
    engine.abandon();
    assert!(engine.wait().is_err());
    assert_eq!(pipeline.outputs(), []);
    let engine = start(pipeline.copying());
    until_complete(&engine, 500);
    end(&engine);
    assert_each_once(&pipeline.settled_outputs(), 500);
}

/// A batch may be as large as a record may, and is refused as a whole. Fails if the refusal counts for each of its
/// records: outputs that fit then become dead letters, and are never written.
#[test]
fn outputs_that_fit_are_written_though_together_they_are_a_batch_that_does_not() {
    const LIMIT: usize = 64 << 10;
    let pipeline = Pipeline::new(1);
    pipeline.fill(20, 400);
    let (to, dead) = (
        format!("{}.small", pipeline.topic),
        format!("{}.dead", pipeline.topic),
    );
    let limit = LIMIT.to_string();
    pipeline
        .cluster
        .create_topic(&to, 1, &[("max.message.bytes", &limit)]);
    pipeline.cluster.create_topic(&dead, 1, &[]);
    let small = to.clone();
    let engine = start(
        pipeline
            .builder()
            .retry(Retry::every(Duration::from_millis(10)).attempts(2, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(&dead))
            .handler(move |record: &Record| {
                let copy = Output::copy_of(record, small.as_str())?;
                let bytes = match record.value() {
                    Some(b"7") => LIMIT + 1,
                    _ => 1_000,
                };
                Ok::<_, keyway::UnreadableHeaders>(vec![copy.value(vec![b'x'; bytes])])
            }),
    );
    let status = until_complete(&engine, 400);
    assert_eq!(
        (status.sends_failed, status.dead_letters, status.sent),
        (2, 1, 399),
        "only the one that is too large alone"
    );
    assert_eq!(pipeline.committed(), 400);
    end(&engine);
    assert_eq!(read_settled(pipeline.cluster, &to).len(), 399);
    assert_eq!(read_settled(pipeline.cluster, &dead).len(), 1);
}

#[test]
fn a_refused_output_is_a_failed_attempt_of_its_record_and_no_others() {
    let pipeline = Pipeline::new(1);
    pipeline.fill(5, 50);
    let (to, dead) = (pipeline.out.clone(), format!("{}.dead", pipeline.topic));
    pipeline.cluster.create_topic(&dead, 1, &[]);
    let engine = start(
        pipeline
            .builder()
            .retry(Retry::every(Duration::from_millis(10)).attempts(2, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(&dead))
            .handler(move |record: &Record| {
                let copy = Output::copy_of(record, to.as_str())?;
                // 1 MiB is what the broker takes.
                Ok::<_, keyway::UnreadableHeaders>(vec![match record.value() {
                    Some(b"7") => copy.value(vec![0; 2 << 20]),
                    _ => copy,
                }])
            }),
    );
    let status = until_complete(&engine, 50);
    assert_eq!(
        (status.sends_failed, status.dead_letters, status.sent),
        (2, 1, 49)
    );
    assert_eq!(pipeline.committed(), 50);
    end(&engine);
    assert_each_once(&pipeline.settled_outputs(), 49);
    let letters = read_settled(pipeline.cluster, &dead);
    let [letter] = &letters[..] else {
        panic!("{letters:?}");
    };
    assert_eq!(letter.value.as_deref(), Some(b"7".as_slice()));
    let error = letter
        .headers
        .iter()
        .find(|(name, _)| name == "keyway.dlq.error");
    let error = error
        .and_then(|(_, value)| value.clone())
        .unwrap_or_default();
    let error = String::from_utf8(error).expect("text");
    assert!(error.contains("MSG_SIZE_TOO_LARGE"), "{error}");
}

/// The example breaks off its first member while orders are on the stage, and checks itself what a reader of committed
/// data finds. Fails with an order that is there twice if commits are periodic.
#[test]
fn the_enrichment_example_sends_each_order_once_over_a_crash() {
    let cluster = Cluster::start();
    let said = command::example("enrichment", &["--brokers", cluster.bootstrap()]);
    assert!(said.contains("Broken off"), "{said}");
    assert!(said.contains("Read: 19800 orders"), "{said}");
}
