//! The input topics. Each is filled once, when the first contender needs it.

mod causes;
mod live;

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_stages::changelog::Entry;
use keyway_tests::benchmarks;
use keyway_tests::cluster::{Cluster, send_blocking};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde::{Deserialize, Serialize};

pub use self::causes::CauseKind;
pub(crate) use self::live::with_live_causes;
use crate::contender::VALUE_BYTES;
use crate::http;

/// The partition count of every topic except that of [`Load::Keyed`], and the number of entries in a causes header.
pub const PARTITIONS: u64 = 8;

/// The topic config of a changelog.
pub const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

/// The content of a case's topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Load {
    /// One topic.
    Keyed {
        /// The number of partitions.
        partitions: i32,
        /// The number of keys, used round-robin.
        keys: u64,
        /// The number of records.
        records: u64,
    },
    /// One topic with 10,000 keys, in batches of 16 KiB as Java's producer writes them.
    SmallBatches {
        /// The number of records.
        records: u64,
    },
    /// One topic with 10,000 keys. All records are in the first of its partitions.
    OneBusyPartition {
        /// The number of records.
        records: u64,
    },
    /// One topic with two partitions. Each record has one of 3,000 keys, at random.
    RandomKeys {
        /// The number of records.
        records: u64,
    },
    /// One topic with JSON orders of 1 kB, in lz4 batches. Its 10,000 keys have a Zipf distribution.
    Orders {
        /// The number of records.
        records: u64,
    },
    /// One topic whose 10,000 keys have a Zipf distribution.
    Zipf {
        /// The exponent of the distribution, in tenths. The hottest key has 1 % of the records with 6, and 10 % with 10.
        skew: u8,
        /// The number of records.
        records: u64,
    },
    /// One topic with 10,000 keys and larger values, which are not compressed.
    Sized {
        /// The size of a value, a multiple of [`VALUE_BYTES`].
        bytes: usize,
        /// The number of records.
        records: u64,
    },
    /// Two topics with eight partitions each.
    TwoTopics {
        /// Which causes the records list in their headers.
        causes: CauseKind,
        /// The number of records in both topics together.
        records: u64,
    },
    /// Three topics with requests of several steps, which real engines have written with whole stamps.
    Requests {
        /// True for chains of three steps, false for sagas.
        one_way: bool,
        /// The min number of records in all topics together.
        records: u64,
    },
    /// The changelog of a stage that has consumed its whole source topic: see [`create_fully_consumed`].
    Changelog {
        /// The number of entries, each with a key of its own.
        records: u64,
    },
    /// Two topics that name each other, which each run creates and fills while the contender reads them.
    LiveCauses {
        /// True if a cause never finishes.
        is_stuck: bool,
        /// A number of records that no run reaches.
        records: u64,
    },
    /// No topic, since the contender produces its records while it runs.
    Live {
        /// The number of records that the contender produces.
        records: u64,
    },
}

impl Load {
    /// Returns the number of records.
    pub fn records(self) -> u64 {
        let (Load::Keyed { records, .. }
        | Load::SmallBatches { records }
        | Load::OneBusyPartition { records }
        | Load::RandomKeys { records }
        | Load::Orders { records }
        | Load::Zipf { records, .. }
        | Load::Sized { records, .. }
        | Load::TwoTopics { records, .. }
        | Load::Requests { records, .. }
        | Load::Changelog { records }
        | Load::LiveCauses { records, .. }
        | Load::Live { records }) = self;
        records
    }

    /// Returns true if some keys have far more records than others.
    pub fn is_skewed(self) -> bool {
        matches!(self, Load::Zipf { .. } | Load::Orders { .. })
    }

    /// Returns the number of records of the key that has the most; `None` if that is unknown.
    pub fn hottest_key_records(self) -> Option<u64> {
        match self {
            Load::Keyed { keys, records, .. } => Some(records / keys),
            Load::SmallBatches { records }
            | Load::OneBusyPartition { records }
            | Load::Sized { records, .. } => Some(records / 10_000),
            Load::Zipf { skew, records } => {
                let (hottest, keys) = (zipf_key(0), zipf_sequence(skew).take(records as usize));
                Some(keys.filter(|key| *key == hottest).count() as u64)
            }
            _ => None,
        }
    }
}

