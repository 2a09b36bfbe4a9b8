//! Fetches the topic ids of the partitions to restore.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::kafka::{ClientError, GroupClient, TopicId};

/// The timeout of a request for topic ids. Brokers without them respond at once.
pub(super) const TOPIC_ID_TIMEOUT: Duration = Duration::from_secs(5);

/// The id of each topic, or the error of fetching it. Brokers before 2.8 have none.
pub(super) type IdsByTopic = HashMap<Arc<str>, Result<Option<TopicId>, ClientError>>;

/// Returns the ids of these topics. Sends no request if there are none.
pub(super) fn fetch_topic_ids(
    group: &GroupClient,
    topics: &[Arc<str>],
    timeout: Duration,
) -> IdsByTopic {
    if topics.is_empty() {
        return HashMap::new();
    }
    match group.topic_ids(topics, timeout) {
        Ok(ids) => ids
            .into_iter()
            .map(|(topic, id)| (topic.into(), id))
            .collect(),
        Err(error) => {
            let failed = |topic| (Arc::clone(topic), Err(error.clone()));
            topics.iter().map(failed).collect()
        }
    }
}
