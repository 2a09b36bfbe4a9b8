//! Decodes a dead letter into the original record and its failure metadata.

use std::str::FromStr;

use keyway_causal::TopicId;

use super::envelope;
use super::write::header_names;
use crate::api::origin::ORIGIN_HEADER;
use crate::api::output::Output;
use crate::api::record::{Header, Record, UnreadableHeaders};

/// A decoded dead letter: the original record, and why it failed. It borrows from the dead letter's bytes.
///
/// ```
/// use keyway::dead_letters::DeadLetter;
/// use keyway::{Failure, Outcome, Record};
///
/// // A handler for a dead-letter topic that replays each record to its original partition.
/// fn replay(letter: &Record) -> Outcome {
///     match DeadLetter::open(letter) {
///         Ok(dead) => dead.replay().into(),
///         Err(error) => Failure::give_up(error.to_string()).into(),
///     }
/// }
/// # let _ = keyway::Route::handler(replay);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter<'l> {
    /// The record's key.
    pub key: Option<&'l [u8]>,
    /// The record's value.
    pub value: Option<&'l [u8]>,
    /// The record's own headers, in order.
    pub headers: Vec<Header<'l>>,
    /// The failure metadata: where the record came from, and why it failed.
    #[doc(alias = "failure_metadata")]
    pub story: Story,
    pub(super) keeps_identity: bool,
}

/// The failure metadata of a dead letter: where the record came from, and why it failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "FailureMetadata")]
pub struct Story {
    /// The record's topic.
    pub topic: String,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The id of the record's topic, if the dead letter has it.
    pub topic_id: Option<TopicId>,
    /// The record's timestamp in milliseconds since the Unix epoch, if it had one.
    pub timestamp: Option<i64>,
    /// The number of attempts since its partition was assigned.
    pub attempts: Option<u32>,
    /// The time when the first attempt failed, in milliseconds since 1970.
    pub first_failure: Option<i64>,
    /// The time when the last attempt failed, in milliseconds since 1970.
    pub last_failure: Option<i64>,
    /// The error of the last attempt.
    pub error: Option<String>,
    /// The consumer group that dead-lettered the record.
    pub group: Option<String>,
    /// The id of the member that dead-lettered the record.
    pub member: Option<String>,
    /// Why the record's own headers were omitted, if they were malformed.
    pub headers_unreadable: Option<String>,
    /// True if the dead letter was written with [`Builder::write_to`](crate::Builder::write_to), so that the record's topic is
    /// in another cluster.
    pub other_cluster: bool,
    /// True if an attempt returned outputs.
    pub(super) had_outputs: bool,
}

/// The reason why a record can't be opened as a dead letter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "DeadLetterError")]
pub enum NoDeadLetter {
    /// The record's headers are malformed.
    #[error(transparent)]
    Headers(#[from] UnreadableHeaders),
    /// The record has no failure metadata.
    #[error("no header `keyway.dlq.topic`: the record was not written as a dead letter")]
    NoStory,
    /// A field of the failure metadata that a replay needs is missing or invalid.
    #[error("header `{name}` is {found}: expected {wanted}")]
    BadStory {
        /// The name of the header.
        name: &'static str,
        /// A description of what was found.
        found: String,
        /// The expected kind of value.
        wanted: &'static str,
    },
}

impl<'l> DeadLetter<'l> {
    /// Decodes a dead letter in either format.
    ///
    /// In header format, the failure metadata starts at the last `keyway.dlq.topic`. All headers before it are the
    /// record's own, including the metadata of an earlier dead letter.
    ///
    /// # Errors
    /// When the record is not a dead letter.
    #[doc(alias("decode", "parse"))]
    pub fn open(letter: &'l Record) -> Result<Self, NoDeadLetter> {
        if let Some(envelope) = envelope::decode(letter) {
            return Ok(Self {
                key: envelope.key,
                value: envelope.value,
                headers: envelope.headers,
                story: Story::read(&MetadataHeaders(envelope.metadata_headers))?,
                keeps_identity: false,
            });
        }
        let mut headers: Vec<Header<'l>> = letter.headers()?.collect();
        let is_begin = |header: &Header<'_>| header.name_bytes() == header_names::TOPIC.as_bytes();
        let begin = headers.iter().rposition(is_begin);
        let metadata = headers.split_off(begin.ok_or(NoDeadLetter::NoStory)?);
        Ok(Self {
            key: letter.key(),
            value: letter.value(),
            headers,
            story: Story::read(&MetadataHeaders(metadata))?,
            keeps_identity: false,
        })
    }

