//! What can happen to topics, offsets and members in a deploy. For Keyway's own tests, and not under semver.

use std::time::Duration;

use keyway_offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway_rider::descriptor::metadata_after_reset;

use super::TestCluster;
use crate::api::errors::build::BuildError;
use crate::engine::builder::Builder;
use crate::kafka::{TopicId, TopicPartition};
use crate::testing::TestEngine;

impl TestCluster {
    /// Returns a topic's current id.
    #[doc(hidden)]
    pub fn topic_id(&self, topic: &str) -> TopicId {
        self.topics.id(topic)
    }

    /// Deletes a topic with every group's offsets in it, and creates it again with another id.
    #[doc(hidden)]
    pub fn recreate_topic(&mut self, topic: &str) -> &mut Self {
        let partitions = self.partitions(topic);
        self.topics.delete(topic);
        for engine in self.engines.values_mut() {
            engine.log.delete_commits(|name| &*name.topic == topic);
        }
        self.create_topic(topic, partitions)
    }

    /// Deletes all offsets of a group.
    #[doc(hidden)]
    pub fn expire_offsets(&mut self, group: &str) -> &mut Self {
        self.engine(group).log.delete_commits(|_| true);
        self
    }

    /// With `true`, the group's next member starts while the previous one is still listed, as in a rolling deploy. That one
    /// processes nothing more, and leaves with `false`.
    #[doc(hidden)]
    pub fn overlap_members(&mut self, group: &str, overlap: bool) -> &mut Self {
        let log = &mut self.engine(group).log;
        if overlap {
            log.add_member();
        } else {
            log.other_member = None;
        }
        self
    }

    /// Runs a second member of the builder's group for `time`, and returns it stopped. As with an incremental assignor, it gets only the
    /// topics that the first one does not read, whose assignment stays as it is. The first is paused meanwhile.
    ///
    /// # Errors
    /// Fails in the same cases as [`Builder::build`].
    #[doc(hidden)]
    pub fn run_canary(
        &mut self,
        builder: Builder,
        time: Duration,
    ) -> Result<TestEngine, BuildError> {
        let settings = builder.build_without_brokers()?.settings;
        let group = settings
            .client
            .client
            .get("group.id")
            .unwrap_or_default()
            .to_owned();
        let mut partitions = Vec::from_iter(self.topics.lock().partitions.keys().cloned());
        let first = self.engine(&group);
        partitions.retain(|name| {
            settings.subscription.reads(&name.topic)
                && !first.settings.subscription.reads(&name.topic)
        });
        let (first_member, mut log) = (first.log.member, std::mem::take(&mut first.log));
        log.add_member();
        let mut canary = TestEngine::with_log_and_clock(settings, log, &self.clock);
        partitions
            .iter()
            .for_each(|name| canary.assign_partition(name));
        // The caller reads the result from the engine.
        let _ = canary.advance(time).stop(time);
        let mut log = std::mem::take(&mut canary.log);
        (log.member, log.other_member) = (first_member, None);
        log.generation += 1;
        self.engines
            .entry(group)
            .and_modify(|first| first.log = log);
        Ok(canary)
    }

    /// Sets how many offsets a joining topic's scan reads around each commit, so that short logs can exceed that.
    #[doc(hidden)]
    pub fn set_scan_window(&mut self, group: &str, offsets: i64) -> &mut Self {
        self.engine(group).log.scan_window = Some(offsets);
        self
    }

    /// Moves an offset as Kafka's own tool does.
    #[doc(hidden)]
    pub fn reset_offset_without_metadata(
        &mut self,
        group: &str,
        partition: &TopicPartition,
        to: Offset,
    ) -> &mut Self {
        self.engine(group)
            .log
            .commit(partition, to, None, String::new());
        self
    }

    /// Moves an offset as `keyway group reset` does.
    #[doc(hidden)]
    pub fn reset_offset(
        &mut self,
        group: &str,
        partition: &TopicPartition,
        to: Offset,
    ) -> &mut Self {
        let log = &mut self.engine(group).log;
        let commit = log.commits().find(|(name, ..)| *name == partition);
        let has_map = log.progress(partition, DEFAULT_MAX_WINDOW).is_some();
        let metadata = commit.and_then(|(_, from, rider)| {
            metadata_after_reset(from, &rider, has_map, log.generation as u32)
        });
        log.commit(partition, to, None, metadata.unwrap_or_default());
        self
    }
}
