//! Pre-flight queries: which topics a member would read, which operations its ACLs allow, and whether it could join.

use std::collections::{BTreeSet, HashMap};

use super::request::{CLUSTER, GROUP};
use super::{Group, GroupError};
use crate::api::subscription::Subscription;
use crate::kafka::{AdminClient, Diagnosis, InternalTopic, Rights};
#[cfg(feature = "serde")]
use crate::kafka::{
    ClientError, GroupClient, TopicPartition,
    assignor::conflicts::{self, AssignorConflict},
};

impl Group {
    /// Returns a topic's configs by name, such as `cleanup.policy`; none if the topic is missing or the client lacks the
    /// DESCRIBE_CONFIGS ACL for it.
    ///
    /// # Errors
    /// When the request times out.
    #[doc(alias = "describe_configs")]
    pub fn topic_settings(&self, topic: &str) -> Result<HashMap<String, String>, GroupError> {
        let topic = topic.to_owned();
        self.query(CLUSTER, "the topic's settings", move |admin, remaining| {
            admin.topic_settings(&topic, remaining)
        })
    }

    /// Creates a topic before a start. Returns false if it exists.
    pub(crate) fn create_topic(
        &self,
        name: &str,
        partitions: u32,
        settings: &[(&'static str, &'static str)],
    ) -> Result<bool, GroupError> {
        let (name, settings) = (name.to_owned(), settings.to_vec());
        let partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
        self.query(CLUSTER, "a new topic", move |admin, remaining| {
            admin.create_topic(&name, partitions, &settings, remaining)
        })
    }
}

#[cfg(feature = "serde")]
impl Group {
    /// Returns why the live group may reject a member with these properties.
    pub(crate) fn assignor_conflict(
        &self,
        member: &rdkafka::ClientConfig,
    ) -> Result<Option<AssignorConflict>, GroupError> {
        let described = self.query(GROUP, "the group's assignor", AdminClient::describe)?;
        Ok(conflicts::find(member, &described))
    }

    /// Runs a query about the group's commits over all partitions of a subscription, in chunks.
    pub(crate) fn query_commits<T: Send + 'static>(
        &self,
        subscription: &Subscription,
        query: impl Fn(
            &GroupClient,
            &[TopicPartition],
            std::time::Duration,
        ) -> Result<Vec<T>, ClientError>
        + Copy
        + Send
        + 'static,
    ) -> Result<Vec<T>, GroupError> {
        let mut partitions = self.all_partitions()?;
        partitions.retain(|partition| subscription.reads(&partition.topic));
        let mut results = Vec::new();
        for chunk in partitions.chunks(super::MAX_PARTITIONS_PER_REQUEST) {
            let chunk = chunk.to_vec();
            let request =
                move |admin: &AdminClient, remaining| query(&admin.group(), &chunk, remaining);
            results.extend(self.query(GROUP, "the group's commits", request)?);
        }
        Ok(results)
    }
}

/// Returns this client's authorized operations (ACLs) on the group. A broker may not report them for a group that
/// does not exist yet.
///
/// # Errors
/// When the request times out, or the client is not authorized to describe the group.
pub fn group_rights(group: &Group) -> Result<Rights, GroupError> {
    group.query(GROUP, "the group's ACLs", AdminClient::group_acls)
}

/// Returns this client's authorized operations (ACLs) on a topic, or `None` if the topic does not exist. A client
/// without any ACL for the name can't learn whether it exists.
///
/// # Errors
/// When the request times out.
pub fn topic_rights(group: &Group, topic: &str) -> Result<Option<Rights>, GroupError> {
    let topic = topic.to_owned();
    group.query(CLUSTER, "the topic's ACLs", move |admin, remaining| {
        admin.topic_rights(&topic, remaining)
    })
}

/// Returns why the brokers can't have a transaction coordinator, if that is certain. It initializes no transactional id.
pub fn transaction_log_error(group: &Group) -> Option<String> {
    let diagnosis = group.query(CLUSTER, "the transaction log", |admin, remaining| {
        admin.diagnose(InternalTopic::Transactions, remaining)
    });
    match diagnosis {
        Ok(Some(Diagnosis::Certain(error))) => Some(error.to_string()),
        _ => None,
    }
}

/// Lets the broker create a missing topic, if the client has `allow.auto.create.topics`.
///
/// # Errors
/// When the request times out.
pub fn auto_create_topic(group: &Group, topic: &str) -> Result<(), GroupError> {
    let topic = topic.to_owned();
    group.query(CLUSTER, "a new topic", move |admin, remaining| {
        admin.group().auto_create(&topic, remaining)
    })
}

/// Returns the topics that an engine would read now with this name or [pattern](crate::Builder::topic_pattern),
/// sorted. A pattern that [`Builder::build`](crate::Builder::build) rejects matches nothing.
///
/// # Errors
/// When the request times out.
pub fn topics_matching(group: &Group, pattern: &str) -> Result<Vec<String>, GroupError> {
    let subscription = Subscription::of([pattern]).unwrap_or_default();
    let partitions = group.query(CLUSTER, "the cluster's topics", AdminClient::partitions)?;
    let topics = partitions.iter().map(|partition| &*partition.topic);
    let topics = BTreeSet::from_iter(topics).into_iter();
    let read = topics.filter(|topic| subscription.reads(topic));
    Ok(read.map(str::to_owned).collect())
}