    /// Returns the original record as an output to its own partition, with key, value, headers and timestamp.
    pub fn output(&self) -> Output {
        self.output_to(self.story.topic.as_str())
            .partition(self.story.partition)
    }

    /// Returns the original record as an output to another topic, partitioned by its key.
    pub fn output_to(&self, topic: &str) -> Output {
        let headers = self.headers.iter();
        let mut output =
            Output::to(topic).headers(headers.map(|header| (header.name_bytes(), header.value())));
        if let Some(origin) = self.kept_origin() {
            output.add_replay_header(ORIGIN_HEADER, origin.encode(topic));
        }
        if let Some(key) = self.key {
            output = output.key(key);
        }
        if let Some(value) = self.value {
            output = output.value(value);
        }
        match self.story.timestamp {
            Some(millis) => output.timestamp(millis),
            None => output,
        }
    }
}

/// The `keyway.dlq.*` headers of a dead letter.
struct MetadataHeaders<'l>(Vec<Header<'l>>);

impl MetadataHeaders<'_> {
    /// Returns the last header of this name. Bytes that are not UTF-8 are replaced.
    fn text(&self, name: &str) -> Option<String> {
        let mut named = self.0.iter().rev();
        let header = named.find(|header| header.name_bytes() == name.as_bytes())?;
        let value = header.value().unwrap_or_default();
        Some(String::from_utf8_lossy(value).into_owned())
    }

    fn number<N: FromStr>(&self, name: &'static str) -> Result<Option<N>, NoDeadLetter> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };
        text.parse().map(Some).map_err(|_| NoDeadLetter::BadStory {
            name,
            // Any program may have written the header's value, so the error does not quote it.
            found: "malformed".to_owned(),
            wanted: "a number",
        })
    }
}

impl Story {
    fn read(metadata: &MetadataHeaders<'_>) -> Result<Self, NoDeadLetter> {
        let missing = |name| NoDeadLetter::BadStory {
            name,
            found: "missing".to_owned(),
            wanted: "a number",
        };
        Ok(Self {
            topic: metadata.text(header_names::TOPIC).unwrap_or_default(),
            partition: metadata
                .number(header_names::PARTITION)?
                .ok_or_else(|| missing(header_names::PARTITION))?,
            offset: metadata
                .number(header_names::OFFSET)?
                .ok_or_else(|| missing(header_names::OFFSET))?,
            topic_id: metadata
                .text(header_names::TOPIC_ID)
                .and_then(|id| id.parse().ok()),
            timestamp: metadata.number(header_names::TIMESTAMP)?,
            attempts: metadata.number(header_names::ATTEMPTS)?,
            first_failure: metadata.number(header_names::FIRST_FAILURE)?,
            last_failure: metadata.number(header_names::LAST_FAILURE)?,
            error: metadata.text(header_names::ERROR),
            group: metadata.text(header_names::GROUP),
            other_cluster: metadata.text(header_names::OTHER_CLUSTER).is_some(),
            had_outputs: metadata.text(header_names::HAD_OUTPUTS).is_some(),
            member: metadata.text(header_names::MEMBER),
            headers_unreadable: metadata.text(header_names::HEADERS_UNREADABLE),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::dead_letters::{DeadLetterFormat, Origin, OutgoingDeadLetter};
    use crate::kafka::{NativeRecord, RawHeader, RecordParts};

    type TextHeader<'a> = (&'a str, Option<&'a str>);

    fn record_with_headers(headers: &[TextHeader<'_>]) -> Record {
        let mut parts = RecordParts::new("t.dead", 0, 7);
        parts.key = Some(b"k".to_vec());
        parts.headers = headers
            .iter()
            .map(|(name, value)| {
                (
                    name.as_bytes().to_vec(),
                    value.map(|v| v.as_bytes().to_vec()),
                )
            })
            .collect();
        Record::standalone(NativeRecord::synthetic(parts).into())
    }

    const METADATA: [TextHeader<'static>; 5] = [
        ("keyway.dlq.topic", Some("t")),
        ("keyway.dlq.partition", Some("3")),
        ("keyway.dlq.offset", Some("42")),
        ("keyway.dlq.timestamp", Some("1700000000000")),
        ("keyway.dlq.error", Some("invalid order")),
    ];

    #[test]
    fn keeps_metadata_of_earlier_dead_letters() {
        let own = [
            ("a", Some("1")),
            ("a", None),
            ("keyway.dlq.topic", Some("earlier")),
            ("keyway.dlq.offset", Some("1")),
        ];
        let letter = record_with_headers(&[&own[..], &METADATA[..]].concat());
        let dead = DeadLetter::open(&letter).expect("a dead letter");
        let story = &dead.story;
        assert_eq!((&*story.topic, story.partition, story.offset), ("t", 3, 42));
        assert_eq!(story.error.as_deref(), Some("invalid order"));
        assert_eq!((story.attempts, &story.member), (None, &None));
        let expected = own
            .iter()
            .map(|(name, value)| (*name, value.map(str::as_bytes)));
        let expected = expected.fold(Output::to("t"), |output, (name, value)| {
            output.headers([(name, value)])
        });
        let expected = expected.key("k").partition(3).timestamp(1_700_000_000_000);
        assert_eq!(dead.output(), expected);
    }

    #[test]
    fn invalid_dead_letters_report_why() {
        let open = |headers: &[TextHeader<'_>]| {
            DeadLetter::open(&record_with_headers(headers))
                .expect_err("not a dead letter")
                .to_string()
        };
        assert_eq!(
            open(&[("a", Some("1"))]),
            "no header `keyway.dlq.topic`: the record was not written as a dead letter"
        );
        assert_eq!(
            open(&METADATA[..2]),
            "header `keyway.dlq.offset` is missing: expected a number"
        );
        let bad = [&METADATA[..], &[("keyway.dlq.attempts", Some("two"))]].concat();
        assert_eq!(
            open(&bad),
            "header `keyway.dlq.attempts` is malformed: expected a number"
        );
    }

    fn origin() -> Origin {
        Origin {
            is_other_cluster: false,
            group: "g".into(),
            member: None,
        }
    }

    type KeyValueHeaders<'a> = (
        Option<&'a [u8]>,
        Option<&'a [u8]>,
        Vec<(&'a [u8], Option<&'a [u8]>)>,
    );

    fn original_record((key, value, headers): &KeyValueHeaders<'_>, offset: i64) -> Record {
        let mut parts = RecordParts::new("t", 3, offset);
        parts.key = key.map(<[u8]>::to_vec);
        parts.value = value.map(<[u8]>::to_vec);
        let headers = headers.iter();
        parts.headers = headers
            .map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)))
            .collect();
        Record::standalone(NativeRecord::synthetic(parts).into())
    }

