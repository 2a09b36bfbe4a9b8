//! Avro. A value is read with its writer's schema, and serde matches the fields by name.
//!
//! ```text
//!   payload --> reader --+--> validation, against the limits     serde type --> content --> ser --> payload
//!                        +--> de: a serde type
//!                        '--> json
//! ```
//!
//! No library fits. `serde_avro_fast` compiles in an LGPL crate, and `apache-avro` maps serde types differently, which
//! would change what is stored.

mod content;
mod de;
mod decimal;
mod defaults;
mod framing;
mod json;
mod reader;
mod schema;
mod ser;
mod variant;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use keyway::Reason;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::de::Datum;
use self::json::{JsonWriter, Unwritable};
use self::reader::Reader;
use self::schema::Type;
pub(super) use self::schema::Types;
use super::{Compiled, Options, Reads, Schema, Writes};
use crate::limits::Budget;
use crate::wire::{Frame, SchemaId};

/// The format of [`Registry::avro`](crate::Registry::avro).
#[derive(Clone, Copy, Debug)]
pub struct Avro;

fn types_of(schema: &Schema) -> Result<&Types, Reason> {
    match &schema.compiled {
        Compiled::Avro(types) => Ok(types),
        _ => Err(schema.mismatch("Avro")),
    }
}

/// Checks that the payload is intact and within the limits. Returns a reader at its start, and its type.
fn validate<'a>(
    schema: &'a Schema,
    frame: Frame<'a>,
    options: Options<'_>,
) -> Result<(Reader<'a>, &'a Type), Reason> {
    let types = types_of(schema)?;
    let root = framing::root(types, frame.id, options)?;
    let (budget, start) = (
        Budget::new(options.max_decoded_bytes),
        Reader {
            types,
            rest: frame.body,
        },
    );
    let mut reader = start;
    let skipped = reader.skip(root, &budget, 0);
    let is_one_value = skipped.is_ok() && reader.rest.is_empty() && !frame.body.is_empty();
    if types.unprefixed_decimal().is_some() && !is_one_value {
        return Err(budget
            .exceeded()
            .unwrap_or_else(|| framing::mismatch(frame.id, options)));
    }
    skipped.map_err(|_| {
        budget.error_or(format_args!(
            "it is not valid Avro for schema id {}: it is truncated or damaged",
            frame.id
        ))
    })?;
    if !reader.rest.is_empty() {
        count_trailing_bytes(schema, frame, options);
    }
    Ok((start, root))
}

/// Confluent's deserializers ignore such bytes too, but they may mean that the id names the wrong schema.
fn count_trailing_bytes(schema: &Schema, frame: Frame<'_>, options: Options<'_>) {
    let count = options.trailing_values.fetch_add(1, Ordering::Relaxed) + 1;
    schema.trailing_warning.call_once(|| {
        tracing::warn!(
            schema_id = %frame.id,
            runbook = crate::RUNBOOK_SETTINGS,
            "an Avro value has bytes after its end, which are ignored: check that its producer uses this registry"
        );
    });
    if count > 1 && count == 10_u64.pow(count.ilog10()) {
        tracing::info!(count, "Avro values had bytes after their end");
    }
}

/// Returns the JSON, and the name of its type.
pub(super) fn to_json(
    schema: &Schema,
    frame: Frame<'_>,
    options: Options<'_>,
) -> Result<(String, Option<Arc<str>>), Reason> {
    let (reader, root) = validate(schema, frame, options)?;
    let branch = { reader }.branch(root).ok();
    let mut writer = JsonWriter {
        tags_unions: options.tags_unions,
        reader,
        output: Vec::with_capacity(2 * frame.body.len()),
    };
    // Escapes and Base64 make the text longer than what validation has counted.
    let budget = Budget::new(options.max_decoded_bytes);
    let written = writer.root(root, options.reports_type_name).and_then(|()| {
        budget
            .spend(writer.output.len())
            .map_err(|_| Unwritable::Invalid)
    });
    written.map_err(|error| match error {
        Unwritable::Invalid => budget.error_or("it can't be written as JSON"),
        // The record is not at fault, so it waits for the setting.
        Unwritable::Ambiguous([one, other]) => Reason::unavailable(format_args!(
            "{one} and {other} in a union of schema id {} have the same fields, so JSON can't tell them apart: restart with --avro-unions tagged to name the record, or plain to accept that (Registry::tagged_unions in Rust)",
            frame.id
        )),
    })?;
    Ok((
        String::from_utf8(writer.output).map_err(Reason::of)?,
        branch.and_then(|kind| kind.full_name().cloned()),
    ))
}

impl<T: DeserializeOwned> Reads<T> for Avro {
    fn read(schema: &Schema, frame: Frame<'_>, options: Options<'_>) -> Result<T, Reason> {
        let (mut reader, root) = validate(schema, frame, options)?;
        T::deserialize(Datum::new(&mut reader, root)).map_err(|error| {
            format!(
                "schema id {} doesn't fit the Rust type: {}",
                frame.id,
                without_data(&error.to_string())
            )
            .into()
        })
    }
}

/// Returns the part of a serde error that describes the type. What precedes it may quote the value.
fn without_data(error: &str) -> &str {
    match error.rfind(", expected ") {
        _ if error.starts_with("missing field `") => error,
        Some(at) => &error[at + ", ".len()..],
        None => "a field has another type",
    }
}

impl<T: Serialize> Writes<T> for Avro {
    fn write(
        schema: &Schema,
        id: SchemaId,
        value: &T,
        options: Options<'_>,
        output: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let types = types_of(schema)?;
        let root = framing::root(types, id, options)?;
        ser::write(types, root, value, output)
            .map_err(|error| format!("the value doesn't fit the subject's schema: {error}").into())
    }
}
