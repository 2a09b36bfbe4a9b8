//! Topics of a transaction that fail: those it writes to, and those whose offsets it commits.

use keyway_core::CommitAnswer;

use super::Transactor;
use super::writes::Writes;
use crate::kafka::TopicPartition;

impl Transactor {
    /// Forgets those of the coordinator's unknown topics that exist.
    pub(super) fn look_for_unknown(&mut self, names: &[TopicPartition]) {
        let unknown = &mut self.state.unknown_topics;
        if !names.iter().any(|name| unknown.contains(&name.topic)) {
            return;
        }
        match self.group.topics(self.timeout) {
            Ok(topics) => unknown.retain(|topic| !topics.iter().any(|name| **name == **topic)),
            // The next transaction finds out: the coordinator refuses offsets of unknown topics.
            Err(_) => unknown.clear(),
        }
    }

    /// Returns the topics that work again: they refused messages earlier, and accepted some in this transaction.
    pub(super) fn healed(&mut self, writes: &Writes, answers: &[CommitAnswer]) -> Vec<String> {
        if self.state.failing_topics.is_empty() {
            return Vec::new();
        }
        let is_stored = |index: &usize| answers[*index] == CommitAnswer::Stored;
        let stored = (0..answers.len()).filter(is_stored);
        let topics = stored.flat_map(|index| writes.topics_of(index));
        topics
            .filter(|topic| self.state.failing_topics.accept(topic))
            .map(|topic| topic.to_string())
            .collect()
    }
}
