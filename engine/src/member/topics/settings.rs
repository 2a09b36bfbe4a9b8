//! The retention and cleanup policy of the topics that have waiting records. No other topic's are requested.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use keyway_core::Timestamp;

use crate::cluster::Cluster;
use crate::cluster::jobs::topics::TopicQuery;
use crate::cluster::retention::Retention;
use crate::member::check_timer::CheckTimer;

/// How often the settings of a topic with waiting records are fetched.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// How often they are requested while they can't be read. By default no key is deferred without them.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct TopicSettings {
    topics: HashMap<Arc<str>, Entry>,
    timer: CheckTimer,
}

#[derive(Default)]
struct Entry {
    /// `None` until the first response.
    retention: Option<Retention>,
    requested_at: Option<Timestamp>,
    /// When a partition last needed them.
    needed_at: Timestamp,
}

impl TopicSettings {
    pub(crate) fn mark_needed(&mut self, topics: Vec<Arc<str>>, now: Timestamp) {
        for topic in topics {
            self.topics.entry(topic).or_default().needed_at = now;
        }
    }

    /// Requests the settings that are needed, and missing or old.
    pub(crate) fn refresh_if_due(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if !self.timer.take_due(now) {
            return;
        }
        self.topics
            .retain(|_, topic| now.since(topic.needed_at) < REFRESH_INTERVAL);
        for (name, topic) in &mut self.topics {
            let interval = match topic.retention {
                Some(Retention::UNKNOWN) => RETRY_INTERVAL,
                _ => REFRESH_INTERVAL,
            };
            if topic
                .requested_at
                .is_none_or(|at| now.since(at) >= interval)
            {
                topic.requested_at = Some(now);
                cluster.topic_query(TopicQuery::Retention(Arc::clone(name)));
            }
        }
    }

    /// A failed request keeps what was known.
    pub(crate) fn on_response(&mut self, topic: &str, retention: Retention) {
        if let Some(topic) = self.topics.get_mut(topic)
            && (retention != Retention::UNKNOWN || topic.retention.is_none())
        {
            topic.retention = Some(retention);
        }
    }

    /// Returns a topic's settings, if they were needed recently and the brokers have responded.
    pub(crate) fn of(&self, topic: &str) -> Option<Retention> {
        self.topics.get(topic)?.retention
    }

    /// Returns true if a topic is known not to be compacted.
    pub(crate) fn is_uncompacted(&self, topic: &str) -> bool {
        self.of(topic).and_then(|its| its.is_compacted) == Some(false)
    }
}
