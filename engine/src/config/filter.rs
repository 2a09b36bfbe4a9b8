//! The command's record filter. The core sheds what it excludes, so the failure policy never takes that for a success.

use crate::api::record::Message;

/// Which records are completed without a call.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordFilter {
    pub(crate) skips_tombstones: bool,
    /// Names and values. For each name, a record must have one of its values.
    pub(crate) headers: Vec<(String, String)>,
}

impl RecordFilter {
    /// Returns `None` if every record runs.
    pub(crate) fn for_core(&self) -> Option<keyway_core::Filter<Message>> {
        let filter = self.clone();
        (self.skips_tombstones || !self.headers.is_empty())
            .then(|| keyway_core::Filter::excluding(move |message| filter.excludes(message)))
    }

    fn excludes(&self, message: &Message) -> bool {
        (self.skips_tombstones && message.value().is_none())
            || !self
                .headers
                .iter()
                .all(|(name, _)| self.accepts_header(message, name))
    }

    fn accepts_header(&self, message: &Message, name: &str) -> bool {
        // A record whose headers can't be read may be a wanted one.
        let Some(headers) = message.raw_headers() else {
            return true;
        };
        let named = headers.filter(|(other, _)| other.eq_ignore_ascii_case(name.as_bytes()));
        let actual = named.last().and_then(|(_, value)| value);
        self.headers.iter().any(|(other, value)| {
            other.eq_ignore_ascii_case(name) && actual == Some(value.as_bytes())
        })
    }
}
