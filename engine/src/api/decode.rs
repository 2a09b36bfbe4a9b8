//! Codecs for typed keys and values.
//!
//! A codec ([`Decode`]) turns bytes into a value; [`value`] and [`typed`] put codecs in front of a handler:
//!
//! ```
//! use keyway::{Outcome, Record, Route, decode};
//!
//! let route = Route::handler(decode::value(decode::Utf8, |record: &Record, order: String| {
//!     println!("{}: {order}", record.id());
//! }));
//! ```
//!
//! A record that can't be decoded is not retried, since it would fail again. It fails as with [`Failure::give_up`],
//! with the codec's error. The route's [`Retry`](crate::Retry) decides what follows:
//!
//! | [`Retry::then`](crate::Retry::then) | the record |
//! |---|---|
//! | [`Exhausted::Hold`](crate::Exhausted::Hold) (default) | is on hold: its key waits for an operator, and nothing is lost |
//! | [`Exhausted::DeadLetter`](crate::Exhausted::DeadLetter) | goes to the dead-letter topic |
//! | [`Exhausted::Skip`](crate::Exhausted::Skip) | is skipped |
//! | [`Exhausted::Stop`](crate::Exhausted::Stop) | stops the engine |
//!
//! A codec that depends on a service returns [`Reason::unavailable`] while that is down. The record then waits, and
//! uses no attempt.
//!
//! Handlers can call codecs themselves, with the same effect: use
//! [`Record::value_as`], [`Record::key_as`] and, with the feature `json`, `Record::json`.
//!
//! The error is written to the log, passed to the [`Observer`](crate::Observer) and stored in the dead letter, so the
//! codecs of this module never quote the record. Yours should do the same: the errors of `serde_json`, for example,
//! contain the offending value.
//!
//! Any function of bytes that returns a `Result` is a codec:
//!
//! ```
//! # use keyway::{Record, Route, decode};
//! let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes);
//! let route = Route::handler(decode::typed(decode::Utf8, number, |_: &Record, user: String, total: u64| {
//!     println!("{user}: {total}");
//! }));
//! ```

mod encode;

use std::fmt;
use std::future::Future;
use std::pin::Pin;

pub use self::encode::Encode;
use crate::api::bounds::HandlerResult;
use crate::api::failure::{Failure, FailureSource};
use crate::api::outcome::{Outcome, Reason};
use crate::api::record::Record;
use crate::base::panics;

/// A deserializer for the bytes of a key or a value. Every `Fn(&[u8]) -> Result<T, E>` is one.
#[doc(alias = "Deserializer")]
pub trait Decode: Send + Sync + 'static {
    /// The decoded type.
    type Output;

    /// Decodes a key or a value.
    ///
    /// # Errors
    /// When the bytes are not a valid encoding of the type.
    fn decode(&self, bytes: &[u8]) -> Result<Self::Output, Reason>;

    /// Decodes the bytes of a record's key or value. Override it if the codec needs more of the record, such as a header.
    ///
    /// # Errors
    /// As [`decode`](Self::decode), which it calls by default.
    fn decode_in(
        &self,
        bytes: &[u8],
        _record: &Record,
        _part: Part,
    ) -> Result<Self::Output, Reason> {
        self.decode(bytes)
    }

    /// Decodes a null key or value, which differs from an empty one. [`OrNull`] returns `None`.
    ///
    /// # Errors
    /// Always, unless the codec overrides this method.
    fn decode_null(&self) -> Result<Self::Output, Reason> {
        Err("it is null".into())
    }
}

/// The part of a record that is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key => "key",
            Self::Value => "value",
        })
    }
}

/// Returns true if the bytes start like Confluent's wire format: a zero, then a schema id of four bytes.
pub(crate) fn looks_framed(bytes: &[u8]) -> bool {
    matches!(bytes, [0, _, _, _, _, ..])
}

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

