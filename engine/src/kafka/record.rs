//! Parts of a record other than the fields that `native/message.rs` reads in place.

use std::sync::Arc;

use keyway_offsets::{KeySelector, Offset};

use super::NativeRecord;

/// A received record's partition as a topic address and a partition number, so that looking it up needs no hashing of
/// the topic name.
///
/// See [`NativeRecord::partition_token`] for how long it is valid.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PartitionToken {
    pub(super) topic: usize,
    pub(super) partition: i32,
}

/// A record's timestamp in milliseconds since the Unix epoch, by the topic's `message.timestamp.type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Timestamp {
    /// Set by the producer.
    Created(i64),
    /// Set by the broker when it appended the record.
    Appended(i64),
}

impl Timestamp {
    /// Returns the milliseconds since the Unix epoch, for either timestamp type.
    pub(crate) fn millis(self) -> i64 {
        match self {
            Self::Created(millis) | Self::Appended(millis) => millis,
        }
    }
}

/// The parts of a synthetic record, for [`NativeRecord::synthetic`].
#[derive(Clone, Debug)]
pub(crate) struct RecordParts {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) timestamp: Option<Timestamp>,
    /// Names are bytes so that a test can make a name that is not UTF-8.
    pub(crate) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub(crate) leader_epoch: Option<i32>,
}

impl RecordParts {
    /// Returns the parts of a record without key, value, time or headers.
    pub(crate) fn new(topic: impl Into<Arc<str>>, partition: i32, offset: i64) -> Self {
        Self {
            topic: topic.into(),
            partition,
            offset,
            key: None,
            value: None,
            timestamp: None,
            headers: Vec::new(),
            leader_epoch: None,
        }
    }
}

impl NativeRecord {
    /// Returns the stable hash of the record's ordering key, if it has one.
    #[inline]
    pub(crate) fn ordering_hash(&self, selector: &KeySelector) -> Option<u64> {
        let offset = Offset::new(self.offset())?;
        selector.hash_of_record(offset, self.key(), |name| self.last_header(name))
    }

    /// Returns the value of the last header with this name, unless it is null or the headers are malformed.
    pub(crate) fn last_header(&self, name: &str) -> Option<&[u8]> {
        let headers = self.header_source().ok()?.iter();
        headers
            .filter(|(other, _)| *other == name.as_bytes())
            .last()?
            .1
    }

    /// Copies the record, so that it no longer keeps its fetched batch in memory.
    pub(crate) fn copy(&self) -> Self {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let source = self.header_source();
        let headers = source.iter().flat_map(|source| source.iter());
        let parts = RecordParts {
            key: owned(self.key()),
            value: owned(self.value()),
            timestamp: self.timestamp(),
            headers: headers
                .map(|(name, value)| (name.to_vec(), owned(value)))
                .collect(),
            leader_epoch: self.leader_epoch(),
            ..RecordParts::new(self.topic_name(), self.partition(), self.offset())
        };
        Self::synthetic_with(parts, source.err())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::native::Failure;

    #[test]
    fn copy_keeps_header_error() {
        let error = Some(Failure::invalid("truncated".to_owned()));
        let record = NativeRecord::synthetic_with(RecordParts::new("t", 0, 0), error.clone());
        assert_eq!(record.copy().header_source().err(), error);
    }
}
