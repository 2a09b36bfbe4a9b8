//! Exactly-once processing on a real broker, as a `read_committed` consumer sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use keyway::{
    Builder, CommitMode, DeadLetters, Engine, Exhausted, Keyway, Output, Record, Retry, StartAt,
    Status,
};
use keyway_tests::cluster::{Cluster, Received};
use keyway_tests::world::Protocol;
use keyway_tests::{command, count, wait};

use crate::STEP_TIMEOUT;

const INTERVAL: Duration = Duration::from_millis(100);

/// An input topic, an output topic and a group.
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
        self.produce_range(keys, 0..records);
    }

    pub(crate) fn produce_range(&self, keys: usize, numbers: Range<usize>) {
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
    pub(crate) fn copying_builder(&self) -> Builder {
        let to = self.out.clone();
        self.builder().handler(move |record: &Record| {
            Output::copy_of(record, to.as_str()).map(|copy| vec![copy])
        })
    }

    pub(crate) fn outputs(&self) -> Vec<Received> {
        self.cluster.read(&self.out)
    }

    pub(crate) fn committed(&self) -> i64 {
        let parts = self.cluster.committed(&self.group, &self.topic);
        parts.iter().map(|part| part.offset.max(0)).sum()
    }
}

pub(crate) fn start(builder: Builder) -> Engine {
    builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts")
}

pub(crate) fn drain_and_wait(engine: &Engine) {
    engine.drain(STEP_TIMEOUT);
    engine.wait().expect("a graceful shutdown");
}

/// Returns each key's values, in log order.
fn by_key(outputs: &[Received]) -> BTreeMap<String, Vec<u64>> {
    let text = |bytes: &Option<Vec<u8>>| {
        String::from_utf8(bytes.clone().unwrap_or_default()).expect("valid UTF-8")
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
    wait::until("all records are complete", STEP_TIMEOUT, || {
        let (ended, status) = (engine.ended(), engine.status());
        let is_complete = count::exactly(status.completed, records);
        assert!(is_complete || ended.is_none(), "{ended:?}");
        is_complete.then_some(status)
    })
}

/// Asserts that each input has exactly one output, and that each key's outputs are in order.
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
    let engine = start(pipeline.copying_builder());
    let status = until_complete(&engine, 2_000);
    assert_eq!((status.sent, status.staged), (2_000, 0));
    assert_eq!(pipeline.committed(), 2_000, "committed before any drain");
    assert_each_once(&pipeline.outputs(), 2_000);
    drain_and_wait(&engine);
}

/// A crashed member's staged outputs are never written. Its open transaction delays its partitions only until the
/// transaction times out.
#[test]
fn crash_discards_staged_outputs_and_offsets() {
    let pipeline = Pipeline::new(2);
    pipeline.fill(20, 500);
    let mut builder = pipeline
        .copying_builder()
        .commit_mode(CommitMode::Transactional(Duration::from_secs(600)));
    if !Protocol::consumer_is_default() {
        builder = builder
            .property("session.timeout.ms", "2000")
            .property("heartbeat.interval.ms", "300");
    }
    let engine = start(builder);
    wait::until("all records are staged", STEP_TIMEOUT, || {
        count::exactly(engine.status().staged, 500).then_some(())
    });
    assert_eq!(engine.status().completed, 0);
    engine.abandon();
    assert!(engine.wait().is_err());
    assert_eq!(pipeline.cluster.read_during_transaction(&pipeline.out), []);
    let engine = start(pipeline.copying_builder());
    until_complete(&engine, 500);
    drain_and_wait(&engine);
    assert_each_once(&pipeline.outputs(), 500);
}

/// `max.message.bytes` limits whole batches, which are rejected as a whole. If that error counted for each record,
/// outputs that fit would become dead letters and never be written.
#[test]
fn oversized_batch_is_split() {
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
            .property("compression.type", "none")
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
        "only the oversized output fails"
    );
    assert_eq!(pipeline.committed(), 400);
    drain_and_wait(&engine);
    assert_eq!(pipeline.cluster.read(&to).len(), 399);
    assert_eq!(pipeline.cluster.read(&dead).len(), 1);
}

#[test]
fn rejected_output_fails_only_its_record() {
    let pipeline = Pipeline::new(1);
    pipeline.fill(5, 50);
    let (to, dead) = (pipeline.out.clone(), format!("{}.dead", pipeline.topic));
    pipeline.cluster.create_topic(&dead, 1, &[]);
    let engine = start(
        pipeline
            .builder()
            .retry(Retry::every(Duration::from_millis(10)).attempts(2, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(&dead))
            .property("compression.type", "none")
            .handler(move |record: &Record| {
                let copy = Output::copy_of(record, to.as_str())?;
                // The broker's limit is 1 MiB.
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
    drain_and_wait(&engine);
    assert_each_once(&pipeline.outputs(), 49);
    let letters = pipeline.cluster.read(&dead);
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
    let error = String::from_utf8(error).expect("valid UTF-8");
    assert!(error.contains("MSG_SIZE_TOO_LARGE"), "{error}");
}

/// The example crashes its first member while orders are staged, and then verifies the committed outputs itself. With
/// periodic commits it would find a duplicate order.
#[test]
fn enrichment_example_is_exactly_once() {
    let cluster = Cluster::start();
    let stdout = command::example("enrichment", &["--brokers", cluster.bootstrap()]);
    assert!(stdout.contains("Crashed"), "{stdout}");
    assert!(stdout.contains("Read: 19800 orders"), "{stdout}");
}
