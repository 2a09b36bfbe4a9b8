//! Dead letters captured by the test kit.

use super::outputs::TestOutput;
use crate::api::dead_letters::OutgoingDeadLetter;
use crate::base::debug_text::debug_as_text;

/// A dead letter that was written; from [`TestEngine::dead_letters`](super::TestEngine::dead_letters).
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TestLetter {
    /// The dead-letter topic.
    pub topic: String,
    /// The record's key.
    pub key: Option<Vec<u8>>,
    /// The record's value.
    pub value: Option<Vec<u8>>,
    /// The record's original headers in order, followed by the dead letter headers, such as `keyway.dlq.error`.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

debug_as_text!(TestLetter: topic; key, value, headers);

impl TestLetter {
    pub(crate) fn of(
        topic: &str,
        letter: &OutgoingDeadLetter<'_>,
        stamp: Option<&[u8]>,
        lineage: Option<&[u8]>,
    ) -> Self {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = letter.headers(stamp, lineage);
        let message = letter.outgoing(topic, &headers);
        Self {
            topic: topic.to_owned(),
            key: owned(message.key),
            value: owned(message.value),
            headers: message
                .headers
                .iter()
                .map(|(name, value)| (name.to_vec(), owned(*value)))
                .collect(),
        }
    }

    pub(crate) fn to_output(&self) -> TestOutput {
        let Self {
            topic,
            key,
            value,
            headers,
        } = self.clone();
        TestOutput {
            topic,
            key,
            value,
            headers,
            partition: None,
            timestamp: None,
        }
    }

    /// The text of the last header with this name, such as `keyway.dlq.error`. `None` if there is none, or it is not UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        header_text(&self.headers, name)
    }
}

/// Returns the text of the last header with this name.
pub(crate) fn header_text<'h>(
    headers: &'h [(Vec<u8>, Option<Vec<u8>>)],
    name: &str,
) -> Option<&'h str> {
    let mut named = headers.iter().rev();
    let (_, value) = named.find(|(found, _)| found == name.as_bytes())?;
    std::str::from_utf8(value.as_deref()?).ok()
}
