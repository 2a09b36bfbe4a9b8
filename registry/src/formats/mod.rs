//! The schema formats. Their libraries quote data in errors, so no such text is passed on unfiltered.

#[cfg(feature = "avro")]
pub(crate) mod avro;
#[cfg(feature = "json-schema")]
pub(crate) mod json_schema;
#[cfg(feature = "protobuf")]
pub(crate) mod protobuf;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Once};

use keyway::Reason;

use crate::client::{Query, Sources};
use crate::wire::{Frame, SchemaId};

/// A schema, ready for decoding and encoding.
#[derive(Debug)]
pub struct Schema {
    /// The id to write; only known for a subject's schema.
    pub(crate) id: Option<i32>,
    compiled: Compiled,
    /// Trailing bytes are logged once per schema.
    trailing_warning: Once,
}

/// A key or value as JSON, from [`Registry::decode`](crate::Registry::decode).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Decoded {
    /// The JSON text.
    pub json: String,
    /// The id of the writer's schema.
    pub schema_id: SchemaId,
    /// The full name of the Avro record or the Protobuf message, such as `shop.Paid`, or a JSON Schema's title. Of an Avro
    /// union it is that of the value's branch.
    pub type_name: Option<Arc<str>>,
}

#[derive(Debug)]
enum Compiled {
    #[cfg(feature = "avro")]
    Avro(avro::Types),
    #[cfg(feature = "json-schema")]
    /// The schema's title.
    Json(Option<Arc<str>>),
    #[cfg(feature = "protobuf")]
    Protobuf(protobuf::ProtoFile),
    /// A format whose feature is off, or that is unknown.
    Other(String),
}

/// A codec's settings that the formats need.
#[derive(Clone, Copy, Debug)]
pub struct Options<'o> {
    pub(crate) max_decoded_bytes: usize,
    /// Whether JSON names the branch of a union with several records; `None` if the user has not decided.
    pub(crate) tags_unions: Option<bool>,
    /// True if the user gets the [name of the value's type](Decoded::type_name) beside its JSON.
    pub(crate) reports_type_name: bool,
    /// `None` if the user has not decided.
    pub(crate) decimal_framing: Option<DecimalFraming>,
    /// Counts the values that had bytes after their end.
    pub(crate) trailing_values: &'o AtomicU64,
    /// The full name of a Protobuf message.
    pub(crate) message: Option<&'o str>,
}

/// How an Avro schema that is only a `bytes` decimal is encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DecimalFraming {
    /// With a length.
    Avro,
    /// Without a length.
    Confluent,
}

/// A format that can be read into `T`.
#[diagnostic::on_unimplemented(
    message = "`{T}` can't be read from `{Self}`",
    note = "Avro and JSON Schema need `serde::Deserialize`, and Protobuf needs `prost::Message` and `Default`"
)]
pub trait Reads<T>: 'static {
    /// Decodes a payload that was written with `schema`.
    fn read(schema: &Schema, frame: Frame<'_>, options: Options<'_>) -> Result<T, Reason>;
}

/// A format in which `T` can be written.
#[diagnostic::on_unimplemented(
    message = "`{T}` can't be written as `{Self}`",
    note = "Avro and JSON Schema need `serde::Serialize`, and Protobuf needs `prost::Message`"
)]
pub trait Writes<T>: 'static {
    /// Appends everything that follows the schema id.
    fn write(
        schema: &Schema,
        id: SchemaId,
        value: &T,
        options: Options<'_>,
        output: &mut Vec<u8>,
    ) -> Result<(), Reason>;
}

impl Schema {
    pub(crate) fn compile(query: &Query, sources: Sources) -> Result<Self, Reason> {
        let compiled: Result<_, Reason> = match sources.schema_type.as_str() {
            #[cfg(feature = "avro")]
            "AVRO" => avro::Types::compile(&sources).map(Compiled::Avro),
            #[cfg(feature = "json-schema")]
            "JSON" => Ok(Compiled::Json(json_schema::title(&sources.text))),
            #[cfg(feature = "protobuf")]
            "PROTOBUF" => protobuf::ProtoFile::compile(&sources).map(Compiled::Protobuf),
            _ => Ok(Compiled::Other(sources.schema_type)),
        };
        let compiled =
            compiled.map_err(|error| error.context(format_args!("{query} can't be parsed")))?;
        Ok(Self {
            id: sources.id,
            compiled,
            trailing_warning: Once::new(),
        })
    }

    /// Decodes a payload of any format into JSON.
    pub(crate) fn to_json(
        &self,
        frame: Frame<'_>,
        options: Options<'_>,
    ) -> Result<Decoded, Reason> {
        let decoded: Result<_, Reason> = match &self.compiled {
            #[cfg(feature = "avro")]
            Compiled::Avro(_) => avro::to_json(self, frame, options),
            #[cfg(feature = "json-schema")]
            Compiled::Json(title) => {
                json_schema::to_json(frame, options).map(|json| (json, title.clone()))
            }
            #[cfg(feature = "protobuf")]
            Compiled::Protobuf(file) => protobuf::to_json(file, frame, options),
            Compiled::Other(name) => Err(format!(
                "its schema has the type {name}, which this build doesn't support"
            )
            .into()),
        };
        let (json, type_name) = decoded?;
        Ok(Decoded {
            json,
            schema_id: frame.id,
            type_name,
        })
    }

    /// Returns the error for a codec of another format.
    fn mismatch(&self, expected: &str) -> Reason {
        let actual = match &self.compiled {
            #[cfg(feature = "avro")]
            Compiled::Avro(_) => "Avro",
            #[cfg(feature = "json-schema")]
            Compiled::Json(_) => "JSON Schema",
            #[cfg(feature = "protobuf")]
            Compiled::Protobuf(_) => "Protobuf",
            Compiled::Other(name) => name.as_str(),
        };
        format!("its schema is {actual}, but the codec is for {expected}").into()
    }
}
