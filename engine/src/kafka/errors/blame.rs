//! Blame for messages that were not written: it decides what follows for the record.

use std::ops::RangeInclusive;

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::{ClientError, DeniedWhat};

/// The cause of a message that was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kafka) enum Blame {
    /// The message itself. It would be refused again.
    Message,
    /// Some message of its batch; the broker does not tell which. In a smaller batch it may be accepted.
    Batch,
    /// Another message of its batch, which the broker has named.
    Neighbour,
    /// No message at all: a broker is away, an answer was lost, or the producer can't go on.
    Nobody,
}

/// The other messages whose delivery reports came together with that of a refused one.
///
/// A broker gives a batch one answer, and librdkafka reports all messages of a batch at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kafka) enum Company {
    /// None: the message was alone in its batch, or in no batch.
    None,
    /// The batch had other messages, and the broker named those that are to blame. Brokers since 2.4 do so for records
    /// that break a topic's rules.
    Named,
    /// Others, and none is named. librdkafka (2.16.0) also reports it so if the broker named exactly one.
    Unnamed,
}

impl ClientError {
    /// Returns true if the message itself is refused and would be again. False for errors of a broker, a connection or the
    /// producer.
    pub(crate) fn is_of_the_message(&self) -> bool {
        self.blame(Company::None) == Blame::Message
    }

    /// Returns the cause of a message that failed with this error. `company` tells what was reported together with it.
    pub(in crate::kafka) fn blame(&self, company: Company) -> Blame {
        match self {
            Self::Denied {
                what: DeniedWhat::Topic(_) | DeniedWhat::MissingTopic(_),
                ..
            } => Blame::Message,
            Self::Denied { .. } | Self::Closed => Blame::Nobody,
            _ if self
                .code()
                .is_some_and(|code| is_of_a_neighbour(code.number)) =>
            {
                Blame::Neighbour
            }
            _ if self.passes() => Blame::Nobody,
            _ if company == Company::Unnamed => Blame::Batch,
            _ => Blame::Message,
        }
    }

    /// Returns true if the same message may be accepted later.
    ///
    /// UNKNOWN_SERVER_ERROR is not among these errors: the message may be what the broker fails on, each time.
    fn passes(&self) -> bool {
        let of_messages = [
            Rd::RD_KAFKA_RESP_ERR__INVALID_ARG,
            Rd::RD_KAFKA_RESP_ERR__BAD_COMPRESSION,
            Rd::RD_KAFKA_RESP_ERR__NOT_IMPLEMENTED,
            Rd::RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE,
        ];
        let code = self.code();
        let is_local = code.is_some_and(|code| LOCAL_ERRORS.contains(&code.number));
        (is_local && !self.is_one_of(&of_messages)) || self.is_one_of(PASSING)
    }
}

/// Returns true if the broker refused the batch for another message, which has a report of its own.
pub(in crate::kafka) fn is_of_a_neighbour(number: i32) -> bool {
    number == Rd::RD_KAFKA_RESP_ERR__INVALID_DIFFERENT_RECORD as i32
}

/// The error numbers that are librdkafka's own.
const LOCAL_ERRORS: RangeInclusive<i32> =
    Rd::RD_KAFKA_RESP_ERR__BEGIN as i32..=Rd::RD_KAFKA_RESP_ERR__END as i32;

/// Errors of a broker or of the producer, not of a message.
const PASSING: &[Rd] = &[
    Rd::RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE,
    Rd::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
    Rd::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT,
    Rd::RD_KAFKA_RESP_ERR_BROKER_NOT_AVAILABLE,
    Rd::RD_KAFKA_RESP_ERR_REPLICA_NOT_AVAILABLE,
    Rd::RD_KAFKA_RESP_ERR_NETWORK_EXCEPTION,
    Rd::RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
    Rd::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE,
    Rd::RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
    Rd::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS,
    Rd::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    Rd::RD_KAFKA_RESP_ERR_NOT_CONTROLLER,
    Rd::RD_KAFKA_RESP_ERR_KAFKA_STORAGE_ERROR,
    Rd::RD_KAFKA_RESP_ERR_FENCED_LEADER_EPOCH,
    Rd::RD_KAFKA_RESP_ERR_UNKNOWN_LEADER_EPOCH,
    Rd::RD_KAFKA_RESP_ERR_THROTTLING_QUOTA_EXCEEDED,
    // An idempotent producer has lost its sequence, or a transaction has failed.
    Rd::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
    Rd::RD_KAFKA_RESP_ERR_DUPLICATE_SEQUENCE_NUMBER,
    Rd::RD_KAFKA_RESP_ERR_UNKNOWN_PRODUCER_ID,
    Rd::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_EPOCH,
    Rd::RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING,
    Rd::RD_KAFKA_RESP_ERR_PRODUCER_FENCED,
    Rd::RD_KAFKA_RESP_ERR_INVALID_TXN_STATE,
    Rd::RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS,
    Rd::RD_KAFKA_RESP_ERR_OPERATION_NOT_ATTEMPTED,
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::native::Failure;

    #[test]
    fn a_refusal_is_the_messages_the_batchs_or_nobodys() {
        let blame = |code: Rd, company| {
            ClientError::about(Failure::of_code(code as i32), Some("t")).blame(company)
        };
        for code in [
            Rd::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
            Rd::RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE,
            Rd::RD_KAFKA_RESP_ERR_INVALID_RECORD,
            Rd::RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP,
            Rd::RD_KAFKA_RESP_ERR_POLICY_VIOLATION,
            Rd::RD_KAFKA_RESP_ERR_UNKNOWN,
            Rd::RD_KAFKA_RESP_ERR__INVALID_ARG,
        ] {
            assert_eq!(blame(code, Company::None), Blame::Message, "{code:?}");
            assert_eq!(blame(code, Company::Named), Blame::Message, "{code:?}");
            assert_eq!(blame(code, Company::Unnamed), Blame::Batch, "{code:?}");
        }
        for (code, expected) in [
            (
                Rd::RD_KAFKA_RESP_ERR__INVALID_DIFFERENT_RECORD,
                Blame::Neighbour,
            ),
            (
                Rd::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
                Blame::Message,
            ),
            (Rd::RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION, Blame::Message),
            (Rd::RD_KAFKA_RESP_ERR__MSG_TIMED_OUT, Blame::Nobody),
            (Rd::RD_KAFKA_RESP_ERR__TRANSPORT, Blame::Nobody),
            (Rd::RD_KAFKA_RESP_ERR__PURGE_QUEUE, Blame::Nobody),
            (Rd::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, Blame::Nobody),
            (
                Rd::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
                Blame::Nobody,
            ),
            (
                Rd::RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED,
                Blame::Nobody,
            ),
        ] {
            for company in [Company::None, Company::Named, Company::Unnamed] {
                assert_eq!(blame(code, company), expected, "{code:?}");
            }
        }
    }
}
