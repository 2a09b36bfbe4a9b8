//! Questions to ask before a member starts: which topics it would read, and what it may do.

use std::collections::BTreeSet;

use super::asking::{CLUSTER, GROUP};
use super::{Group, GroupError};
use crate::kafka::{Outsider, Rights};
use crate::subscription::Subscription;

impl Group {
    /// Returns the rights of this client to the group. A broker may not tell them for a group that does not exist yet.
    ///
    /// # Errors
    /// When there is no answer, or the client may not even see the group.
    pub fn rights(&self) -> Result<Rights, GroupError> {
        self.ask(GROUP, "the rights to the group", Outsider::group_rights)
    }

    /// Returns the rights of this client to a topic, or `None` if it does not exist. A client without any right to the name
    /// does not learn that.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn topic_rights(&self, topic: &str) -> Result<Option<Rights>, GroupError> {
        let topic = topic.to_owned();
        self.ask(CLUSTER, "the rights to the topic", move |outsider, left| {
            outsider.topic_rights(&topic, left)
        })
    }

    /// Returns a topic's `max.message.bytes`, or `None` without the topic or the right DESCRIBE_CONFIGS to it.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn max_message_bytes(&self, topic: &str) -> Result<Option<u64>, GroupError> {
        let value = self.topic_setting(topic, "max.message.bytes")?;
        Ok(value.and_then(|bytes| bytes.parse().ok()))
    }

    /// Returns a topic's setting, such as `cleanup.policy`, or `None` without the topic or the right DESCRIBE_CONFIGS to it.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn topic_setting(&self, topic: &str, name: &str) -> Result<Option<String>, GroupError> {
        let (topic, name) = (topic.to_owned(), name.to_owned());
        self.ask(CLUSTER, "the topic's settings", move |outsider, left| {
            outsider.topic_setting(&topic, &name, left)
        })
    }

    /// Returns the topics that an engine would read now with this name or [pattern](crate::Builder::topic_pattern), sorted.
    /// One that [`Builder::build`](crate::Builder::build) refuses matches nothing.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn topics_matching(&self, pattern: &str) -> Result<Vec<String>, GroupError> {
        let subscription = Subscription::of([pattern]).unwrap_or_default();
        let partitions = self.ask(CLUSTER, "the cluster's topics", Outsider::partitions)?;
        let topics = partitions.iter().map(|partition| &*partition.topic);
        let topics = BTreeSet::from_iter(topics).into_iter();
        let read = topics.filter(|topic| subscription.reads(topic));
        Ok(read.map(str::to_owned).collect())
    }
}
