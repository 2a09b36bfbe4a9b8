//! Avro, through `serde_avro_fast`. A value is read with its writer's schema, and serde matches the fields by name.

use keyway::Reason;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_avro_fast::de::read::SliceRead;
use serde_avro_fast::de::{DeserializerConfig, DeserializerState};
use serde_avro_fast::ser::SerializerConfig;

use super::{Compiled, Options, Reads, Schema, Writes, avro_references};
use crate::client::Sources;
use crate::limits::{Budget, MAX_DEPTH};
use crate::wire::Frame;

/// The format of [`Registry::avro`](crate::Registry::avro).
#[derive(Clone, Copy, Debug)]
pub struct Avro;

pub(super) fn compile(sources: &Sources) -> Result<serde_avro_fast::Schema, Reason> {
    avro_references::inline(sources)?
        .parse()
        .map_err(Reason::of)
}

fn avro_schema(schema: &Schema) -> Result<&serde_avro_fast::Schema, Reason> {
    match &schema.compiled {
        Compiled::Avro(schema) => Ok(schema),
        _ => Err(schema.mismatch("Avro")),
    }
}

fn reader<'s, 'b>(
    schema: &'s serde_avro_fast::Schema,
    body: &'b [u8],
) -> DeserializerState<'s, SliceRead<'b>> {
    let mut config = DeserializerConfig::new(schema);
    // The budget's limits come first, since they have the clearer errors. The library counts a union as a level too.
    config.allowed_depth = 2 * MAX_DEPTH + 2;
    config.max_seq_size = usize::MAX;
    DeserializerState::with_config(SliceRead::new(body), config)
}

/// Checks that the payload is intact, and within the limits.
fn validate(
    schema: &serde_avro_fast::Schema,
    frame: Frame<'_>,
    options: Options<'_>,
) -> Result<(), Reason> {
    let budget = Budget::new(options.max_decoded_bytes);
    let measured = budget.measure(reader(schema, frame.body).deserializer());
    measured.map_err(|_| {
        budget.error_or(format_args!(
            "it is not valid Avro for schema id {}: it is truncated or damaged",
            frame.id
        ))
    })
}

pub(super) fn to_json(
    schema: &serde_avro_fast::Schema,
    frame: Frame<'_>,
    options: Options<'_>,
) -> Result<String, Reason> {
    validate(schema, frame, options)?;
    let (budget, mut reader) = (
        Budget::new(options.max_decoded_bytes),
        reader(schema, frame.body),
    );
    let json = budget.to_json(&serde_transcode::Transcoder::new(reader.deserializer()));
    json.map_err(|_| budget.error_or("it can't be written as JSON"))
}

impl<T: DeserializeOwned> Reads<T> for Avro {
    fn read(schema: &Schema, frame: Frame<'_>, options: Options<'_>) -> Result<T, Reason> {
        let schema = avro_schema(schema)?;
        validate(schema, frame, options)?;
        T::deserialize(reader(schema, frame.body).deserializer()).map_err(|error| {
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
        value: &T,
        _: Options<'_>,
        output: &mut Vec<u8>,
    ) -> Result<(), Reason> {
        let mut config = SerializerConfig::new(avro_schema(schema)?);
        config.allow_slow_sequence_to_bytes();
        let error = match serde_avro_fast::to_datum(value, output, &mut config) {
            Ok(_) => return Ok(()),
            Err(error) => error.to_string(),
        };
        // These name only types and fields.
        let is_safe = ["Missing field", "Could not serialize"]
            .iter()
            .any(|start| error.starts_with(start));
        let detail = if is_safe {
            &error
        } else {
            "a field is unknown, or has a value that the schema doesn't allow"
        };
        Err(format!("the value doesn't fit the subject's schema: {detail}").into())
    }
}