impl<T, E, F> Decode for F
where
    E: fmt::Display,
    F: Fn(&[u8]) -> Result<T, E> + Send + Sync + 'static,
{
    type Output = T;

    fn decode(&self, bytes: &[u8]) -> Result<T, Reason> {
        self(bytes).map_err(Reason::of)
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

/// A key or value failed to decode. In a handler, this is a permanent failure ([`Failure::give_up`]), or
/// [`Failure::unavailable`] if the codec returned [`Reason::unavailable`].
///
/// The same holds for any error that has this one in its source chain: a boxed error, `anyhow::Error` with or without
/// context, or a variant with `#[from]`, `#[source]` or `#[error(transparent)]`. To retry the record instead, convert the
/// error to a `String`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {part} can't be decoded: {cause}")]
#[doc(alias = "DecodeError")]
pub struct Undecodable {
    part: Part,
    #[source]
    cause: FailureSource,
}

/// Keeps [`Reason::is_unavailable`].
impl From<Undecodable> for Reason {
    fn from(Undecodable { part, cause }: Undecodable) -> Self {
        let reason = cause.0.reason().clone();
        reason.context(format_args!("the {part} can't be decoded"))
    }
}

impl Record {
    /// Decodes the key with a codec, such as [`Utf8`](crate::decode::Utf8). For a key that may be null, wrap the codec
    /// in [`OrNull`](crate::decode::OrNull).
    ///
    /// # Errors
    /// When the key can't be decoded. The codecs of [`decode`](crate::decode) never quote the record in the error.
    pub fn key_as<C: Decode>(&self, codec: C) -> Result<C::Output, Undecodable> {
        decode_part(Part::Key, self, &codec)
    }

    /// Decodes the value with a codec; see [`Record::key_as`].
    ///
    /// # Errors
    /// When the value can't be decoded.
    pub fn value_as<C: Decode>(&self, codec: C) -> Result<C::Output, Undecodable> {
        decode_part(Part::Value, self, &codec)
    }

    /// Deserializes the value from JSON with serde. Needs the feature `json`. For a value that may be a tombstone, use
    /// `record.value_as(OrNull(json()))`.
    ///
    /// ```
    /// # #[cfg(feature = "json")] {
    /// use keyway::{Failure, Record};
    ///
    /// fn total(record: &Record) -> Result<(), Failure> {
    ///     let prices: Vec<u64> = record.json()?;
    ///     println!("{}", prices.iter().sum::<u64>());
    ///     Ok(())
    /// }
    /// # let _ = keyway::Route::handler(total);
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the value is not JSON, or does not fit the type. The error quotes nothing of the record.
    #[cfg(feature = "json")]
    pub fn json<T: serde::de::DeserializeOwned + 'static>(&self) -> Result<T, Undecodable> {
        self.value_as(json())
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

/// Wraps a handler so that it gets each record with its value, decoded by `codec`. For
/// [`Route::handler`](crate::Route::handler) and [`Route::cpu_handler`](crate::Route::cpu_handler).
pub fn value<C: Decode, O: HandlerResult>(
    codec: C,
    handler: impl Fn(&Record, C::Output) -> O + Send + Sync + 'static,
) -> impl Fn(&Record) -> Outcome + Send + Sync + 'static {
    move |record| match decode_part(Part::Value, record, &codec) {
        Ok(value) => handler(record, value).into(),
        Err(undecodable) => undecodable.into(),
    }
}

/// Wraps a handler so that it gets each record with its key and its value, each decoded by its own codec. For
/// [`Route::handler`](crate::Route::handler) and [`Route::cpu_handler`](crate::Route::cpu_handler).
pub fn typed<K: Decode, V: Decode, O: HandlerResult>(
    key: K,
    value: V,
    handler: impl Fn(&Record, K::Output, V::Output) -> O + Send + Sync + 'static,
) -> impl Fn(&Record) -> Outcome + Send + Sync + 'static {
    move |record| match decode_key_and_value(record, &key, &value) {
        Ok((key, value)) => handler(record, key, value).into(),
        Err(undecodable) => undecodable.into(),
    }
}

/// The future of [`value_async`] and [`typed_async`]: the handler's future, or the outcome of an undecodable record.
pub type Decoded = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Makes an async handler that gets each record with its value; see [`value`]. For
/// [`Route::async_handler`](crate::Route::async_handler).
pub fn value_async<C: Decode, O, F>(
    codec: C,
    handler: impl Fn(Record, C::Output) -> F + Send + Sync + 'static,
) -> impl Fn(Record) -> Decoded + Send + Sync + 'static
where
    O: HandlerResult,
    F: Future<Output = O> + Send + 'static,
{
    move |record| match decode_part(Part::Value, &record, &codec) {
        Ok(value) => boxed_outcome(handler(record, value)),
        Err(undecodable) => Box::pin(std::future::ready(undecodable.into())),
    }
}

/// Makes an async handler that gets each record with its key and its value; see [`typed`]. For
/// [`Route::async_handler`](crate::Route::async_handler).
pub fn typed_async<K: Decode, V: Decode, O, F>(
    key: K,
    value: V,
    handler: impl Fn(Record, K::Output, V::Output) -> F + Send + Sync + 'static,
) -> impl Fn(Record) -> Decoded + Send + Sync + 'static
where
    O: HandlerResult,
    F: Future<Output = O> + Send + 'static,
{
    move |record| match decode_key_and_value(&record, &key, &value) {
        Ok((key, value)) => boxed_outcome(handler(record, key, value)),
        Err(undecodable) => Box::pin(std::future::ready(undecodable.into())),
    }
}

fn boxed_outcome<O: HandlerResult>(future: impl Future<Output = O> + Send + 'static) -> Decoded {
    Box::pin(async move { future.await.into() })
}

fn decode_key_and_value<K: Decode, V: Decode>(
    record: &Record,
    key: &K,
    value: &V,
) -> Result<(K::Output, V::Output), Undecodable> {
    Ok((
        decode_part(Part::Key, record, key)?,
        decode_part(Part::Value, record, value)?,
    ))
}

/// Decodes a record's key or value.
fn decode_part<C: Decode>(
    part: Part,
    record: &Record,
    codec: &C,
) -> Result<C::Output, Undecodable> {
    let bytes = match part {
        Part::Key => record.key(),
        Part::Value => record.value(),
    };
    // A codec that panics on these bytes would panic again, so the record is not retried.
    let decoded = panics::caught(|| match bytes {
        Some(bytes) => codec.decode_in(bytes, record, part),
        None => codec.decode_null(),
    });
    let cause = match decoded {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(reason)) => reason,
        Err(panic) => format!("its codec panicked: {panic}").into(),
    };
    let cause = FailureSource(match cause.is_unavailable() {
        true => Failure::unavailable(cause),
        false => Failure::give_up(cause),
    });
    Err(Undecodable { part, cause })
}
