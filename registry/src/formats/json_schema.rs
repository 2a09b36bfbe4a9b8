//! JSON Schema: the payload is plain JSON. It is not validated against its schema, as by default in Confluent's Java
//! serializers.

use std::fmt;
use std::sync::Arc;

use keyway::Reason;
use keyway::decode::{Decode, json};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::{Compiled, Options, Reads, Schema, Writes};
use crate::json_text;
use crate::limits::Budget;
use crate::wire::{Frame, SchemaId};

/// The format of [`Registry::json_schema`](crate::Registry::json_schema).
#[derive(Clone, Copy, Debug)]
pub struct JsonSchema;

pub(super) fn title(schema: &str) -> Option<Arc<str>> {
    /// The other members are skipped, at any depth.
    #[derive(Deserialize)]
    struct Titled {
        title: String,
    }

    let Titled { title } = serde_json::from_str(schema).ok()?;
    Some(title.into())
}

fn check_format(schema: &Schema) -> Result<(), Reason> {
    match schema.compiled {
        Compiled::Json(_) => Ok(()),
        _ => Err(schema.mismatch("JSON Schema")),
    }
}

/// Checks that the payload is JSON, and within the limits. Returns its text.
fn validate<'r>(frame: Frame<'r>, options: Options<'_>) -> Result<&'r str, Reason> {
    let budget = Budget::new(options.max_decoded_bytes);
    // These errors have only fixed text and a position.
    let invalid =
        |error: &dyn fmt::Display| budget.error_or(format_args!("it is not valid JSON: {error}"));
    let extent = json_text::measure(frame.body);
    budget
        .descend(extent.depth.saturating_sub(1))
        .and_then(|_| budget.spend(extent.decoded_bytes))
        .map_err(|_| budget.error_or("it exceeds a limit"))?;
    let text = str::from_utf8(frame.body).map_err(|error| invalid(&error))?;
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| invalid(&error))?;
    Ok(text)
}

pub(super) fn to_json(frame: Frame<'_>, options: Options<'_>) -> Result<String, Reason> {
    validate(frame, options).map(str::to_owned)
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
