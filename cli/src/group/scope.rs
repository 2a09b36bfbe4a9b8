//! The value of `--topic` that selects a topic, or some of its partitions.

use keyway::TopicPartition;

/// A topic, or some of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) topic: String,
    /// The selected partitions; empty for all partitions of the topic.
    partitions: Vec<i32>,
}

impl Scope {
    /// Parses `orders`, `orders:4`, `orders/4` and `orders:0,1,2`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "a topic, or a topic with partitions, like orders:4 or orders:0,1,2";
        let number = |text: &str| text.trim().parse().ok().filter(|number| *number >= 0);
        let (topic, partitions) = match text.split_once([':', '/']) {
            Some((topic, list)) => (topic, list.split(',').map(number).collect()),
            None => (text, Some(Vec::new())),
        };
        match (topic.trim().to_owned(), partitions) {
            (topic, Some(partitions)) if !topic.is_empty() => Ok(Self { topic, partitions }),
            _ => Err(EXPECTED.to_owned()),
        }
    }

    /// Returns the partitions that were named.
    pub(super) fn named(&self) -> impl Iterator<Item = TopicPartition> {
        let partitions = self.partitions.iter();
        partitions.map(|&number| TopicPartition::new(&*self.topic, number))
    }

    pub(super) fn includes(&self, tp: &TopicPartition) -> bool {
        *tp.topic == self.topic
            && (self.partitions.is_empty() || self.partitions.contains(&tp.partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_topic_with_partitions() {
        for (text, partitions) in [("a-1", &[][..]), ("a-1/4", &[4]), ("a-1:0, 2", &[0, 2])] {
            let scope = Scope::parse(text).expect(text);
            assert_eq!((&*scope.topic, &*scope.partitions), ("a-1", partitions));
        }
        for text in ["", ":1", "a:", "a:-1", "a:1:2"] {
            assert!(Scope::parse(text).is_err(), "{text}");
        }
    }
}
