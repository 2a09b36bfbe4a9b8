//! Groups a transaction's plain messages by partition, so that librdkafka takes many with one call.

use std::time::Instant;

use crate::cluster::kafka::writer::{Layout, Placement, Producers};
use crate::kafka::{NotWritten, Outgoing, PlainMessages};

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

impl<'m> Runs<'m> {
    /// Adds a message without headers and timestamp. Returns false if librdkafka has to choose its partition.
    #[inline]
    pub(super) fn push(
        &mut self,
        message: &Outgoing<'m>,
        number: u64,
        producers: &mut Producers,
    ) -> bool {
        let position = self
            .topics
            .iter()
            .position(|topic| topic.name == message.topic);
        let position = position.unwrap_or_else(|| {
            let layout = producers.layout(message.topic, Instant::now());
            let count = layout.as_ref().map_or(0, Layout::partitions);
            let partitions = std::iter::repeat_with(PlainMessages::default)
                .take(count)
                .collect();
            self.topics.push(TopicRuns {
                name: message.topic,
                layout,
                partitions,
            });
            self.topics.len() - 1
        });
        if position > 0 {
            self.topics.swap(0, position);
        }
        let topic = &mut self.topics[0];
        let Some(Placement::Partition(partition)) =
            topic.layout.as_ref().map(|it| it.place(message))
        else {
            return false;
        };
        topic.partitions[partition].push(message.key, message.value, number);
        self.has_messages = true;
        true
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
            // The topic was recreated with fewer partitions, which is no fault of the message.
            if failure.is_unknown_partition() {
                producers.forget_layout(&failure.topic);
                *failure = NotWritten::producer_error(failure.error.clone(), &failure.topic);
            }
        }
        rejected
    }
}
