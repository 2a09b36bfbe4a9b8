//! Outputs: records that a handler returns to have them sent.

mod acknowledged;
mod into_topic;
mod packed;
pub(crate) mod schema_ids;
mod topics;

use std::borrow::Cow;
use std::sync::Arc;

pub(crate) use self::acknowledged::AcknowledgedTopics;
pub use self::into_topic::IntoTopic;
pub(crate) use self::packed::{PackedOutput, PackedOutputs};
use self::schema_ids::CopiedSchemaIds;
pub(crate) use self::topics::OutputTopics;
use crate::api::origin::is_replay_header;
use crate::api::record::{Record, UnreadableHeaders};
use crate::base::debug_text::debug_as_text;
use crate::kafka::{Outgoing, RawHeader};

/// The names of the engine's own headers need no allocation.
type HeaderName = Cow<'static, [u8]>;

/// A record to send. A handler returns it, alone, in a `Vec`, or with [`Outcome::Send`](crate::Outcome::Send).
///
/// ```
/// use keyway::{Outcome, Output, Record};
///
/// fn enrich(record: &Record) -> Outcome {
///     let output = Output::to("orders.enriched")
///         .key_of(record)
///         .value("..")
///         .header("source", record.topic());
///     Outcome::Send(vec![output])
/// }
/// # let _ = keyway::Route::handler(enrich);
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Output {
    topic: Arc<str>,
    partition: Option<i32>,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(HeaderName, Option<Vec<u8>>)>,
    timestamp: Option<i64>,
    schema_ids: CopiedSchemaIds,
    /// The records that this output descends from, if lineages are written.
    pub(super) lineage: Option<Arc<keyway_causal::Lineage>>,
    /// The headers that only a replay sends. Those in `headers` are copies, and are not sent.
    replay_headers: Vec<(Vec<u8>, Vec<u8>)>,
}

debug_as_text!(Output: topic, partition, timestamp; key, value, headers; hide schema_ids, lineage, replay_headers);

impl Output {
    /// Creates an output to this topic. Key and value are null until they are set. To avoid copying the name for each
    /// output, keep it in an `Arc<str>` and pass that.
    pub fn to(topic: impl IntoTopic) -> Self {
        Self {
            topic: topic.into_topic(),
            partition: None,
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp: None,
            schema_ids: CopiedSchemaIds::default(),
            lineage: None,
            replay_headers: Vec::new(),
        }
    }

    /// Copies a record to another topic, with its key, value, headers and timestamp. The copy is partitioned by its
    /// key.
    ///
    /// # Errors
    /// When the record's headers are malformed.
    pub fn copy_of(record: &Record, topic: impl IntoTopic) -> Result<Self, UnreadableHeaders> {
        let copy = Self {
            key: record.key().map(<[u8]>::to_vec),
            value: record.value().map(<[u8]>::to_vec),
            timestamp: record.timestamp(),
            ..Self::to(topic)
        };
        copy.headers_of(record)
    }

    /// Sets the key to that of a record, so that the outputs of a key stay in order. Without a key (`None`) the output goes to
    /// any partition. The *empty* key is a key like others: all outputs that have it go to one partition.
    #[must_use]
    pub fn key_of(self, record: &Record) -> Self {
        Self {
            key: record.key().map(<[u8]>::to_vec),
            ..self
        }
    }

    /// Sets the key. For the key of a record see [`Output::key_of`].
    #[must_use]
    pub fn key(self, key: impl Into<Vec<u8>>) -> Self {
        Self {
            key: Some(key.into()),
            ..self
        }
    }

    /// Sets the value. An output without one is a tombstone in a compacted topic.
    #[must_use]
    pub fn value(self, value: impl Into<Vec<u8>>) -> Self {
        Self {
            value: Some(value.into()),
            ..self
        }
    }

    /// Sets the value to the JSON of `value`, by serde. Needs the feature `json`.
    ///
    /// # Errors
    /// When the value can't be written as JSON, such as a map whose keys are not text.
    #[cfg(feature = "json")]
    pub fn json<T: serde::Serialize + ?Sized>(self, value: &T) -> Result<Self, NotJson> {
        match serde_json::to_vec(value) {
            Ok(json) => Ok(self.value(json)),
            Err(error) => Err(NotJson {
                topic: self.topic,
                reason: error.to_string(),
            }),
        }
    }

    /// Appends a header. Names may repeat.
    #[must_use]
    pub fn header(mut self, name: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        self.headers
            .push((Cow::Owned(name.into()), Some(value.into())));
        self
    }

    /// Adds a header whose value is null, which is not the empty value.
    #[must_use]
    pub fn null_header(mut self, name: impl Into<Vec<u8>>) -> Self {
        self.headers.push((Cow::Owned(name.into()), None));
        self
    }

    /// Adds headers in this order. `None` makes a null value.
    #[must_use]
    pub fn headers<N: Into<Vec<u8>>, V: Into<Vec<u8>>>(
        mut self,
        headers: impl IntoIterator<Item = (N, Option<V>)>,
    ) -> Self {
        let headers = headers.into_iter();
        self.headers
            .extend(headers.map(|(name, value)| (Cow::Owned(name.into()), value.map(Into::into))));
        self
    }