    /// Returns a record's dead letter, as a consumer would receive it.
    fn dead_letter_of(record: &Record, form: DeadLetterFormat) -> Record {
        stamped_dead_letter_of(record, form, None, None)
    }

    fn stamped_dead_letter_of(
        record: &Record,
        form: DeadLetterFormat,
        stamp: Option<&[u8]>,
        lineage: Option<&[u8]>,
    ) -> Record {
        let origin = origin();
        let letter = OutgoingDeadLetter::of(record, form, &origin, 1_700_000_000_000);
        let headers = letter.headers(stamp, lineage);
        let message = letter.outgoing("t.dead", &headers);
        original_record(&(message.key, message.value, headers.clone()), 0)
    }

    fn parts<'l>(dead: &'l DeadLetter<'_>) -> KeyValueHeaders<'l> {
        let headers = dead.headers.iter();
        let headers = headers.map(|header| (header.name_bytes(), header.value()));
        (dead.key, dead.value, headers.collect())
    }

    #[test]
    fn both_formats_round_trip() {
        let records: [KeyValueHeaders<'_>; 5] = [
            (None, None, Vec::new()),
            (Some(b""), Some(b""), vec![(b"a", Some(b"")), (b"a", None)]),
            (
                Some(b"k"),
                None,
                vec![
                    (b"b", Some(b"\xff\x00")),
                    (b"a", Some(b"1")),
                    (b"b", Some(b"2")),
                ],
            ),
            (
                None,
                Some(b"v"),
                vec![
                    (b"keyway.dlq.topic", Some(b"earlier")),
                    (b"keyway.dlq.offset", None),
                ],
            ),
            // A record block can't hold a name that is not UTF-8.
            (
                Some(b"k"),
                Some(b"v"),
                vec![(b"\xff", Some(b"1")), (b"a", None)],
            ),
        ];
        for record in &records {
            for form in [DeadLetterFormat::Headers, DeadLetterFormat::Envelope] {
                let letter = dead_letter_of(&original_record(record, 42), form);
                let dead = DeadLetter::open(&letter).expect("a dead letter");
                assert_eq!(&parts(&dead), record, "{form:?}");
                let story = &dead.story;
                assert_eq!((&*story.topic, story.partition, story.offset), ("t", 3, 42));
                assert_eq!(story.group.as_deref(), Some("g"));
                // In either format, a dead letter may be dead-lettered again.
                for again in [DeadLetterFormat::Headers, DeadLetterFormat::Envelope] {
                    let second = dead_letter_of(&letter, again);
                    let dead = DeadLetter::open(&second).expect("a dead letter");
                    let (key, value, headers) = parts(&dead);
                    assert_eq!((key, value), (letter.key(), letter.value()));
                    let own = letter.headers().expect("readable");
                    let own: Vec<_> = own.map(|own| (own.name_bytes(), own.value())).collect();
                    assert_eq!(headers, own, "{form:?}, then {again:?}");
                }
            }
        }
    }

