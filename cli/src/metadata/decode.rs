//! `keyway metadata decode`.

use keyway_offsets::DEFAULT_MAX_WINDOW;
use keyway_rider::{Metadata, MetadataError, bound_of};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::binding::Binding;
use super::offset;
use crate::codec::{CodecError, True};
use crate::output::deferred::DeferredJson;
use crate::output::rider::SectionsJson;

/// Decode a committed metadata string
///
/// Prints {"ok":true,"committed":..,"text_format":"base64|dense|empty","encoding":..,"highest_seen":..,
/// "incomplete":[[first,last],..],"rider":{"state":"none|dropped|present","hex":..}}. A rider with sections also has
/// "sections":{"application":{"state":..,"bytes":..,"hex":..},"causal_shard":{..}}.
///
/// With deferred keys those fields end at the lowest key offset, and the rest is in "deferred":{"selector":..,
/// "keys":[{"hash":..,"offset":..,"remaining":..},..],"base":..,"highest_seen":..,"incomplete":[..]}.
///
/// If the text can't be decoded, prints {"ok":false,"error":..,"detail":..} with exit code 2. The rider is included
/// even if the hole map can't be decoded.
///
/// A compact map has a checksum that covers the partition it was committed for. Specify the partition to verify it.
/// "checked" is false in the output if verification needs a topic name or id that was not given.
///
/// With --lines a request is {"committed":100,"text":"bAAK5gMA"}; a "text" of null counts as "". The partition is named
/// by "topic", "topic_id" and "partition".
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Read one JSON request per line from stdin and write one response line for each. The exit code is 0
    #[arg(long, conflicts_with_all = ["committed", "text"])]
    pub(crate) lines: bool,

    /// The committed offset
    #[arg(
        long,
        value_name = "N",
        required_unless_present = "lines",
        allow_negative_numbers = true
    )]
    committed: Option<i64>,

    #[command(flatten)]
    binding: Binding,

    /// The metadata string; omit it for an empty one
    text: Option<String>,
}

impl Args {
    pub(crate) fn request(self) -> Result<Request, CodecError> {
        Ok(Request {
            committed: self
                .committed
                .ok_or_else(|| CodecError::bad_input("`committed` is missing"))?,
            text: Some(self.text.unwrap_or_default()),
            binding: self.binding,
        })
    }
}

/// A decode request.
#[derive(Debug, Deserialize)]
pub(crate) struct Request {
    committed: i64,
    // Without this attribute a missing field would count as null.
    #[serde(deserialize_with = "Option::deserialize")]
    text: Option<String>,
    #[serde(flatten)]
    binding: Binding,
}

/// The response to a decode request.
#[derive(Debug, Serialize)]
pub(crate) struct Response {
    ok: True,
    committed: i64,
    text_format: &'static str,
    encoding: &'static str,
    highest_seen: i64,
    /// The first and the last offset of each hole.
    incomplete: Vec<(i64, i64)>,
    rider: Rider,
    /// True if the map's checksum could be verified. Only compact maps have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    checked: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deferred: Option<DeferredJson>,
}

/// The JSON form of a rider: the application's bytes stored with the hole map.
#[derive(Debug, Serialize)]
struct Rider {
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sections: Option<SectionsJson>,
}

impl From<&keyway_rider::Rider> for Rider {
    fn from(rider: &keyway_rider::Rider) -> Self {
        Self {
            state: rider.name(),
            hex: rider.bytes().map(hex::encode),
            sections: SectionsJson::of(rider),
        }
    }
}

pub(crate) fn decode(request: Request) -> Result<Response, CodecError> {
    let committed = offset("committed", request.committed)?;
    let text = request.text.unwrap_or_default();
    let text = text.as_bytes();
    let partition = request.binding.partition()?;
    let checked = bound_of(text).map(|bound| request.binding.can_verify(bound));
    let partition = partition.filter(|_| checked == Some(true));
    let metadata = Metadata::decode(partition.as_ref(), committed, text, DEFAULT_MAX_WINDOW);
    let rider = metadata.rider;
    let decoded = metadata.map.map_err(|error| unreadable(&error, &rider))?;
    Ok(Response {
        deferred: decoded
            .with_key_offsets
            .and_then(|progress| DeferredJson::of(&progress, usize::MAX)),
        ok: True,
        committed: request.committed,
        text_format: metadata.format.name(),
        encoding: decoded.encoding.name(),
        highest_seen: decoded.map.highest(),
        incomplete: decoded
            .map
            .holes()
            .iter()
            .map(|hole| (hole.first.get(), hole.last.get()))
            .collect(),
        rider: Rider::from(&rider),
        checked,
    })
}

/// Returns a decode error that includes the rider, if that could be decoded.
fn unreadable(error: &MetadataError, rider: &keyway_rider::Rider) -> CodecError {
    let response = CodecError::new(error.name(), error);
    match rider {
        // The rider is only known if its envelope could be parsed.
        keyway_rider::Rider::Dropped | keyway_rider::Rider::Present(_) => {
            response.with_partial("rider", json!(Rider::from(rider)))
        }
        _ => response,
    }
}
