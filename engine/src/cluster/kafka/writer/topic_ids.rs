//! Detects that an output topic was recreated, by its id.
//!
//! librdkafka (2.16.0) ignores the new topic's leaders while their epochs are below the old topic's, so the producer has
//! to be replaced. That looks like an outage, in which a new producer would duplicate what the old one has written
//! without an acknowledgement. So a topic's id is fetched after its first write, and again while its writes are late or
//! fail. Transactions need none of this, since each timeout replaces their producer.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;

use crate::base::runbook;
use crate::kafka::{AdminClient, GroupClient, TopicId, TopicIdentity, client_thread};

/// The age at which a message is late, and the min time between two requests for one topic's id.
pub(super) const RECHECK_AFTER: Duration = Duration::from_secs(5);

/// The min time between two requests.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The request timeout, after which the request is repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The time that a new client gets to connect and log in.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// The ids of the topics that a producer has used. librdkafka keeps those topics for as long.
#[derive(Default)]
struct KnownIds {
    /// Each topic's last id, unless it has never had one, and the time of its latest response.
    topics: HashMap<Arc<str>, (Option<TopicId>, Instant)>,
    has_changed: bool,
}

impl KnownIds {
    fn record(&mut self, topic: &str, id: Option<TopicId>, now: Instant) {
        let (known, checked_at) = self.topics.entry(topic.into()).or_insert((id, now));
        *checked_at = now;
        // A topic that was missing at first may have been deleted just after a write.
        if id.is_some() && std::mem::replace(known, id) != id {
            self.has_changed = true;
            tracing::warn!(
                topic,
                runbook = runbook::OUTPUTS_REFUSED,
                "an output topic has a new id: replacing the Kafka producer"
            );
        }
    }
}

/// The client that fetches the ids.
#[derive(Clone)]
pub(crate) enum TopicIdSource {
    Member(GroupClient),
    /// Requests are rare, so each opens a client with these properties.
    OtherCluster(ClientConfig),
}

impl TopicIdSource {
    fn fetch(&self, topics: &[Arc<str>]) -> Option<Vec<TopicIdentity>> {
        match self {
            Self::Member(group) => group
                .topic_ids(topics, group.extend_timeout(REQUEST_TIMEOUT))
                .ok(),
            Self::OtherCluster(config) => {
                let admin = AdminClient::open(config, false).ok()?.ok()?;
                admin.avoid_full_listings(topics);
                admin
                    .group()
                    .topic_ids(topics, CONNECT_TIMEOUT + REQUEST_TIMEOUT)
                    .ok()
            }
        }
    }
}

/// Fetches the ids on another thread.
pub(super) struct OutputTopicIds {
    source: TopicIdSource,
    known: KnownIds,
    /// The topics to request, until a response has them.
    wanted: BTreeSet<Arc<str>>,
    request: Option<JoinHandle<Option<Vec<TopicIdentity>>>>,
    next_request_at: Instant,
}

impl OutputTopicIds {
    pub(super) fn new(source: TopicIdSource) -> Self {
        Self {
            source,
            known: KnownIds::default(),
            wanted: BTreeSet::new(),
            request: None,
            next_request_at: Instant::now(),
        }
    }

    pub(super) fn on_written(&mut self, topic: Arc<str>) {
        if !self.known.topics.contains_key(&topic) {
            self.wanted.insert(topic);
        }
    }

    /// Records that a message is late or has failed.
    pub(super) fn on_unwritten(&mut self, topic: &str) {
        let known = self.known.topics.get(topic);
        let is_due = known.is_none_or(|(_, checked_at)| checked_at.elapsed() >= RECHECK_AFTER);
        if is_due && !topic.is_empty() && !self.wanted.contains(topic) {
            self.wanted.insert(topic.into());
        }
    }

    /// Handles a response, and sends the next request if one is due.
    pub(super) fn poll(&mut self) {
        if self.wanted.is_empty() {
            return;
        }
        let now = Instant::now();
        let finished = self.request.take_if(|request| request.is_finished());
        if let Some(Ok(Some(ids))) = finished.map(JoinHandle::join) {
            for (topic, id) in ids {
                self.wanted.remove(&*topic);
                self.known.record(&topic, id.ok().flatten(), now);
            }
        } else if self.request.is_none() && now >= self.next_request_at {
            self.next_request_at = now + REQUEST_INTERVAL;
            let (source, topics) = (self.source.clone(), Vec::from_iter(self.wanted.clone()));
            let fetch = client_thread(move || source.fetch(&topics));
            let thread = thread::Builder::new().name("keyway-topic-id".to_owned());
            self.request = thread.spawn(fetch).ok();
        }
    }

    pub(super) fn has_changed(&self) -> bool {
        self.known.has_changed
    }

    pub(super) fn on_producer_discarded(&mut self) {
        self.known = KnownIds::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_id_is_a_change() {
        // Zero stands for a missing topic, or a broker without ids.
        for (ids, has_changed) in [
            ([7, 7, 7], false),
            ([0, 0, 0], false),
            ([7, 0, 7], false),
            ([7, 0, 8], true),
            ([0, 8, 8], true),
        ] {
            let mut known = KnownIds::default();
            for id in ids {
                known.record("t", TopicId::new([id; 16]), Instant::now());
            }
            assert_eq!(known.has_changed, has_changed, "{ids:?}");
        }
    }
}
