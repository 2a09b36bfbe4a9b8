//! What the `keyway` command shares with this crate, so that each exists once. Not under semver.

use keyway::decode::Part;
use keyway::{Reason, Record};

pub use crate::transport::{Connector, TlsError, TlsFiles, connector, format_error_chain};
use crate::{Decoded, Registry, SchemaId, wire};

/// Returns true if a header has the schema id of the record's key.
pub fn has_key_id_header(record: &Record) -> bool {
    wire::id_header(record, Part::Key).is_some()
}

/// Returns the schema id and the payload of a key in Confluent's wire format.
pub fn split_schema_id(key: &[u8]) -> Option<(u32, &[u8])> {
    match wire::split_id(key)? {
        (SchemaId::Number(id), payload @ [_, ..]) => Some((id.cast_unsigned(), payload)),
        _ => None,
    }
}

/// Decodes a record's key for a handler, which gets no type name with it. So a top-level union can be ambiguous.
pub async fn decode_key(registry: &Registry, record: &Record) -> Result<Option<Decoded>, Reason> {
    let Some(key) = record.key() else {
        return Ok(None);
    };
    let (id_header, origin) = (
        wire::id_header(record, Part::Key),
        (record.topic(), Part::Key),
    );
    registry
        .decode_bytes(key, id_header, Some(origin), false)
        .await
        .map(Some)
}

/// Decodes the value of a record of `topic` that is now in a dead letter.
pub async fn decode_value(
    registry: &Registry,
    topic: &str,
    value: &[u8],
    id_header: Option<&[u8]>,
) -> Result<Decoded, Reason> {
    registry
        .decode_bytes(value, id_header, Some((topic, Part::Value)), true)
        .await
}
