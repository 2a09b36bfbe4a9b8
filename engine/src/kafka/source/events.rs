//! Events of a source, made from what librdkafka reports.

use std::collections::HashSet;
use std::sync::Arc;

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::Source;
use crate::base::panics::guarded;
use crate::kafka::native::{CallbackEvent, Failure, MessageFailure, Protocol};
use crate::kafka::{ClientError, TopicPartition};

/// An event that [`Source::next_event`] returns between records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum SourceEvent {
    /// These partitions are assigned. Respond with [`Source::assign`] and the whole list, even if it is empty.
    Assign(Vec<TopicPartition>),
    /// These partitions are revoked. Respond with [`Source::unassign`] and the whole list, even if it is empty. Commits
    /// are possible until then.
    Revoke(Vec<TopicPartition>),
    /// These partitions already belong to other members. Respond as to `Revoke`; nothing can be committed.
    Lost(Vec<TopicPartition>),
    /// The client has rejoined its group under the classic protocol. That releases the partitions of a revoke in
    /// progress, and under an eager protocol all partitions. Normally there are none. It needs no response.
    Rejoined,
    /// Everything before `offset` was delivered, and there is no record at `offset` yet.
    EndOfPartition { tp: TopicPartition, offset: i64 },
    /// The offset is outside the log, or the log was truncated: [`Source::take_truncation`] returns where. The partition
    /// delivers nothing until [`Source::seek`] or a new assignment.
    OffsetOutOfRange {
        tp: TopicPartition,
        offset: i64,
        error: ClientError,
    },
    /// An error of one partition, otherwise like [`SourceEvent::Error`].
    PartitionError {
        tp: TopicPartition,
        error: ClientError,
    },
    /// librdkafka needs a token: [`GroupClient::set_token`](crate::kafka::GroupClient::set_token).
    TokenRefresh,
    /// The client is unusable, for a reason that may pass. Its partitions are lost: end their assignments, and then respond with
    /// [`Source::replace_client`].
    ConsumerFailed(ClientError),
    /// A client-level error. After a [`ClientError::Fatal`] the source is unusable.
    Error(ClientError),
}

/// Interned topic names.
#[derive(Debug, Default)]
pub(super) struct TopicNames(HashSet<Arc<str>>);

impl TopicNames {
    fn shared(&mut self, name: &str) -> Arc<str> {
        if let Some(topic) = self.0.get(name) {
            return Arc::clone(topic);
        }
        let topic: Arc<str> = name.into();
        self.0.insert(Arc::clone(&topic));
        topic
    }

    fn partition(&mut self, topic: &str, partition: i32) -> TopicPartition {
        TopicPartition {
            topic: self.shared(topic),
            partition,
        }
    }

    fn partitions(&mut self, partitions: &[(String, i32)]) -> Vec<TopicPartition> {
        let partitions = partitions.iter();
        partitions
            .map(|(topic, partition)| self.partition(topic, *partition))
            .collect()
    }
}

impl Source {
    /// Returns the event for an error that came in place of a record.
    pub(super) fn message_event(&mut self, failed: MessageFailure) -> SourceEvent {
        let MessageFailure {
            failure,
            topic,
            partition,
            offset,
        } = failed;
        let Some(topic) = topic.as_deref().filter(|_| partition >= 0) else {
            return SourceEvent::Error(ClientError::about(failure, topic.as_deref()));
        };
        let tp = self.topics.partition(topic, partition);
        let is = |code: Rd| failure.code == code as i32;
        if is(Rd::RD_KAFKA_RESP_ERR__PARTITION_EOF) {
            return SourceEvent::EndOfPartition { tp, offset };
        }
        let is_out_of_range = is(Rd::RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET)
            || is(Rd::RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE)
            || is(Rd::RD_KAFKA_RESP_ERR__LOG_TRUNCATION);
        if !is_out_of_range {
            let error = ClientError::about(failure, Some(topic));
            return SourceEvent::PartitionError { tp, error };
        }
        if let Some(truncated_at) =
            parse_truncation(&failure.text).filter(|_| !self.positions.is_ignored(&tp))
        {
            self.truncations.insert(tp.clone(), truncated_at);
        }
        let error = ClientError::about(failure, Some(topic));
        SourceEvent::OffsetOutOfRange { tp, offset, error }
    }

    /// Queues the events of the callbacks that ran in a poll, and reports rejoins in their place among them.
    pub(super) fn queue_callback_events(&mut self) {
        let joins = self.shared.client().joins().sent();
        if std::mem::replace(&mut self.joins_reported, joins) != joins {
            self.report_rejoin();
        }
        let mut has_rebalance = false;
        for callback in self.shared.client().take_events() {
            has_rebalance |= matches!(
                callback,
                CallbackEvent::Assign { .. } | CallbackEvent::Revoke { lost: false, .. }
            );
            let event = self.callback_event(callback);
            self.events.extend(event);
        }
        if has_rebalance && self.shared.client().joins().is_in_progress() {
            self.report_rejoin();
        }
    }

