//! The JSON form of a record: a line for a child, or an item of a batch.

use std::borrow::Cow;

use keyway::decode::Part;
use keyway::trace::{TRACEPARENT, TRACESTATE, TraceContext};
use keyway::{Failure, Outcome, Record};
use keyway_registry::{Decoded, SchemaId};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::request::{Requests, undecodable};
use crate::output::escape;

/// Bytes in JSON: text if they are UTF-8, else `{"hex":".."}`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Bytes<'r> {
    Text(Cow<'r, str>),
    Hex(Hex),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Hex {
    hex: String,
}

impl<'r> From<&'r [u8]> for Bytes<'r> {
    fn from(bytes: &'r [u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.into()),
            Err(_) => Self::Hex(Hex {
                hex: hex::encode(bytes),
            }),
        }
    }
}

impl Bytes<'_> {
    pub(super) fn read(self) -> Result<Vec<u8>, String> {
        match self {
            Self::Text(text) => Ok(text.into_owned().into_bytes()),
            Self::Hex(Hex { hex }) => hex::decode(&hex)
                .map_err(|_| "hex: expected pairs of hexadecimal digits".to_owned()),
        }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Value<'r> {
    Bytes(Bytes<'r>),
    Json(&'r RawValue),
}

impl<'r> Value<'r> {
    /// Returns the JSON if there is any, and otherwise the bytes.
    fn of(
        part: Part,
        json: Option<&'r [u8]>,
        bytes: Option<&'r [u8]>,
    ) -> Result<Option<Self>, Outcome> {
        let Some(json) = json else {
            return Ok(bytes.map(|bytes| Self::Bytes(bytes.into())));
        };
        // Syntax errors quote nothing.
        let json: &RawValue = serde_json::from_slice(json)
            .map_err(|error| undecodable(part, format!("it is not JSON: {error}").into()))?;
        Ok(Some(Self::Json(json)))
    }
}

#[derive(Serialize)]
struct Request<'r> {
    topic: &'r str,
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    attempt: u32,
    key: Option<Value<'r>>,
    value: Option<Value<'r>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_id: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    type_name: Option<&'r str>,
    headers: Vec<(Bytes<'r>, Option<Bytes<'r>>)>,
    topic_id: Option<String>,
    idempotency_key: String,
    /// The id of the topic in `idempotency_key`.
    origin_topic_id: Option<String>,
}

/// Returns a record as JSON on one line, or its outcome if that is impossible.
pub(super) async fn of(record: &Record, requests: &Requests) -> Result<Vec<u8>, Outcome> {
    requests.suggest_registry(record);
    let decoded = requests.decode(record).await?;
    let [key, value] =
        [&decoded.key, &decoded.value].map(|part| part.as_ref().map(|part| part.json.as_bytes()));
    let key = Value::of(Part::Key, key, record.key())?;
    let value = Value::of(
        Part::Value,
        value.or_else(|| requests.declared_json(record)),
        record.value(),
    )?;
    // If the record's headers can't be decoded, a retry would fail in the same way.
    serialize(record, [key, value], decoded.value.as_ref(), requests)
        .map_err(|error| Outcome::Failed(Failure::give_up(error)))
}

fn serialize(
    record: &Record,
    [key, value]: [Option<Value<'_>>; 2],
    decoded: Option<&Decoded>,
    requests: &Requests,
) -> Result<Vec<u8>, String> {
    let headers = record.headers().map_err(|error| error.to_string())?;
    // If the attempt's span is exported, its trace context replaces the producer's.
    let own = record.trace_context();
    let own = own.filter(|own| TraceContext::of_sender(record).as_ref() != Some(own));
    let added = own.iter().flat_map(TraceContext::headers);
    let origin = record.origin();
    let request =
        Request {
            topic: record.topic(),
            partition: record.partition(),
            offset: record.offset(),
            timestamp: record.timestamp(),
            attempt: record.attempt(),
            key,
            value,
            schema_id: decoded.map(|value| match value.schema_id {
                SchemaId::Number(id) => id.into(),
                guid => guid.to_string().into(),
            }),
            type_name: decoded.and_then(|value| value.type_name.as_deref()),
            headers: headers
                .filter(|header| requests.is_forwarded(header))
                .filter(|header| {
                    own.is_none() || !matches!(header.name(), Some(TRACEPARENT | TRACESTATE))
                })
                .map(|header| (header.name_bytes().into(), header.value().map(Bytes::from)))
                .chain(added.map(|(name, value)| {
                    (Bytes::Text(name.into()), Some(Bytes::Text(value.into())))
                }))
                .collect(),
            topic_id: record.topic_id().map(|id| id.to_string()),
            idempotency_key: origin.id.to_string(),
            origin_topic_id: origin.topic_id.map(|id| id.to_string()),
        };
    let mut line = Vec::new();
    escape::write_json(&mut line, &request).map_err(|error| error.to_string())?;
    // In valid JSON a line break is always whitespace.
    for byte in &mut line {
        *byte = if matches!(*byte, b'\r' | b'\n') {
            b' '
        } else {
            *byte
        };
    }
    Ok(line)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use keyway::testing::{TestEngine, TestRecord, topic_id};
    use keyway::{ClientConfig, Keyway};

    use super::*;

    #[test]
    fn idempotency_key_is_the_origin() {
        let (sender, lines) = std::sync::mpsc::channel();
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"])
            .handler(move |record: &Record| {
                let line = serialize(record, [None, None], None, &Requests::default());
                sender.send(line.unwrap()).unwrap();
            });
        let mut engine = TestEngine::new(builder).unwrap();
        for (to, key, origin_topic) in [("t", "u/1/7", "u"), ("other", "t/0/1", "t")] {
            let origin = format!("to={to};from=u/1/7;topic_id={}", topic_id("u"));
            engine
                .feed_record(TestRecord::new("t", 0).header("keyway.origin", origin.as_str()))
                .run();
            let line: serde_json::Value =
                serde_json::from_slice(&lines.try_recv().unwrap()).unwrap();
            assert_eq!(line["topic_id"], topic_id("t").to_string());
            assert_eq!(line["idempotency_key"], key);
            assert_eq!(line["origin_topic_id"], topic_id(origin_topic).to_string());
        }
    }
}
