//! Topic metadata queries. They have their own thread, so that an unreachable broker does not delay a restore.

use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Receiver;
use keyway_core::Timestamp;

use crate::api::subscription::{Match, Subscription};
use crate::base::replies::Replies;
use crate::cluster::Response;
use crate::cluster::retention::Retention;
use crate::kafka::{ClientError, GroupClient, OffsetSpec, TopicIdentity, TopicPartition};

/// A topic metadata query.
#[derive(Debug)]
pub(crate) enum TopicQuery {
    /// Lists the cluster's topics, from any broker.
    Topics { requested_at: Timestamp },
    /// Counts the partitions of the subscribed topics. Unless records wait for the count, it has a short timeout.
    PartitionCount { is_awaited: bool },
    /// Fetches the log end offsets of these partitions.
    LogEnds(Vec<TopicPartition>),
    /// Fetches the retention settings of a topic.
    Retention(Arc<str>),
    /// Fetches the ids of these topics. A topic that was deleted and recreated has a new id.
    Ids {
        topics: Vec<Arc<str>>,
        requested_at: Timestamp,
    },
}

/// The response to [`TopicQuery::Topics`].
#[derive(Debug)]
pub(crate) struct TopicsListed {
    pub(crate) requested_at: Timestamp,
    /// `None` if no broker responded.
    pub(crate) found: Option<FoundTopics>,
}

/// The topics that a broker lists.
#[derive(Debug)]
pub(crate) struct FoundTopics {
    pub(crate) topics: Vec<String>,
    /// The topics that each pattern of the subscription matches.
    pub(crate) matched: Vec<Match>,
}

/// The response to [`TopicQuery::Ids`].
#[derive(Debug)]
pub(crate) struct TopicIdsFetched {
    pub(crate) requested_at: Timestamp,
    /// `None` if no broker responded.
    pub(crate) ids: Option<Vec<TopicIdentity>>,
}

/// The request timeout. A healthy broker responds in milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The request timeout when the subscription has patterns. The response may list many thousands of topics, and the
/// connection may not be open yet.
const PATTERN_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The thread that fetches topic metadata.
pub(crate) struct TopicFetcher {
    pub(crate) group: GroupClient,
    pub(crate) responses: Replies<Response>,
    pub(crate) subscription: Arc<Subscription>,
}

impl TopicFetcher {
    /// Runs the thread until the job sender is dropped.
    pub(crate) fn run(self, queries: &Receiver<TopicQuery>) {
        for query in queries {
            let response = match query {
                TopicQuery::Topics { requested_at } => Response::TopicsListed(TopicsListed {
                    requested_at,
                    found: self.topics(),
                }),
                TopicQuery::PartitionCount { is_awaited } => {
                    Response::PartitionsCounted(self.partition_count(is_awaited))
                }
                TopicQuery::LogEnds(partitions) => {
                    Response::LogEndsFetched(self.log_ends(&partitions))
                }
                TopicQuery::Retention(topic) => {
                    let configs = self.group.topic_settings(&topic, REQUEST_TIMEOUT);
                    let retention = configs.ok().and_then(|configs| Retention::of(&configs));
                    Response::RetentionFetched(topic, retention)
                }
                TopicQuery::Ids {
                    topics,
                    requested_at,
                } => Response::TopicIdsFetched(TopicIdsFetched {
                    requested_at,
                    ids: self.group.topic_ids(&topics, REQUEST_TIMEOUT).ok(),
                }),
            };
            if !self.responses.send(response) {
                return;
            }
        }
    }

    fn log_ends(&self, partitions: &[TopicPartition]) -> Vec<(TopicPartition, i64)> {
        let ends = self
            .group
            .log_positions(partitions, OffsetSpec::Latest, REQUEST_TIMEOUT);
        let ends = ends.unwrap_or_default().into_iter();
        ends.filter_map(|(partition, end)| Some((partition, end.ok()?.0)))
            .collect()
    }

    fn partition_count(&self, is_awaited: bool) -> Option<usize> {
        let timeout = if is_awaited {
            PATTERN_REQUEST_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let partitions = subscribed_partitions(&self.group, &self.subscription, timeout);
        Some(partitions.ok()?.len())
    }

    fn topics(&self) -> Option<FoundTopics> {
        let wait = match self.subscription.has_patterns() {
            true => PATTERN_REQUEST_TIMEOUT,
            false => REQUEST_TIMEOUT,
        };
        let topics = self.group.topics(wait).ok()?;
        let matched = self.subscription.matches(&topics);
        Some(FoundTopics { topics, matched })
    }
}

/// Returns the partitions of the subscribed topics, sorted. Only a pattern needs a listing of all topics.
pub(super) fn subscribed_partitions(
    group: &GroupClient,
    subscription: &Subscription,
    timeout: Duration,
) -> Result<Vec<TopicPartition>, ClientError> {
    if !subscription.has_patterns() {
        return group.partitions_of(subscription.names(), timeout);
    }
    let all = group.partitions(timeout)?;
    let topics = all.chunk_by(|one, other| one.topic == other.topic);
    let subscribed = topics.filter(|topic| subscription.reads(&topic[0].topic));
    Ok(subscribed.flatten().cloned().collect())
}