    const CAUSAL: [RawHeader<'static>; 3] = [
        (b"parsley.causes", Some(b"own")),
        (b"keyway.lineage", Some(b"own")),
        (b"parsley.other", None),
    ];

    /// The envelope omits the headers of the last two.
    const PLAIN: [&[RawHeader<'static>]; 4] = [
        &[],
        &[(b"a", Some(b"1")), (b"a", None)],
        &[(b"\xff", None)],
        &[(b"\xff", None), (b"keyway.dlq.topic", Some(b"earlier"))],
    ];

    #[test]
    fn stamped_envelope_opens() {
        let (key, value, stamp) = (Some(&b"k"[..]), Some(&b"v"[..]), Some(&b"new"[..]));
        for plain in PLAIN {
            for (count, lineage) in (0..=3).flat_map(|count| [(count, None), (count, stamp)]) {
                let record = original_record(&(key, value, [&CAUSAL[..count], plain].concat()), 42);
                let letter =
                    stamped_dead_letter_of(&record, DeadLetterFormat::Envelope, stamp, lineage);
                let dead = DeadLetter::open(&letter).expect("a dead letter");
                assert_eq!((dead.key, dead.value, dead.story.offset), (key, value, 42));
                let mut headers = parts(&dead).2;
                if dead.story.headers_unreadable.is_some() {
                    // A count alone doesn't always show that the stamp was replaced.
                    headers.retain(|(_, value)| *value != stamp);
                }
                assert_eq!(headers, plain, "{count}, {lineage:?}");

                for again in [DeadLetterFormat::Headers, DeadLetterFormat::Envelope] {
                    let second = stamped_dead_letter_of(&letter, again, stamp, lineage);
                    let dead = DeadLetter::open(&second).expect("a dead letter");
                    assert_eq!((dead.value, dead.story.offset), (letter.value(), 0));
                }
            }
        }
    }

    #[test]
    fn unstamped_envelope_keeps_causal_headers() {
        for plain in PLAIN {
            let record: KeyValueHeaders<'_> = (None, None, [&CAUSAL[..], plain].concat());
            let letter = dead_letter_of(&original_record(&record, 42), DeadLetterFormat::Envelope);
            let dead = DeadLetter::open(&letter).expect("a dead letter");
            assert_eq!(parts(&dead), record);
        }
    }

    #[test]
    fn envelope_keeps_key_and_headers() {
        let record: KeyValueHeaders<'_> = (
            Some(b"k"),
            Some(b"v"),
            vec![(b"a", Some(b"1")), (b"a", None)],
        );
        let letter = dead_letter_of(&original_record(&record, 42), DeadLetterFormat::Envelope);
        let headers = letter.headers().expect("readable");
        let headers: Vec<_> = headers.map(|own| (own.name_bytes(), own.value())).collect();
        assert_eq!((letter.key(), &headers), (record.0, &record.2));
        assert_ne!(letter.value(), record.1);
        // Another program's value that happens to be a record block is not an envelope.
        let bytes = letter.value().expect("an envelope");
        let other = original_record(&(Some(b"other"), Some(bytes), Vec::new()), 0);
        assert_eq!(DeadLetter::open(&other), Err(NoDeadLetter::NoStory));
        let damaged = [&bytes[..bytes.len() - 1], b"!"].concat();
        let damaged = original_record(&(record.0, Some(&damaged), record.2.clone()), 0);
        assert_eq!(DeadLetter::open(&damaged), Err(NoDeadLetter::NoStory));
    }
}
