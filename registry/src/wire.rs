//! Confluent's wire format: where a record names its schema.
//!
//! ```text
//!   in the value    | 00 | id (4) | message indexes | payload ..
//!   in a header     | 00 | id (4) | message indexes |    or    | 01 | GUID (16) | message indexes |
//! ```
//!
//! Only Protobuf has message indexes. With a header, the value is the bare payload.

use std::fmt;

use keyway::decode::Part;
use keyway::{Reason, Record};
use uuid::Uuid;

/// The header in which a serializer may put the schema id of the value, instead of in the value.
pub const VALUE_SCHEMA_ID_HEADER: &str = "__value_schema_id";
const KEY_SCHEMA_ID_HEADER: &str = "__key_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// A schema's identity in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SchemaId {
    /// The usual id, which is unique within a context of the registry.
    Number(i32),
    /// An id from a header, which is displayed as a UUID.
    Guid(u128),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Number(id) => write!(f, "{id}"),
            Self::Guid(guid) => write!(f, "{}", Uuid::from_u128(guid)),
        }
    }
}

/// A key or value, split after its schema id.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'r> {
    pub(crate) id: SchemaId,
    /// What follows the id, if that was in a header.
    pub(crate) header_rest: Option<&'r [u8]>,
    pub(crate) body: &'r [u8],
}

impl<'r> Frame<'r> {
    pub(crate) fn parse(bytes: &'r [u8], header: Option<&'r [u8]>) -> Result<Self, Reason> {
        let parsed = match (header, bytes) {
            (Some(header), _) => split_id(header).map(|(id, rest)| (id, Some(rest), bytes)),
            // No serializer writes a GUID into the value, so this is unframed data.
            (None, [MAGIC_GUID, ..]) => None,
            (None, _) => split_id(bytes).map(|(id, body)| (id, None, body)),
        };
        let (id, header_rest, body) = parsed.ok_or(match header {
            Some(_) => "its schema id header is malformed",
            None => "it has no schema id: it doesn't start with a zero byte and an id, and has no schema id header. \
                     Check that its producer uses a schema registry's serializer",
        })?;
        if let SchemaId::Number(..0) = id {
            return Err("its schema id is negative: it is damaged, or has no schema id".into());
        }
        Ok(Self {
            id,
            header_rest,
            body,
        })
    }
}

pub(crate) fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&MAGIC_ID, rest) => rest
            .split_first_chunk()
            .map(|(id, rest)| (SchemaId::Number(i32::from_be_bytes(*id)), rest)),
        (&MAGIC_GUID, rest) => rest
            .split_first_chunk()
            .map(|(id, rest)| (SchemaId::Guid(u128::from_be_bytes(*id)), rest)),
        _ => None,
    }
}

pub(crate) fn bytes(record: &Record, part: Part) -> Option<&[u8]> {
    match part {
        Part::Key => record.key(),
        Part::Value => record.value(),
    }
}

/// Returns the schema id header of a record's key or value.
pub(crate) fn id_header(record: &Record, part: Part) -> Option<&[u8]> {
    let name = match part {
        Part::Key => KEY_SCHEMA_ID_HEADER,
        Part::Value => VALUE_SCHEMA_ID_HEADER,
    };
    record.header(name).ok()??.value()
}

/// Returns the start of a value that is written with this schema.
pub(crate) fn prefix(id: i32) -> Vec<u8> {
    [&[MAGIC_ID][..], &id.to_be_bytes()].concat()
}
