//! JSON Schema: the payload is plain JSON. It is not validated against its schema, as by default in Confluent's Java
//! serializers.

use std::sync::Arc;

use keyway::Reason;
use keyway::decode::{Decode, json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Compiled, Options, Reads, Schema, Writes};
use crate::limits::Budget;
use crate::wire::{Frame, SchemaId};

/// The format of [`Registry::json_schema`](crate::Registry::json_schema).
#[derive(Clone, Copy, Debug)]
pub struct JsonSchema;

pub(super) fn title(schema: &str) -> Option<Arc<str>> {
    serde_json::from_str::<serde_json::Value>(schema).ok()?["title"]
        .as_str()
        .map(Arc::from)
}

fn check_format(schema: &Schema) -> Result<(), Reason> {
    match schema.compiled {
        Compiled::Json(_) => Ok(()),
        _ => Err(schema.mismatch("JSON Schema")),
    }
}

/// Checks that the payload is JSON, and within the limits.
fn validate(frame: Frame<'_>, options: Options<'_>) -> Result<(), Reason> {
    let budget = Budget::new(options.max_decoded_bytes);
    let mut reader = serde_json::Deserializer::from_slice(frame.body);
    let measured = budget.measure(&mut reader).and_then(|()| reader.end());
    // A syntax error has only fixed text and a position.
    measured.map_err(|error| budget.error_or(format_args!("it is not valid JSON: {error}")))
}

pub(super) fn to_json(frame: Frame<'_>, options: Options<'_>) -> Result<String, Reason> {
    validate(frame, options)?;
    String::from_utf8(frame.body.to_vec()).map_err(Reason::of)
}

impl<T: DeserializeOwned + 'static> Reads<T> for JsonSchema {
    fn read(schema: &Schema, frame: Frame<'_>, options: Options<'_>) -> Result<T, Reason> {
        check_format(schema)?;
        validate(frame, options)?;
        json().decode(frame.body)
    }
}

impl<T: Serialize> Writes<T> for JsonSchema {
    fn write(
        schema: &Schema,
        _: SchemaId,
        value: &T,
        _: Options<'_>,
        output: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        check_format(schema)?;
        serde_json::to_writer(output, value).map_err(Reason::of)
    }
}