    /// Appends all headers of a record. `__key_schema_id` and `__value_schema_id` are sent only if the output has the
    /// record's key or value, since readers would decode other bytes with the wrong schema. `keyway.origin` and
    /// `keyway.replay` are never sent, however they were added, since an output has an [origin](Record::origin) of its own.
    ///
    /// # Errors
    /// When the record's headers are malformed.
    pub fn headers_of(mut self, record: &Record) -> Result<Self, UnreadableHeaders> {
        let headers = record.headers()?;
        self.headers.extend(headers.map(|header| {
            self.schema_ids
                .add(record, header.name_bytes(), header.value());
            let value = header.value().map(<[u8]>::to_vec);
            (header.name_bytes().to_vec().into(), value)
        }));
        Ok(self)
    }

    /// Sets the partition. By default it follows from the key, in the same way as in Java's clients, and is random without a
    /// key.
    #[must_use]
    pub fn partition(self, partition: i32) -> Self {
        Self {
            partition: Some(partition),
            ..self
        }
    }

    /// Sets the timestamp, in milliseconds since 1970. Default: the time of sending.
    #[must_use]
    pub fn timestamp(self, millis: i64) -> Self {
        Self {
            timestamp: Some(millis),
            ..self
        }
    }

    pub(crate) fn add_replay_header(
        &mut self,
        name: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
    ) {
        self.replay_headers.push((name.into(), value.into()));
    }

    pub(crate) fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// The size of key, value and headers, in bytes.
    pub(crate) fn size(&self) -> usize {
        let len = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter();
        let headers: usize = headers.map(|(name, value)| name.len() + len(value)).sum();
        len(&self.key)
            + len(&self.value)
            + headers
            + self
                .replay_headers
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>()
    }

    /// The value of the last header with this name, unless it is null.
    pub(crate) fn last_header(&self, name: &str) -> Option<&[u8]> {
        let mut headers = self.headers.iter();
        headers
            .rfind(|(header_name, _)| **header_name == *name.as_bytes())?
            .1
            .as_deref()
    }

    /// Removes all headers with these names, and adds others.
    pub(crate) fn replace_headers(
        &mut self,
        names: &[&str],
        others: impl Iterator<Item = (&'static str, impl Into<Vec<u8>>)>,
    ) {
        let headers = &mut self.headers;
        headers
            .retain(|(header_name, _)| names.iter().all(|name| **header_name != *name.as_bytes()));
        headers.extend(others.map(|(name, value)| (name.as_bytes().into(), Some(value.into()))));
    }

    /// Returns the headers in the producer's format.
    pub(crate) fn raw_headers(&self) -> Vec<RawHeader<'_>> {
        let headers = self.headers.iter();
        let mut headers = Vec::from_iter(headers.map(|(name, value)| (&**name, value.as_deref())));
        self.schema_ids
            .remove_stale(&mut headers, self.key.as_deref(), self.value.as_deref());
        headers.retain(|(name, _)| !is_replay_header(name));
        headers.extend(
            self.replay_headers
                .iter()
                .map(|(name, value)| (&name[..], Some(&value[..]))),
        );
        headers
    }

    pub(crate) fn outgoing<'m>(&'m self, headers: &'m [RawHeader<'m>]) -> Outgoing<'m> {
        Outgoing {
            topic: &self.topic,
            partition: self.partition,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
            timestamp: self.timestamp,
        }
    }
}

/// A value can't be serialized as JSON: its type has no JSON representation, or its `Serialize` returned an error.
#[cfg(feature = "json")]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value for `{topic}` can't be written as JSON: {reason}")]
pub struct NotJson {
    topic: Arc<str>,
    reason: String,
}

/// The bytes that a record without outputs counts toward a transaction, if a commit hook may add some. That is less than any
/// output counts, and above 0, so that halving a slow transaction's size limit also reduces its number of such records.
pub(crate) const STAGED_RECORD_BYTES: u32 = 64;

/// Returns how many bytes a record's outputs count against the in-flight limit: their payload plus a fixed overhead
/// each.
pub(crate) fn accounted_bytes(outputs: &[Output]) -> u32 {
    const OVERHEAD: usize = 256;
    let bytes: usize = outputs.iter().map(|output| output.size() + OVERHEAD).sum();
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_list_keeps_order() {
        let output = Output::to("t")
            .headers([("b", Some("1")), ("a", None), ("b", Some("2"))])
            .null_header("a");
        let headers = output.raw_headers();
        let expected: [RawHeader<'_>; 4] = [
            (b"b", Some(b"1")),
            (b"a", None),
            (b"b", Some(b"2")),
            (b"a", None),
        ];
        assert_eq!(headers, expected);
    }

    #[test]
    fn weight_includes_overhead() {
        let output = Output::to("t").key("12").value("345").header("6", "78");
        assert_eq!(output.size(), 8);
        assert_eq!(accounted_bytes(&[output.clone(), output]), 2 * (8 + 256));
        assert_eq!(accounted_bytes(&[]), 0);
    }
}
