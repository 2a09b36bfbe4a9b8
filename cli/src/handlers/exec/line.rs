//! A child's response in the line protocol of `--handler exec:CMD`.

use std::fmt;
use std::sync::Arc;

use keyway::decode::{self, Decode};

use keyway::{Outcome, Output, Record};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::audit::OutcomeClass;
use crate::handlers::json::Bytes;
use crate::parse;

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum OutcomeName {
    Done,
    Retry,
    Overloaded,
    Postpone,
    DeadLetter,
    Skip,
    Stop,
}

/// Unknown fields are rejected: a misspelt one could turn a failure into a success.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Response {
    // The next four fields identify the record that the response refers to.
    topic: Option<String>,
    partition: Option<i32>,
    offset: Option<i64>,
    attempt: Option<u32>,

    // The outcome for the record.
    outcome: Option<OutcomeName>,
    ok: Option<bool>,
    error: Option<String>,
    after: Option<String>,
    outputs: Option<Vec<OutputJson>>,

    // Request fields that a child may echo in its response.
    #[serde(default, rename = "timestamp")]
    _timestamp: IgnoredAny,
    #[serde(default, rename = "key")]
    _key: IgnoredAny,
    #[serde(default, rename = "value")]
    _value: IgnoredAny,
    #[serde(default, rename = "schema_id")]
    _schema_id: IgnoredAny,
    #[serde(default, rename = "type_name")]
    _type_name: IgnoredAny,
    #[serde(default, rename = "headers")]
    _headers: IgnoredAny,
    #[serde(default, rename = "topic_id")]
    _topic_id: IgnoredAny,
    #[serde(default, rename = "idempotency_key")]
    _idempotency_key: IgnoredAny,
    #[serde(default, rename = "origin_topic_id")]
    _origin_topic_id: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OutputJson {
    topic: Option<String>,
    partition: Option<i32>,
    key: Option<Bytes<'static>>,
    value: Option<Bytes<'static>>,
    #[serde(default)]
    headers: Vec<(Bytes<'static>, Option<Bytes<'static>>)>,
    timestamp: Option<i64>,
}

const EXPECTED: &str = r#"expected one of the words ok, done, skip, retry, overloaded and dead-letter, or a line like {"offset":7,"outcome":"done"}, with "done", "retry", "overloaded", "postpone", "skip", "dead-letter" or "stop""#;

/// The hint for a line that is not a valid response. Most of these are log lines.
const LOG_HINT: &str = "The child must write its logs to stderr";

const DEFAULT_ERROR_TEXT: &str = "the child gave no error";

/// Max number of characters quoted from an invalid response.
const MAX_QUOTED_CHARS: usize = 80;

/// Returns the start of a response, for the error of a failed attempt. This is opt-in, since it may contain parts of
/// the record.
pub(super) fn quote_start(response: &[u8]) -> String {
    let text = String::from_utf8_lossy(&response[..response.len().min(4 * MAX_QUOTED_CHARS)]);
    let shown: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    if shown.len() < response.len() {
        format!("a response that begins with {shown:?}")
    } else {
        format!("the response {shown:?}")
    }
}

/// Identifies the record and attempt of a request.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RequestId {
    topic: String,
    partition: i32,
    offset: i64,
    attempt: u32,
}

impl From<&Record> for RequestId {
    fn from(record: &Record) -> Self {
        Self {
            topic: record.topic().to_owned(),
            partition: record.partition(),
            offset: record.offset(),
            attempt: record.attempt(),
        }
    }
}

#[cfg(test)]
impl RequestId {
    pub(super) fn at(offset: i64) -> Self {
        Self {
            topic: "t".to_owned(),
            partition: 3,
            offset,
            attempt: 2,
        }
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topic,
            partition,
            offset,
            attempt,
        } = self;
        write!(f, "{topic}/{partition}/{offset}, attempt {attempt}")
    }
}