/// The filled topics, by their content. Names of several topics are separated by commas.
pub struct Topics<'a> {
    cluster: &'a Cluster,
    filled: BTreeMap<Load, String>,
}

impl<'a> Topics<'a> {
    /// Creates an empty cache of filled topics.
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
            } => fill_keyed_topic(self.cluster, partitions, keys, records),
            Load::TwoTopics { causes, records } => causes::fill(self.cluster, causes, records),
            Load::Requests { one_way, records } => {
                crate::saga::write_backlog(self.cluster, one_way, records)
            }
            Load::SmallBatches { records } => fill_small_batches(self.cluster, records),
            Load::OneBusyPartition { records } => fill_one_partition(self.cluster, records),
            Load::RandomKeys { records } => fill_random_keys(self.cluster, records),
            Load::Orders { records } => fill_orders(self.cluster, records),
            Load::Zipf { skew, records } => fill_zipf(self.cluster, skew, records),
            Load::Sized { bytes, records } => fill_sized(self.cluster, bytes, records),
            Load::Changelog { records } => fill_changelog(self.cluster, records),
            Load::LiveCauses { .. } | Load::Live { .. } => String::new(),
        };
        self.filled.entry(load).or_insert_with(fill).clone()
    }
}

impl Drop for Topics<'_> {
    /// Deletes the topics, whose partitions would keep the broker busy during later measurements.
    fn drop(&mut self) {
        for topic in self
            .filled
            .values()
            .flat_map(|names| names.split_terminator(','))
        {
            self.cluster.delete_topic(topic);
        }
    }
}

/// Creates a topic, and returns its name.
pub fn create_empty(cluster: &Cluster, name: &str, properties: &[(&str, &str)]) -> String {
    let topic = cluster.unique(name);
    cluster.create_topic(&topic, PARTITIONS as i32, properties);
    topic
}

/// Creates a topic with one record in each partition, which `group` has committed.
pub fn create_fully_consumed(cluster: &Cluster, group: &str) -> String {
    let topic = create_empty(cluster, "finished", &[]);
    let partitions = || 0..PARTITIONS as i32;
    cluster.produce(
        &topic,
        partitions().map(|partition| (Some(partition), Some("key"), "value")),
    );
    let commits = Vec::from_iter(partitions().map(|partition| (partition, 1, &b""[..])));
    let committed = cluster.commit_all_as_other_program(group, &topic, &commits);
    committed.expect("the group has no members");
    topic
}

fn fill_keyed_topic(cluster: &Cluster, partitions: i32, keys: u64, records: u64) -> String {
    let topic = cluster.unique("load");
    cluster.create_topic(&topic, partitions, &[]);
    produce_values(cluster, &topic, keys, (0..records).map(value_of));
    topic
}

fn fill_small_batches(cluster: &Cluster, records: u64) -> String {
    let topic = create_empty(cluster, "small-batches", &[]);
    let producer = benchmarks::producer_config(cluster)
        .set("batch.size", "16384")
        .set("partitioner", "murmur2_random")
        .create();
    let producer: BaseProducer = producer.expect("a producer");
    for number in 0..records {
        let (key, value) = (key_of(number, 10_000), value_of(number));
        send_blocking(&producer, BaseRecord::to(&topic).key(&key).payload(&value));
    }
    flush(&producer);
    topic
}

fn fill_one_partition(cluster: &Cluster, records: u64) -> String {
    let topic = create_empty(cluster, "skewed", &[]);
    let producer = benchmarks::producer(cluster);
    for number in 0..records {
        let (key, value) = (key_of(number, 10_000), value_of(number));
        let record = BaseRecord::to(&topic).key(&key).payload(&value);
        send_blocking(&producer, record.partition(0));
    }
    flush(&producer);
    topic
}

fn fill_random_keys(cluster: &Cluster, records: u64) -> String {
    let topic = cluster.unique("random");
    cluster.create_topic(&topic, 2, &[]);
    let (producer, mut random) = (benchmarks::producer(cluster), fastrand::Rng::with_seed(1));
    for number in 0..records {
        let (key, value) = (format!("key-{:07}", random.u32(..3_000)), value_of(number));
        send_blocking(&producer, BaseRecord::to(&topic).key(&key).payload(&value));
    }
    flush(&producer);
    topic
}

