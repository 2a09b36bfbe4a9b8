//! Detects topics of a co-partitioned group whose producers use different partitioners.
//!
//! A record of such a group waits only for causes in partitions with its own number. If one topic is partitioned by
//! murmur2 and another by CRC32, most causes are elsewhere, and their effects start early without any error.
//!
//! A topic's partitioner is known once a run of distinct keys are all where that partitioner puts them. A custom
//! partitioner, or a record from before a resize, breaks the run and leaves it unknown.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{CarriesCauses as _, CausesView, TopicId};
use keyway_core::Arrival;
use keyway_offsets::KeySelector;

use crate::api::record::Message;
use crate::base::runbook;
use crate::kafka::{TopicPartition, crc32_partition_of, partition_of};
use crate::member::context::Context;
use crate::status::snapshot::{Trouble, TroubleKind};

/// A run is long enough when it would fit a wrong partitioner once in 2^40 times: 40 keys with two partitions, and 12
/// with twelve. At four runs a second, that takes thousands of years.
const EVIDENCE_BITS: f64 = 40.0;

/// The max number of a topic's records that are inspected between two reports, which bounds the cost.
const SAMPLES_PER_REPORT: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Partitioner {
    Murmur2,
    Crc32,
}

impl Partitioner {
    const ALL: [Self; 2] = [Self::Murmur2, Self::Crc32];

    fn partition_of(self, key: &[u8], partitions: u32) -> i32 {
        match self {
            Self::Murmur2 => partition_of(key, partitions),
            Self::Crc32 => crc32_partition_of(key, partitions),
        }
    }
}

/// Infers one topic's partitioner from its keys.
struct Inference {
    partitions: u32,
    /// The hashes of the current run's keys, and the partitioners that fit them all.
    keys: BTreeSet<u64>,
    candidates: Vec<Partitioner>,
    /// The result of the last run.
    partitioner: Option<Partitioner>,
}

impl Inference {
    fn new(partitions: u32) -> Self {
        Self {
            partitions,
            keys: BTreeSet::new(),
            candidates: Partitioner::ALL.into(),
            partitioner: None,
        }
    }

    /// Adds a key to the current run. Returns true if that ends the run.
    fn observe(&mut self, key: &[u8], partition: i32) -> bool {
        self.keys.insert(KeySelector::hash(key));
        self.candidates
            .retain(|candidate| candidate.partition_of(key, self.partitions) == partition);
        let evidence = self.keys.len() as f64 * f64::from(self.partitions).log2();
        let partitioner = match self.candidates[..] {
            [] => None,
            _ if evidence < EVIDENCE_BITS => return false,
            [only] => Some(only),
            _ => None,
        };
        *self = Self {
            partitioner,
            ..Self::new(self.partitions)
        };
        true
    }
}

struct Topic {
    name: Arc<str>,
    id: TopicId,
    inference: Inference,
    /// The consumed topics that this topic's stamps have named, by their index.
    causes: BTreeSet<usize>,
    samples_left: usize,
    /// True if a run has ended since the last report.
    has_result: bool,
}

/// The samples of a co-partitioned group's topics.
#[derive(Default)]
pub(super) struct PartitionerCheck {
    topics: Vec<Topic>,
    /// The mismatches that were logged: the topic with CRC32, and the one with murmur2.
    logged: BTreeSet<(Arc<str>, Arc<str>)>,
}

impl PartitionerCheck {
    /// Sets the group's topics, each with its id and partition count. With one partition, all partitioners agree.
    pub(super) fn set_topics(&mut self, topics: &[(Arc<str>, TopicId, u32)]) {
        let topics = topics.iter().filter(|(.., partitions)| *partitions > 1);
        let topic = |(name, id, partitions): &(Arc<str>, TopicId, u32)| Topic {
            name: Arc::clone(name),
            id: *id,
            inference: Inference::new(*partitions),
            causes: BTreeSet::new(),
            samples_left: SAMPLES_PER_REPORT,
            has_result: false,
        };
        self.topics = topics.map(topic).collect();
    }

    /// Samples records of one partition.
    pub(super) fn observe(&mut self, partition: &TopicPartition, arrivals: &[Arrival<Message>]) {
        let mut names = self.topics.iter().map(|topic| &topic.name);
        let Some(index) = names.position(|name| *name == partition.topic) else {
            return;
        };
        for Arrival { payload, .. } in arrivals.iter().take(self.topics[index].samples_left) {
            let causes = self.topics_named_by(payload);
            let topic = &mut self.topics[index];
            topic.samples_left -= 1;
            topic.causes.extend(causes);
            // Both partitioners may send an empty key to any partition.
            if let Some(key) = payload.key().filter(|key| !key.is_empty()) {
                topic.has_result |= topic.inference.observe(key, partition.partition);
            }
        }
    }

    /// Returns the indexes of the topics that the record's stamp names. The gate reports an unreadable stamp.
    fn topics_named_by(&self, record: &Message) -> Vec<usize> {
        let stamp = record.causes().ok().flatten();
        let causes = stamp.and_then(|stamp| CausesView::parse(stamp).ok());
        let named = causes.iter().flat_map(CausesView::topics);
        let index_of = |id| self.topics.iter().position(|topic| topic.id == id);
        named.filter_map(|named| index_of(named.topic())).collect()
    }

    /// Publishes the mismatches that records since the last call have shown.
    pub(super) fn report(&mut self, cx: &mut Context) {
        for effect in &self.topics {
            let causes = effect.causes.iter().map(|index| &self.topics[*index]);
            for cause in causes.filter(|cause| cause.has_result || effect.has_result) {
                let (crc32, murmur2) =
                    match [cause, effect].map(|topic| topic.inference.partitioner) {
                        [Some(Partitioner::Crc32), Some(Partitioner::Murmur2)] => {
                            (&cause.name, &effect.name)
                        }
                        [Some(Partitioner::Murmur2), Some(Partitioner::Crc32)] => {
                            (&effect.name, &cause.name)
                        }
                        _ => continue,
                    };
                let error = format!(
                    "`{crc32}` is partitioned by CRC32 and `{murmur2}` by murmur2, so `copartitioned` lets effects start \
                     before their causes: set `partitioner=murmur2_random` in the producers of `{crc32}`, or \
                     `partitioner=consistent_random` in those of `{murmur2}`"
                );
                if self.logged.insert((Arc::clone(crc32), Arc::clone(murmur2))) {
                    tracing::warn!(
                        topic = &*effect.name,
                        runbook = runbook::PARTITIONER_MISMATCH,
                        "{error}"
                    );
                }
                cx.record_incident(Trouble {
                    topic: Some(Arc::clone(&effect.name)),
                    ..Trouble::new(TroubleKind::PartitionerMismatch, Duration::ZERO)
                        .with_error(error)
                });
            }
        }
        for topic in &mut self.topics {
            (topic.samples_left, topic.has_result) = (SAMPLES_PER_REPORT, false);
        }
    }
}
