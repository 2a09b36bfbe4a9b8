//! The topics that an application needs, and their creation.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use keyway::__private::NO_TIME_ROLL;
use keyway::__private::create_topic;
use keyway::ClientConfig;

use crate::application::Application;
use crate::error::{Fault, StageError};
use crate::stage::{Logic, Stage};
use crate::topics;

/// A topic that an application reads or writes; from [`Application::topics`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequiredTopic {
    /// The topic's name in the cluster.
    pub name: String,
    /// The topic configs that it must have. A sink's `segment.ms` keeps retention from deleting emissions with old timestamps.
    /// Leave that one out of a sink that you compact, since only rolled segments are compacted.
    pub settings: Vec<(&'static str, &'static str)>,
    /// The topics whose partition count it must have: a changelog's source, or the other sources of a merge.
    pub co_partitioned_with: Vec<String>,
    /// True for a topic of ticks, each of whose partitions ticks.
    pub has_ticks: bool,
}

impl Application {
    /// Returns the sources, sinks, changelogs and tick topics of the stages that run, sorted by name. Dead-letter topics
    /// are not included.
    pub fn topics(&self) -> Vec<RequiredTopic> {
        let mut topics = BTreeMap::new();
        for declared in self.enabled_stages().flat_map(Stage::topics) {
            let name = self.topic(declared).to_string();
            let topic = RequiredTopic {
                name: name.clone(),
                settings: Vec::new(),
                co_partitioned_with: Vec::new(),
                has_ticks: false,
            };
            topics.insert(name, topic);
        }
        let mut change = |declared: &str, change: &dyn Fn(&mut RequiredTopic)| {
            topics
                .entry(self.topic(declared).to_string())
                .and_modify(change);
        };
        let co_partition = |topic: &mut RequiredTopic, other: &str| {
            let other = self.topic(other).to_string();
            if other != topic.name && !topic.co_partitioned_with.contains(&other) {
                topic.co_partitioned_with.push(other);
            }
        };
        for stage in self.enabled_stages() {
            for (source, logic) in &stage.sources {
                match logic {
                    Logic::Handler(_) => {}
                    Logic::Ticks { .. } => change(source, &|topic| topic.has_ticks = true),
                    Logic::Fold { changelog, logic } => {
                        change(changelog, &|topic| {
                            topic.settings = vec![("cleanup.policy", "compact")];
                            co_partition(topic, source);
                        });
                        if logic.has_wake_handler() {
                            change(source, &|topic| {
                                topic.settings = vec![("cleanup.policy", "delete")];
                            });
                        }
                    }
                }
            }
            for source in stage.merged_sources() {
                change(source, &|topic| {
                    stage
                        .merged_sources()
                        .for_each(|other| co_partition(topic, other));
                });
            }
        }
        // The writer may run in another process, which finds the topic created.
        let sinks = self.stages.iter().flat_map(|stage| &stage.sinks);
        for sink in sinks {
            change(sink, &|topic| {
                if !topic.settings.contains(&NO_TIME_ROLL) {
                    topic.settings.push(NO_TIME_ROLL);
                }
            });
        }
        topics.into_values().collect()
    }

    /// Creates those of [`topics`](Self::topics) that are missing, and returns their names. Existing topics stay as they
    /// are. Needs the Create ACL. Waits up to a minute until the brokers list the new topics.
    ///
    /// A topic gets the partition count of an existing one that it must match, or else `partitions`. Tick topics get
    /// one partition. The replication factor is the brokers' default.
    ///
    /// # Errors
    /// If the declaration is invalid, `partitions` is 0, or the cluster does not create a topic.
    pub fn create_topics(
        &self,
        client: &ClientConfig,
        partitions: u32,
    ) -> Result<Vec<String>, StageError> {
        self.check()?;
        let failed = |fault| StageError::new(&self.name, fault);
        let default = NonZeroU32::new(partitions).ok_or_else(|| {
            failed(Fault::Declaration(
                "create topics with at least one partition".into(),
            ))
        })?;
        let group = topics::open(self, client)?;
        let existing = topics::partition_counts(&group).map_err(failed)?;
        let (required, mut created) = (self.topics(), Vec::new());
        for topic in required
            .iter()
            .filter(|topic| !existing.contains_key(&*topic.name))
        {
            let count = existing_count(topic, &required, &existing);
            let count = count.unwrap_or(if topic.has_ticks { 1 } else { default.get() });
            let result = create_topic(&group, &topic.name, count, &topic.settings);
            if result.map_err(|error| {
                failed(Fault::TopicNotCreated {
                    topic: topic.name.clone(),
                    error: Box::new(error),
                })
            })? {
                created.push(topic.name.clone());
            }
        }
        if !created.is_empty() {
            // The topics exist in any case, and the start reports those that it can't find.
            let _ = topics::await_created(&group, &created);
        }
        Ok(created)
    }
}

/// Returns the partition count of an existing topic that `topic` must match, directly or through others.
fn existing_count(
    topic: &RequiredTopic,
    all: &[RequiredTopic],
    existing: &BTreeMap<Arc<str>, usize>,
) -> Option<u32> {
    let mut related = vec![topic];
    let mut next = 0;
    while let Some(current) = related.get(next).copied() {
        if let Some(count) = existing.get(&*current.name) {
            return u32::try_from(*count).ok();
        }
        for other in all {
            let is_linked = current.co_partitioned_with.contains(&other.name)
                || other.co_partitioned_with.contains(&current.name);
            if is_linked && !related.contains(&other) {
                related.push(other);
            }
        }
        next += 1;
    }
    None
}
