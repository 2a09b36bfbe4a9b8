//! The records to read. Each topic is filled once, when the first contender needs it.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway::causality::{Causes, Channel, HEADER, Position, TopicId};
use keyway_stages::changelog::Entry;
use keyway_tests::cluster::{Cluster, until_taken};
use keyway_tests::figures;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

/// Bytes of a value. The first eight are the record's number.
pub const VALUE: usize = 100;

/// The partitions of each topic but that of [`Load::Keyed`], and the number of entries in a header of causes.
pub const PARTITIONS: u64 = 8;

/// The properties of a changelog.
pub const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

/// The number of latest records that a sender has not read yet.
const BEHIND: u64 = 2_000;

/// The content of a case's topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Load {
    /// One topic.
    Keyed {
        /// The number of partitions.
        partitions: i32,
        /// The number of keys, which take turns.
        keys: u64,
        /// The number of records.
        records: u64,
    },
    /// Two topics with eight partitions each. Their records take turns.
    Two {
        /// The causes in the headers.
        causes: Named,
        /// The number of records in both topics together.
        records: u64,
    },
    /// The changelog of a stage whose source is [`finished`].
    Changelog {
        /// The number of entries, each with a key of its own.
        records: u64,
    },
    /// No topic, since the contender has a broker of its own.
    Own {
        /// The number of records that the contender produces.
        records: u64,
    },
}

/// The causes that records name in their headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Named {
    /// No causes, and no header.
    Nothing,
    /// The first records of the other topic's partitions. This measures reading and deciding.
    Past,
    /// The ends of the other topic's partitions 2,000 records earlier. Senders that read and write have such causes.
    Recent,
}

impl Load {
    /// Returns the number of records.
    pub fn records(self) -> u64 {
        let (Load::Keyed { records, .. }
        | Load::Two { records, .. }
        | Load::Changelog { records }
        | Load::Own { records }) = self;
        records
    }
}

/// The filled topics, by their content. Names of several topics are separated by commas.
pub struct Topics<'a> {
    cluster: &'a Cluster,
    filled: BTreeMap<Load, String>,
}

impl<'a> Topics<'a> {
    /// Starts without topics.
    pub fn new(cluster: &'a Cluster) -> Self {
        let filled = BTreeMap::new();
        Self { cluster, filled }
    }

    /// Returns the names of the topics with this content. Fills them at the first call.
    pub fn with(&mut self, load: Load) -> String {
        let fill = || match load {
            Load::Keyed {
                partitions,
                keys,
                records,
            } => fill_one(self.cluster, partitions, keys, records),
            Load::Two { causes, records } => fill_two(self.cluster, causes, records),
            Load::Changelog { records } => fill_changelog(self.cluster, records),
            Load::Own { .. } => String::new(),
        };
        self.filled.entry(load).or_insert_with(fill).clone()
    }
}

/// Creates a topic, and returns its name.
pub fn empty(cluster: &Cluster, name: &str, properties: &[(&str, &str)]) -> String {
    let topic = cluster.unique(name);
    cluster.create_topic(&topic, PARTITIONS as i32, properties);
    topic
}

/// Creates a topic with one record in each partition, which `group` has committed.
pub fn finished(cluster: &Cluster, group: &str) -> String {
    let topic = empty(cluster, "finished", &[]);
    let partitions = || 0..PARTITIONS as i32;
    cluster.produce(
        &topic,
        partitions().map(|partition| (Some(partition), Some("key"), "value")),
    );
    let commits = Vec::from_iter(partitions().map(|partition| (partition, 1, &b""[..])));
    let committed = cluster.commit_all_as_other_program(group, &topic, &commits);
    committed.expect("a group without members");
    topic
}

fn fill_one(cluster: &Cluster, partitions: i32, keys: u64, records: u64) -> String {
    let topic = cluster.unique("load");
    cluster.create_topic(&topic, partitions, &[]);
    write(cluster, &topic, keys, (0..records).map(value_of));
    topic
}

fn fill_changelog(cluster: &Cluster, entries: u64) -> String {
    let topic = empty(cluster, "state", COMPACTED);
    let entry = |state: [u8; VALUE]| {
        let entry = Entry {
            schema: 0,
            offset: 0,
            wake: None,
            state: &state,
        };
        entry.to_bytes()
    };
    write(
        cluster,
        &topic,
        entries,
        (0..entries).map(value_of).map(entry),
    );
    topic
}

fn write(cluster: &Cluster, topic: &str, keys: u64, values: impl Iterator<Item: AsRef<[u8]>>) {
    let producer = figures::producer(cluster);
    for (number, value) in (0..).zip(values) {
        let key = key_of(number, keys);
        let record = BaseRecord::to(topic).key(&key).payload(value.as_ref());
        until_taken(&producer, record);
    }
    flush(&producer);
}

/// Returns the key of a record. The factor is a prime, so neighbours have different keys.
fn key_of(number: u64, keys: u64) -> String {
    format!("key-{:07}", number * 7_919 % keys)
}

fn value_of(number: u64) -> [u8; VALUE] {
    let mut value = [b'v'; VALUE];
    value[..8].copy_from_slice(&number.to_be_bytes());
    value
}

fn flush(producer: &BaseProducer) {
    // A thousand partitions take a broker a while when it first writes them.
    let within = Duration::from_secs(600);
    producer.flush(within).expect("delivered");
}

fn fill_two(cluster: &Cluster, causes: Named, records: u64) -> String {
    const KEYS: u64 = 10_000;
    let names = ["questions", "answers"].map(|name| empty(cluster, name, &[]));
    let ids = [0, 1].map(|topic| cluster.topic_id(&names[topic]));
    let producer = figures::producer(cluster);
    for number in 0..records {
        let (place, key, value) = (Place::of(number), key_of(number, KEYS), value_of(number));
        let mut record = BaseRecord::to(&names[place.topic])
            .partition(place.partition as i32)
            .key(&key)
            .payload(&value);
        if let Some(causes) = causes.of(number, ids) {
            let stamp = causes.encode();
            let header = Header {
                key: HEADER,
                value: Some(&stamp),
            };
            record = record.headers(OwnedHeaders::new().insert(header));
        }
        until_taken(&producer, record);
    }
    flush(&producer);
    names.join(",")
}

impl Named {
    /// Returns the causes of a record.
    fn of(self, number: u64, ids: [TopicId; 2]) -> Option<Causes> {
        let other = 1 - Place::of(number).topic;
        let entry = |partition, offset| {
            let channel = Channel::new(ids[other], partition as u32).expect("a partition");
            let position = Position::new(offset as i64).expect("an offset");
            (channel, position)
        };
        match self {
            Named::Nothing => None,
            // The first records are no causes of each other.
            Named::Past if number < 2 * PARTITIONS => Some(Causes::default()),
            Named::Past => Some(
                (0..PARTITIONS)
                    .map(|partition| entry(partition, 0))
                    .collect(),
            ),
            Named::Recent => {
                let end = number.saturating_sub(BEHIND);
                let latest = (end.saturating_sub(2 * PARTITIONS)..end).map(Place::of);
                let of_other = latest.filter(|place| place.topic == other);
                Some(
                    of_other
                        .map(|place| entry(place.partition, place.offset))
                        .collect(),
                )
            }
        }
    }
}

/// The place of a record. Topics take turns, and so do their partitions.
struct Place {
    topic: usize,
    partition: u64,
    offset: u64,
}

impl Place {
    fn of(number: u64) -> Self {
        Self {
            topic: (number % 2) as usize,
            partition: number / 2 % PARTITIONS,
            offset: number / 2 / PARTITIONS,
        }
    }
}
