//! Dead letters as a test reads them.

use super::outputs::TestOutput;
use crate::as_text::debug_as_text;
use crate::dead_letters::Letter;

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
    /// The record's headers in their order, then those of the letter, such as `keyway.dlq.error`.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

debug_as_text!(TestLetter: topic; key, value, headers);

impl TestLetter {
    pub(crate) fn of(topic: &str, letter: &Letter<'_>, stamp: Option<&[u8]>) -> Self {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = letter.headers(stamp);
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
        text_of(&self.headers, name)
    }
}

/// Returns the text of the last header with this name.
pub(crate) fn text_of<'h>(
    headers: &'h [(Vec<u8>, Option<Vec<u8>>)],
    name: &str,
) -> Option<&'h str> {
    let mut named = headers.iter().rev();
    let (_, value) = named.find(|(found, _)| found == name.as_bytes())?;
    std::str::from_utf8(value.as_deref()?).ok()
}
