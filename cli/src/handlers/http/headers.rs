//! The HTTP headers of a request, which carry everything in a record except its value.

use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, InvalidHeaderValue, USER_AGENT};
use keyway::Record;
use keyway::trace::TraceContext;
use percent_encoding::{AsciiSet, CONTROLS};

use crate::handlers::request::{DecodedParts, JSON, Requests};

const TOPIC: HeaderName = HeaderName::from_static("keyway-topic");
const TOPIC_ID: HeaderName = HeaderName::from_static("keyway-topic-id");
const PARTITION: HeaderName = HeaderName::from_static("keyway-partition");
const OFFSET: HeaderName = HeaderName::from_static("keyway-offset");
const TIMESTAMP: HeaderName = HeaderName::from_static("keyway-timestamp");
const ATTEMPT: HeaderName = HeaderName::from_static("keyway-attempt");
/// The header with the record's key; absent for a null key.
const KEY: HeaderName = HeaderName::from_static("keyway-key");
/// Set to `true` if the record's value is null.
const NULL_VALUE: HeaderName = HeaderName::from_static("keyway-null-value");
/// The id of the value's schema and the full name of its type, if a schema registry has decoded it.
const SCHEMA_ID: HeaderName = HeaderName::from_static("keyway-schema-id");
const TYPE_NAME: HeaderName = HeaderName::from_static("keyway-type-name");
/// One for each header of the record, in order: `name=value`, or `name` for a null value.
const HEADER: HeaderName = HeaderName::from_static("keyway-header");
/// The record's origin. It is the same for each attempt, on every member, and after a replay that keeps the identity.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The id of the topic in the idempotency key.
const ORIGIN_TOPIC_ID: HeaderName = HeaderName::from_static("keyway-origin-topic-id");

const KEYWAY_USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("keyway/", env!("CARGO_PKG_VERSION")));

/// Returns the headers of a batch. Everything about its records is in the body.
pub(super) fn of_batch() -> HeaderMap {
    HeaderMap::from_iter([(CONTENT_TYPE, JSON), (USER_AGENT, KEYWAY_USER_AGENT)])
}

pub(super) fn of(
    record: &Record,
    decoded: &DecodedParts,
    requests: &Requests,
) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    headers.extend(
        requests
            .content_type(record)
            .map(|value| (CONTENT_TYPE, value)),
    );
    headers.insert(USER_AGENT, KEYWAY_USER_AGENT);
    let origin = record.origin();
    headers.insert(IDEMPOTENCY_KEY, text(&origin.id.to_string())?);
    for (name, id) in [
        (ORIGIN_TOPIC_ID, origin.topic_id),
        (TOPIC_ID, record.topic_id()),
    ] {
        if let Some(id) = id {
            headers.insert(name, text(&id.to_string())?);
        }
    }
    headers.insert(TOPIC, text(record.topic())?);
    headers.insert(PARTITION, record.partition().into());
    headers.insert(OFFSET, record.offset().into());
    if let Some(timestamp) = record.timestamp() {
        headers.insert(TIMESTAMP, timestamp.into());
    }
    headers.insert(ATTEMPT, record.attempt().into());
    if let Some(value) = &decoded.value {
        headers.insert(SCHEMA_ID, text(&value.schema_id.to_string())?);
        if let Some(name) = &value.type_name {
            headers.insert(TYPE_NAME, text(&percent_encode(name.as_bytes()))?);
        }
    }
    if let Some(key) = decoded
        .key
        .as_ref()
        .map(|key| key.json.as_bytes())
        .or(record.key())
    {
        headers.insert(KEY, text(&percent_encode(key))?);
    }
    if record.value().is_none() {
        headers.insert(NULL_VALUE, HeaderValue::from_static("true"));
    }
    for (name, value) in record
        .trace_context()
        .iter()
        .flat_map(TraceContext::headers)
    {
        headers.insert(name, text(&value)?);
    }
    let all = record.headers().map_err(|error| error.to_string())?;
    for header in all.filter(|header| requests.is_forwarded(header)) {
        let mut pair = percent_encode(header.name_bytes());
        if let Some(value) = header.value() {
            pair.push('=');
            pair.push_str(&percent_encode(value));
        }
        headers
            .try_append(HEADER, text(&pair)?)
            .map_err(|error| error.to_string())?;
    }
    Ok(headers)
}

fn text(text: &str) -> Result<HeaderValue, String> {
    // The error does not quote the text, since it may be the record's key.
    text.parse()
        .map_err(|error: InvalidHeaderValue| error.to_string())
}

/// Percent-encodes bytes for a header value: `%`, `,`, `=` and everything that is not visible ASCII.
fn percent_encode(bytes: &[u8]) -> String {
    const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b',').add(b'=');
    percent_encoding::percent_encode(bytes, ENCODED).to_string()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::mpsc::channel;

    use keyway::testing::{TestEngine, TestRecord, topic_id};
    use keyway::{ClientConfig, Keyway};

    use super::*;

    #[test]
    fn record_metadata_is_sent_as_headers() {
        let (sender, requests) = channel();
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"])
            .handler(move |record: &Record| {
                sender
                    .send(of(record, &DecodedParts::default(), &Requests::default()).unwrap())
                    .unwrap();
            });
        let mut engine = TestEngine::new(builder).unwrap();
        let record = TestRecord::new("t", 3)
            .key(b"k\xff")
            .timestamp(7)
            .header("B", "1=2")
            .null_header("a")
            .header("B", "");
        engine.assign("t", 3).feed_record(record).run();
        let headers = requests.try_recv().unwrap();
        let id = topic_id("t").to_string();
        for (name, value) in [
            ("idempotency-key", "t/3/0"),
            ("keyway-topic", "t"),
            ("keyway-topic-id", &id),
            ("keyway-origin-topic-id", &id),
            ("keyway-partition", "3"),
            ("keyway-offset", "0"),
            ("keyway-timestamp", "7"),
            ("keyway-attempt", "1"),
            ("keyway-key", "k%FF"),
            ("keyway-null-value", "true"),
        ] {
            assert_eq!(headers[name], value, "{name}");
        }
        let list: Vec<_> = headers.get_all("keyway-header").iter().collect();
        assert_eq!(list, ["B=1%3D2", "a", "B="]);

        let replayed = TestRecord::new("t", 3).header("keyway.origin", "to=t;from=u/1/7");
        engine.feed_record(replayed).run();
        let headers = requests.try_recv().unwrap();
        assert_eq!(headers["idempotency-key"], "u/1/7");
        assert_eq!(headers["keyway-offset"], "1");
        assert_eq!(headers["keyway-topic-id"], id);
        assert_eq!(headers.get("keyway-origin-topic-id"), None);
    }

    #[test]
    fn unsafe_bytes_are_percent_encoded() {
        assert_eq!(percent_encode(b"ann-7/{\"a\":[1]}"), "ann-7/{\"a\":[1]}");
        assert_eq!(
            percent_encode(b"a b%,=\r\n\x00\x7f"),
            "a%20b%25%2C%3D%0D%0A%00%7F"
        );
        assert_eq!(percent_encode("\u{e9}".as_bytes()), "%C3%A9");
        assert_eq!(percent_encode(b"\xff"), "%FF");
        assert_eq!(percent_encode(b""), "");
        let all: Vec<u8> = (0..=u8::MAX).collect();
        assert!(text(&percent_encode(&all)).is_ok());
    }
}
