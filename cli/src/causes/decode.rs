//! `keyway causes decode`.

use keyway_causal::{CausesView, HEADER, LINEAGE_HEADER, Lineage, LineageError, find_causes};
use serde::{Deserialize, Deserializer, Serialize};

use super::Topic;
use crate::codec::{CodecError, HexHeader, True, decode_hex_headers};

/// Show the causes in a header
///
/// Prints {"ok":true,"present":true,"topics":[{"id":"<32 hex>","partitions":[[0,17],[3,99]]}]}. Each position covers
/// all records of its partition up to that offset. "present" is false if there is no header parsley.causes.
///
/// If the header can't be read, prints {"ok":false,"error":..,"detail":..} with exit code 2: such a header is never
/// treated as absent.
///
/// With a header keyway.lineage, "lineage" is {"ancestors":[{"id":..,"partition":0,"offset":17,"prefix":false}]}, or
/// {"ignored":"<why>"} if the whole of parsley.causes applies instead.
///
/// With --lines a request is {"hex":"0100"}, with null for a null value, or {"headers":[["name","<hex>"|null],..]}.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Read one JSON request per line from stdin and write one response line for each. The exit code is 0
    #[arg(long, conflicts_with = "hex")]
    pub(crate) lines: bool,

    /// The header's value in hexadecimal
    #[arg(required_unless_present = "lines")]
    hex: Option<String>,

    /// The value of the record's header keyway.lineage in hexadecimal
    #[arg(long, value_name = "HEX", conflicts_with = "lines")]
    lineage: Option<String>,
}

impl Args {
    pub(crate) fn request(self) -> Request {
        let lineage = self
            .lineage
            .map(|hex| (LINEAGE_HEADER.to_owned(), Some(hex)));
        let headers = [(HEADER.to_owned(), self.hex)].into_iter().chain(lineage);
        Request {
            hex: None,
            headers: Some(headers.collect()),
        }
    }
}

/// A decode request: either the header's value or all headers of a record.
#[derive(Debug, Deserialize)]
pub(crate) struct Request {
    /// `Some(None)` for a null value.
    #[serde(default, deserialize_with = "present")]
    hex: Option<Option<String>>,
    headers: Option<Vec<HexHeader>>,
}

/// Deserializes a present field as `Some`, even if its value is null.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// The response to a decode request.
#[derive(Debug, Serialize)]
pub(crate) struct Response {
    ok: True,
    /// True if the causes header is present.
    present: bool,
    topics: Vec<Topic>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lineage: Option<LineageJson>,
}

/// A record's lineage, or why it is ignored.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum LineageJson {
    Ancestors(Vec<AncestorJson>),
    Ignored(String),
}

#[derive(Debug, Serialize)]
struct AncestorJson {
    /// The topic's id.
    id: String,
    partition: u32,
    offset: i64,
    /// True for all records up to the offset.
    prefix: bool,
}

impl LineageJson {
    fn of(lineage: Result<Lineage, LineageError>) -> Self {
        let ancestors = |lineage: Lineage| {
            let all = lineage.ancestors().map(|ancestor| AncestorJson {
                id: ancestor.channel.topic().to_string(),
                partition: ancestor.channel.partition(),
                offset: ancestor.position.get(),
                prefix: ancestor.is_prefix,
            });
            Self::Ancestors(all.collect())
        };
        lineage.map_or_else(|error| Self::Ignored(error.to_string()), ancestors)
    }
}

pub(crate) fn decode(request: Request) -> Result<Response, CodecError> {
    let headers = match (request.hex, request.headers) {
        (Some(hex), None) => vec![(HEADER.to_owned(), hex)],
        (None, Some(headers)) => headers,
        _ => {
            return Err(CodecError::bad_input(
                "the request needs exactly one of the fields `hex` and `headers`",
            ));
        }
    };
    let headers = decode_hex_headers(headers)?;
    let headers = headers.iter().map(|(name, value)| (name, value.as_deref()));
    let causes =
        find_causes(headers.clone()).map_err(|error| CodecError::new(error.name(), error))?;
    let lineage = causes.and_then(|causes| Lineage::find(headers, &causes).transpose());
    Ok(Response {
        ok: True,
        present: causes.is_some(),
        topics: causes.as_ref().map(topics).unwrap_or_default(),
        lineage: lineage.map(LineageJson::of),
    })
}

fn topics(causes: &CausesView<'_>) -> Vec<Topic> {
    let topics = causes.topics().map(|group| {
        let entries = group.entries();
        Topic {
            id: group.topic().to_string(),
            partitions: entries
                .map(|(partition, position)| (partition, position.get()))
                .collect(),
        }
    });
    topics.collect()
}