/// Returns a function that draws one of 10,000 keys. The key of rank r has the weight 1 / r^exponent. With 1, the hottest
/// has a tenth of the records.
pub(crate) fn zipf_keys(exponent: f64) -> impl Fn(&mut fastrand::Rng) -> String {
    let cumulative = (1..=10_000).scan(0.0, |sum, rank| {
        *sum += f64::from(rank).powf(-exponent);
        Some(*sum)
    });
    let cumulative: Vec<f64> = cumulative.collect();
    move |random| {
        let point = random.f64() * cumulative[cumulative.len() - 1];
        zipf_key(cumulative.partition_point(|sum| *sum < point))
    }
}

/// Returns the key with this index. The hottest has 0.
pub(crate) fn zipf_key(index: usize) -> String {
    format!("key-{index:07}")
}

/// Returns the keys of [`Load::Zipf`], in the order of their records.
fn zipf_sequence(skew: u8) -> impl Iterator<Item = String> {
    let (draw_key, mut random) = (
        zipf_keys(f64::from(skew) / 10.0),
        fastrand::Rng::with_seed(1),
    );
    std::iter::repeat_with(move || draw_key(&mut random))
}

fn fill_zipf(cluster: &Cluster, skew: u8, records: u64) -> String {
    let (topic, producer) = (
        create_empty(cluster, "zipf", &[]),
        benchmarks::producer(cluster),
    );
    for (number, key) in (0..records).zip(zipf_sequence(skew)) {
        let value = value_of(number);
        send_blocking(&producer, BaseRecord::to(&topic).key(&key).payload(&value));
    }
    flush(&producer);
    topic
}

fn fill_sized(cluster: &Cluster, bytes: usize, records: u64) -> String {
    let topic = create_empty(cluster, "sized", &[]);
    let value = |number| value_of(number).repeat(bytes / VALUE_BYTES);
    produce_values(cluster, &topic, 10_000, (0..records).map(value));
    topic
}

fn fill_orders(cluster: &Cluster, records: u64) -> String {
    let topic = create_empty(cluster, "orders", &[]);
    let producer = benchmarks::producer_config(cluster)
        .set("compression.type", "lz4")
        .create();
    let producer: BaseProducer = producer.expect("a producer");
    let (draw_key, mut random) = (zipf_keys(1.0), fastrand::Rng::with_seed(1));
    for id in 0..records {
        let key = draw_key(&mut random);
        let value = http::order_json(id, &key, &mut random);
        send_blocking(&producer, BaseRecord::to(&topic).key(&key).payload(&value));
    }
    flush(&producer);
    topic
}

fn fill_changelog(cluster: &Cluster, entries: u64) -> String {
    let topic = create_empty(cluster, "state", COMPACTED);
    let entry = |state: [u8; VALUE_BYTES]| {
        let entry = Entry {
            schema: 0,
            offset: 0,
            wake: None,
            state: &state,
        };
        entry.to_bytes()
    };
    produce_values(
        cluster,
        &topic,
        entries,
        (0..entries).map(value_of).map(entry),
    );
    topic
}

fn produce_values(
    cluster: &Cluster,
    topic: &str,
    keys: u64,
    values: impl Iterator<Item: AsRef<[u8]>>,
) {
    let producer = benchmarks::producer(cluster);
    for (number, value) in (0..).zip(values) {
        let key = key_of(number, keys);
        let record = BaseRecord::to(topic).key(&key).payload(value.as_ref());
        send_blocking(&producer, record);
    }
    flush(&producer);
}

/// Returns the key of a record. The factor is a prime, so neighbours have different keys.
pub(crate) fn key_of(number: u64, keys: u64) -> String {
    format!("key-{:07}", number * 7_919 % keys)
}

pub(crate) fn value_of(number: u64) -> [u8; VALUE_BYTES] {
    let mut value = [b'v'; VALUE_BYTES];
    value[..8].copy_from_slice(&number.to_be_bytes());
    value
}

pub(crate) fn flush(producer: &BaseProducer) {
    // The first write to a thousand partitions takes a broker a while.
    let within = Duration::from_secs(600);
    producer.flush(within).expect("delivered");
}
