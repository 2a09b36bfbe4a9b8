//! Settings of sequential dispatch, which stages use to keep the order of their emissions.

use std::sync::Arc;
use std::time::Duration;

use keyway_core::MergePlace;

use crate::kafka::TopicPartition;

/// Starts a partition's records one after the other, lowest ready offset first. It needs transactions, and a handler
/// that is neither async nor batched.
#[derive(Clone, Debug, Default)]
pub struct Sequencing {
    /// Topics whose partitions of the same number are merged by timestamp.
    pub merged_topics: Vec<Arc<str>>,
    /// How long a record waits for a merged partition that is at its log end.
    pub idle_wait: Duration,
    /// For each merged topic, the groups that write it, directly or through others. Each comes after those that it reads.
    pub upstream: Vec<Vec<UpstreamGroup>>,
}

/// A consumer group whose outputs reach a merged topic.
#[derive(Clone, Debug)]
pub struct UpstreamGroup {
    /// The `group.id`.
    pub id: String,
    /// The topics that the group reads.
    pub sources: Vec<Arc<str>>,
}

impl Sequencing {
    pub(crate) fn has_merge(&self) -> bool {
        !self.merged_topics.is_empty()
    }

    /// Returns the index and the upstream groups of each merged topic that has some.
    pub(crate) fn topics_with_upstream(
        &self,
    ) -> impl Iterator<Item = (usize, &Vec<UpstreamGroup>)> {
        self.upstream
            .iter()
            .enumerate()
            .filter(|(_, groups)| !groups.is_empty())
    }

    /// Returns the partition's place in its merge, if its topic is merged.
    pub(crate) fn place_of(&self, partition: &TopicPartition) -> Option<MergePlace> {
        let topic = self
            .merged_topics
            .iter()
            .position(|topic| *topic == partition.topic)?;
        Some(MergePlace {
            partition: partition.partition,
            topic,
        })
    }
}
