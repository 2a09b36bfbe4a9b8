//! The identity that a record can keep across replays, and the headers that only a replay sends.
//!
//! ```text
//!   keyway.origin: to=orders;from=orders/3/942;topic_id=5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a
//!   keyway.replay: to=orders;from=orders/3/942;topic_id=5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a;group=mailer
//! ```
//!
//! Programs copy headers to the records that they derive, and a copied origin would make those look like one record. So
//! these headers count only in the topic `to`, and other outputs drop them.

use std::fmt;

use keyway_causal::TopicId;

use crate::api::context::RecordId;
use crate::api::subscription::is_topic_name;

pub(crate) const ORIGIN_HEADER: &str = "keyway.origin";
pub(crate) const REPLAY_HEADER: &str = "keyway.replay";

/// The last field of [`REPLAY_HEADER`], since a group's name can have any character.
const GROUP_FIELD: &str = ";group=";

/// Precedes [`GROUP_FIELD`].
const HAD_OUTPUTS_FIELD: &str = ";had_outputs=true";

/// Returns true for a header that only a replay sends.
pub(crate) fn is_replay_header(name: &[u8]) -> bool {
    name == ORIGIN_HEADER.as_bytes() || name == REPLAY_HEADER.as_bytes()
}

/// Where a record was first written: a key for idempotent writes. See [`Record::origin`](crate::Record::origin).
///
/// Displayed as `topic/partition/offset`, followed by `@` and the topic id if that is known.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct RecordOrigin {
    /// The topic, partition and offset.
    pub id: RecordId,
    /// The id of that topic, if it was [known](crate::Record::topic_id). It tells a recreated topic from the former one.
    pub topic_id: Option<TopicId>,
}

impl fmt::Display for RecordOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)?;
        self.topic_id.iter().try_for_each(|id| write!(f, "@{id}"))
    }
}

impl RecordOrigin {
    /// Returns the header's value for a record that is replayed to `topic`.
    pub(crate) fn encode(&self, topic: &str) -> String {
        let topic_id = self.topic_id.map(|id| format!(";topic_id={id}"));
        format!(
            "to={topic};from={}{}",
            self.id,
            topic_id.unwrap_or_default()
        )
    }

    /// Decodes the header of a record in `topic`; `None` if it is malformed or names another topic. Unknown fields are
    /// ignored.
    pub(crate) fn decode(value: &[u8], topic: &str) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?;
        let field = |prefix| text.split(';').find_map(|field| field.strip_prefix(prefix));
        if field("to=")? != topic {
            return None;
        }
        let mut from = field("from=")?.splitn(3, '/');
        Some(Self {
            id: RecordId {
                topic: from.next().filter(|name| is_topic_name(name))?.to_owned(),
                partition: from.next()?.parse().ok().filter(|number| *number >= 0)?,
                offset: from.next()?.parse().ok().filter(|number| *number >= 0)?,
            },
            topic_id: field("topic_id=").map(str::parse).transpose().ok()?,
        })
    }
}

/// Marks a record that was replayed to its own topic, whose other readers have seen it before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The record's position before its first replay.
    pub first: RecordOrigin,
    /// The group that gave the record up there.
    pub group: String,
    /// True if that group's handler had returned outputs for it, and so had applied it.
    pub had_outputs: bool,
}

impl Replay {
    pub(crate) fn encode(&self, topic: &str) -> String {
        let mark = if self.had_outputs {
            HAD_OUTPUTS_FIELD
        } else {
            ""
        };
        format!(
            "{}{mark}{GROUP_FIELD}{}",
            self.first.encode(topic),
            self.group
        )
    }

    /// Like [`RecordOrigin::decode`].
    pub(crate) fn decode(value: &[u8], topic: &str) -> Option<Self> {
        let (first, group) = std::str::from_utf8(value).ok()?.split_once(GROUP_FIELD)?;
        Some(Self {
            first: RecordOrigin::decode(first.as_bytes(), topic)?,
            group: group.to_owned(),
            had_outputs: first.contains(HAD_OUTPUTS_FIELD),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_round_trips_in_its_topic() {
        for text in [
            "to=t;from=a.b_c-D/0/0",
            "to=t;from=u/3/9223372036854775807;topic_id=5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a",
        ] {
            let origin = RecordOrigin::decode(text.as_bytes(), "t").expect("valid");
            assert_eq!(origin.encode("t"), text);
            let extended = format!("{text};later=1");
            assert_eq!(RecordOrigin::decode(extended.as_bytes(), "t"), Some(origin));
            assert_eq!(RecordOrigin::decode(text.as_bytes(), "u"), None);
        }
    }

    #[test]
    fn display_tells_recreated_topics_apart() {
        let id = "5b6f1c1b0e0f4c6f9d8a7b6c5d4e3f2a";
        let text = |header: &str| {
            RecordOrigin::decode(header.as_bytes(), "t")
                .expect("valid")
                .to_string()
        };
        assert_eq!(text("to=t;from=u/3/9"), "u/3/9");
        assert_eq!(
            text(&format!("to=t;from=u/3/9;topic_id={id}")),
            format!("u/3/9@{id}")
        );
    }

    #[test]
    fn malformed_header_is_ignored() {
        let long = format!("{}/0/0", "t".repeat(1_000));
        for from in [
            "",
            "t/0",
            "/0/0",
            "t/-1/0",
            "t/0/-1",
            "t/0/0/0",
            "t\r\n/0/0",
            "t/0/0;topic_id=7",
            &long,
        ] {
            let text = format!("to=t;from={from}");
            assert_eq!(RecordOrigin::decode(text.as_bytes(), "t"), None, "{text}");
        }
        for value in [&b""[..], b"to=t", b"from=t/0/0", b"to=t;from=t/0/0;\xff"] {
            assert_eq!(RecordOrigin::decode(value, "t"), None);
        }
    }
}
