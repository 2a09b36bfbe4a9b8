//! Chooses the partitions of a transaction's messages, and groups the plain ones by partition, so that librdkafka takes many with one call.

use std::time::Instant;

use crate::cluster::kafka::writer::{Layout, Placement, Producers};
use crate::kafka::{ClientError, NotWritten, Outgoing, PlainMessages, Producer};

#[derive(Default)]
pub(super) struct Runs<'m> {
    /// The latest message's topic is the first.
    topics: Vec<TopicRuns<'m>>,
    has_messages: bool,
}

struct TopicRuns<'m> {
    name: &'m str,
    layout: Option<Layout>,
    partitions: Vec<PlainMessages<'m>>,
}

impl TopicRuns<'_> {
    #[inline]
    fn partition_of(&self, message: &Outgoing<'_>) -> Option<usize> {
        match self.layout.as_ref()?.place(message) {
            Placement::Partition(partition) => Some(partition),
            Placement::Any | Placement::Unknown => None,
        }
    }
}

impl<'m> Runs<'m> {
    /// Makes this topic the first.
    #[inline]
    fn select(&mut self, name: &'m str, producers: &mut Producers) -> &mut TopicRuns<'m> {
        let position = self.topics.iter().position(|topic| topic.name == name);
        let position = position.unwrap_or_else(|| {
            let layout = producers.layout(name, Instant::now());
            let count = layout.as_ref().map_or(0, Layout::partitions);
            let partitions = std::iter::repeat_with(PlainMessages::default)
                .take(count)
                .collect();
            self.topics.push(TopicRuns {
                name,
                layout,
                partitions,
            });
            self.topics.len() - 1
        });
        if position > 0 {
            self.topics.swap(0, position);
        }
        &mut self.topics[0]
    }

    /// Adds a message without headers and timestamp. Returns false if librdkafka has to choose its partition.
    #[inline]
    pub(super) fn push(
        &mut self,
        message: &Outgoing<'m>,
        number: u64,
        producers: &mut Producers,
    ) -> bool {
        let topic = self.select(message.topic, producers);
        let Some(partition) = topic.partition_of(message) else {
            return false;
        };
        topic.partitions[partition].push(message.key, message.value, number);
        self.has_messages = true;
        true
    }

    /// Passes any other message to librdkafka at once, so call [`Self::flush`] first. It is placed like the plain ones, since
    /// librdkafka learns of added partitions at another time. `produce` gets the producer, and the choice of the partition.
    ///
    /// # Errors
    /// If there is no producer.
    pub(super) fn produce_alone(
        &mut self,
        topic: &'m str,
        producers: &mut Producers,
        produce: impl FnOnce(
            &Producer,
            &mut dyn FnMut(&Outgoing<'_>) -> Option<i32>,
        ) -> Result<(), NotWritten>,
    ) -> Result<Result<(), NotWritten>, ClientError> {
        let (topic, mut chosen) = (self.select(topic, producers), None);
        let mut produced = produce(producers.current()?, &mut |message| {
            chosen = topic
                .partition_of(message)
                .map(|partition| partition as i32);
            chosen
        });
        if let (Err(failure), Some(_)) = (&mut produced, chosen) {
            excuse_stale_layout(failure, producers);
        }
        Ok(produced)
    }

    /// Passes the messages to librdkafka. Returns those that will get no delivery report, by their numbers.
    #[inline]
    pub(super) fn flush(&mut self, producers: &mut Producers) -> Vec<(u64, NotWritten)> {
        let mut rejected = Vec::new();
        // A topic has a layout only while its producer exists.
        if std::mem::take(&mut self.has_messages)
            && let Ok(producer) = producers.current()
        {
            for topic in &mut self.topics {
                for (partition, plain) in (0..).zip(&mut topic.partitions) {
                    rejected.extend(producer.produce_plain(topic.name, partition, plain));
                }
            }
        }
        for (_, failure) in &mut rejected {
            excuse_stale_layout(failure, producers);
        }
        rejected
    }
}

/// An unknown partition means that the topic was recreated with fewer, which is no fault of the message.
fn excuse_stale_layout(failure: &mut NotWritten, producers: &mut Producers) {
    if failure.is_unknown_partition() {
        producers.forget_layout(&failure.topic);
        *failure = NotWritten::producer_error(failure.error.clone(), &failure.topic);
    }
}
