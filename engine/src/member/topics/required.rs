//! The topics that the member needs and does not read. librdkafka reports nothing about them, or only at their first use.
//!
//! Each is checked until it exists or has proved to work. The checks begin once a broker has responded.

use std::time::Duration;

use keyway_core::{CommitAnswer, Timestamp};

use crate::base::runbook;
use crate::cluster::Cluster;
use crate::cluster::jobs::commits::Transacted;
use crate::cluster::jobs::topics::{RequiredTopic, TopicFinding, TopicQuery};
use crate::config::resolved::Settings;
use crate::kafka::{ClientError, InternalTopic};
use crate::status::health::NotReady;
use crate::status::snapshot::{Trouble, TroubleKind};

const OFFSETS: RequiredTopic = RequiredTopic::Internal(InternalTopic::Offsets);
const TRANSACTIONS: RequiredTopic = RequiredTopic::Internal(InternalTopic::Transactions);

/// How long a coordinator has to prove that it works, before its topic is checked. Most members then need no check.
const COORDINATOR_GRACE: Duration = Duration::from_secs(5);

/// How long a coordinator must fail before a mere suspicion is reported. Loading or moving takes less.
const SUSPICION_AFTER: Duration = Duration::from_secs(30);

/// The interval between two checks of a missing topic.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The delay after a check without a response. Some brokers never respond to its requests.
const RETRY_DELAY: Duration = Duration::from_secs(30);

pub(crate) struct RequiredTopics {
    watches: Vec<Watch>,
    is_started: bool,
    is_in_flight: bool,
}

struct Watch {
    topic: RequiredTopic,
    /// `None` while only a failure of the coordinator would make another check worthwhile.
    due_at: Option<Timestamp>,
    /// Since when the topic's coordinator has been needed, and has not responded.
    awaited_since: Option<Timestamp>,
    /// Why the topic is missing, and since when that is known.
    missing: Option<(ClientError, Timestamp)>,
}

impl RequiredTopics {
    pub(super) fn new(settings: &Settings) -> Self {
        let mut topics = vec![OFFSETS];
        if settings.commit.transactional {
            topics.push(TRANSACTIONS);
        }
        for letters in settings
            .routes
            .iter()
            .filter_map(|route| route.dead_letters.as_ref())
        {
            let topic = RequiredTopic::DeadLetters(letters.topic().into());
            if !topics.contains(&topic) {
                topics.push(topic);
            }
        }
        Self::of(topics)
    }

    fn of(topics: Vec<RequiredTopic>) -> Self {
        let watch = |topic| Watch {
            topic,
            due_at: None,
            awaited_since: None,
            missing: None,
        };
        Self {
            watches: topics.into_iter().map(watch).collect(),
            is_started: false,
            is_in_flight: false,
        }
    }

    /// Requests the check that has been due the longest, unless one is in flight.
    pub(crate) fn check_if_due(&mut self, cluster: &mut impl Cluster, now: Timestamp) {
        if !self.is_started && !self.watches.is_empty() && cluster.cluster_id().is_some() {
            self.start(now);
        }
        if let Some(query) = self.due_query(now) {
            cluster.topic_query(query);
        }
    }

    fn start(&mut self, now: Timestamp) {
        self.is_started = true;
        for watch in &mut self.watches {
            watch.due_at = Some(match watch.topic {
                RequiredTopic::Internal(_) => now.after(COORDINATOR_GRACE),
                RequiredTopic::DeadLetters(_) => now,
            });
            if watch.topic == OFFSETS {
                watch.awaited_since = Some(now);
            }
        }
    }

    fn due_query(&mut self, now: Timestamp) -> Option<TopicQuery> {
        if self.is_in_flight {
            return None;
        }
        let is_due = |watch: &&Watch| watch.due_at.is_some_and(|at| at <= now);
        let watch = self
            .watches
            .iter()
            .filter(is_due)
            .min_by_key(|watch| watch.due_at)?;
        self.is_in_flight = true;
        Some(TopicQuery::Required {
            topic: watch.topic.clone(),
            was_missing: watch.missing.is_some(),
        })
    }

    /// Records the result of a check. Returns a suspicion that is to be reported as a client error.
    pub(crate) fn on_response(
        &mut self,
        topic: &RequiredTopic,
        finding: TopicFinding,
        now: Timestamp,
    ) -> Option<ClientError> {
        self.is_in_flight = false;
        let watch = self.watch_mut(topic)?;
        watch.due_at = Some(now.after(RECHECK_INTERVAL));
        match finding {
            TopicFinding::Fine => self.end_watch(topic),
            TopicFinding::NoResponse => watch.due_at = Some(now.after(RETRY_DELAY)),
            TopicFinding::Missing(error) => watch.record_missing(error, now),
            TopicFinding::Suspected(_) if matches!(topic, RequiredTopic::DeadLetters(_)) => {
                tracing::warn!(
                    topic = topic.name(),
                    runbook = runbook::DEAD_LETTERS_BLOCKED,
                    "the dead-letter topic does not exist yet: create it, unless the brokers auto-create topics"
                );
                self.end_watch(topic);
            }
            TopicFinding::Suspected(error) => {
                watch.missing = None;
                let reported_at = watch
                    .awaited_since
                    .map(|since| since.after(SUSPICION_AFTER));
                if reported_at.is_some_and(|at| at <= now) {
                    return Some(error);
                }
                watch.due_at = reported_at;
            }
        }
        None
    }

    /// Records that the group coordinator has assigned partitions, or none.
    pub(crate) fn on_assigned(&mut self) {
        self.end_watch(&OFFSETS);
    }

