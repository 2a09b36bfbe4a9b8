//! The inputs of a stage's logic: messages, wakes (per-key timers) and ticks (periodic timers).

use std::time::{SystemTime, UNIX_EPOCH};

use keyway::__private::CopiedSchemaIds;
use keyway::Record;
use keyway::decode::Undecodable;
use keyway_causal::{LINEAGE_HEADER, is_reserved};

use crate::time::from_unix_millis;
use crate::topic::{Codec, Topic};

/// A record of a source topic, decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message<K, V> {
    /// The key.
    pub key: K,
    /// The value.
    pub value: V,
    /// The record's timestamp; the Unix epoch if it has none.
    pub time: SystemTime,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The record's headers in their order, without those of causal delivery. A value is `None` if it is null.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub(crate) schema_ids: CopiedSchemaIds,
}

impl<K, V> Message<K, V> {
    /// Creates a message for a test that calls logic directly. Partition, offset and time are zero.
    pub fn new(key: K, value: V) -> Self {
        Self {
            key,
            value,
            time: UNIX_EPOCH,
            partition: 0,
            offset: 0,
            headers: Vec::new(),
            schema_ids: CopiedSchemaIds::default(),
        }
    }

    /// Sets the time.
    #[must_use]
    pub fn at(self, time: SystemTime) -> Self {
        Self { time, ..self }
    }

    /// Returns the value of the last header with this name, unless it is missing or null.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        let (_, value) = self
            .headers
            .iter()
            .rfind(|(other, _)| other == name.as_bytes())?;
        value.as_deref()
    }

    /// Replaces the key and the value, and keeps the time and the headers for [`Topic::forward`].
    pub fn map<L, W>(self, change: impl FnOnce(K, V) -> (L, W)) -> Message<L, W> {
        let (key, value) = change(self.key, self.value);
        Message {
            key,
            value,
            time: self.time,
            partition: self.partition,
            offset: self.offset,
            headers: self.headers,
            schema_ids: self.schema_ids,
        }
    }
}

impl<K: Codec, V: Codec> Topic<K, V> {
    pub(crate) fn read(
        &self,
        record: &Record,
    ) -> Result<Message<K::Output, V::Output>, Undecodable> {
        let (headers, mut schema_ids) = (headers_of(record), CopiedSchemaIds::default());
        for (name, value) in &headers {
            schema_ids.add(record, name, value.as_deref());
        }
        Ok(Message {
            key: record.key_as(self.key.clone())?,
            value: record.value_as(self.value.clone())?,
            time: record.timestamp().map_or(UNIX_EPOCH, from_unix_millis),
            partition: record.partition(),
            offset: record.offset(),
            headers,
            schema_ids,
        })
    }
}

/// Returns no headers if they are malformed, so that logic that needs none still runs.
fn headers_of(record: &Record) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let mut copied = Vec::new();
    if let Ok(headers) = record.headers() {
        let own = headers.filter(|header| !is_causal_header(header.name_bytes()));
        copied
            .extend(own.map(|header| (header.name_bytes().into(), header.value().map(Vec::from))));
    }
    copied
}

/// Returns true for the headers of causal delivery, which the engine adds.
pub(crate) fn is_causal_header(name: &[u8]) -> bool {
    is_reserved(name) || name == LINEAGE_HEADER.as_bytes()
}

/// A per-key timer that has fired, scheduled with [`Step::wake_at`](crate::Step::wake_at).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "timer")]
pub struct Wake<K> {
    /// The key.
    pub key: K,
    /// The scheduled time, in whole milliseconds. The call may be later.
    pub time: SystemTime,
}

impl<K> Wake<K> {
    /// Creates a wake for a test that calls logic directly.
    pub fn new(key: K, time: SystemTime) -> Self {
        Self { key, time }
    }
}

/// A periodic timer event, at the start of each interval of [`Stage::ticks`](crate::Stage::ticks).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("periodic timer", "punctuation"))]
pub struct Tick {
    /// The number of whole intervals since the Unix epoch. A duplicate tick has the same number.
    pub number: u64,
    /// The time at which the interval began.
    pub time: SystemTime,
    /// The partition of the tick topic.
    pub partition: i32,
}

impl Tick {
    /// Creates a tick of partition 0 for a test that calls logic directly.
    pub fn new(number: u64, time: SystemTime) -> Self {
        Self {
            number,
            time,
            partition: 0,
        }
    }
}
