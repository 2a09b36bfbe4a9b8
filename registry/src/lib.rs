#![doc = include_str!("../README.md")]
// Each format uses a part of the shared code.
#![cfg_attr(
    not(all(feature = "avro", feature = "json-schema", feature = "protobuf")),
    allow(dead_code, unused)
)]

#[doc(hidden)]
pub mod __private;
mod cache;
mod client;
mod codec;
mod formats;
mod grace;
mod json_text;
mod limits;
mod properties;
mod references;
mod registry;
mod settings;
mod transport;
mod wire;

pub use codec::Codec;
pub use formats::Decoded;
#[cfg(feature = "avro")]
pub use formats::avro::Avro;
#[cfg(feature = "json-schema")]
pub use formats::json_schema::JsonSchema;
#[cfg(feature = "protobuf")]
pub use formats::protobuf::Protobuf;
pub use registry::Registry;
pub use settings::SetupError;
pub use wire::{SchemaId, VALUE_SCHEMA_ID_HEADER};

/// The anchor in `docs/runbook.md` for a setting that is ignored or missing.
const RUNBOOK_SETTINGS: &str = "settings";
