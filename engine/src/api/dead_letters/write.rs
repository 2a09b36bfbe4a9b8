//! Builds the message that is produced to a dead-letter topic.
//!
//! Its timestamp is the time of writing. With the record's own, retention could delete it before anyone reads it.

use std::sync::Arc;

use keyway_causal::{HEADER, LINEAGE_HEADER, is_reserved};

use super::{DeadLetterFormat, envelope};
use crate::api::record::Record;
use crate::kafka::{Outgoing, RawHeader};

/// The group and the member that dead-letter a record.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) group: Arc<str>,
    /// The member's id in its group; `None` while it is not in the group.
    pub(crate) member: Option<Arc<str>>,
    /// True if the dead letter goes to another cluster than that of its record.
    pub(crate) is_other_cluster: bool,
}

/// Header names of the failure metadata. The topic always comes first.
pub(super) mod header_names {
    pub(crate) const TOPIC: &str = "keyway.dlq.topic";
    pub(crate) const PARTITION: &str = "keyway.dlq.partition";
    pub(crate) const OFFSET: &str = "keyway.dlq.offset";
    pub(crate) const TOPIC_ID: &str = "keyway.dlq.topic_id";
    pub(crate) const TIMESTAMP: &str = "keyway.dlq.timestamp";
    pub(crate) const ATTEMPTS: &str = "keyway.dlq.attempts";
    pub(crate) const FIRST_FAILURE: &str = "keyway.dlq.first_failure";
    pub(crate) const LAST_FAILURE: &str = "keyway.dlq.last_failure";
    pub(crate) const ERROR: &str = "keyway.dlq.error";
    pub(crate) const GROUP: &str = "keyway.dlq.group";
    pub(crate) const MEMBER: &str = "keyway.dlq.member";
    pub(crate) const HAD_OUTPUTS: &str = "keyway.dlq.had_outputs";
    pub(crate) const OTHER_CLUSTER: &str = "keyway.dlq.other_cluster";
    /// The record's replay count. It is one of the record's own headers, not part of the failure metadata.
    pub(crate) const REPLAYS: &str = "keyway.dlq.replays";
    pub(crate) const HEADERS_UNREADABLE: &str = "keyway.dlq.headers_unreadable";
}

/// Returns true for the headers that a dead letter's own stamp and lineage replace.
pub(super) fn is_causal(name: &[u8]) -> bool {
    is_reserved(name) || name == LINEAGE_HEADER.as_bytes()
}

/// A dead letter to be produced: a record with its failure metadata.
#[derive(Debug)]
pub(crate) struct OutgoingDeadLetter<'r> {
    record: &'r Record,
    /// The metadata headers, which follow the record's own.
    metadata: Vec<(&'static str, String)>,
    /// The envelope that replaces the record's value.
    envelope: Option<Vec<u8>>,
}

impl<'r> OutgoingDeadLetter<'r> {
    /// Builds a record's dead letter. `now` is in milliseconds since the Unix epoch.
    pub(crate) fn of(
        record: &'r Record,
        form: DeadLetterFormat,
        origin: &Origin,
        now: i64,
    ) -> Self {
        let mut metadata = vec![
            (header_names::TOPIC, record.topic().to_owned()),
            (header_names::PARTITION, record.partition().to_string()),
            (header_names::OFFSET, record.offset().to_string()),
        ];
        let mut add =
            |name, value: Option<String>| metadata.extend(value.map(|value| (name, value)));
        let number = |number: i64| number.to_string();
        add(
            header_names::TOPIC_ID,
            record.topic_id().map(|id| id.to_string()),
        );
        add(header_names::TIMESTAMP, record.timestamp().map(number));
        add(header_names::ATTEMPTS, Some(record.attempt().to_string()));
        let failures = record.failures();
        let first = failures.as_ref().map(|failures| failures.first_at);
        let last = failures.as_ref().map(|failures| failures.last_at);
        add(header_names::FIRST_FAILURE, first.map(number));
        add(header_names::LAST_FAILURE, last.map(number));
        add(
            header_names::ERROR,
            failures.map(|failures| failures.error.to_string()),
        );
        add(header_names::GROUP, Some(origin.group.to_string()));
        add(
            header_names::MEMBER,
            origin.member.as_ref().map(ToString::to_string),
        );
        add(
            header_names::HAD_OUTPUTS,
            record.had_outputs().then(|| true.to_string()),
        );
        add(
            header_names::OTHER_CLUSTER,
            origin.is_other_cluster.then(|| true.to_string()),
        );
        let unreadable = record.headers().err();
        add(
            header_names::HEADERS_UNREADABLE,
            unreadable.map(|why| why.to_string()),
        );
        match form {
            DeadLetterFormat::Headers => Self {
                record,
                metadata,
                envelope: None,
            },
            DeadLetterFormat::Envelope => Self {
                record,
                envelope: Some(envelope::encode(record, &metadata, now)),
                metadata: Vec::new(),
            },
        }
    }

    /// Returns all headers: the record's own in order, then the failure metadata.
    ///
    /// With causal delivery the dead letter has causes of its own, so `stamp` and `lineage` replace the record's.
    pub(crate) fn headers<'h>(
        &'h self,
        stamp: Option<&'h [u8]>,
        lineage: Option<&'h [u8]>,
    ) -> Vec<RawHeader<'h>> {
        let own = self.record.headers().into_iter().flatten();
        let own = own.map(|header| (header.name_bytes(), header.value()));
        let own = own.filter(|(name, _)| stamp.is_none() || !is_causal(name));
        let metadata = self.metadata.iter();
        own.chain(metadata.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))))
            .chain(stamp.map(|stamp| (HEADER.as_bytes(), Some(stamp))))
            .chain(lineage.map(|lineage| (LINEAGE_HEADER.as_bytes(), Some(lineage))))
            .collect()
    }

    /// Returns the dead letter as a message for the producer.
    pub(crate) fn outgoing<'m>(
        &'m self,
        topic: &'m str,
        headers: &'m [RawHeader<'m>],
    ) -> Outgoing<'m> {
        Outgoing {
            topic,
            partition: None,
            key: self.record.key(),
            value: self.envelope.as_deref().or(self.record.value()),
            headers,
            // Use the time of the write, so that the topic's retention starts then.
            timestamp: None,
        }
    }
}