    fn report_rejoin(&mut self) {
        self.rebalance.rejoined();
        self.events.push_back(SourceEvent::Rejoined);
    }

    /// Converts an event queued by a callback. Statistics are consumed here and yield `None`.
    fn callback_event(&mut self, callback: CallbackEvent) -> Option<SourceEvent> {
        Some(match callback {
            CallbackEvent::Assign {
                partitions,
                protocol,
            } => {
                self.rebalance.assign_announced(protocol);
                self.is_eager = protocol != Protocol::Cooperative;
                match self.rebalance.check_usable() {
                    Ok(()) => SourceEvent::Assign(self.topics.partitions(&partitions)),
                    Err(error) => SourceEvent::Error(error),
                }
            }
            CallbackEvent::Revoke {
                partitions,
                protocol,
                lost,
            } => {
                let partitions = self.topics.partitions(&partitions);
                self.rebalance
                    .revoke_announced(protocol, partitions.clone());
                if lost {
                    SourceEvent::Lost(partitions)
                } else {
                    SourceEvent::Revoke(partitions)
                }
            }
            CallbackEvent::Error { code, text } => self.client_event(code, text),
            CallbackEvent::TokenRefresh => SourceEvent::TokenRefresh,
            CallbackEvent::Statistics(json) => {
                self.fetched.report(&json);
                if let Some(report) = &self.config.on_statistics {
                    guarded(|| report(&String::from_utf8_lossy(&json)));
                }
                return None;
            }
        })
    }

    fn client_event(&mut self, code: i32, text: String) -> SourceEvent {
        let named = partition_named_in(&text);
        let named = named.map(|(topic, partition)| self.topics.partition(topic, partition));
        let failure = Failure { code, text };
        match named {
            Some(tp) => SourceEvent::PartitionError {
                error: ClientError::about(failure, Some(&tp.topic)),
                tp,
            },
            None => SourceEvent::Error(ClientError::of(failure)),
        }
    }
}

/// Finds the partition that an error is about when librdkafka (2.16.0) names it only in the text, as for a partition that was
/// deleted or may not be read: `orders [3]: desired partition is no longer available (..)`.
fn partition_named_in(text: &str) -> Option<(&str, i32)> {
    let (topic, rest) = text.split_once(" [")?;
    let (partition, _) = rest.split_once("]: ")?;
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let partition = partition.parse().ok()?;
    (topic.bytes().all(is_name) && !topic.is_empty()).then_some((topic, partition))
}

/// A phrase in every librdkafka (2.16.0) error about a truncated log.
const TRUNCATION_PHRASE: &str = "log truncation detected";

/// The phrase that precedes the truncation offset, which librdkafka reports only in the error message.
const END_OFFSET_PREFIX: &str = "broker end offset is ";

/// Returns the truncation offset, if the error message reports a truncation: a leader election lost records, or the
/// topic was recreated.
///
/// A leader that knows none of the consumed epochs names no offset. The result is then 0: records are read again, and
/// none is skipped.
fn parse_truncation(text: &str) -> Option<i64> {
    if !text.contains(TRUNCATION_PHRASE) {
        return None;
    }
    let number = text
        .split_once(END_OFFSET_PREFIX)
        .map_or("", |(_, rest)| rest);
    let digits = number.find(|char: char| !char.is_ascii_digit());
    let number = &number[..digits.unwrap_or(number.len())];
    Some(number.parse().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::{parse_truncation, partition_named_in};

    #[test]
    fn parses_partition_from_error_message() {
        let gone =
            "my.topic_1-x [12]: desired partition is no longer available (Broker: Unknown topic)";
        assert_eq!(partition_named_in(gone), Some(("my.topic_1-x", 12)));
        for text in [
            "",
            "127.0.0.1:9092/1: Connect to ipv4#127.0.0.1:9092 failed",
            "1/1 brokers are down",
            "a topic [x]: gone",
            "two words [1]: gone",
            " [1]: gone",
        ] {
            assert_eq!(partition_named_in(text), None, "{text}");
        }
    }

    /// The messages are from `rdkafka_offset.c`.
    #[test]
    fn parses_truncation_offset() {
        let at = "Partition log truncation detected at offset 100 (leader epoch 3): broker end offset is 50 (offset \
                  leader epoch 3). Reset to INVALID.: Local: Partition log truncation detected (broker 1)";
        assert_eq!(parse_truncation(at), Some(50));
        let nowhere = "No epoch found less or equal to offset 100 (leader epoch 7): broker end offset is -1 (offset \
                       leader epoch -1). Reset using configured policy.: Local: Partition log truncation detected";
        assert_eq!(parse_truncation(nowhere), Some(0));
        let gone = "fetch failed due to requested offset not available on the broker: Broker: Offset out of range";
        assert_eq!(parse_truncation(gone), None);
    }
}
