//! Outputs captured by the test kit.

use super::letters::header_text;
use crate::api::output::Output;
use crate::api::record::Message;
use crate::base::debug_text::debug_as_text;
use crate::cluster::causal_header::output_headers;
use crate::kafka::{NotWritten, RawHeader};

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
    /// Copies an output as it is sent. `of` is its input record.
    pub(crate) fn of(
        output: &Output,
        of: Option<&Message>,
        stamp: Option<&[u8]>,
    ) -> Result<Self, NotWritten> {
        let lineage = output.lineage_header(stamp);
        Ok(Self::with_headers(
            output,
            &output_headers(output, of, stamp, lineage.as_deref())?,
        ))
    }

    pub(super) fn with_headers(output: &Output, headers: &[RawHeader<'_>]) -> Self {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let message = output.outgoing(headers);
        Self {
            topic: message.topic.to_owned(),
            partition: message.partition,
            key: owned(message.key),
            value: owned(message.value),
            headers: headers
                .iter()
                .map(|(name, value)| (name.to_vec(), owned(*value)))
                .collect(),
            timestamp: message.timestamp,
        }
    }

    /// The text of the last header with this name. `None` if there is none, or it is not UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        header_text(&self.headers, name)
    }
}
