//! Typed topics, and the records that logic sends to them.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use keyway::decode::{Decode, Encode};
use keyway::{Output, Reason};

use crate::message::Message;
use crate::partitioner::Partitioner;
use crate::time::to_unix_millis;

/// A codec that reads and writes one type: [`Utf8`](crate::Utf8), [`Bytes`](crate::Bytes), [`Json`](crate::Json),
/// [`OrNull`](crate::OrNull), or any type of yours with [`Decode`], [`Encode`] and a cheap `Clone`.
#[doc(alias = "serde")]
pub trait Codec: Decode + Encode<Input = <Self as Decode>::Output> + Clone {}

impl<C: Decode + Encode<Input = <C as Decode>::Output> + Clone> Codec for C {}

/// A topic's name with the codecs of its keys and values. Declare it as a constant.
#[derive(Clone, Copy, Debug)]
pub struct Topic<K, V> {
    pub(crate) name: &'static str,
    pub(crate) key: K,
    pub(crate) value: V,
    pub(crate) partitioner: Option<Partitioner>,
}

impl<K: Codec, V: Codec> Topic<K, V> {
    /// Declares a topic. For names that differ between environments see
    /// [`Application::topic_names`](crate::Application::topic_names).
    pub const fn new(name: &'static str, key: K, value: V) -> Self {
        Self {
            name,
            key,
            value,
            partitioner: None,
        }
    }

    /// Sets how a stage with this [sink](crate::Stage::sink) chooses a key's partition. It must match the topic's other
    /// producers. Default: the client's property `partitioner`, or else [`Partitioner::Murmur2`].
    #[must_use]
    pub const fn partitioner(mut self, partitioner: Partitioner) -> Self {
        self.partitioner = Some(partitioner);
        self
    }

    /// Returns the name as it was declared.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Creates a record for this topic, which is sent if the logic returns it. Its key determines its partition, by the
    /// topic's [partitioner](Self::partitioner). If encoding fails, the message whose logic returns the emission fails.
    pub fn send(&self, key: K::Output, value: V::Output) -> Emission {
        let encode = || Ok((self.key.encode(&key)?, self.value.encode(&value)?));
        Emission {
            topic: self.name,
            encoded: encode(),
            headers: Vec::new(),
            timestamp: None,
        }
    }

    /// Like [`send`](Self::send), with the message's time and headers. To re-key or convert it, use [`Message::map`] first.
    ///
    /// An old time needs the sink's [settings](crate::RequiredTopic::settings), or the stage stops.
    ///
    /// The headers `__key_schema_id` and `__value_schema_id` stay only if the key or the value encodes to the same bytes.
    #[doc(alias("copy", "repartition"))]
    pub fn forward(&self, message: Message<K::Output, V::Output>) -> Emission {
        let mut emission = Emission {
            headers: message.headers,
            timestamp: Some(to_unix_millis(message.time)).filter(|millis| *millis > 0),
            ..self.send(message.key, message.value)
        };
        if let Ok((key, value)) = &emission.encoded {
            message.schema_ids.remove_stale(
                &mut emission.headers,
                key.as_deref(),
                value.as_deref(),
            );
        }
        emission
    }
}

/// A key or a value; `None` for null.
type NullableBytes = Option<Vec<u8>>;

/// An output record, created by [`Topic::send`]. Two are equal if their topics, bytes, headers and times are.
#[derive(Clone, PartialEq, Eq)]
#[must_use = "an emission is sent only if the logic returns it"]
#[doc(alias = "output record")]
pub struct Emission {
    pub(crate) topic: &'static str,
    pub(crate) encoded: Result<(NullableBytes, NullableBytes), Reason>,
    pub(crate) headers: Vec<(Vec<u8>, NullableBytes)>,
    pub(crate) timestamp: Option<i64>,
}

impl Emission {
    /// Appends a header.
    pub fn header(mut self, name: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    /// Sets the record's timestamp, which its readers get as [`Message::time`](crate::Message::time). Default: the time
    /// of sending.
    pub fn at(mut self, time: SystemTime) -> Self {
        self.timestamp = Some(to_unix_millis(time));
        self
    }

    /// Converts to the engine's output. `topic` is the name in the cluster.
    pub(crate) fn into_output(self, topic: Arc<str>) -> Result<Output, Reason> {
        let encode_error = |reason: Reason| {
            reason.context(format_args!("an emission to `{topic}` can't be encoded"))
        };
        let (key, value) = self.encoded.map_err(encode_error)?;
        let mut output = Output::to(topic).headers(self.headers);
        if let Some(key) = key {
            output = output.key(key);
        }
        if let Some(value) = value {
            output = output.value(value);
        }
        if let Some(millis) = self.timestamp {
            output = output.timestamp(millis);
        }
        Ok(output)
    }
}

/// Shows bytes as text, for the message of a failed assertion.
impl fmt::Debug for Emission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |part: &NullableBytes| match part.as_deref() {
            Some(bytes) => std::str::from_utf8(bytes)
                .map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned),
            None => "(null)".to_owned(),
        };
        match &self.encoded {
            Ok((key, value)) => write!(f, "{}: {} => {}", self.topic, text(key), text(value))?,
            Err(reason) => write!(f, "{}: can't be encoded: {reason}", self.topic)?,
        }
        for (name, value) in &self.headers {
            write!(f, " [{}: {}]", name.escape_ascii(), text(value))?;
        }
        self.timestamp
            .map_or(Ok(()), |millis| write!(f, " at {millis} ms"))
    }
}