/// A well-formed response, before it is known which record it belongs to.
pub(super) struct ParsedResponse {
    response: Response,
    pub(super) class: OutcomeClass,
}

impl ParsedResponse {
    pub(super) fn of(line: &[u8]) -> Option<Self> {
        let response = Response::read(line).ok()?;
        let class = response.class().ok()?;
        Some(Self { response, class })
    }

    pub(super) fn has_offset(&self) -> bool {
        self.response.offset.is_some()
    }

    /// Returns true unless the response identifies a different record.
    pub(super) fn refers_to(&self, record: &RequestId) -> bool {
        self.response.refers_to(record).is_ok()
    }
}

/// Splits the line for a batch into one response for each record. Returns `None` unless it is a JSON array.
pub(super) fn split_batch(line: &[u8]) -> Option<Vec<&[u8]>> {
    let items: Vec<&RawValue> = serde_json::from_slice(line).ok()?;
    Some(
        items
            .into_iter()
            .map(|item| item.get().trim_matches('"').as_bytes())
            .collect(),
    )
}

/// Converts a child's line into the outcome for the request `request_id`. Outputs without a topic go to `topic`.
///
/// `sends_offsets` is set once a response of this child has included an offset. Every later response must include one too.
pub(super) fn outcome(
    line: &[u8],
    request_id: &RequestId,
    sends_offsets: &mut bool,
    topic: Option<&Arc<str>>,
) -> Result<Outcome, String> {
    let response = Response::read(line)?;
    response.refers_to(request_id)?;
    *sends_offsets |= response.offset.is_some();
    if *sends_offsets && response.offset.is_none() {
        return Err("it has no offset, although the child's earlier responses had one".to_owned());
    }
    let outcome_name = response.outcome_name()?;
    let after = response.after.as_deref().map(parse::duration).transpose();
    let after = after.map_err(|error| format!("after: {error}"))?;
    let has_reason = response.error.is_some();
    let reason = response
        .error
        .unwrap_or_else(|| DEFAULT_ERROR_TEXT.to_owned());
    Ok(match outcome_name {
        None => Outcome::Failed(reason.into()),
        Some(OutcomeName::Done) => match response.outputs {
            None => Outcome::Done,
            Some(outputs) => {
                let outputs = outputs.into_iter().map(|json| output(json, topic));
                Outcome::Send(outputs.collect::<Result<_, _>>()?)
            }
        },
        Some(OutcomeName::Retry) => match after {
            Some(delay) if has_reason => Outcome::retry_after(delay, reason),
            after => Outcome::Retry { after },
        },
        Some(OutcomeName::Overloaded) if has_reason => Outcome::Overloaded(after, reason.into()),
        Some(OutcomeName::Overloaded) => {
            Outcome::Overloaded(after, "the child is overloaded".into())
        }
        Some(OutcomeName::Postpone) => {
            Outcome::Postpone(after.ok_or(r#""postpone" needs "after", like "30s""#)?)
        }
        Some(OutcomeName::DeadLetter) => Outcome::DeadLetter(reason.into()),
        Some(OutcomeName::Skip) => Outcome::Skip,
        Some(OutcomeName::Stop) => Outcome::Stop(reason.into()),
    })
}

fn output(json: OutputJson, topic: Option<&Arc<str>>) -> Result<Output, String> {
    let mut output = match (json.topic, topic) {
        (Some(topic), _) => Output::to(topic),
        (None, Some(topic)) => Output::to(Arc::clone(topic)),
        (None, None) => return Err("an output without a topic needs --output".to_owned()),
    };
    if let Some(key) = json.key {
        output = output.key(key.read()?);
    }
    if let Some(value) = json.value {
        output = output.value(value.read()?);
    }
    for (name, value) in json.headers {
        let name = name.read()?;
        output = match value {
            Some(value) => output.header(name, value.read()?),
            None => output.null_header(name),
        };
    }
    if let Some(partition) = json.partition {
        output = output.partition(partition);
    }
    if let Some(timestamp) = json.timestamp {
        output = output.timestamp(timestamp);
    }
    Ok(output)
}

impl Response {
    fn read(line: &[u8]) -> Result<Self, String> {
        let outcome = match line.trim_ascii() {
            b"ok" | b"done" => OutcomeName::Done,
            b"skip" => OutcomeName::Skip,
            b"retry" => OutcomeName::Retry,
            b"overloaded" => OutcomeName::Overloaded,
            b"dead-letter" => OutcomeName::DeadLetter,
            // Serde would read a struct from an array too.
            json @ [b'{', ..] => {
                return decode::json()
                    .decode(json)
                    .map_err(|reason| format!("{reason}; {EXPECTED}"));
            }
            _ => return Err(format!("{EXPECTED}. {LOG_HINT}")),
        };
        Ok(Self {
            outcome: Some(outcome),
            ..Self::default()
        })
    }

    /// Checks that the response refers to this record, if it identifies one.
    fn refers_to(&self, request_id: &RequestId) -> Result<(), String> {
        let about = RequestId {
            // The response's `topic` could contain record data, so the error does not quote it.
            topic: if self.topic.as_ref().is_none_or(|it| *it == request_id.topic) {
                request_id.topic.clone()
            } else {
                "another topic".to_owned()
            },
            partition: self.partition.unwrap_or(request_id.partition),
            offset: self.offset.unwrap_or(request_id.offset),
            attempt: self.attempt.unwrap_or(request_id.attempt),
        };
        if about == *request_id {
            return Ok(());
        }
        Err(format!(
            "it refers to {about}, but the request was for {request_id}"
        ))
    }

    fn class(&self) -> Result<OutcomeClass, String> {
        Ok(match self.outcome_name()? {
            Some(OutcomeName::Done) if self.outputs.is_some() => OutcomeClass::Outputs,
            Some(OutcomeName::Done) => OutcomeClass::Done,
            Some(OutcomeName::Skip) => OutcomeClass::Skip,
            Some(OutcomeName::Retry | OutcomeName::Overloaded | OutcomeName::Postpone) | None => {
                OutcomeClass::Retry
            }
            Some(OutcomeName::DeadLetter) => OutcomeClass::DeadLetter,
            Some(OutcomeName::Stop) => OutcomeClass::Stop,
        })
    }

    /// Returns the outcome for the record, or `None` for a failed attempt. Contradictory fields are rejected.
    fn outcome_name(&self) -> Result<Option<OutcomeName>, String> {
        let outcome_name = match (self.outcome, self.ok, &self.error) {
            (Some(_), Some(_), _) => return Err(r#"either "outcome" or "ok", not both"#.to_owned()),
            (None, Some(true), Some(_)) => {
                return Err(r#""error" contradicts "ok":true"#.to_owned());
            }
            (None, Some(false), _) | (None, None, Some(_)) => None,
            (None, _, None) => Some(OutcomeName::Done),
            (Some(OutcomeName::Done | OutcomeName::Skip), None, Some(_)) => {
                return Err(r#""error" goes with "retry", "dead-letter" and "stop""#.to_owned());
            }
            // Treat this as a failed attempt: the error is logged, and the retry policy sets the delay.
            (Some(OutcomeName::Retry), None, Some(_)) if self.after.is_none() => None,
            (Some(outcome_name), None, _) => Some(outcome_name),
        };
        let runs_again = matches!(
            outcome_name,
            Some(OutcomeName::Retry | OutcomeName::Overloaded | OutcomeName::Postpone)
        );
        if self.after.is_some() && !runs_again {
            return Err(
                r#""after" goes with the outcome "retry", "overloaded" or "postpone""#.to_owned(),
            );
        }
        if self.outputs.is_some() && outcome_name != Some(OutcomeName::Done) {
            return Err(r#""outputs" go with the outcome "done""#.to_owned());
        }
        Ok(outcome_name)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
