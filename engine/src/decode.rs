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
//! A record that can't be decoded is not tried again, since a further attempt would fail too. Its outcome is
//! [`Outcome::GiveUp`], with the codec's reason. The route's [`Retry`](crate::Retry) decides what follows:
//!
//! | [`Retry::then`](crate::Retry::then) | the record |
//! |---|---|
//! | [`Exhausted::Hold`](crate::Exhausted::Hold) (default) | is on hold: its key waits until somebody looks, and nothing is lost |
//! | [`Exhausted::DeadLetter`](crate::Exhausted::DeadLetter) | goes to the dead-letter topic |
//! | [`Exhausted::Skip`](crate::Exhausted::Skip) | is passed over |
//! | [`Exhausted::Stop`](crate::Exhausted::Stop) | stops the engine |
//!
//! Handlers that return a [`Failure`](crate::Failure) can call codecs themselves, with the same effect: use
//! [`Record::value_as`], [`Record::key_as`] and, with the feature `json`, `Record::json`.
//!
//! The reason is written to the log, to the [`Observer`](crate::Observer) and into the dead letter. So the codecs of this module
//! quote nothing of the record. Let yours do the same: the errors of `serde_json`, for one, contain the wrong value.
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
use crate::outcome::{Outcome, Reason};
use crate::panics;
use crate::record::Record;

/// A codec, which reads a type from the bytes of a key or a value. Every `Fn(&[u8]) -> Result<T, E>` is one.
pub trait Decode: Send + Sync + 'static {
    /// The type that is read.
    type Output;

    /// Reads a key or a value.
    ///
    /// # Errors
    /// When the bytes can't be read, with the reason.
    fn decode(&self, bytes: &[u8]) -> Result<Self::Output, Reason>;

    /// Returns the value that stands for a null key or a null value, which is not the empty one. [`OrNull`] returns `None`.
    ///
    /// # Errors
    /// Always, unless the codec implements it.
    fn decode_null(&self) -> Result<Self::Output, Reason> {
        Err("it is null".into())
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
            .map_err(Reason::of)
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

    fn decode_null(&self) -> Result<Self::Output, Reason> {
        Ok(None)
    }
}

/// Reads JSON by serde; made by [`json`]. Needs the feature `json`.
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
        serde_json::from_slice(bytes).map_err(|error| unquoted(&error).into())
    }
}

/// The error of a key or a value that its codec can't read. In a handler that returns a [`Failure`](crate::Failure), `?` gives
/// the record up with it, even if another error is wrapped around it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {part} can't be decoded: {fault}")]
pub struct Undecodable {
    part: &'static str,
    #[source]
    fault: Fault,
}

/// The codec's reason. It is a source of its own, since only the sources of an error can be recognised inside one of
/// `anyhow`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
struct Fault(Reason);

impl Undecodable {
    /// Returns true if `cause`, one of an error's causes, is that of an `Undecodable`.
    pub(crate) fn is_behind(cause: &(dyn std::error::Error + 'static)) -> bool {
        cause.is::<Fault>()
    }
}

impl From<Undecodable> for Outcome {
    fn from(undecodable: Undecodable) -> Self {
        Outcome::GiveUp(Reason::of(undecodable))
    }
}

impl Record {
    /// Reads the key by a codec, such as [`Utf8`](crate::decode::Utf8). For a key that may be null, wrap the codec in
    /// [`OrNull`](crate::decode::OrNull).
    ///
    /// # Errors
    /// When the codec can't read it. The codecs of [`decode`](crate::decode) quote nothing of the record in the error.
    pub fn key_as<C: Decode>(&self, codec: C) -> Result<C::Output, Undecodable> {
        read("key", self.key(), &codec)
    }

    /// Reads the value by a codec; see [`Record::key_as`].
    ///
    /// # Errors
    /// When the codec can't read it.
    pub fn value_as<C: Decode>(&self, codec: C) -> Result<C::Output, Undecodable> {
        read("value", self.value(), &codec)
    }

