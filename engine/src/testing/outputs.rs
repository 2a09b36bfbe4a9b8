//! Outputs captured by the test kit.

use super::letters::header_text;
#[cfg(feature = "json")]
use crate::api::decode::{self, Decode, Part, Undecodable};
use crate::base::debug_text::debug_as_text;
use crate::kafka::Outgoing;

/// An output that was sent; from [`TestEngine::outputs`](super::TestEngine::outputs).
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TestOutput {
    /// The topic that it was sent to.
    pub topic: String,
    /// The partition, if the handler chose one.
    pub partition: Option<i32>,
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Option<Vec<u8>>,
    /// The headers in their order.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The timestamp in milliseconds since 1970, if the handler chose one.
    pub timestamp: Option<i64>,
}

debug_as_text!(TestOutput: topic, partition, timestamp; key, value, headers);

impl TestOutput {
    /// Copies a message as it is sent.
    pub(super) fn of(message: &Outgoing<'_>) -> Self {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        Self {
            topic: message.topic.to_owned(),
            partition: message.partition,
            key: owned(message.key),
            value: owned(message.value),
            headers: message
                .headers
                .iter()
                .map(|(name, value)| (name.to_vec(), owned(*value)))
                .collect(),
            timestamp: message.timestamp,
        }
    }

    /// Deserializes the value from JSON, as [`Record::json`](crate::Record::json) does. Needs the feature `json`.
    ///
    /// # Errors
    /// When the value is null, is not JSON, or does not fit the type.
    #[cfg(feature = "json")]
    pub fn json<T: serde::de::DeserializeOwned + 'static>(&self) -> Result<T, Undecodable> {
        let codec = decode::json::<T>();
        let decoded = match &self.value {
            Some(bytes) => codec.decode(bytes),
            None => codec.decode_null(),
        };
        decoded.map_err(|cause| Undecodable::new(Part::Value, cause))
    }

    /// The text of the last header with this name. `None` if there is none, or it is not UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        header_text(&self.headers, name)
    }
}
