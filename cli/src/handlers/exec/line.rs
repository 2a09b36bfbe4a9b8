//! A child's response in the line protocol of `--handler exec:CMD`.
//!
//! A response needs `offset` and `outcome`. No request has an `outcome`, so a child that prints its input, or any other
//! log line, completes nothing.

use std::fmt;
use std::sync::Arc;

use keyway::decode::{self, Decode};

use keyway::{Failure, FailureAction, Outcome, Output, Record};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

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
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Response {
    // The next four fields identify the record that the response refers to.
    topic: Option<String>,
    partition: Option<i32>,
    offset: i64,
    attempt: Option<u32>,

    // The outcome for the record.
    outcome: OutcomeName,
    error: Option<String>,
    after: Option<String>,
    outputs: Option<Vec<OutputJson>>,

    // The other fields of the request, for a child that responds by adding `outcome` to it.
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

const EXPECTED: &str = r#"expected an object with the record's offset and an outcome, like {"offset":7,"outcome":"done"}. The outcomes are "done", "retry", "overloaded", "postpone", "skip", "dead-letter" and "stop". The child must write its logs to stderr"#;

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
    pub(super) offset: i64,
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

/// A response's outcome, reduced to what matters for comparing two responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Done,
    Outputs,
    Skip,
    Retry,
    DeadLetter,
    Stop,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done => "done",
            Self::Outputs => "done with outputs",
            Self::Skip => "skip",
            Self::Retry => "retry",
            Self::DeadLetter => "dead-letter",
            Self::Stop => "stop",
        })
    }
}

impl From<&Outcome> for Effect {
    fn from(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Done => Self::Done,
            Outcome::Send(_) => Self::Outputs,
            Outcome::Skip => Self::Skip,
            Outcome::Failed(failure) => match failure.action() {
                FailureAction::DeadLetter => Self::DeadLetter,
                FailureAction::Stop => Self::Stop,
                _ => Self::Retry,
            },
            _ => Self::Retry,
        }
    }
}

/// The error of a `retry` that has none of its own.
pub(super) const RETRY_REQUESTED: &str = "the handler asked for another attempt";

/// Returns the effect of a line, if it is a response for this record.
pub(super) fn effect_on(record: &RequestId, line: &[u8]) -> Option<Effect> {
    // The outputs are never sent, so any topic will do.
    let outcome = outcome(line, record, Some(&Arc::from(record.topic.as_str())));
    outcome.ok().as_ref().map(Effect::from)
}

/// Splits the line for a batch into one response for each record. Returns `None` unless it is a JSON array.
pub(super) fn split_batch(line: &[u8]) -> Option<Vec<&[u8]>> {
    let items: Vec<&RawValue> = serde_json::from_slice(line).ok()?;
    Some(
        items
            .into_iter()
            .map(|item| item.get().as_bytes())
            .collect(),
    )
}

/// Converts a child's line into the outcome for the request `request_id`. Outputs without a topic go to `topic`.
pub(super) fn outcome(
    line: &[u8],
    request_id: &RequestId,
    topic: Option<&Arc<str>>,
) -> Result<Outcome, String> {
    let response = Response::read(line)?;
    response.refers_to(request_id)?;
    response.check_fields()?;
    let after = response.after.as_deref().map(parse::duration).transpose();
    let after = after.map_err(|error| format!("after: {error}"))?;
    let error_or = |default: &str| response.error.unwrap_or_else(|| default.to_owned());
    Ok(match response.outcome {
        OutcomeName::Done => match response.outputs {
            None => Outcome::Done,
            Some(outputs) => {
                let outputs = outputs.into_iter().map(|json| output(json, topic));
                Outcome::Send(outputs.collect::<Result<_, _>>()?)
            }
        },
        OutcomeName::Retry => {
            let error = error_or(RETRY_REQUESTED);
            Outcome::Failed(match after {
                Some(delay) => Failure::retry_after(delay, error),
                None => error.into(),
            })
        }
        OutcomeName::Overloaded => {
            let error = error_or("the child is overloaded");
            Outcome::Failed(match after {
                Some(delay) => Failure::overloaded_for(delay, error),
                None => Failure::overloaded(error),
            })
        }
        OutcomeName::Postpone => {
            Outcome::Postpone(after.ok_or(r#""postpone" needs "after", like "30s""#)?)
        }
        OutcomeName::DeadLetter => Failure::dead_letter(error_or(DEFAULT_ERROR_TEXT)).into(),
        OutcomeName::Skip => Outcome::Skip,
        OutcomeName::Stop => Failure::stop(error_or(DEFAULT_ERROR_TEXT)).into(),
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
        match line.trim_ascii() {
            // Serde would read a struct from an array too.
            json @ [b'{', ..] => decode::json()
                .decode(json)
                .map_err(|reason| format!("{reason}; {EXPECTED}")),
            _ => Err(EXPECTED.to_owned()),
        }
    }

    /// Checks that the response refers to this record.
    fn refers_to(&self, request_id: &RequestId) -> Result<(), String> {
        let about = RequestId {
            // The response's `topic` could contain record data, so the error does not quote it.
            topic: if self.topic.as_ref().is_none_or(|it| *it == request_id.topic) {
                request_id.topic.clone()
            } else {
                "another topic".to_owned()
            },
            partition: self.partition.unwrap_or(request_id.partition),
            offset: self.offset,
            attempt: self.attempt.unwrap_or(request_id.attempt),
        };
        if about == *request_id {
            return Ok(());
        }
        Err(format!(
            "it refers to {about}, but the request was for {request_id}"
        ))
    }

    /// Rejects fields that contradict the outcome.
    fn check_fields(&self) -> Result<(), &'static str> {
        use OutcomeName::{Done, Overloaded, Postpone, Retry, Skip};
        if self.error.is_some() && matches!(self.outcome, Done | Skip) {
            return Err(r#""error" goes with "retry", "dead-letter" and "stop""#);
        }
        if self.after.is_some() && !matches!(self.outcome, Retry | Overloaded | Postpone) {
            return Err(r#""after" goes with the outcome "retry", "overloaded" or "postpone""#);
        }
        if self.outputs.is_some() && self.outcome != Done {
            return Err(r#""outputs" go with the outcome "done""#);
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