    /// Reads the value as JSON, by serde. Needs the feature `json`. A value that may be a tombstone is read by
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

/// Returns the text of an error without what it quotes from the record.
#[cfg(feature = "json")]
fn unquoted(error: &serde_json::Error) -> String {
    let text = error.to_string();
    // Broken JSON is described by fixed words and a place. A value that does not fit its type is quoted, and so is an unknown
    // name; behind them stands what the type expects.
    let names_field = ["missing field `", "duplicate field `"];
    if !error.is_data() || names_field.iter().any(|begin| text.starts_with(begin)) {
        return text;
    }
    match text.rsplit_once(", expected ") {
        Some((_, expected)) => format!("expected {expected}"),
        None => format!(
            "it does not fit its type at line {} column {}",
            error.line(),
            error.column()
        ),
    }
}

/// Makes a handler that gets each record with its value, read by `codec`. For [`Route::handler`](crate::Route::handler) and
/// [`Route::cpu_handler`](crate::Route::cpu_handler).
pub fn value<C: Decode, O: Into<Outcome>>(
    codec: C,
    handler: impl Fn(&Record, C::Output) -> O + Send + Sync + 'static,
) -> impl Fn(&Record) -> Outcome + Send + Sync + 'static {
    move |record| match read("value", record.value(), &codec) {
        Ok(value) => handler(record, value).into(),
        Err(undecodable) => undecodable.into(),
    }
}

/// Makes a handler that gets each record with its key and its value, each read by a codec of its own. For
/// [`Route::handler`](crate::Route::handler) and [`Route::cpu_handler`](crate::Route::cpu_handler).
pub fn typed<K: Decode, V: Decode, O: Into<Outcome>>(
    key: K,
    value: V,
    handler: impl Fn(&Record, K::Output, V::Output) -> O + Send + Sync + 'static,
) -> impl Fn(&Record) -> Outcome + Send + Sync + 'static {
    move |record| match read_both(record, &key, &value) {
        Ok((key, value)) => handler(record, key, value).into(),
        Err(undecodable) => undecodable.into(),
    }
}

/// The future of [`value_async`] and [`typed_async`]: that of the handler, or the outcome of a record that can't be decoded.
pub type Decoded = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Makes an async handler that gets each record with its value; see [`value`]. For
/// [`Route::async_handler`](crate::Route::async_handler).
pub fn value_async<C: Decode, O, F>(
    codec: C,
    handler: impl Fn(Record, C::Output) -> F + Send + Sync + 'static,
) -> impl Fn(Record) -> Decoded + Send + Sync + 'static
where
    O: Into<Outcome>,
    F: Future<Output = O> + Send + 'static,
{
    move |record| match read("value", record.value(), &codec) {
        Ok(value) => in_time(handler(record, value)),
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
    O: Into<Outcome>,
    F: Future<Output = O> + Send + 'static,
{
    move |record| match read_both(&record, &key, &value) {
        Ok((key, value)) => in_time(handler(record, key, value)),
        Err(undecodable) => Box::pin(std::future::ready(undecodable.into())),
    }
}

fn in_time<O: Into<Outcome>>(future: impl Future<Output = O> + Send + 'static) -> Decoded {
    Box::pin(async move { future.await.into() })
}

fn read_both<K: Decode, V: Decode>(
    record: &Record,
    key: &K,
    value: &V,
) -> Result<(K::Output, V::Output), Undecodable> {
    Ok((
        read("key", record.key(), key)?,
        read("value", record.value(), value)?,
    ))
}

/// Reads one part of a record.
fn read<C: Decode>(
    part: &'static str,
    bytes: Option<&[u8]>,
    codec: &C,
) -> Result<C::Output, Undecodable> {
    // A codec that panics over these bytes would do so again: no further attempt is worth making.
    let read = panics::caught(|| match bytes {
        Some(bytes) => codec.decode(bytes),
        None => codec.decode_null(),
    });
    let fault = match read {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(reason)) => reason,
        Err(panic) => format!("its codec panicked: {panic}").into(),
    };
    Err(Undecodable {
        part,
        fault: Fault(fault),
    })
}
