//! A stored commit, and the calls with which a member decodes it.

use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::{self, TopicPartitionList};
use keyway::testing::TestEngine;
use keyway::{ClientConfig, MapFormat};
use keyway_causal::sections_of;
use keyway_offsets::{DEFAULT_MAX_WINDOW, Limits, Offset, Partition, Progress};
use keyway_rider::{CommitMap, Metadata, MetadataError, Offer, RiderBytes, Sections};
use serde_json::Value;

use super::{TIMEOUT, text};

/// Returns a partition of the topic that stored maps are bound to. Theirs has the number 3.
pub(super) fn orders(number: i32) -> Partition<'static> {
    Partition {
        topic: "orders",
        topic_id: Some(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff_u128.to_be_bytes()),
        number,
    }
}

#[derive(Clone, Debug)]
pub(super) struct Commit {
    pub(super) offset: i64,
    pub(super) text: String,
}

impl Commit {
    /// Parses an object with `committed` and `text`.
    pub(super) fn stored(stored: &Value) -> Self {
        Self {
            offset: stored["committed"].as_i64().expect("an offset"),
            text: text(&stored["text"]).to_owned(),
        }
    }

    pub(super) fn of(engine: &TestEngine, topic: &str) -> Self {
        let commit = engine.committed(topic, 0).expect("a commit");
        Self {
            offset: commit.offset,
            text: commit.metadata,
        }
    }

    pub(super) fn fetch(client: &ClientConfig, topic: &str) -> Self {
        let consumer: BaseConsumer = client.create().expect("a client");
        let mut list = TopicPartitionList::new();
        list.add_partition(topic, 0);
        let list = consumer
            .committed_offsets(list, TIMEOUT)
            .expect("a response");
        let entry = list.find_partition(topic, 0).expect("the partition");
        Self {
            offset: entry.offset().to_raw().expect("an offset"),
            text: entry.metadata().to_owned(),
        }
    }

    pub(super) fn send(&self, client: &ClientConfig, topic: &str) {
        let mut list = TopicPartitionList::new();
        let mut entry = list.add_partition(topic, 0);
        entry
            .set_offset(rdkafka::Offset::Offset(self.offset))
            .expect("an offset");
        entry.set_metadata(&self.text);
        let consumer: BaseConsumer = client.create().expect("a client");
        consumer.commit(&list, CommitMode::Sync).expect("committed");
    }

    fn committed(&self) -> Offset {
        Offset::new(self.offset).expect("an offset")
    }

    pub(super) fn metadata(&self) -> Metadata {
        keyway_rider::read(self.committed(), self.text.as_bytes(), DEFAULT_MAX_WINDOW)
    }

    /// Returns the hole map and the key offsets, as the owner of `partition` reads them.
    pub(super) fn progress(&self, partition: &Partition<'_>) -> Result<Progress, MetadataError> {
        let text = self.text.as_bytes();
        keyway_rider::Metadata::decode(Some(partition), self.committed(), text, DEFAULT_MAX_WINDOW)
            .into_progress()
    }

    pub(super) fn sections(&self) -> Sections {
        sections_of(&self.metadata().rider)
    }

    pub(super) fn descriptor(&self) -> Vec<u8> {
        self.sections().descriptor.expect("a descriptor")
    }

    pub(super) fn with_sections(self, change: impl FnOnce(&mut Sections)) -> Self {
        let mut sections = self.sections();
        change(&mut sections);
        let rider = Offer::Rider(RiderBytes::new(sections.encode()).expect("a rider"));
        let map = self.metadata().map.expect("a hole map").map;
        let map = CommitMap::in_format(MapFormat::Compact, &map, &Limits::default());
        let text = map.with(&rider).text;
        Self { text, ..self }
    }
}