    pub(crate) fn on_transaction(&mut self, response: &Transacted, now: Timestamp) {
        let Some(watch) = self.watch_mut(&TRANSACTIONS) else {
            return;
        };
        let mut parts = response.end.finished.partitions.iter();
        if parts.any(|part| part.answer == CommitAnswer::Stored) {
            self.end_watch(&TRANSACTIONS);
        } else if response.got_no_response {
            watch.awaited_since.get_or_insert(now);
            watch.due_at.get_or_insert(now);
        } else {
            watch.awaited_since = None;
        }
    }

    fn watch_mut(&mut self, topic: &RequiredTopic) -> Option<&mut Watch> {
        self.watches.iter_mut().find(|watch| watch.topic == *topic)
    }

    fn end_watch(&mut self, topic: &RequiredTopic) {
        self.watches.retain(|watch| {
            let is_ended = watch.topic == *topic;
            if is_ended && watch.missing.is_some() {
                tracing::info!(
                    topic = topic.name(),
                    "the topic is no longer reported as missing"
                );
            }
            !is_ended
        });
    }

    /// Returns a reason for each internal topic that can't be created.
    pub(crate) fn not_ready(&self, now: Timestamp) -> impl Iterator<Item = NotReady> {
        self.watches.iter().filter_map(move |watch| {
            let (error, since) = watch.missing.as_ref()?;
            matches!(watch.topic, RequiredTopic::Internal(_)).then(|| NotReady::Denied {
                error: error.clone(),
                lasting: now.since(*since),
            })
        })
    }

    /// Returns a problem for each missing dead-letter topic. The member stays ready, since no record waits for it yet.
    pub(crate) fn troubles(&self, now: Timestamp) -> impl Iterator<Item = Trouble> {
        self.watches.iter().filter_map(move |watch| {
            let (error, since) = watch.missing.as_ref()?;
            matches!(watch.topic, RequiredTopic::DeadLetters(_)).then(|| Trouble {
                topic: Some(watch.topic.name().into()),
                behind: Some(0),
                ..Trouble::new(TroubleKind::DeadLettersBlocked, now.since(*since)).with_error(error)
            })
        })
    }
}

impl Watch {
    fn record_missing(&mut self, error: ClientError, now: Timestamp) {
        let since = self.missing.as_ref().map(|(_, since)| *since);
        match &self.topic {
            _ if since.is_some() => {}
            RequiredTopic::Internal(topic) => tracing::error!(
                topic = topic.name(),
                %error,
                runbook = runbook::NO_COORDINATOR,
                "the brokers can't create an internal topic: waiting for it"
            ),
            RequiredTopic::DeadLetters(topic) => tracing::error!(
                topic = &**topic,
                runbook = runbook::DEAD_LETTERS_BLOCKED,
                "the dead-letter topic does not exist: create it, or each record that is given up blocks its key"
            ),
        }
        self.missing = Some((error, since.unwrap_or(now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    fn started(topic: RequiredTopic) -> RequiredTopics {
        let mut required = RequiredTopics::of(vec![topic]);
        required.start(at(0));
        required
    }

    fn missing() -> TopicFinding {
        TopicFinding::Missing(ClientError::missing_topic("t"))
    }

    fn suspected() -> TopicFinding {
        TopicFinding::Suspected(ClientError::timed_out())
    }

    #[test]
    fn assignment_clears_missing_offsets_topic() {
        let mut required = started(OFFSETS);
        assert!(required.due_query(at(4)).is_none());
        assert!(required.due_query(at(5)).is_some());
        assert!(required.due_query(at(6)).is_none(), "one is in flight");
        required.on_response(&OFFSETS, missing(), at(6));
        assert_eq!(required.not_ready(at(7)).count(), 1);
        required.on_assigned();
        required.on_response(&OFFSETS, missing(), at(8));
        assert_eq!(required.not_ready(at(9)).count(), 0);
        assert!(required.due_query(at(999)).is_none());
    }

    #[test]
    fn suspicion_needs_a_lasting_failure() {
        let mut required = started(OFFSETS);
        assert!(required.on_response(&OFFSETS, suspected(), at(6)).is_none());
        assert!(required.due_query(at(29)).is_none());
        assert!(required.due_query(at(30)).is_some());
        assert!(
            required
                .on_response(&OFFSETS, suspected(), at(31))
                .is_some()
        );
        assert_eq!(required.not_ready(at(31)).count(), 0);

        let mut idle = started(TRANSACTIONS);
        assert!(
            idle.on_response(&TRANSACTIONS, suspected(), at(60))
                .is_none()
        );
        assert!(idle.due_query(at(999)).is_none());
    }

    #[test]
    fn missing_dlq_is_a_trouble_until_it_exists() {
        let topic = RequiredTopic::DeadLetters("dead".into());
        let mut required = started(topic.clone());
        assert!(required.due_query(at(0)).is_some());
        for finding in [missing(), TopicFinding::NoResponse] {
            required.on_response(&topic, finding, at(1));
            assert_eq!(required.troubles(at(1)).count(), 1);
            assert_eq!(required.not_ready(at(1)).count(), 0);
        }
        required.on_response(&topic, TopicFinding::Fine, at(40));
        assert_eq!(required.troubles(at(40)).count(), 0);

        let mut unsure = started(topic.clone());
        assert!(unsure.on_response(&topic, suspected(), at(60)).is_none());
        assert_eq!(unsure.troubles(at(60)).count(), 0);
    }
}
