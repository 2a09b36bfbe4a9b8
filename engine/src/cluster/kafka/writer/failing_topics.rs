//! Topics that messages could not be written to.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use super::Producers;
use crate::kafka::{DeniedWhat, NotWritten};

/// The timeout of a metadata request for a missing topic. Messages to other topics wait meanwhile.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);

/// The max number of topics tracked. Beyond that all are forgotten, which costs a metadata request or delays a status
/// line.
const MAX_TOPICS: usize = 1_000;

/// Topics that have rejected or delayed messages and accepted none since.
#[derive(Debug, Default)]
pub(crate) struct FailingTopics {
    failed: HashSet<String>,
    /// Topics that were missing at the last attempt, in the order in which their metadata is refreshed.
    missing: VecDeque<String>,
}

impl FailingTopics {
    pub(crate) fn is_empty(&self) -> bool {
        self.failed.is_empty()
    }

    /// Returns true if any topic was missing at its last attempt.
    pub(crate) fn any_missing(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Records a failure of the topic.
    pub(crate) fn record_failure(&mut self, topic: &str) {
        if self.failed.len() >= MAX_TOPICS {
            self.failed.clear();
        }
        self.failed.insert(topic.to_owned());
    }

    /// Records that the topic accepted a message. Returns true if it was failing.
    pub(crate) fn accept(&mut self, topic: &str) -> bool {
        self.failed.remove(topic)
    }

    /// Remembers the topic of this failure if it is missing.
    pub(crate) fn record_missing(&mut self, failure: &NotWritten) {
        let Some(DeniedWhat::MissingTopic(topic)) = failure.error.denied_what() else {
            return;
        };
        if self.missing.len() >= MAX_TOPICS {
            self.missing.clear();
        }
        if !self.missing.contains(topic) {
            self.missing.push_back(topic.clone());
        }
    }

    /// Refreshes the metadata of one missing topic, so that librdkafka discovers it if it was created since. Returns
    /// false if no `wanted` topic is missing.
    pub(crate) fn refresh_missing(
        &mut self,
        producers: &mut Producers,
        is_wanted: impl Fn(&str) -> bool,
    ) -> bool {
        let Some(topic) = self.next_missing(is_wanted) else {
            return false;
        };
        if let Ok(producer) = producers.current() {
            producer.refresh_topic(&topic, METADATA_TIMEOUT);
        }
        true
    }

    /// Refreshes the metadata of all `wanted` missing topics, and returns those that a broker still reports as missing.
    pub(crate) fn still_missing(
        &mut self,
        producers: &mut Producers,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let Ok(producer) = producers.current() else {
            return Vec::new();
        };
        // Ends at the first request without a response, so that an outage costs one timeout.
        let refreshed = std::iter::from_fn(|| {
            let topic = self.next_missing(&is_wanted)?;
            Some((producer.refresh_topic(&topic, METADATA_TIMEOUT)?, topic))
        });
        let missing = refreshed.filter(|(partitions, _)| *partitions == 0);
        missing.map(|(_, topic)| topic).collect()
    }

    fn next_missing(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<String> {
        let index = self.missing.iter().position(|topic| is_wanted(topic))?;
        self.missing.remove(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::ClientError;

    fn missing(topic: &str) -> NotWritten {
        NotWritten::message_error(ClientError::missing_topic(topic), topic)
    }

    /// If the first topic were refreshed every time, the creation of the second would never be noticed.
    #[test]
    fn missing_topics_refresh_round_robin() {
        let mut topics = FailingTopics::default();
        let mut refreshed = Vec::new();
        for _ in 0..4 {
            topics.record_missing(&missing("a"));
            topics.record_missing(&missing("b"));
            refreshed.extend(topics.next_missing(|_| true));
        }
        assert_eq!(refreshed, ["a", "b", "a", "b"]);
        assert_eq!(topics.next_missing(|topic| topic == "c"), None);
    }

    #[test]
    fn topic_fails_until_a_write_succeeds() {
        let mut topics = FailingTopics::default();
        topics.record_failure("a");
        assert!(!topics.is_empty() && !topics.accept("b"));
        assert!(topics.accept("a") && !topics.accept("a"));
        assert!(topics.is_empty());
    }

    #[test]
    fn tracked_topics_are_bounded() {
        let mut topics = FailingTopics::default();
        for number in 0..2 * MAX_TOPICS {
            topics.record_failure(&number.to_string());
            topics.record_missing(&missing(&number.to_string()));
        }
        assert!(topics.failed.len() <= MAX_TOPICS && topics.missing.len() <= MAX_TOPICS);
    }
}
