//! Backlogs of questions and answers, with their stamps.

use std::sync::Arc;
use std::time::Duration;

use keyway::causality::{Causes, Channel, HEADER, Position, TopicId};
use keyway::{Causal, Keyway, Output, Record};
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::{benchmarks, count, wait};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use serde::{Deserialize, Serialize};

use super::{PARTITIONS, create_empty, flush, key_of, produce_values, value_of};

const KEYS: u64 = 10_000;

/// The timeout of the engine that writes the answers, which only a broken run reaches.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Which causes the records list in their headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CauseKind {
    /// No causes, and no header.
    NoCauses,
    /// The causes are the first record of each partition of the other topic. This measures decoding and checking the
    /// header.
    Past,
    /// An engine with `stamp_outputs` has written an answer to each question.
    Lineages,
    /// A causal engine has written them, with whole stamps.
    WholeStamps,
}

/// Fills two topics, and returns their names, separated by a comma.
pub(super) fn fill(cluster: &Cluster, causes: CauseKind, records: u64) -> String {
    let names = ["questions", "answers"].map(|name| create_empty(cluster, name, &[]));
    match causes {
        CauseKind::NoCauses | CauseKind::Past => alternate(cluster, &names, causes, records),
        CauseKind::Lineages | CauseKind::WholeStamps => answer(cluster, &names, causes, records),
    }
    names.join(",")
}

fn answer(cluster: &Cluster, [questions, answers]: &[String; 2], causes: CauseKind, records: u64) {
    let (count, to) = (records / 2, Arc::<str>::from(answers.as_str()));
    produce_values(cluster, questions, KEYS, (0..count).map(value_of));
    let builder = Keyway::builder(cluster.client())
        .group(cluster.unique("answers"))
        .topics([questions])
        .handler(move |record: &Record| Output::copy_of(record, Arc::clone(&to)));
    let builder = match causes {
        CauseKind::Lineages => builder.stamp_outputs(),
        _ => builder.causal(Causal::default()),
    };
    let engine = builder.build().expect("valid").start().expect("started");
    wait::until("the answers", TIMEOUT, || {
        count::at_least(engine.status().completed, count).then_some(())
    });
    engine.stop(TIMEOUT);
    wait::until_ended(&engine, TIMEOUT).expect("the engine stops without an error");
}

fn alternate(cluster: &Cluster, names: &[String; 2], causes: CauseKind, records: u64) {
    let ids = names.each_ref().map(|name| cluster.topic_id(name));
    let first_of = |topic| Causes::from_iter((0..PARTITIONS).map(|it| cause(topic, it, 0)));
    let (stamps, no_causes) = (ids.map(|id| first_of(id).encode()), Causes::new().encode());
    let producer = benchmarks::producer(cluster);
    for number in 0..records {
        let location = RecordPosition::of(number);
        let (key, value) = (key_of(number, KEYS), value_of(number));
        let mut record = BaseRecord::to(&names[location.topic])
            .partition(location.partition as i32)
            .key(&key)
            .payload(&value);
        if causes == CauseKind::Past {
            // The first records must not be causes of each other.
            let stamp = match location.offset {
                0 => &no_causes,
                _ => &stamps[1 - location.topic],
            };
            let header = Header {
                key: HEADER,
                value: Some(stamp),
            };
            record = record.headers(OwnedHeaders::new().insert(header));
        }
        send_blocking(&producer, record);
    }
    flush(&producer);
}

/// Returns the other topic's latest offsets as of `lag` records before the one with this number.
pub(super) fn latest_causes(number: u64, lag: u64, ids: [TopicId; 2]) -> Causes {
    let (other, end) = (
        1 - RecordPosition::of(number).topic,
        number.saturating_sub(lag),
    );
    (end.saturating_sub(2 * PARTITIONS)..end)
        .map(RecordPosition::of)
        .filter(|location| location.topic == other)
        .map(|location| cause(ids[other], location.partition, location.offset))
        .collect()
}

fn cause(topic: TopicId, partition: u64, offset: u64) -> (Channel, Position) {
    let channel = Channel::new(topic, partition as u32).expect("the partition is valid");
    let position = Position::new(offset as i64).expect("the offset is valid");
    (channel, position)
}

/// A record's position. Topics alternate, and partitions are filled round-robin.
pub(super) struct RecordPosition {
    pub(super) topic: usize,
    pub(super) partition: u64,
    offset: u64,
}

impl RecordPosition {
    pub(super) fn of(number: u64) -> Self {
        Self {
            topic: (number % 2) as usize,
            partition: number / 2 % PARTITIONS,
            offset: number / 2 / PARTITIONS,
        }
    }
}
