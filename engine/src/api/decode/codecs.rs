//! The built-in codecs. Their errors never quote the record.

use std::fmt;

use super::{Decode, Part, looks_framed};
use crate::api::outcome::Reason;
use crate::api::record::Record;

/// Adds a hint to the error of a text codec, if the bytes seem to come from a schema registry's serializer.
fn with_framing_hint(error: impl fmt::Display, bytes: &[u8]) -> Reason {
    if looks_framed(bytes) {
        format!(
                        "{error}. It starts with a zero byte, like Avro, Protobuf or JSON Schema from a schema registry's \
                         serializer: decode it with the crate keyway-registry"
                    ).into()
    } else {
        Reason::of(error)
    }
}

/// Copies the bytes as they are. A handler that needs no copy reads [`Record::value`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Bytes;

impl Decode for Bytes {
    type Output = Vec<u8>;

    fn decode(&self, bytes: &[u8]) -> Result<Vec<u8>, Reason> {
        Ok(bytes.to_vec())
    }
}

/// Reads text in UTF-8.
#[derive(Clone, Copy, Debug, Default)]
pub struct Utf8;

impl Decode for Utf8 {
    type Output = String;

    fn decode(&self, bytes: &[u8]) -> Result<String, Reason> {
        std::str::from_utf8(bytes)
            .map(str::to_owned)
            .map_err(|error| with_framing_hint(error, bytes))
    }
}

/// Reads null as `None`, and anything else with the codec `C`: for values that may be tombstones, and keys that may be
/// missing.
#[derive(Clone, Copy, Debug, Default)]
pub struct OrNull<C>(pub C);

impl<C: Decode> Decode for OrNull<C> {
    type Output = Option<C::Output>;

    fn decode(&self, bytes: &[u8]) -> Result<Self::Output, Reason> {
        self.0.decode(bytes).map(Some)
    }

    fn decode_in(&self, bytes: &[u8], record: &Record, part: Part) -> Result<Self::Output, Reason> {
        self.0.decode_in(bytes, record, part).map(Some)
    }

    fn decode_null(&self) -> Result<Self::Output, Reason> {
        Ok(None)
    }
}

/// Decodes JSON with serde; created by [`json`]. Needs the feature `json`.
#[cfg(feature = "json")]
pub struct Json<T>(std::marker::PhantomData<fn() -> T>);

/// Returns the codec of a type that serde can read from JSON. Needs the feature `json`.
#[cfg(feature = "json")]
pub const fn json<T: serde::de::DeserializeOwned + 'static>() -> Json<T> {
    Json(std::marker::PhantomData)
}

#[cfg(feature = "json")]
impl<T> Clone for Json<T> {
    fn clone(&self) -> Self {
        *self
    }
}

#[cfg(feature = "json")]
impl<T> Copy for Json<T> {}

#[cfg(feature = "json")]
impl<T> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Json")
    }
}

#[cfg(feature = "json")]
impl<T: serde::de::DeserializeOwned + 'static> Decode for Json<T> {
    type Output = T;

    fn decode(&self, bytes: &[u8]) -> Result<T, Reason> {
        serde_json::from_slice(bytes)
            .map_err(|error| with_framing_hint(redacted_message(&error), bytes))
    }
}

/// Returns the error's text without the record contents that serde quotes.
#[cfg(feature = "json")]
fn redacted_message(error: &serde_json::Error) -> String {
    let text = error.to_string();
    // Syntax errors consist of fixed text and a position. Type mismatches and unknown names quote the input, followed
    // by what the type expects.
    let names_field = ["missing field `", "duplicate field `"];
    if !error.is_data() || names_field.iter().any(|begin| text.starts_with(begin)) {
        return text;
    }
    match text.rsplit_once(", expected ") {
        Some((_, expected)) => format!("expected {expected}"),
        None => format!(
            "type mismatch at line {} column {}",
            error.line(),
            error.column()
        ),
    }
}
